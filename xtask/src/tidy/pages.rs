//! Checks that the references in Markdown pages are valid: links and their `#heading` anchors, paths in the repository,
//! and names of tests.
//!
//! A path in backticks may leave out its first folders (`fit/filter.rs`), as long as some file ends that way.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// Endings of names that are taken for paths of this repository. A name without a folder is not checked.
const ENDINGS: &[&str] = &[".rs", ".md", ".toml", ".proto"];
/// Folders at the top whose subfolders are checked when a page names them.
const FOLDERS: &[&str] = &["crates/", "docs/", "packaging/", "scripts/", "xtask/"];
/// Code in backticks with this many underscores is taken for the name of a test or function.
const UNDERSCORES: usize = 4;

#[derive(Default)]
struct Repository {
    /// Files and folders, each also without its first folders.
    paths: BTreeSet<String>,
    functions: BTreeSet<String>,
    /// The anchors of each page's headings.
    anchors: BTreeMap<String, BTreeSet<String>>,
}

/// Adds a fault for each dead reference in the Markdown files among `files`, which are relative to `root`.
pub(super) fn check(root: &Path, files: &[String], faults: &mut Vec<String>) {
    let texts: Vec<(&String, String)> = files
        .iter()
        .filter(|path| path.ends_with(".rs") || path.ends_with(".md"))
        .filter_map(|path| Some((path, std::fs::read_to_string(root.join(path)).ok()?)))
        .collect();
    let mut repository = Repository::default();
    for path in files.iter().filter(|path| root.join(path).exists()) {
        repository.add_path(path);
    }
    for (path, text) in &texts {
        repository.add_text(path, text);
    }
    for (path, text) in texts.iter().filter(|(path, _)| path.ends_with(".md")) {
        for (number, line) in text.lines().enumerate() {
            let dead = repository.dead_references(path, line);
            faults.extend(dead.iter().map(|name| format!("{path}:{}: {name} does not exist", number + 1)));
        }
    }
}

impl Repository {
    fn add_path(&mut self, path: &str) {
        let parts: Vec<&str> = path.split('/').collect();
        for start in 0..parts.len() {
            for end in start + 1..=parts.len() {
                self.paths.insert(parts[start..end].join("/"));
            }
        }
    }

    fn add_text(&mut self, path: &str, text: &str) {
        if path.ends_with(".md") {
            let headings = text.lines().filter(|line| line.starts_with('#'));
            self.anchors.insert(path.to_owned(), headings.map(anchor).collect());
            return;
        }
        for rest in text.split("fn ").skip(1) {
            let name = rest.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default();
            self.functions.insert(name.to_owned());
        }
    }

    fn dead_references(&self, page: &str, line: &str) -> Vec<String> {
        let links = line.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        let code = line.split('`').skip(1).step_by(2);
        let dead_links = links.filter(|target| !self.has_link(page, target));
        dead_links.chain(code.filter(|name| !self.has_name(name))).map(str::to_owned).collect()
    }

    fn has_link(&self, page: &str, target: &str) -> bool {
        if target.contains("://") {
            return true;
        }
        let (path, anchor) = target.split_once('#').unwrap_or((target, ""));
        let full = if path.is_empty() { page.to_owned() } else { resolve(page, path) };
        let exists = self.paths.contains(full.trim_end_matches('/'));
        exists && (anchor.is_empty() || self.anchors.get(&full).is_none_or(|anchors| anchors.contains(anchor)))
    }

    fn has_name(&self, name: &str) -> bool {
        let word = |c: char| c.is_ascii_alphanumeric() || "_-./".contains(c);
        if !name.chars().all(word) || name.starts_with(['/', '.']) {
            return true;
        }
        let is_file = name.contains('/') && ENDINGS.iter().any(|ending| name.ends_with(ending));
        let is_folder = name.ends_with('/') && FOLDERS.iter().any(|folder| name.starts_with(folder));
        let is_function = name.matches('_').count() >= UNDERSCORES && !name.contains(['-', '.', '/']);
        (!(is_file || is_folder) || self.paths.contains(name.trim_end_matches('/')))
            && (!is_function || self.functions.contains(name))
    }
}

/// The path of a link's target, seen from the repository's root.
fn resolve(page: &str, target: &str) -> String {
    let mut parts: Vec<&str> = page.split('/').collect();
    parts.pop();
    for part in target.split('/') {
        match part {
            "." => {}
            ".." => {
                parts.pop();
            }
            _ => parts.push(part),
        }
    }
    parts.join("/")
}

/// The anchor that GitHub gives a heading.
fn anchor(heading: &str) -> String {
    let text = heading.trim_start_matches('#').trim().to_lowercase();
    text.chars().filter(|c| c.is_alphanumeric() || "-_ ".contains(*c)).collect::<String>().replace(' ', "-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dead_links_paths_and_tests_are_found() {
        let mut repository = Repository::default();
        for path in ["docs/howto/a.md", "docs/b.md", "crates/pure/control/src/tick.rs"] {
            repository.add_path(path);
        }
        repository.add_text("docs/b.md", "# Title\n\n## Ports, and more\n");
        repository.add_text("crates/pure/control/src/tick.rs", "fn nothing_is_lost_in_an_update() {}");
        let dead = |line| repository.dead_references("docs/howto/a.md", line);

        let fine = "[b](../b.md#ports-and-more) [c](https://x.org/y.md) `control/src/tick.rs` `crates/pure/` `/etc/a/b.toml` \
                    `nothing_is_lost_in_an_update` `a_b`";
        assert_eq!(dead(fine), Vec::<String>::new());
        assert_eq!(dead("[b](b.md) [b](../b.md#port)"), ["b.md", "../b.md#port"]);
        assert_eq!(dead("`src/tock.rs`, `crates/impure/`"), ["src/tock.rs", "crates/impure/"]);
        assert_eq!(dead("`something_is_lost_in_an_update`"), ["something_is_lost_in_an_update"]);
    }
}
