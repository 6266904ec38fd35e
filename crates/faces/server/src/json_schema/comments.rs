//! Reads the doc comments of a struct from its source file, to use them as descriptions in the struct's JSON Schema.
//! The file must be formatted by rustfmt.

use std::fs;

pub(super) struct Comments {
    pub(super) of_type: String,
    /// The comments of the fields, in their order. A field without a comment has an empty one.
    pub(super) of_fields: Vec<String>,
}

/// `path` is the full name of a struct in a pure crate, such as `skep_api::account::Token`.
pub(super) fn of(path: &str) -> Comments {
    let (module, name) = path.rsplit_once("::").unwrap();
    let (krate, module) = module.strip_prefix("skep_").unwrap().split_once("::").unwrap();
    let stem = format!("{}/../../pure/{krate}/src/{}", env!("CARGO_MANIFEST_DIR"), module.replace("::", "/"));
    let source = fs::read_to_string(format!("{stem}.rs")).or_else(|_| fs::read_to_string(format!("{stem}/mod.rs")));
    let source = source.unwrap_or_else(|error| panic!("cannot read the source of {path}: {error}"));
    let (before, after) = source.split_once(&format!("pub struct {name} {{")).expect(path);
    let head = before.rsplit("\n\n").next().unwrap_or(before);
    let body = if after.starts_with('}') { "" } else { after.split("\n}").next().unwrap_or(after) };
    let is_sent = |before_field: &&str| !before_field.ends_with("#[serde(skip)]");
    // The comments of a field end where its `pub` begins.
    let mut of_fields = Vec::from_iter(body.split("\n    pub ").filter(is_sent).map(text));
    of_fields.pop();
    Comments { of_type: text(head), of_fields }
}

fn text(source: &str) -> String {
    let lines = source.lines().filter_map(|line| line.trim().strip_prefix("/// "));
    Vec::from_iter(lines).join(" ").replace("[`", "`").replace("`]", "`")
}
