//! Tests of how a deploy's project files are unpacked and copied into volumes. A file that a task has written must
//! stay.

use std::os::unix::fs::MetadataExt as _;

use skep_model::containers::shipped::FileOwner;
use skep_model::data::seed::{Fingerprint, RECORD_FILE, SINGLE_FILE, SurveyQuery};
use tempfile::TempDir;

use super::*;

/// A folder with files of the form `PATH=TEXT`, folders of the form `PATH/`, and links of the form `PATH>TARGET`.
fn tree(entries: &[&str]) -> FileTree {
    let mut tree = FileTree::folder(0o750);
    for text in entries {
        let (path, entry) = match (text.split_once('='), text.split_once('>')) {
            (Some((path, data)), _) => (path, Entry::File { mode: 0o640, data: data.into() }),
            (None, Some((path, target))) => (path, Entry::Link { target: target.into() }),
            (None, None) => (text.trim_end_matches('/'), Entry::Folder { mode: 0o755 }),
        };
        tree.add(path, entry).unwrap();
    }
    tree
}

/// Lists a folder in the form that [`tree`] takes, without the record.
fn listing(folder: &Path) -> Vec<String> {
    let mut lines = Vec::new();
    for entry in fs::read_dir(folder).unwrap().flatten().filter(|entry| entry.file_name() != RECORD_FILE) {
        let name = entry.file_name().into_string().unwrap();
        match fs::read_link(entry.path()) {
            Ok(target) => lines.push(format!("{name}>{}", target.display())),
            Err(_) if entry.path().is_dir() => {
                lines.push(format!("{name}/"));
                lines.extend(listing(&entry.path()).iter().map(|line| format!("{name}/{line}")));
            }
            Err(_) => lines.push(format!("{name}={}", fs::read_to_string(entry.path()).unwrap())),
        }
    }
    lines.sort();
    lines
}

/// A user other than root, if the test may give files away.
fn user() -> Owner {
    let own = Owner { uid: rustix::process::geteuid().as_raw(), gid: rustix::process::getegid().as_raw() };
    if own.uid == 0 { Owner { uid: 1000, gid: 1000 } } else { own }
}

fn owner_and_mode(path: &Path) -> (u32, u32) {
    let metadata = fs::metadata(path).unwrap();
    (metadata.uid(), metadata.mode() & 0o777)
}

fn seeded(entries: &[&str]) -> TempDir {
    let volume = tempfile::tempdir().unwrap();
    seed_with(&volume, entries);
    volume
}

fn seed_with(volume: &TempDir, entries: &[&str]) -> Vec<String> {
    seed_part(volume, "", &FileRules::default(), entries)
}

fn seed_part(volume: &TempDir, part: &str, rules: &FileRules, entries: &[&str]) -> Vec<String> {
    seed(&tree(entries), volume.path(), part, rules, user()).unwrap();
    listing(volume.path())
}

fn write(volume: &TempDir, path: &str, text: &str) {
    fs::write(volume.path().join(path), text).unwrap();
}

#[test]
fn shipped_files_have_their_modes_and_links_and_belong_to_the_containers_user() {
    let entries = ["a/", "a/key=1", "link>a/key"];
    let volume = seeded(&entries);
    let folder = tempfile::tempdir().unwrap();
    let unpacked = folder.path().join("0");
    unpack(&tree(&["left=over"]), &unpacked, &FileRules::default(), user()).unwrap();
    unpack(&tree(&entries), &unpacked, &FileRules::default(), user()).unwrap();
    for root in [volume.path(), &unpacked] {
        assert_eq!(listing(root), entries);
        assert_eq!(owner_and_mode(root), (user().uid, 0o750));
        assert_eq!(owner_and_mode(&root.join("a/key")), (user().uid, 0o640));
    }
}

#[test]
fn a_read_only_folder_gets_the_targets_of_the_mounts_inside_it() {
    let nested = ["a/cache/tmp", "link/b"].map(String::from);
    assert_eq!(with_folders(tree(&["a/", "link>/"]), &nested), tree(&["a/", "a/cache/", "a/cache/tmp/", "link>/"]));
}

#[test]
fn a_seeding_copies_only_what_changed_and_a_rollback_undoes_it() {
    let first = ["conf=1", "db=empty", "deleted=1"];
    let volume = seeded(&first);
    write(&volume, "db", "rows");
    write(&volume, "log", "lines");
    fs::remove_file(volume.path().join("deleted")).unwrap();
    let second = seed_with(&volume, &["conf=2", "db=empty", "deleted=1", "new/", "new/file=1"]);
    assert_eq!(second, ["conf=2", "db=rows", "log=lines", "new/", "new/file=1"]);
    assert_eq!(seed_with(&volume, &first), ["conf=1", "db=rows", "log=lines"]);
}

#[test]
fn what_a_task_wrote_stays_in_its_place() {
    let volume = seeded(&["both=1", "dropped=1", "folder/", "gone/"]);
    for path in ["both", "dropped", "folder/own", "gone/own", "new"] {
        write(&volume, path, "task");
    }
    let found = seed_with(&volume, &["both=2", "folder=file", "new=seed"]);
    assert_eq!(
        found,
        ["both=task", "dropped=task", "folder/", "folder/own=task", "gone/", "gone/own=task", "new=task"]
    );
}

#[test]
fn the_first_seeding_leaves_the_files_that_a_volume_has() {
    let volume = tempfile::tempdir().unwrap();
    write(&volume, "db", "rows");
    assert_eq!(seed_with(&volume, &["conf=1", "db=empty"]), ["conf=1", "db=rows"]);
}

#[test]
fn a_link_that_a_task_made_is_never_followed() {
    let outside = tempfile::tempdir().unwrap();
    write(&outside, "file", "1");
    let volume = seeded(&["changed/", "changed/file=1", "dropped/", "dropped/file=1", "file=1"]);
    for name in ["changed", "dropped"] {
        fs::remove_dir_all(volume.path().join(name)).unwrap();
        symlink(outside.path(), volume.path().join(name)).unwrap();
    }
    fs::remove_file(volume.path().join("file")).unwrap();
    for name in ["file", ".skep-seeding"] {
        symlink(outside.path().join("file"), volume.path().join(name)).unwrap();
    }
    let found = seed_with(&volume, &["changed/", "changed/file=2", "file=2", "new=2"]);
    assert!(found.contains(&"new=2".into()) && !found.contains(&"file=2".into()), "{found:?}");
    seed_part(&volume, "changed", &FileRules::default(), &["more=1"]);
    assert!(survey(volume.path(), &SurveyQuery::of_paths(["../file".to_owned()])).is_err());
    assert_eq!(listing(outside.path()), ["file=1"]);
}

#[test]
fn an_empty_seed_leaves_the_volume_empty() {
    assert_eq!(fs::read_dir(seeded(&[]).path()).unwrap().count(), 0);
}

#[test]
fn a_large_seed_has_its_record_in_a_file_that_cannot_name_a_path_outside() {
    let mut entries = Vec::from_iter((0..40).map(|number| format!("{number:060}=1")));
    let seed_all =
        |volume: &TempDir, entries: &[String]| seed_with(volume, &Vec::from_iter(entries.iter().map(String::as_str)));
    let volume = seeded(&["small=1"]);
    seed_all(&volume, &entries);
    entries[0] = entries[0].replace("=1", "=2");
    assert_eq!(seed_all(&volume, &entries), entries);

    let outside = tempfile::tempdir_in(volume.path().parent().unwrap()).unwrap();
    write(&outside, "file", "1");
    let path = format!("../{}/file", outside.path().file_name().unwrap().display());
    let record = fs::read_to_string(volume.path().join(RECORD_FILE)).unwrap();
    write(&volume, RECORD_FILE, &record.replace(&format!("{:060}", 1), &path));
    seed_all(&volume, &entries);
    assert_eq!(listing(outside.path()), ["file=1"]);
}

#[test]
fn a_single_file_keeps_what_its_task_wrote() {
    let volume = tempfile::tempdir().unwrap();
    let seed_file = |text: &str, mode| {
        seed(&FileTree::file(mode, text.into()).unwrap(), volume.path(), SINGLE_FILE, &FileRules::default(), user())
            .unwrap();
        listing(volume.path())
    };
    assert_eq!(seed_file("{}", 0o600), ["file={}"]);
    write(&volume, SINGLE_FILE, "certificates");
    assert_eq!(seed_file("{}", 0o640), ["file=certificates"]);
    assert_eq!(owner_and_mode(&volume.path().join(SINGLE_FILE)), (user().uid, 0o640));
    assert_eq!(seed_file("[]", 0o640), ["file=certificates"]);
}

#[test]
fn a_consent_replaces_a_tasks_file_once() {
    let volume = seeded(&["conf=1"]);
    let rules = FileRules { replaced: [("conf".into(), Fingerprint::of(b'f', b"1").0)].into(), ..FileRules::default() };
    write(&volume, "conf", "task");
    assert_eq!(seed_part(&volume, "", &rules, &["conf=2"]), ["conf=2"]);
    seed_with(&volume, &["conf=3"]);
    write(&volume, "conf", "task");
    assert_eq!(seed_part(&volume, "", &rules, &["conf=2"]), ["conf=task"]);
}

#[test]
fn a_consent_does_not_hold_for_the_copy_that_an_undo_brings_back() {
    let volume = seeded(&["conf=1"]);
    write(&volume, "rows", "task");
    let replaced = [("rows".into(), 0), ("more".into(), 0)].into();
    let rules = FileRules { replaced, consent_epoch: 1, ..FileRules::default() }.for_epoch(Some(2));
    assert_eq!(seed_part(&volume, "", &rules, &["conf=2", "more=local", "rows=local"]), ["conf=2", "rows=task"]);
}

#[test]
fn data_is_filled_once_and_never_changed() {
    let rules = FileRules { kept: ["photos".into()].into(), ..FileRules::default() };
    let volume = tempfile::tempdir().unwrap();
    let first = ["photos/", "photos/a=1"];
    for entries in [&first[..], &[], &["photos/", "photos/a=2", "photos/b=2"]] {
        assert_eq!(seed_part(&volume, "", &rules, entries), first);
    }
}

#[test]
fn a_revision_that_ships_a_database_does_not_mix_it_with_the_live_one() {
    let first = ["pg/", "pg/PG_VERSION=15", "pg/table=1", "shop.db=\0one"];
    assert_eq!(seed_with(&seeded(&first), &["pg/", "pg/PG_VERSION=15", "pg/wal=2", "shop.db=\0two"]), first);

    let unknown_kind = seeded(&["app.conf=1", "index=\0one", "rows=\0one"]);
    write(&unknown_kind, "rows", "task");
    let found = seed_with(&unknown_kind, &["app.conf=2", "index=\0two", "rows=\0two"]);
    assert_eq!(found, ["app.conf=2", "index=\0one", "rows=task"]);
}

#[test]
fn the_seed_of_a_part_leaves_the_rest_of_its_volume() {
    let volume = seeded(&["a/", "a/old=1", "top=1"]);
    assert_eq!(seed_part(&volume, "a", &FileRules::default(), &["new=1"]), ["a/", "a/new=1", "top=1"]);
    assert_eq!(seed_with(&volume, &["a/", "a/new=2", "top=2"]), ["a/", "a/new=2", "top=2"]);
}

#[test]
fn a_container_that_starts_as_root_gets_the_owners_that_the_files_were_given() {
    let Owner { uid, gid } = user();
    let rules = FileRules { owners: [(String::new(), FileOwner { uid, gid })].into(), ..FileRules::default() };
    let volume = tempfile::tempdir().unwrap();
    seed(&tree(&["key=1"]), volume.path(), "", &rules, Owner::ROOT).unwrap();
    unpack(&tree(&["key=1"]), &volume.path().join("unpacked"), &rules, Owner::ROOT).unwrap();
    for path in ["", "key", "unpacked/key"] {
        assert_eq!(owner_and_mode(&volume.path().join(path)).0, uid, "{path}");
    }
}

#[test]
fn a_rollback_keeps_the_files_of_tasks_that_a_later_revision_has_shipped_too() {
    let volume = seeded(&["index=1"]);
    write(&volume, "photo", "real");
    write(&volume, "plugin", "1");
    seed_with(&volume, &["index=1", "logo=1", "photo=real", "plugin=1"]);
    seed_with(&volume, &["index=1", "logo=1", "photo=real", "plugin=2"]);
    assert!(listing(volume.path()).contains(&"plugin=2".to_owned()), "edits arrive");
    assert_eq!(seed_with(&volume, &["index=1"]), ["index=1", "photo=real"]);
}

#[test]
fn a_copy_loses_its_private_files_and_nothing_outside_of_it() {
    let outside = seeded(&[".env=host"]);
    let link = format!("out>{}", outside.path().display());
    let volume = seeded(&[".env>live", "live=1", "a/", "a/.env=2", "key=3", "page=4", &link]);
    write(&volume, "key", "changed by a task");
    remove_private_files(volume.path(), ["key", "out/.env", "missing"].map(String::from).into()).unwrap();
    assert_eq!(listing(volume.path()), [".env>live", "a/", &link, "page=4"]);
    assert_eq!(listing(outside.path()), [".env=host"]);
    assert_eq!(seed_with(&volume, &[".env=own", "key=own"]), [".env=own", "key=own"]);
}

#[test]
fn a_survey_reads_the_version_of_a_database_and_follows_no_link() {
    let volume = tempfile::tempdir().unwrap();
    let path = |name: &str| volume.path().join(name);
    std::fs::create_dir_all(path("cache/appendonlydir")).unwrap();
    std::fs::write(path("cache/appendonlydir/log.1.base.rdb"), b"REDIS0012\xfa\x09redis-ver\x057.4.2").unwrap();
    std::fs::write(path("PG_VERSION"), "17\n").unwrap();
    std::os::unix::fs::symlink("../PG_VERSION", path("cache/PG_VERSION")).unwrap();
    std::os::unix::fs::symlink("cache", path("link")).unwrap();
    let versions = |folders: &[&str]| {
        let database_folders = folders.iter().map(|folder| (*folder).to_owned()).collect();
        let found = survey(volume.path(), &SurveyQuery { database_folders, ..SurveyQuery::default() });
        found.map(|found| format!("{:?}", found.versions)).ok()
    };
    let expected = r#"{"": ["PG_MAJOR=17"], "cache": ["REDIS_VERSION=7.4.2"]}"#;
    assert_eq!(versions(&["", "cache", "link", "absent"]).as_deref(), Some(expected));
    assert_eq!(versions(&["cache/../.."]), None);
}
