//! Tests that the reference pages of labels and settings match the tables in the code, and that the table of labels is
//! complete.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use skep_model::admin::settings;
use skep_model::labels;

/// Texts in the code that begin like a label and are none.
const NOT_LABELS: &[&str] = &[
    "skep.deb",
    "skep.rpm",
    "skep.tar.gz",
    "skep.domains",
    // No container keeps it.
    "skep.start-script",
    // Only the leader sets it.
    "skep.sealed",
    "skep.downloads",
    "skep.cache.v1",
    "skep.cluster.v1",
    "skep.consistency",
    "skep.dashboard",
    "skep.internal",
    "skep.invalid",
    "skep.server",
    "skep.service",
    "skep.stack",
];
/// Labels that only state format 1 has. docs/reference/upgrading.md lists them in place of the page of labels.
const ONLY_IN_FORMAT_1: &[&str] = &["skep.proxy.detail", "skep.proxy.issuer", "skep.proxy.retry-after", "skep.proxy.*"];
/// The tables of a page follow this line.
const MARK: &str = "<!-- The rest is made from the code: UPDATE_DOCS=1 cargo nextest run -p skep-model page -->\n";

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..")
}

fn assert_page_ends_with(page: &str, tables: &str) {
    let path = repository().join(page);
    let text = std::fs::read_to_string(&path).expect("the page");
    let (introduction, written) = text.split_once(MARK).expect("the mark before the tables");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(&path, format!("{introduction}{MARK}{tables}")).expect("writing the page");
    } else {
        assert!(written == tables, "{page} is out of date: UPDATE_DOCS=1 cargo nextest run -p skep-model page");
    }
}

#[test]
fn the_page_of_labels_is_up_to_date() {
    let mut tables = String::new();
    for (title, set_by_user) in [("Labels that you set", true), ("Labels that skep sets", false)] {
        writeln!(tables, "\n## {title}\n\n| label | on | value | meaning |\n|---|---|---|---|").unwrap();
        let current = labels::ALL.iter().filter(|label| !ONLY_IN_FORMAT_1.contains(&label.key));
        for label in current.filter(|label| label.set_by_user == set_by_user) {
            writeln!(tables, "| `{}` | {} | {} | {} |", label.key, label.on.noun(), label.value, label.meaning)
                .unwrap();
        }
    }
    assert_page_ends_with("docs/reference/labels.md", &tables);
}

#[test]
fn the_page_of_settings_is_up_to_date() {
    let mut table = "\n| setting | default | meaning |\n|---|---|---|\n".to_owned();
    for setting in settings::ALL {
        let default = if setting.default.is_empty() { "none".to_owned() } else { format!("`{}`", setting.default) };
        writeln!(table, "| `{}` | {default} | {} |", setting.key, setting.help).unwrap();
    }
    assert_page_ends_with("docs/reference/settings.md", &table);
}

/// Collects the Rust files that are compiled into the program.
fn shipped_sources(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(folder).expect("a folder of the repository") {
        let path = entry.expect("an entry of the folder").path();
        let name = path.file_name().expect("a name").to_string_lossy();
        if name.contains("tests") || name == "node_modules" {
            continue;
        }
        if path.is_dir() {
            shipped_sources(&path, found);
        } else if name.ends_with(".rs") {
            found.push(path);
        }
    }
}

/// Returns the keys with which string literals begin, up to the file's unit tests.
fn keys_in(source: &str) -> Vec<&str> {
    let shipped = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or(source);
    let in_key = |letter: char| letter.is_ascii_alphanumeric() || ".-_".contains(letter);
    let literals = shipped.match_indices("\"skep.").map(|(quote, _)| &shipped[quote + 1..]);
    literals.filter_map(|literal| literal.split(|letter| !in_key(letter)).next()).collect()
}

#[test]
fn every_label_in_the_code_is_in_the_table() {
    let mut files = Vec::new();
    for group in ["pure", "host", "swarm", "faces"] {
        shipped_sources(&repository().join("crates").join(group), &mut files);
    }
    // A key that ends with a dot is the beginning of several labels.
    let is_listed = |key: &str| {
        labels::ALL.iter().any(|label| label.key == key || (key.ends_with('.') && label.key.starts_with(key)))
    };
    let mut listed = 0;
    let mut missing = Vec::new();
    for file in files.iter().filter(|file| !file.ends_with("model/src/labels.rs")) {
        let source = std::fs::read_to_string(file).unwrap();
        for key in keys_in(&source) {
            if is_listed(key) {
                listed += 1;
            } else if !NOT_LABELS.contains(&key) {
                missing.push(format!("{key} in {}", file.display()));
            }
        }
    }
    assert!(listed >= 10, "the search found only {listed} labels in {} files", files.len());
    assert!(missing.is_empty(), "add these to model/src/labels.rs, or to NOT_LABELS in this test: {missing:#?}");
}
