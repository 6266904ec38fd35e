//! nginx-proxy's `VIRTUAL_HOST_MULTIPORTS`: YAML or JSON that maps hosts to paths, and paths to options.

use std::collections::BTreeMap;

use granit_parser::{Event, Parser};
use skep_model::Labels;

use crate::Result;

const FORM: &str = "must map hosts to paths, and paths to port, proto and dest";
/// Levels of mappings: hosts, paths and options.
const DEPTH: usize = 3;

/// Returns a host for each path, with the variables such as `virtual_port` that mean the same as the path's options.
pub(super) fn read(text: &str) -> Result<Vec<(String, Labels)>> {
    let mut targets: BTreeMap<(String, String), Labels> = BTreeMap::new();
    for (keys, value) in leaves(text)? {
        let (host, path, option) = match &keys[..] {
            [host] if value.is_empty() => (host, "/", None),
            [host, path] if value.is_empty() => (host, path.as_str(), None),
            [host, path, option] if ["port", "proto", "dest"].contains(&option.as_str()) => {
                (host, path.as_str(), Some(option))
            }
            _ => return Err(format!("{}: {FORM}", keys.join(" "))),
        };
        let variables = targets.entry((host.clone(), path.to_owned())).or_default();
        variables.insert("virtual_path".to_owned(), path.to_owned());
        variables.extend(option.map(|option| (format!("virtual_{option}"), value)));
    }
    Ok(targets.into_iter().map(|((host, _), variables)| (host, variables)).collect())
}

/// Returns the values of nested mappings, each with the keys that lead to it. Null and `{}` are empty texts.
fn leaves(text: &str) -> Result<Vec<(Vec<String>, String)>> {
    let mut leaves = Vec::new();
    let mut keys = Vec::new();
    // For each open mapping, the number of leaves before it.
    let mut open = Vec::new();
    for event in Parser::new_from_str(text) {
        match event.map_err(|error| error.to_string())?.0 {
            Event::MappingStart { .. } if keys.len() == open.len() && open.len() < DEPTH => open.push(leaves.len()),
            Event::MappingEnd { .. } => {
                if open.pop() == Some(leaves.len()) {
                    leaves.push((keys.clone(), String::new()));
                }
                keys.pop();
            }
            Event::Scalar { value, .. } if keys.len() < open.len() => keys.push(value.to_string()),
            Event::Scalar { value, .. } => {
                let is_null = ["~", "null"].contains(&&*value);
                leaves.push((keys.clone(), if is_null { String::new() } else { value.to_string() }));
                keys.pop();
            }
            Event::MappingStart { .. } | Event::SequenceStart { .. } | Event::Alias { .. } => return Err(FORM.into()),
            _ => {}
        }
    }
    Ok(leaves)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_path_of_each_host_gets_its_own_variables() {
        let targets = read("a:\nb: # the shop\n  /:\n  /api:\n    port: 81\n    dest: /\n").unwrap();
        let shown =
            Vec::from_iter(targets.iter().map(|(host, own)| format!("{host} {:?}", Vec::from_iter(own.values()))));
        assert_eq!(shown, [r#"a ["/"]"#, r#"b ["/"]"#, r#"b ["/", "/api", "81"]"#]);
    }

    #[test]
    fn any_other_form_is_refused() {
        for text in ["a", "[a]", "a: 80", "a: {/: {prot: 80}}", "a: {/: {port: {b: c}}}", "a: {"] {
            assert!(read(text).is_err(), "{text}");
        }
    }
}
