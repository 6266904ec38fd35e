//! Finds dependencies that no source file of their crate names.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Context;
use cargo_metadata::{Metadata, Package};

/// Dependencies of code that `build.rs` generates.
const GENERATED: &[&str] = &["prost", "tonic-prost"];

pub(super) fn dependencies(metadata: &Metadata, faults: &mut Vec<String>) -> anyhow::Result<()> {
    let mut named = BTreeSet::new();
    for package in super::ours(metadata) {
        let mut words = BTreeSet::new();
        let folder = package.manifest_path.parent().context("manifest without a folder")?;
        words_below(folder.as_std_path(), &mut words)?;
        for dependency in &package.dependencies {
            named.insert(dependency.rename.as_ref().unwrap_or(&dependency.name).clone());
        }
        faults.extend(unused(package, &words).map(|name| format!("{} names {name} and does not use it", package.name)));
    }
    let manifest = std::fs::read_to_string(metadata.workspace_root.join("Cargo.toml"))?;
    for name in workspace_dependencies(&manifest).filter(|name| !named.contains(*name)) {
        faults.push(format!("no crate uses the workspace's dependency {name}"));
    }
    Ok(())
}

fn unused<'a>(package: &'a Package, words: &'a BTreeSet<String>) -> impl Iterator<Item = &'a str> {
    package
        .dependencies
        .iter()
        .map(|dependency| dependency.rename.as_deref().unwrap_or(&dependency.name))
        .filter(|name| !GENERATED.contains(name) && !words.contains(&name.replace('-', "_")))
}

/// Identifiers in all Rust files below `folder`.
fn words_below(folder: &Path, words: &mut BTreeSet<String>) -> anyhow::Result<()> {
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            words_below(&path, words)?;
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = std::fs::read_to_string(&path)?;
            words.extend(text.split(|c: char| !c.is_alphanumeric() && c != '_').map(str::to_owned));
        }
    }
    Ok(())
}

fn workspace_dependencies(manifest: &str) -> impl Iterator<Item = &str> {
    let section = manifest.split("[workspace.dependencies]").nth(1).unwrap_or_default();
    let lines = section.lines().take_while(|line| !line.starts_with('['));
    lines.filter(|line| !line.starts_with('#')).filter_map(|line| Some(line.split_once('=')?.0.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workspace_dependencies_end_at_the_next_section() {
        let manifest =
            "[workspace.dependencies]\n# data\nserde = \"1\"\nskep-os = { path = \"os\" }\n\n[lints]\na = 1\n";
        assert_eq!(workspace_dependencies(manifest).collect::<Vec<_>>(), ["serde", "skep-os"]);
    }
}
