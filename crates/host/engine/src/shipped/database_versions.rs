//! Reads the few bytes in which a database's files name their version, for a survey.

use std::io::{self, Read as _};

use skep_model::data::volume::database::files::{SUBFOLDERS, VersionFile, Versions};

use super::folder::{Folder, Found};

/// Limit of the files that are read in one folder. MongoDB has one for each collection.
const MAX_FILES: usize = 2_000;

pub(super) fn read(top: Folder) -> io::Result<Vec<String>> {
    let inner = SUBFOLDERS.iter().map(|name| top.enter(name)).collect::<io::Result<Vec<_>>>()?;
    let mut versions = Versions::default();
    for folder in inner.into_iter().flatten().chain([top]) {
        // The server may remove a file at any moment.
        let telling = folder.entries()?.flatten().filter_map(|entry| {
            let name = entry.file_name().into_string().ok()?;
            Some((VersionFile::of(&name, entry.metadata().ok()?.len())?, name))
        });
        for (kind, name) in telling.take(MAX_FILES) {
            let Some((Found::File(file), _)) = folder.find(&name)? else { continue };
            let mut content = Vec::new();
            file.take(kind.needed_bytes()).read_to_end(&mut content)?;
            versions.add(kind, &content);
        }
    }
    Ok(versions.into_facts())
}
