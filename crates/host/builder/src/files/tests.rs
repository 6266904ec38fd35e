//! Property tests of copies between random file trees, whose symbolic links try to lead outside.

use std::collections::BTreeMap;
use std::os::unix::fs::{PermissionsExt, lchown, symlink};
use std::process::Command;
use std::sync::Arc;

use proptest::prelude::*;
use proptest::sample::select;
use skep_build::step::Input;

use super::*;

const PATHS: &[&str] = &["a", "b", "a/a", "a/b", "b/a"];
const TARGETS: &[&str] = &["a", "b", "/a", "..", "../outside", "../outside/a", "../../outside", "../outside/b"];

/// A path, one of the changes in [`change`], and a link target or content.
type Change = (&'static str, u8, &'static str);

fn changes() -> impl Strategy<Value = Vec<Change>> {
    prop::collection::vec((select(PATHS), 0..11_u8, select(TARGETS)), 0..16)
}

/// A change that does not fit the tree is skipped.
fn change(root: &Path, (path, kind, text): Change) {
    let path = root.join(path);
    let _ = match kind {
        _ if path.parent().unwrap().is_symlink() => return,
        0 => fs::remove_file(&path).or(Ok(())).and_then(|()| symlink(text, &path)),
        1 => lchown(&path, Some(text.len() as u32), None),
        _ if path.is_symlink() => return,
        2 | 3 => fs::create_dir(&path),
        4 | 5 => fs::write(&path, text),
        6 => fs::set_permissions(&path, PermissionsExt::from_mode(0o700 + text.len() as u32)),
        7 => {
            rustix::fs::setxattr(&path, "user.x", text.as_bytes(), rustix::fs::XattrFlags::empty()).map_err(Into::into)
        }
        8 => fs::remove_file(&path).or(Ok(())).and_then(|()| fs::hard_link(root.join("b"), &path)),
        9 => fs::rename(&path, path.with_file_name("c")),
        _ => File::open(&path).and_then(|file| file.set_modified(std::time::UNIX_EPOCH)),
    };
}

/// Describes everything except times, by a program that shares no code with the keys.
fn described(root: &Path) -> Vec<u8> {
    let options = "--sort=name --mtime=@0 --xattrs --pax-option=exthdr.name=x,delete=atime,delete=ctime -c .";
    let output = Command::new("tar").current_dir(root).args(options.split(' ')).output().unwrap();
    assert!(output.status.success());
    output.stdout
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn two_contexts_have_the_same_key_exactly_if_their_copies_are_the_same(changes in changes()) {
        let source = tempfile::tempdir().unwrap();
        let (mut by_key, mut by_tree) = (BTreeMap::new(), BTreeMap::new());
        for next in changes {
            change(source.path(), next);
            let selected = Selected::all(Arc::new(Disk::at(source.path()))).unwrap();
            let key = skep_build::key::of_files(&*selected.files, &selected.matches).unwrap();
            let target = tempfile::tempdir().unwrap();
            Destination::new(target.path()).copy(&[selected], "/copy").unwrap();
            let tree = described(target.path());
            prop_assert!(*by_key.entry(key.clone()).or_insert(tree.clone()) == tree, "a wrong hit after {next:?}");
            prop_assert!(*by_tree.entry(tree).or_insert(key.clone()) == key, "a needless miss after {next:?}");
        }
    }

    #[test]
    fn no_link_leads_a_copy_out_of_its_trees(in_source in changes(), in_target in changes()) {
        let folder = tempfile::tempdir().unwrap();
        let [source, target, outside] = ["source", "target", "outside"].map(|name| folder.path().join(name));
        [&source, &target, &outside].iter().for_each(|path| fs::create_dir(path).unwrap());
        fs::write(outside.join("a"), "PRIVATE").unwrap();
        let before = described(&outside);
        in_source.into_iter().for_each(|next| change(&source, next));
        in_target.into_iter().for_each(|next| change(&target, next));
        for (from, to) in [PATHS, TARGETS].concat().into_iter().flat_map(|from| ["/", "/a", "/b/"].map(|to| (from, to))) {
            let selected = Selected::new(Arc::new(Disk::at(&source)), &Input::path(Default::default(), from));
            let _ = selected.and_then(|selected| Destination::new(&target).copy(&[selected], to));
            let _ = Destination::new(&target).make_mount_point(from, false);
        }
        prop_assert!(described(&outside) == before);
        prop_assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 3);
        prop_assert!(!described(&target).windows(7).any(|text| text == b"PRIVATE"));
    }
}
