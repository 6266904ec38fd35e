//! Checks two rules for the modules of each crate. Modules must not use each other in a circle. A re-export must not
//! give a crate access to a dependency that the crate is forbidden to use.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context;
use cargo_metadata::Metadata;

pub(super) fn check(metadata: &Metadata, table: &[(&str, &[&str])], faults: &mut Vec<String>) -> anyhow::Result<()> {
    for package in super::ours(metadata) {
        let folder = package.manifest_path.parent().context("manifest without a folder")?.join("src");
        let files = sources(folder.as_std_path())?;
        let name = package.name.as_str();
        faults.extend(super::circles::find(&files).into_iter().map(|fault| format!("{name}: {fault}")));
        faults.extend(files.values().flat_map(|text| detours(name, text, table)));
    }
    Ok(())
}

/// Code of a crate by path below `src`, without comments and tests.
fn sources(folder: &Path) -> anyhow::Result<BTreeMap<PathBuf, String>> {
    let (mut files, mut open) = (BTreeMap::new(), vec![folder.to_owned()]);
    while let Some(directory) = open.pop() {
        for entry in std::fs::read_dir(&directory).with_context(|| directory.display().to_string())? {
            let path = entry?.path();
            if path.file_stem().is_some_and(|name| name == "tests") {
                continue;
            }
            if path.is_dir() {
                open.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let text = code(&std::fs::read_to_string(&path)?);
                files.insert(path.strip_prefix(folder)?.to_owned(), text);
            }
        }
    }
    Ok(files)
}

pub(super) fn code(text: &str) -> String {
    let text = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    text.lines().flat_map(|line| [line.split("//").next().unwrap_or_default(), "\n"]).collect()
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty())
}

/// Re-exports of another crate that go round the table of dependencies.
fn detours(name: &str, text: &str, table: &[(&str, &[&str])]) -> Vec<String> {
    let mut faults = Vec::new();
    for path in text.split("pub use ").skip(1).filter_map(|path| words(path).next()) {
        let export = path.replace('_', "-");
        for (user, allowed) in table.iter().filter(|(_, allowed)| allowed.contains(&name)) {
            if export.starts_with("skep-") && !allowed.contains(&export.as_str()) {
                faults.push(format!("{name} re-exports {export} to {user}, which must not use it"));
            }
        }
    }
    faults
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crate_must_not_be_re_exported_to_those_that_may_not_use_it() {
        let table: &[(&str, &[&str])] =
            &[("skep-node", &["skep-net"]), ("skep-server", &["skep-node"]), ("skep", &["skep-node", "skep-net"])];
        let fault = "skep-node re-exports skep-net to skep-server, which must not use it";
        assert_eq!(detours("skep-node", "pub use skep_net as net;", table), [fault]);
        assert_eq!(detours("skep-node", "pub(crate) use skep_net as net;\npub use facade::Node;", table), [""; 0]);
    }
}
