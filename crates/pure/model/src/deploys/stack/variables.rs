//! The variables, such as passwords, that the swarm stores for a stack's Compose files (ADR 0051). They take precedence
//! over variables that are set in the stack's own files.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::error::{Invalid, invalid};

/// Limit of a stack's names and values together.
pub const MAX_BYTES: usize = 100 << 10;
const MAX_NAME_BYTES: usize = 200;
/// A secret whose target is in this folder becomes a variable of the container, and no file.
pub const SECRET_FOLDER: &str = "/run/skep/variables/";

pub type Variables = BTreeMap<String, StackVariable>;

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StackVariable {
    /// A secret one is empty only on a client, which never learns it.
    pub value: String,
    pub is_secret: bool,
}

impl std::fmt::Debug for StackVariable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StackVariable").field("is_secret", &self.is_secret).finish_non_exhaustive()
    }
}

/// The variables of a stack before its first deploy, and after its removal.
/// The resource has the stack's name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptVariables {
    pub variables: Variables,
}

/// A request to change variables.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "PascalCase")]
pub struct VariableChange {
    pub set: BTreeMap<String, String>,
    /// Marks those of `Set` as secret. A variable that is secret stays so until it is unset.
    pub secret: bool,
    pub unset: Vec<String>,
    /// The services stay as they are until the next deploy.
    pub no_deploy: bool,
}

impl VariableChange {
    pub fn apply(&self, before: &Variables) -> Result<Variables, Invalid> {
        let mut after = before.clone();
        for name in &self.unset {
            check_name(name)?;
            after.remove(name);
        }
        for (name, value) in &self.set {
            check_name(name)?;
            let is_secret = self.secret || after.get(name).is_some_and(|old| old.is_secret);
            if value.contains('\0') {
                return invalid(format!("the value of {name} has a zero byte: give such data to `skep secret set`"));
            }
            if is_secret && value.is_empty() {
                return invalid(format!("the secret variable {name} cannot be empty; `skep env unset` removes it"));
            }
            after.insert(name.clone(), StackVariable { value: value.clone(), is_secret });
        }
        if after.iter().map(|(name, variable)| name.len() + variable.value.len()).sum::<usize>() > MAX_BYTES {
            return invalid(format!(
                "a stack's variables may have {} KiB: put long values into files",
                MAX_BYTES >> 10
            ));
        }
        Ok(after)
    }
}

/// The error does not quote an invalid name, which may be a misplaced password.
pub fn check_name(name: &str) -> Result<(), Invalid> {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "_.-".contains(letter);
    let begins_well = name.starts_with(|letter: char| letter.is_ascii_alphabetic() || letter == '_');
    if !begins_well || name.len() > MAX_NAME_BYTES || !name.chars().all(is_allowed) {
        return invalid(format!(
            "a variable's name has up to {MAX_NAME_BYTES} letters, digits and _ . -, and begins with a letter or _"
        ));
    }
    if name.starts_with("COMPOSE_") {
        return invalid(format!("{name} is a setting of the client: keep it in .env, or use a flag of `skep deploy`"));
    }
    Ok(())
}

/// Returns the names that differ, each with `set`, `changed` or `unset`.
pub fn differences<'a>(before: &'a Variables, after: &'a Variables) -> Vec<(&'a str, &'static str)> {
    let describe = |name: &'a String| match (before.get(name), after.get(name)) {
        (None, _) => Some((name.as_str(), "set")),
        (_, None) => Some((name.as_str(), "unset")),
        (old, new) => (old != new).then_some((name.as_str(), "changed")),
    };
    BTreeSet::from_iter(before.keys().chain(after.keys())).into_iter().filter_map(describe).collect()
}

/// Returns the name of the variable that a secret with this target is.
pub fn name_at(target: &str) -> Option<&str> {
    target.strip_prefix(SECRET_FOLDER)
}
