//! Finds the variables that a template would take from the user's shell.
//!
//! At a deploy, the shell's value of a variable wins over `.env`. The trial load does not know that value, so two rules
//! keep the trial true:
//!
//! - A variable of the session, such as `USER`, may only be used where it stays inside a container.
//! - `skep new` writes no project while the shell has any other variable that the template names.

use std::collections::BTreeSet;

use skep_compose::Node;

use crate::Result;

/// The variables to which the trial load gives a value, so a path may have them.
const SET_IN_TRIAL: [&str; 2] = ["HOME", "PWD"];
const SESSION_NAMES: [&str; 18] = [
    "_", "CI", "DISPLAY", "EDITOR", "HOME", "HOSTNAME", "LANG", "LANGUAGE", "LOGNAME", "OLDPWD", "PATH", "PWD",
    "SHELL", "SHLVL", "TERM", "TMPDIR", "TZ", "USER",
];
const SESSION_PREFIXES: [&str; 2] = ["LC_", "XDG_"];
/// The keys of a service that name no path on the user's machine, and ask nothing of the host.
const CONTAINER_KEYS: [&str; 8] =
    ["command", "entrypoint", "environment", "healthcheck", "hostname", "image", "user", "working_dir"];

/// Whether a variable is one that shells and login sessions set by themselves. Such a variable holds no secret.
pub fn is_session_variable(name: &str) -> bool {
    SESSION_NAMES.contains(&name) || SESSION_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// Returns all variables that a Compose file names, also in defaults that the trial load does not evaluate.
pub(crate) fn named_variables(root: &Node) -> BTreeSet<String> {
    references(root).into_iter().map(|reference| reference.name.to_owned()).collect()
}

/// Refuses a Compose file in which the shell could change a path or a request to the host.
pub(crate) fn check(root: &Node) -> Result<()> {
    let of_services = root.map("services").flat_map(|(_, service)| service.entries());
    let of_services = of_services.filter(|(key, _)| !CONTAINER_KEYS.contains(key));
    let objects = ["volumes", "networks", "secrets", "configs"].into_iter().flat_map(|section| root.map(section));
    let of_objects = objects.flat_map(|(_, object)| object.entries()).filter(|(key, _)| *key != "content");
    let of_project = root.entries().filter(|(key, _)| *key == "include" || key.starts_with("x-skep"));
    for (key, value) in of_services.chain(of_objects).chain(of_project) {
        for Reference { name, is_condition } in references(value) {
            if is_condition || (is_session_variable(name) && !SET_IN_TRIAL.contains(&name)) {
                return Err(format!("your shell's variable {name} would decide its key {key}"));
            }
        }
    }
    Ok(())
}

struct Reference<'a> {
    name: &'a str,
    /// It is written as `${NAME:+TEXT}`, so any value in the shell inserts a text of the template.
    is_condition: bool,
}

fn references(node: &Node) -> Vec<Reference<'_>> {
    let inner = node.items().iter().chain(node.entries().map(|(_, inner)| inner));
    let mut found = Vec::from_iter(inner.flat_map(references));
    let mut rest = node.as_str().unwrap_or_default();
    while let Some((_, after)) = rest.split_once('$') {
        if let Some(after_escape) = after.strip_prefix('$') {
            rest = after_escape;
            continue;
        }
        let expression = after.strip_prefix('{').unwrap_or(after);
        rest = expression.trim_start_matches(|letter: char| letter.is_ascii_alphanumeric() || letter == '_');
        let name = &expression[..expression.len() - rest.len()];
        let is_condition = after.starts_with('{') && (rest.starts_with('+') || rest.starts_with(":+"));
        if !name.is_empty() {
            found.push(Reference { name, is_condition });
        }
    }
    found
}
