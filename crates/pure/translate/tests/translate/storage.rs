//! Tests of translating Compose mounts: read-only project files that a deploy sends to the nodes, writable project
//! folders that become volumes, and keeping tasks on the node with their data.

use skep_compose::Kind;
use skep_model::containers::shipped::{Entry, FileTree};
use skep_model::data::volume::mounts::{FOLDERS_LABEL, REPLICAS_LABEL};
use skep_model::deploys::stack::request::{ArchiveRequest, FilesRequest};

use super::*;

fn tree(files: &FilesRequest) -> FileTree {
    let ArchiveRequest::Bytes(bytes) = &files.archive else { panic!("a layer") };
    FileTree::decode(&bytes.0).unwrap()
}

fn paths(files: &FilesRequest) -> Vec<String> {
    tree(files).entries().map(|(path, _)| path.to_owned()).collect()
}

fn mounts(translation: &Translation, key: &str) -> Vec<String> {
    let mounts = &spec(translation, key).task.container.mounts;
    mounts
        .iter()
        .map(|mount| format!("{}:{}{}", mount.source, mount.target, if mount.read_only { ":ro" } else { "" }))
        .collect()
}

#[test]
fn a_read_only_folder_is_shipped_with_its_modes_and_links() {
    let files = folder(
        &web_file("volumes: ['./conf:/etc/app:ro', '../shared.txt:/shared:ro']"),
        &[("conf/a/b", "b"), ("../shared.txt", "s")],
    )
    .with_entry("/home/u/shop/conf/run.sh", Kind::File, 0o755, b"#!")
    .with_entry("/home/u/shop/conf/db.sock", Kind::Other, 0o755, b"")
    .with_link("/home/u/shop/conf/passwd", "/etc/passwd");
    let translation = of_files(&files);
    let [conf, shared] = &service(&translation, "web").files[..] else { panic!("two mounts") };
    assert_eq!((&*conf.name, &*conf.target, conf.is_seed), ("shop_files.conf", "/etc/app", false));
    assert_eq!(paths(conf), ["", "a", "a/b", "passwd", "run.sh"]);
    let conf = tree(conf);
    let entries = Vec::from_iter(conf.entries().map(|(_, entry)| entry.clone()));
    assert_eq!(
        entries[3..],
        [Entry::Link { target: "/etc/passwd".into() }, Entry::File { mode: 0o755, data: b"#!".into() }]
    );
    assert!(tree(shared).is_file() && mounts(&translation, "web").is_empty());
    assert_warns(&translation, "db.sock is a socket");
}

#[test]
fn a_writable_path_is_a_volume_that_all_its_users_share_and_that_gets_its_files() {
    let compose =
        format!("{}  backup: {{ image: a, volumes: ['./data:/in:ro'] }}", web_file("volumes: ['./data:/data']"));
    let translation = of_files(&folder(&compose, &[("data/first", "1")]));
    assert_eq!(mounts(&translation, "web"), ["shop_files.data:/data"]);
    assert_eq!(mounts(&translation, "backup"), ["shop_files.data:/in:ro"]);
    assert!(["web", "backup"].iter().all(|key| service(&translation, key).files[0].is_seed));
    assert!(translation.warnings.is_empty());

    let before_it_exists = stack(&compose);
    assert_eq!(mounts(&before_it_exists, "web"), mounts(&translation, "web"));
    assert!(service(&before_it_exists, "web").files.is_empty() && before_it_exists.warnings.is_empty());
}

#[test]
fn a_missing_path_is_refused_if_it_looks_like_a_file_or_may_not_be_made() {
    assert_web_refused("volumes: ['./nginx.conf:/etc/nginx.conf']", "the file ./nginx.conf does not exist");
    assert_web_refused(
        "volumes: [{ type: bind, source: ./a, target: /a, bind: {create_host_path: false} }]",
        "bind.create_host_path",
    );
    assert_eq!(web("volumes: ['./conf.d:/a', './.config:/b', './example.com:/c']").task.container.mounts.len(), 3);
}

#[test]
fn different_paths_are_different_volumes_wherever_the_project_is() {
    let compose = web_file("volumes: ['./a/b:/1', './a-b:/2', '../a/b:/3', '${PWD}/c:/4', 'data:/5', './data:/6']")
        + "volumes: { data: {} }";
    let here = mounts(&stack(&compose), "web");
    let names: std::collections::BTreeSet<_> = here.iter().map(|mount| mount.split(':').next()).collect();
    assert_eq!((names.len(), &*here[3]), (6, "shop_files.c:/4"));
    assert_eq!(mounts(&translate(&Bundle::of_text("shop", &compose), None).unwrap(), "web"), here);
}

#[test]
fn a_folder_shows_the_volumes_of_the_paths_inside_it() {
    let compose = "services:
  web: { image: web, volumes: ['./logs/web:/var/log/web'] }
  db: { image: db, volumes: ['./logs/old/db:/var/log/db'] }
  reader: { image: reader, volumes: ['./logs:/in:ro'] }";
    let translation = of_files(&folder(compose, &[("logs/README", ""), ("logs/web/access.log", "")]));
    let [web, db] = ["web", "db"].map(|key| spec(&translation, key).task.container.mounts[0].source.clone());
    assert_eq!(mounts(&translation, "reader"), [format!("{db}:/in/old/db:ro"), format!("{web}:/in/web:ro")]);
    assert_eq!(paths(&service(&translation, "reader").files[0]), ["", "README", "old", "old/db", "web"]);
}

#[test]
fn an_anonymous_volume_is_named_after_its_service_path_and_replica() {
    assert_eq!(mounts(&stack(&web_file("volumes: [/cache]")), "web"), ["shop_web_cache.{{.Task.Slot}}:/cache"]);
}

#[test]
fn replicas_that_share_a_written_volume_run_on_one_node_unless_the_file_spreads_them() {
    let label = |web: &str, other: &str| {
        let compose = format!("{}  other: {{ image: a, {other} }}\nvolumes: {{ data: {{}} }}", web_file(web));
        spec(&stack(&compose), "web").labels.get(REPLICAS_LABEL).cloned()
    };
    assert_eq!(label("scale: 2, volumes: ['data:/a']", "").unwrap(), "together");
    assert_eq!(label("scale: 2, volumes: ['data:/a:ro']", "volumes: ['data:/a']").unwrap(), "together");
    for keys in [
        "volumes: ['data:/a']",
        "scale: 2, volumes: ['data:/a:ro']",
        "scale: 2, volumes: [/a]",
        "scale: 2, volumes: ['data:/a'], labels: { skep.volume.scope: node }",
        "volumes: ['data:/a'], deploy: { replicas: 2, placement: { max_replicas_per_node: 1 } }",
    ] {
        assert_eq!(label(keys, ""), None, "{keys}");
    }
}

#[test]
fn a_data_folder_of_the_host_is_created_and_has_a_home_that_its_users_share() {
    let compose = "services:
  db: { image: db, volumes: ['/srv/shop/db:/data', '/etc/localtime:/etc/localtime', '/etc/letsencrypt:/certs'] }
  backup: { image: backup, volumes: ['/srv/shop:/in:ro', '/var/run/docker.sock:/docker.sock'] }
  placed: { image: a, volumes: ['/srv/own:/data'], deploy: { placement: { constraints: [node.hostname == a] } } }
  reader: { image: a, volumes: ['/srv/films:/films:ro'] }";
    let translation = stack(compose);
    let folders = |key| spec(&translation, key).labels.get(FOLDERS_LABEL).map(String::as_str);
    assert_eq!(
        ["db", "backup", "placed", "reader"].map(folders),
        [Some("/etc/letsencrypt,/srv/shop"), Some("/srv/shop"), Some("/srv/own"), None]
    );
    let is_created = |key, index: usize| {
        spec(&translation, key).task.container.mounts[index].bind.as_ref().unwrap().create_mountpoint
    };
    assert!(is_created("db", 0) && !is_created("backup", 1));
    for words in ["its tasks stay there", "docker.sock shows only"] {
        assert_warns(&translation, words);
    }
}

#[test]
fn services_that_are_placed_apart_each_have_their_own_folder() {
    let compose = "services:
  one: { image: a, volumes: ['/srv/etcd:/data'], deploy: { placement: { constraints: [node.hostname == a] } } }
  two: { image: a, volumes: ['/srv/etcd:/data'], deploy: { placement: { constraints: [node.hostname == b] } } }";
    assert!(!spec(&stack(compose), "one").labels.contains_key(FOLDERS_LABEL));
}

#[test]
fn an_absolute_path_inside_the_project_is_the_nodes_own() {
    let translation = of_files(&folder(&web_file("volumes: ['/home/u/shop/data:/data']"), &[("data/rows", "")]));
    assert_eq!(mounts(&translation, "web"), ["/home/u/shop/data:/data"]);
    assert!(service(&translation, "web").files.is_empty());
}

#[test]
fn only_external_volumes_that_are_mounted_must_exist() {
    let volumes = "volumes: { own: {}, old: { external: true, name: orders }, unused: { external: true } }";
    let translation = stack(&(web_file("volumes: ['own:/own', 'old:/old']") + volumes));
    assert_eq!(Vec::from_iter(&translation.requested.external_volumes), ["orders"]);
}
