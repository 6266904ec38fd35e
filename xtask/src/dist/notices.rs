//! The licences and notices of everything that is linked into `skep`, as one text.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use cargo_metadata::Metadata;

use super::sbom::{C_LIBRARIES, linked};

const INTRODUCTION: &str = "\
skep, on one system or another, contains the works below and Rust's standard library
(MIT OR Apache-2.0). The source of each crate is in the
registry that Cargo.lock names, or in patches/ of skep's source. To link skep with another version of a C library,
install that version and build skep from its source.
";
/// Debian's files with the notices of the C libraries.
const OF_C_LIBRARIES: [&str; 3] =
    ["/usr/share/doc/libc6/copyright", "/usr/share/doc/libseccomp2/copyright", "/usr/share/common-licenses/LGPL-2.1"];
const OF_DASHBOARD: &str = "crates/faces/dashboard/web/vendor/LICENSES.txt";
/// Crates keep the C code that they bundle a few folders down.
const DEPTH: usize = 3;

pub(super) fn text(metadata: &Metadata, repository: &Path) -> anyhow::Result<String> {
    let linked = linked(&super::TARGETS.map(|target| ["--target", target]).concat())?;
    let read = |path: &Path| {
        fs::read(path)
            .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
            .with_context(|| format!("cannot read the notice {}", path.display()))
    };
    let mut list = BTreeSet::from(C_LIBRARIES.map(|(name, licence)| format!("{name}: {licence}")));
    // Many crates have the same text.
    let mut users = BTreeMap::<String, BTreeSet<&str>>::new();
    for package in metadata.packages.iter().filter(|package| !metadata.workspace_members.contains(&package.id)) {
        if !linked.contains(&(package.name.to_string(), package.version.to_string())) {
            continue;
        }
        let files = licence_files(package.manifest_path.with_file_name("").as_std_path(), DEPTH);
        let authors = if files.is_empty() { package.authors.join(", ") } else { String::new() };
        list.insert(format!(
            "{} {}: {} {authors}",
            package.name,
            package.version,
            package.license.as_deref().unwrap_or("see below")
        ));
        for file in files {
            users.entry(read(&file)?).or_default().insert(&package.name);
        }
    }
    for file in OF_C_LIBRARIES {
        users.entry(read(file.as_ref())?).or_default().insert("the C libraries");
    }
    users.entry(read(&repository.join(OF_DASHBOARD))?).or_default().insert("the dashboard's libraries");
    let texts =
        users.into_iter().map(|(text, names)| format!("\n\n======== {}\n\n{text}", Vec::from_iter(names).join(", ")));
    Ok(format!("{INTRODUCTION}\n{}{}", Vec::from_iter(list).join("\n"), String::from_iter(texts)))
}

fn licence_files(folder: &Path, depth: usize) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let (path, name) = (entry.path(), entry.file_name().to_string_lossy().to_uppercase());
        if path.is_dir() && depth > 0 {
            files.extend(licence_files(&path, depth - 1));
        } else if path.is_file()
            && !name.ends_with(".RS")
            && ["LICEN", "COPYING", "COPYRIGHT", "NOTICE"].iter().any(|start| name.starts_with(start))
        {
            files.push(path);
        }
    }
    files
}
