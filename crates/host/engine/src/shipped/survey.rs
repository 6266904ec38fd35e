//! A deploy can copy files from a Compose project into a volume. This module finds out which of those files the tasks
//! have changed since, and whether the tasks have added files.
//!
//! The module reads only the copied files, and lists only a few other names in their folders. So the time that it takes
//! does not depend on the amount of data in the volume.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use skep_model::containers::shipped::{ancestors, join, split};
use skep_model::data::seed::{Fingerprint, RECORD_FILE, Survey, SurveyQuery, names};

use super::folder::{DRAFT, Folder};
use super::{database_versions, record};

/// Number of other files that are named for each folder.
const SAMPLES: usize = 3;
/// A folder that is nested deeper counts as a file of a task.
const MAX_DEPTH: usize = 32;

pub(crate) fn survey(root: &Path, query: &SurveyQuery) -> io::Result<Survey> {
    let volume = Folder::open(root)?;
    let record = record::load(&volume)?.unwrap_or_default();
    let named = record.keys().chain(&query.paths).flat_map(|path| ancestors(path));
    let paths = BTreeSet::from_iter(named.filter(|path| !path.is_empty()));
    if let Some(path) = paths.iter().find(|path| matches!(split(path).1, "" | "." | "..")) {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, format!("{path:?} is not a path inside the volume")));
    }
    let mut survey = Survey::default();
    for path in &query.database_folders {
        if path.split('/').any(|name| name == "..") {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                format!("{path:?} is not a path inside the volume"),
            ));
        }
        if let Some(folder) = volume.descend(path)? {
            survey.versions.insert(path.clone(), database_versions::read(folder)?);
        }
    }
    let mut others = other_files(&volume, "", &paths, 0)?;
    for path in &paths {
        let (parent, name) = split(path);
        let Some(folder) = volume.descend(parent)? else { continue };
        let Some((found, _)) = folder.find(name)? else { continue };
        survey.found.insert((*path).to_owned(), record::fingerprint(found)?);
        if let Some(inner) = folder.enter(name)? {
            others.extend(other_files(&inner, path, &paths, 0)?);
        }
    }
    survey.found.extend(others.into_iter().map(|path| (path, Fingerprint::FOREIGN)));
    Ok(Survey { record, ..survey })
}

/// Returns some files in or below a folder that are outside the `known` paths, and that somebody would miss.
fn other_files(folder: &Folder, path: &str, known: &BTreeSet<&str>, depth: usize) -> io::Result<Vec<String>> {
    let mut files = Vec::new();
    for entry in folder.entries()? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        let path = join(path, &name);
        if known.contains(path.as_str()) || path == RECORD_FILE || name == DRAFT || names::is_disposable(&path) {
            continue;
        }
        // Whatever cannot be entered counts as data.
        match folder.enter(&name) {
            Ok(Some(inner)) if depth < MAX_DEPTH => files.extend(other_files(&inner, &path, known, depth + 1)?.pop()),
            Ok(_) | Err(_) => files.push(path),
        }
        if files.len() >= SAMPLES || (depth > 0 && !files.is_empty()) {
            break;
        }
    }
    Ok(files)
}
