//! Tests of writable bind mounts: a folder becomes one volume, and its data is told apart from the files that every
//! deploy ships.

use skep_model::deploys::stack::tree::TreeRequest;

use super::*;

/// Reads a project as `skep deploy` does.
fn sent(compose: &str, others: &[(&str, &str)]) -> (Bundle, TreeRequest) {
    let (bundle, mut translation) = run(&folder(compose, others), &Request { imports: true, ..request() }).unwrap();
    (bundle, translation.requested.trees.remove(0))
}

/// Returns each mount as `VOLUME/SUBPATH`, in a swarm that has these volumes.
fn places(mounts: &str, others: &[(&str, &str)], volumes: &[&str]) -> Vec<String> {
    let (mut bundle, _) = sent(&web_file(&format!("volumes: [{mounts}]")), others);
    bundle.set_history(volumes.iter().map(|name| (*name).to_owned()).collect(), &[], 0);
    let translation = translate(&bundle, None).unwrap();
    let mounts = spec(&translation, "web").task.mounts();
    mounts.map(|mount| format!("{}/{}", mount.source, mount.volume.as_ref().unwrap().subpath)).collect()
}

#[test]
fn the_parts_of_a_tree_are_subpaths_of_one_volume() {
    let found = places("./data:/a, ./data/up:/b:ro, ./data/app.ini:/c:ro", &[("data/app.ini", "")], &[]);
    assert_eq!(found, ["shop_files.data/", "shop_files.data/up", "shop_files.data/app.ini"]);
}

#[test]
fn a_path_stays_in_the_volume_that_has_its_data() {
    let known = ["shop_files.data"];
    assert_eq!(places("../data:/a", &[], &known), ["shop_files.data/"]);
    assert_eq!(places("./data/db:/a", &[], &known), ["shop_files.data/db"]);
    assert_eq!(places(".:/a, ./data:/b", &[], &known)[1..], ["shop_files.data/", "shop_files.data/"]);
    assert_ne!(places("../data:/a, ./data:/b", &[], &known)[0], "shop_files.data/");
}

#[test]
fn databases_uploads_and_declared_paths_are_imported_and_not_shipped() {
    let compose = web_file("volumes: ['./app:/app']") + "x-skep: { data: [./app/mail] }";
    let files = [
        ("app/pg/PG_VERSION", "15"),
        ("app/shop.db", "\0"),
        ("app/uploads/1.jpg", ""),
        ("app/mail/1", ""),
        ("app/zone.db", "text"),
        ("app/log/format.py", ""),
    ];
    let (bundle, requested) = sent(&compose, &files);
    assert_eq!(Vec::from_iter(&requested.importable), ["mail", "pg", "shop.db", "uploads"]);
    assert_eq!(Vec::from_iter(requested.seed.entries.keys()), ["log", "log/format.py", "zone.db"]);
    assert!(!bundle.files.contains_key("app/shop.db"));
}

#[test]
fn a_folder_that_a_server_has_filled_is_data_as_a_whole() {
    let files = [("data/queues/MANIFEST-000001", "\0"), ("data/r.git/refs/heads/main", "old commit")];
    let (_, requested) = sent(&web_file("volumes: ['./data:/data']"), &files);
    assert_eq!((Vec::from_iter(&requested.importable), requested.seed.entries.len()), (vec![&String::new()], 0));
}

#[test]
fn the_largest_part_of_a_tree_that_is_too_large_to_ship_is_data() {
    let film = "x".repeat(65 << 20);
    let files = [("site/index.html", ""), ("site/logo.png", ""), ("site/media/film", &*film)];
    assert_eq!(Vec::from_iter(sent(&web_file("volumes: ['./site:/site']"), &files).1.importable), ["media"]);
}

#[test]
fn a_declaration_that_would_have_no_effect_is_refused() {
    let with = |section: &str| folder(&(web_file("volumes: ['./app:/app']") + "x-skep: " + section), &[]);
    assert_refused(&with("{ data: [./ap] }"), "no service mounts this path");
    assert_refused(&with("{ date: [./app] }"), "has the lists");
    assert_refused(&with("{ data: ./app }"), "has the lists");
    assert_refused(&with("{ data: [./app], files: [./app/a] }"), "within one under `data`");
}

#[test]
fn uploads_stay_data_unless_they_are_declared_by_their_own_path() {
    let files = [("site/logo.png", ""), ("site/uploads/1.jpg", "")];
    for (declared, importable) in [("./site", &["uploads"][..]), ("./site/uploads", &[])] {
        let compose = web_file("volumes: ['./site:/site']") + &format!("x-skep: {{ files: [{declared}] }}");
        assert_eq!(Vec::from_iter(sent(&compose, &files).1.importable), importable);
    }
}
