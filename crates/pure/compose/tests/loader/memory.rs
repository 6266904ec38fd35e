//! Test helpers that load a project from files in memory, in the folder `/p`.

use serde_json::Value;
use skep_compose::{MemoryFiles, Problem, Project, path};

use crate::case::Case;

pub(crate) fn files_of(case: &Case) -> MemoryFiles {
    let mut files = MemoryFiles::new();
    for (name, content) in &case.files {
        files = files.with_file(&path::join("/p", name), content);
    }
    case.variables.iter().fold(files, |files, (name, value)| files.with_variable(name, value))
}

/// Loads files in the format of `case.rs`. `words` are variables and flags.
pub(crate) fn try_load(words: &str, text: &str) -> Result<Project, Problem> {
    let case = &Case::parse_all(&format!("=== test | {words}\n{text}"))[0];
    skep_compose::load(&files_of(case), &case.options("/p"))
}

#[track_caller]
pub(crate) fn load(text: &str) -> Project {
    try_load("", text).unwrap_or_else(|problem| panic!("{problem}"))
}

#[track_caller]
pub(crate) fn refusal(text: &str) -> String {
    try_load("", text).map(|project| project.to_json()).expect_err("the project was accepted").to_string()
}

pub(crate) fn json(project: &Project) -> Value {
    serde_json::from_str(&project.to_json()).unwrap()
}

/// Returns the service `a` as it is printed.
#[track_caller]
pub(crate) fn service(text: &str) -> Value {
    json(&load(text))["services"]["a"].take()
}

pub(crate) fn warnings(project: &Project) -> String {
    project.warnings.iter().map(|warning| format!("{warning}\n")).collect()
}

#[track_caller]
pub(crate) fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in:\n{text}");
}
