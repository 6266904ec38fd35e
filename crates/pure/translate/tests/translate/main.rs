//! Tests of translating Compose projects into swarm stacks, through the crate's public functions.
#![allow(clippy::unwrap_used)]

mod admission;
mod builds;
mod bundles;
mod data;
mod keys;
mod networks;
mod pods;
mod services;
mod stock;
mod storage;

use skep_compose::{Files, MemoryFiles, Options, Problem};
use skep_model::deploys::stack::request::ServiceRequest;
use skep_model::services::service::ServiceSpec;
use skep_translate::{Bundle, Request, Translation, collect, translate};

const FOLDER: &str = "/home/u/shop";

fn request() -> Request {
    Request { options: Options::in_folder(FOLDER), ..Request::default() }
}

/// A project's folder with this Compose file and these other files.
fn folder(compose: &str, others: &[(&str, &str)]) -> MemoryFiles {
    let files = others.iter().chain([&("compose.yaml", compose)]).copied().collect::<Vec<_>>();
    files.into_iter().fold(MemoryFiles::new(), |files, (path, text)| files.with_file(&format!("{FOLDER}/{path}"), text))
}

/// Collects a project, and checks that a manager makes the same of its bundle.
fn run(files: &dyn Files, request: &Request) -> Result<(Bundle, Translation), Problem> {
    let (bundle, translation) = collect(files, request)?;
    let sent: Bundle = serde_json::from_str(&serde_json::to_string(&bundle).unwrap()).unwrap();
    let mut on_manager = translate(&sent, None).unwrap().requested;
    // Only the client has read the variables of a build's secrets, and the manager knows the project's name.
    on_manager.source.private = translation.requested.source.private.clone();
    assert_eq!(on_manager, translation.requested);
    Ok((bundle, translation))
}

#[track_caller]
fn of_files(files: &dyn Files) -> Translation {
    match run(files, &request()) {
        Ok((_, translation)) => translation,
        Err(problem) => panic!("{problem}"),
    }
}

#[track_caller]
fn stack(compose: &str) -> Translation {
    of_files(&folder(compose, &[]))
}

/// A Compose file with the service `web`, which has an image and these keys in YAML's flow style.
fn web_file(keys: &str) -> String {
    format!("services:\n  web: {{ image: web, {keys} }}\n")
}

#[track_caller]
fn web(keys: &str) -> ServiceSpec {
    spec(&stack(&web_file(keys)), "web").clone()
}

#[track_caller]
fn service<'a>(translation: &'a Translation, key: &str) -> &'a ServiceRequest {
    &translation.requested.services[&format!("shop_{key}")]
}

#[track_caller]
fn spec<'a>(translation: &'a Translation, key: &str) -> &'a ServiceSpec {
    &service(translation, key).spec
}

/// Checks that a project is refused at a line of its file, with these words.
#[track_caller]
fn assert_refused(files: &dyn Files, words: &str) -> Problem {
    let Err(problem) = run(files, &request()) else { panic!("not refused: {words}") };
    assert!(problem.message.contains(words) && problem.excerpt.is_some(), "{problem}");
    problem
}

#[track_caller]
fn assert_web_refused(keys: &str, words: &str) {
    assert_refused(&folder(&web_file(keys), &[]), words);
}

#[track_caller]
fn assert_warns(translation: &Translation, words: &str) {
    let warnings = &translation.warnings;
    assert!(warnings.iter().any(|warning| warning.message.contains(words) && warning.at.is_some()), "{warnings:#?}");
}
