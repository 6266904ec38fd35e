//! Dependencies between the modules of a crate, read from its `crate::` paths: they must not form circles. A crate must
//! not re-export another one to crates that may not use it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::Context;
use cargo_metadata::Metadata;

/// Top-level modules of a crate, each with the modules that it uses.
type Uses = BTreeMap<String, BTreeSet<String>>;

pub(super) fn check(metadata: &Metadata, table: &[(&str, &[&str])], faults: &mut Vec<String>) -> anyhow::Result<()> {
    for package in super::ours(metadata) {
        let folder = package.manifest_path.parent().context("manifest without a folder")?.join("src");
        let files = sources(folder.as_std_path())?;
        let name = package.name.as_str();
        faults.extend(circles(&uses(&files)).into_iter().map(|fault| format!("{name}: {fault}")));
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

fn uses(files: &BTreeMap<PathBuf, String>) -> Uses {
    let roots = [Path::new("lib.rs"), Path::new("main.rs")];
    let root = roots.iter().find_map(|root| files.get(*root)).map(String::as_str).unwrap_or_default();
    let modules: BTreeSet<&str> =
        root.lines().filter_map(|line| line.strip_suffix(';')?.split_once("mod ").map(|(_, name)| name)).collect();
    // Items that the root re-exports, by the module they come from.
    let mut items = BTreeMap::new();
    for statement in root.split(';').filter_map(|statement| statement.split_once("use ")) {
        if let Some((module, names)) = statement.1.split_once("::")
            && modules.contains(module)
        {
            items.extend(words(names).map(|name| (name, module)));
        }
    }
    let mut uses = Uses::new();
    for (path, text) in files {
        let Some(first) = path.iter().next().and_then(|name| name.to_str()) else { continue };
        let own = first.trim_end_matches(".rs");
        if !modules.contains(own) {
            continue;
        }
        let is_top = path.iter().count() == 1 || path == &Path::new(own).join("mod.rs");
        let prefixes: &[&str] = if is_top { &["crate::", "super::"] } else { &["crate::"] };
        let names = prefixes.iter().flat_map(|prefix| text.split(prefix).skip(1)).flat_map(heads);
        let used = names.filter_map(|name| modules.get(name).or_else(|| items.get(name)).copied());
        uses.entry(own.to_owned()).or_default().extend(used.filter(|used| *used != own).map(str::to_owned));
    }
    uses
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty())
}

/// First names of the paths in front of `text`: `a` in `a::b`, `a` and `c` in `{a::{x, y}, c}`.
fn heads(text: &str) -> Vec<&str> {
    let Some(list) = text.strip_prefix('{') else { return words(text).next().into_iter().collect() };
    let (mut depth, mut start, mut parts) = (0, 0, Vec::new());
    for (at, letter) in list.char_indices() {
        match letter {
            '{' => depth += 1,
            '}' if depth > 0 => depth -= 1,
            ',' | '}' if depth == 0 => {
                parts.push(&list[start..at]);
                start = at + 1;
                if letter == '}' {
                    break;
                }
            }
            _ => {}
        }
    }
    parts.into_iter().filter_map(|part| words(part).next()).collect()
}

/// Returns a fault for each circle.
fn circles(uses: &Uses) -> Vec<String> {
    // Shortest path along dependencies.
    let way = |from: &str, to: &str| {
        let mut ways = vec![vec![from.to_owned()]];
        let mut seen = BTreeSet::new();
        while !ways.is_empty() {
            let mut longer = Vec::new();
            for way in ways {
                let Some(last) = way.last().cloned() else { continue };
                for next in uses.get(&last).into_iter().flatten() {
                    let way = [way.as_slice(), std::slice::from_ref(next)].concat();
                    if next == to {
                        return Some(way);
                    }
                    if seen.insert(next.clone()) {
                        longer.push(way);
                    }
                }
            }
            ways = longer;
        }
        None
    };
    let mut reported = BTreeSet::new();
    let mut faults = Vec::new();
    for module in uses.keys() {
        if let Some(circle) = way(module, module)
            && !circle.iter().any(|module| reported.contains(module))
        {
            faults.push(format!("modules use each other in a circle: {}", circle.join(" -> ")));
            reported.extend(circle);
        }
    }
    faults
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

    fn crate_of(files: &[(&str, &str)]) -> Uses {
        uses(&files.iter().map(|(path, text)| (PathBuf::from(path), code(text))).collect())
    }

    #[test]
    fn a_circle_between_modules_is_a_fault() {
        let files = [
            ("lib.rs", "mod a;\npub mod b;\nmod c;\npub use c::Item;\n"),
            ("a.rs", "use crate::b::{X, Y};"),
            ("b/mod.rs", "// crate::a is a comment\nuse super::c;"),
            ("b/deep.rs", "use crate::{Item, c::Other};"),
            ("c.rs", "fn f() { crate::a::g() }\n#[cfg(test)]\nmod tests {\n use crate::b;\n}"),
        ];
        assert_eq!(circles(&crate_of(&files)), ["modules use each other in a circle: a -> b -> c -> a"]);
        assert_eq!(circles(&crate_of(&files[..4])), [""; 0]);
    }

    #[test]
    fn a_path_with_braces_names_every_module_once() {
        assert_eq!(heads("{a::{x, y}, b, c::d}; use crate::e;"), ["a", "b", "c"]);
        assert_eq!(heads("a::b::c"), ["a"]);
    }

    #[test]
    fn a_crate_must_not_be_re_exported_to_those_that_may_not_use_it() {
        let table: &[(&str, &[&str])] =
            &[("skep-node", &["skep-net"]), ("skep-server", &["skep-node"]), ("skep", &["skep-node", "skep-net"])];
        let fault = "skep-node re-exports skep-net to skep-server, which must not use it";
        assert_eq!(detours("skep-node", "pub use skep_net as net;", table), [fault]);
        assert_eq!(detours("skep-node", "pub(crate) use skep_net as net;\npub use facade::Node;", table), [""; 0]);
    }
}
