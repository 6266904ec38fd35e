//! Measures how many Compose projects in a folder skep would accept. It translates each project to a stack, plans its
//! deploy on an empty swarm in memory, and prints the reason for each refusal.
//!
//!     cargo run -p skep-translate --example corpus FOLDER
//!
//! `FOLDER/projects.json` is a list of `{"dir": …, "files": […]}`. Without it, each folder in `FOLDER` is a project.
//! The program fails unless at least 98% of the projects that load are accepted.
#![allow(clippy::unwrap_used)]

#[path = "../tests/translate/admission.rs"]
mod admission;

use std::os::unix::fs::PermissionsExt;
use std::process::ExitCode;
use std::{fs, io};

use serde_json::Value;
use skep_compose::{Entry, FileError, Files, Kind, Options};
use skep_translate::{Request, collect, translate};

struct Disk;

fn file_error(error: io::Error) -> FileError {
    if error.kind() == io::ErrorKind::NotFound { FileError::Missing } else { FileError::Other(error.to_string()) }
}

impl Files for Disk {
    fn read(&self, path: &str, limit: u64) -> Result<Vec<u8>, FileError> {
        if self.entry(path)?.size > limit { Err(FileError::TooLarge) } else { fs::read(path).map_err(file_error) }
    }

    fn entry(&self, path: &str) -> Result<Entry, FileError> {
        let metadata = fs::symlink_metadata(path).map_err(file_error)?;
        let kind = match fs::read_link(path) {
            Ok(target) => Kind::Link(target.to_string_lossy().into_owned()),
            Err(_) if metadata.is_dir() => Kind::Folder,
            Err(_) if metadata.is_file() => Kind::File,
            Err(_) => Kind::Other,
        };
        Ok(Entry { kind, mode: metadata.permissions().mode() & 0o7777, size: metadata.len() })
    }

    fn list(&self, path: &str) -> Result<Vec<String>, FileError> {
        let entries = fs::read_dir(path).map_err(file_error)?.flatten();
        let mut names: Vec<String> = entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
        names.sort();
        Ok(names)
    }

    fn variable(&self, name: &str) -> Option<String> {
        (name == "HOME").then(|| "/home/u".to_owned())
    }
}

fn projects(corpus: &str) -> Vec<(String, Vec<String>)> {
    let Ok(list) = fs::read(format!("{corpus}/projects.json")) else {
        return Disk.list(corpus).unwrap().into_iter().map(|name| (name, Vec::new())).collect();
    };
    let project = |entry: Value| {
        (entry["dir"].as_str().unwrap().to_owned(), serde_json::from_value(entry["files"].clone()).unwrap())
    };
    serde_json::from_slice::<Vec<Value>>(&list).unwrap().into_iter().map(project).collect()
}

fn main() -> ExitCode {
    let corpus = fs::canonicalize(std::env::args().nth(1).expect("a folder of projects")).unwrap();
    let corpus = corpus.to_string_lossy();
    let (mut loaded, mut translated, mut planned) = (0, 0, 0);
    for (name, files) in projects(&corpus) {
        let options = Options { files, name: Some("p".into()), ..Options::in_folder(&format!("{corpus}/{name}")) };
        if skep_compose::load(&Disk, &options).is_err() {
            continue;
        }
        loaded += 1;
        let (bundle, on_client) = match collect(&Disk, &Request { options, ..Request::default() }) {
            Ok(collected) => collected,
            Err(problem) => {
                println!("{name}: {problem}");
                continue;
            }
        };
        translated += 1;
        let requested = translate(&bundle, None).unwrap().requested;
        assert!(
            requested.services == on_client.requested.services,
            "{name}: the manager makes another stack of the bundle"
        );
        match admission::plan(requested) {
            Ok(()) => planned += 1,
            Err(reason) => println!("{name}: admission control refuses it: {reason}"),
        }
    }
    println!("{loaded} projects load, {translated} are translated, {planned} get a plan");
    if loaded > 0 && planned * 100 >= loaded * 98 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
