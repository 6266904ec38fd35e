//! Tests of bundles, which carry a Compose project's files from a client to a manager.
//!
//! They check a bundle's content and limits, and that the manager reads no file outside the bundle. They also cover
//! editing the saved files of an earlier deploy.

use std::collections::BTreeMap;

use skep_compose::{Entry, FileError, Kind};
use skep_model::containers::secret::SecretBytes;
use skep_model::containers::shipped::{Archive, Shipped};
use skep_model::deploys::stack::request::{ArchiveRequest, StackRequest};
use skep_model::deploys::stack::{Content, Origin, Revision, StackService};
use skep_model::services::task::SecretReference;
use skep_model::{ConfigId, SecretId};
use skep_translate::{BundleFile, Confinement, MAX_BUNDLE_ENTRIES, hidden_files};

use super::*;

#[test]
fn a_bundle_has_only_the_files_and_variables_that_were_read() {
    let files = folder(
        &web_file("user: $NAME, volumes: ['./conf:/conf:ro']"),
        &[(".env", ""), ("real/a", "\0"), ("notes", "")],
    )
    .with_link("/home/u/shop/conf", "real")
    .with_variable("NAME", "app")
    .with_variable("AWS_SECRET", "x");
    let (bundle, translation) = run(&files, &request()).unwrap();
    assert_eq!(Vec::from_iter(bundle.files.keys()), [".env", "compose.yaml", "conf", "real", "real/a"]);
    assert_eq!(Vec::from_iter(bundle.variables.keys()), ["NAME"]);
    assert_eq!(
        (&*bundle.files["real/a"].base64, &translation.files[..]),
        ("AA==", &[".env".to_owned(), "compose.yaml".to_owned()][..])
    );
}

/// Files of which each can be read once, as a pipe can.
struct Pipes(MemoryFiles, std::cell::RefCell<Vec<String>>);

impl Files for Pipes {
    fn read(&self, path: &str, limit: u64) -> Result<Vec<u8>, FileError> {
        let is_drained = self.1.borrow().iter().any(|read| read == path);
        self.1.borrow_mut().push(path.to_owned());
        if is_drained { Ok(Vec::new()) } else { self.0.read(path, limit) }
    }

    fn entry(&self, path: &str) -> Result<Entry, FileError> {
        let pipe = Entry { kind: Kind::Link("pipe:[1]".into()), mode: 0o777, size: 0 };
        if path == "/dev/fd/63" { Ok(pipe) } else { self.0.entry(path) }
    }

    fn list(&self, path: &str) -> Result<Vec<String>, FileError> {
        self.0.list(path)
    }

    fn variable(&self, _: &str) -> Option<String> {
        None
    }
}

#[test]
fn the_compose_file_and_an_env_file_can_come_from_pipes() {
    let files = MemoryFiles::new().with_file("-", web_file("user: $NAME")).with_file("/dev/fd/63", "NAME=app");
    let mut request = request();
    (request.options.files, request.options.env_files) = (vec!["-".into()], vec!["/dev/fd/63".into()]);
    let (_, translation) = run(&Pipes(files, Default::default()), &request).unwrap();
    assert_eq!(spec(&translation, "web").task.container.user, "app");
}

#[test]
fn a_stack_with_too_many_mounts_is_refused() {
    let mounts: Vec<String> = (0..=5000).map(|number| format!("/a{number}")).collect();
    assert_web_refused(&format!("volumes: {mounts:?}"), "may have 5000 mounts");
}

#[test]
fn a_manager_reads_nothing_beside_the_bundle() {
    let problem = |bundle: &Bundle| translate(bundle, None).unwrap_err().message;
    let mut bundle = Bundle::of_text("shop", &web_file("env_file: passwd"));
    bundle.files.insert("passwd".into(), BundleFile { link: "/etc/passwd".into(), ..BundleFile::default() });
    assert!(problem(&bundle).contains("passwd"));
    bundle.files.insert("passwd".into(), BundleFile { link: "passwd".into(), ..BundleFile::default() });
    assert!(translate(&bundle, None).is_err());
    bundle.files.insert("passwd".into(), BundleFile { base64: "?".into(), ..BundleFile::default() });
    assert!(problem(&bundle).contains("not Base64"));
    bundle.files.extend((0..MAX_BUNDLE_ENTRIES).map(|number| (number.to_string(), BundleFile::default())));
    assert_eq!(problem(&bundle), "a deploy may send 50000 files with 96 MiB");
}

fn confined(compose: &str) -> Result<Translation, Problem> {
    let files = folder(compose, &[("../outside/a.env", "A=1"), ("sub/a.env", "A=1"), (".git/config", "A=1")])
        .with_link("/home/u/shop/up", "../outside")
        .with_link("/home/u/shop/absolute.env", "/home/u/outside/a.env")
        .with_link("/home/u/shop/inside", "sub")
        .with_variable("OF_DAEMON", "x");
    let variables = BTreeMap::from([("GIVEN".into(), "y".into())]);
    let confinement = Confinement { root: FOLDER.into(), variables, commit: Some("c0ffee".into()) };
    run(&files, &Request { confinement: Some(confinement), ..request() }).map(|(_, translation)| translation)
}

#[test]
fn a_confined_project_reaches_no_file_outside_its_folder() {
    let ways = [
        web_file("env_file: PATH"),
        web_file("volumes: ['./PATH:/a:ro']"),
        web_file("secrets: [a]") + "secrets: { a: { file: PATH } }",
        web_file("build: { secrets: [a] }") + "secrets: { a: { file: PATH } }",
        web_file("build: { dockerfile: PATH }"),
    ];
    for way in ways {
        confined(&way.replace("PATH", "inside/a.env")).unwrap();
        for path in ["../outside/a.env", "up/a.env", "absolute.env", ".git/config"] {
            let Err(problem) = confined(&way.replace("PATH", path)) else { panic!("{way} read {path}") };
            assert!(problem.excerpt.is_some(), "{problem}");
        }
    }
    for keys in ["build: up", "build: ..", "volumes: ['..:/a:ro']", "build: { additional_contexts: { a: ./up } }"] {
        assert!(confined(&web_file(keys)).unwrap_err().message.contains("outside the project's files"), "{keys}");
    }
}

#[test]
fn the_commit_reaches_only_what_names_it_and_is_no_variable_that_a_later_deploy_can_lose() {
    let translation = confined(
        "services:
           web: {build: {args: [SKEP_COMMIT]}, environment: {RELEASE: $SKEP_COMMIT}}
           db: {build: sub, env_file: .env}",
    )
    .unwrap();
    assert_eq!(spec(&translation, "web").task.container.env, ["RELEASE=c0ffee"]);
    assert_eq!(spec(&translation, "db").task.container.env, ["GIVEN=y"]);
    let arguments = translation.builds.iter().map(|build| (build.service.as_str(), build.args.get("SKEP_COMMIT")));
    assert_eq!(BTreeMap::from_iter(arguments), BTreeMap::from([("db", None), ("web", Some(&"c0ffee".to_owned()))]));
    assert!(!skep_translate::local_variables(&translation.requested.source).contains_key("SKEP_COMMIT"));
}

#[test]
fn a_confined_project_has_only_the_given_variables_and_ships_no_history() {
    let translation = confined(&web_file("environment: [GIVEN, OF_DAEMON], volumes: ['.:/src:ro']")).unwrap();
    assert_eq!(spec(&translation, "web").task.container.env, ["GIVEN=y", "OF_DAEMON"]);
    let ArchiveRequest::Bytes(archive) = &service(&translation, "web").files[0].archive else { panic!("a layer") };
    let tree = skep_model::containers::shipped::FileTree::decode(&archive.0).unwrap();
    assert!(tree.entries().all(|(path, _)| !path.starts_with(".git") && !path.starts_with("up/")));
}

/// The revision thby admission control makes of a request, with the data of its secrets and configs by id.
fn stored(requested: &StackRequest) -> (Revision, BTreeMap<String, SecretBytes>) {
    let (mut content, mut data) = (Content::default(), BTreeMap::new());
    for (name, service) in &requested.services {
        let mut spec = service.spec.clone();
        for (secret_name, file) in service.secrets.iter().cloned() {
            let secret_id = SecretId::from_bits(data.len() as u128);
            data.insert(secret_id.to_string(), requested.secrets[&secret_name].data.clone());
            spec.task.container.secrets.push(SecretReference { secret_id, secret_name, file });
        }
        for files in &service.files {
            let ArchiveRequest::Bytes(bytes) = &files.archive else { panic!("a layer") };
            let id = ConfigId::from_bits(data.len() as u128);
            data.insert(id.to_string(), bytes.clone());
            let is_large = files.target == "/large";
            let archive = if is_large {
                Archive::Image("layer".into())
            } else {
                Archive::Config { id, name: files.name.clone() }
            };
            spec.task.container.shipped.push(Shipped {
                archive,
                target: files.target.clone(),
                is_seed: files.is_seed,
                rules: None,
            });
        }
        content.services.insert(name.clone(), StackService { spec, ..StackService::default() });
    }
    let (stack, source) = (requested.name.clone(), requested.source.clone());
    (
        Revision {
            is_tried: false,
            data_step: Default::default(),
            stack,
            number: 1,
            origin: Origin::Files,
            author: "root".into(),
            content,
            source,
            takes_back_writers: false,
        },
        data,
    )
}

#[test]
fn a_revision_is_deployed_again_from_its_edited_compose_file_alone() {
    let compose = "services:
  web:
    build: .
    profiles: [on]
    user: before
    environment: { A: $OF_SHELL, B: $OF_FILE }
    env_file: conf/web.env
    secrets: [key]
    volumes: ['./conf:/conf:ro', './conf/cache:/cache', './conf/seed:/seed', './large:/large:ro']
secrets: { key: { file: key.pem } }";
    let others = [
        (".env", "OF_FILE=hunter2"),
        ("conf/web.env", "C=3"),
        ("conf/seed/a", "a"),
        ("key.pem", "pem"),
        ("large/a", ""),
    ];
    let mut request = request();
    request.options.profiles = vec!["on".into()];
    let (mut bundle, _) = run(&folder(compose, &others).with_variable("OF_SHELL", "1"), &request).unwrap();
    bundle.images.insert("web".into(), format!("sha256:{}", "a".repeat(64)));
    let mut first = translate(&bundle, None).unwrap().requested;
    assert_eq!(Vec::from_iter(first.source.files.values()), [compose]);
    assert!(!String::from_utf8_lossy(&first.source.private.0).contains("\"pem\""));
    assert_eq!(hidden_files(&first.source), [".env", "conf", "conf/seed", "conf/web.env", "key.pem", "large"]);

    let (revision, data) = stored(&first);
    let mut edited = Bundle::of_text("shop", &compose.replace("before", "after"));
    edited
        .complete_from(&revision, &|id| data.get(id.as_str()).cloned(), &|id| data.get(id.as_str()).cloned())
        .unwrap();
    let second = translate(&edited, None).unwrap().requested;
    let web = first.services.get_mut("shop_web").unwrap();
    web.spec.task.container.user = "after".into();
    web.files.last_mut().unwrap().archive = ArchiveRequest::Layer("layer".into());
    assert_eq!((&second.services, &second.secrets), (&first.services, &first.secrets));
    assert_eq!(hidden_files(&second.source), hidden_files(&first.source));

    let lost = Bundle::of_text("shop", compose).complete_from(&revision, &|_| None, &|_| None).unwrap_err();
    assert!(lost.message.contains("upload it again"), "{lost}");
}

fn edit_of(first: &Bundle, mut edited: Bundle) -> Result<Translation, Problem> {
    let (revision, _) = stored(&translate(first, None).unwrap().requested);
    edited.complete_from(&revision, &|_| None, &|_| None).unwrap();
    translate(&edited, None)
}

#[test]
fn an_edit_that_changes_a_build_cannot_keep_the_old_image() {
    let compose = "services: { web: { user: ada, build: { context: ., args: { VERSION: one } } } }";
    let (mut bundle, _) = run(&folder(compose, &[]), &request()).unwrap();
    bundle.images.insert("web".into(), format!("sha256:{}", "a".repeat(64)));
    let edit = |from, to| edit_of(&bundle, Bundle::of_text("shop", &compose.replace(from, to)));
    assert!(edit("ada", "bob").is_ok());
    assert!(edit("one", "two").unwrap_err().message.contains("the image of web must be built again"));
}

#[test]
fn an_edit_can_leave_out_a_compose_file() {
    let compose = "services: { web: { image: web } }";
    let files = folder(compose, &[("compose.override.yaml", "services: { debug: { image: debug } }")]);
    for listed in [&[][..], &["./compose.yaml", "./compose.override.yaml"]] {
        let mut request = request();
        request.options.files = listed.iter().map(|file| (*file).to_owned()).collect();
        let (bundle, _) = run(&files, &request).unwrap();
        let mut edited = Bundle::of_text("shop", compose);
        assert_eq!(edit_of(&bundle, edited.clone()).unwrap().requested.services.len(), 2);
        edited.left_out.push("compose.override.yaml".into());
        assert_eq!(Vec::from_iter(edit_of(&bundle, edited).unwrap().requested.services.keys()), ["shop_web"]);
    }
}
