//! Finds fields of API requests that no code reads. The compiler does not report them, because they are public and
//! serialized.

use std::path::Path;

/// Files with request types that are used without a conversion, and the ends of those types' names.
const REQUESTS: [(&str, &[&str]); 4] = [
    ("crates/pure/model/src/containers/container.rs", &[""]),
    ("crates/pure/api/src/container.rs", &["ExecCreate", "ExecStart"]),
    ("crates/pure/api/src/swarm.rs", &["Request"]),
    ("crates/pure/api/src/volume.rs", &["Request"]),
];
const READERS: [&str; 2] = ["crates/host/engine/src/", "crates/faces/server/src/"];
/// A field without effect has this in its comment, followed by the reason.
const MARK: &str = "No effect:";

pub(super) fn check(root: &Path, tracked: &[String], faults: &mut Vec<String>) {
    let read = |path: &str| std::fs::read_to_string(root.join(path)).unwrap_or_default();
    let readers =
        tracked.iter().filter(|path| READERS.iter().any(|folder| path.starts_with(folder)) && !path.contains("tests"));
    let code: String = readers.map(|path| super::modules::code(&read(path))).collect();
    for (path, types) in REQUESTS {
        let text = read(path);
        faults.extend(unread(&text, types, &(code.clone() + &super::modules::code(&text))).iter().map(|field| {
            format!("{path}: nothing reads `{field}`: serve it, refuse it, or write `{MARK}` and the reason")
        }));
    }
}

fn unread<'a>(text: &'a str, types: &[&str], code: &str) -> Vec<&'a str> {
    let structs = text.split("\npub struct ").skip(1).filter_map(|rest| rest.split("\n}").next()?.split_once(" {\n"));
    let bodies = structs.filter(|(name, _)| types.iter().any(|end| name.ends_with(end)));
    let fields = bodies.flat_map(|(_, body)| body.split(",\n")).filter(|field| !field.contains(MARK));
    let names = fields.filter_map(|field| field.rsplit_once("    pub ")?.1.split(':').next());
    let is_read = |name: &str| {
        code.split(&format!(".{name}"))
            .skip(1)
            .any(|rest| !rest.starts_with(|c: char| c.is_alphanumeric() || "_(".contains(c)))
    };
    names.filter(|name| !is_read(name)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_needs_a_reader_or_a_reason() {
        let text = "\npub struct A {\n    pub dns: u8,\n    pub mac: u8,\n    /// No effect: why.\n    pub b: u8,\n}";
        assert_eq!(unread(text, &["A"], "a.mac; a.dns_search; a.dns()"), ["dns"]);
    }
}
