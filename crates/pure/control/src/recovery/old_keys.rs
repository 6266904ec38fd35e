//! Finds the keys that an older backup would bring back. A key returns only if a person asks for it (ADR 0051).

use std::collections::{BTreeMap, BTreeSet};

use skep_model::deploys::stack::Stack;
use skep_model::deploys::stack::keys::{key_in, key_in_line};
use skep_model::deploys::stack::variables::KeptVariables;
use skep_store::View;

/// Limit of the names in the sentence.
const MAX_NAMES: usize = 20;

/// Returns the secrets and the keys in stored variables, each under a name for the user.
fn stored_keys(view: &View) -> BTreeMap<String, Vec<u8>> {
    let in_use = view.secrets().filter_map(|secret| view.secret_versions(secret.plain_name()).first().copied());
    let mut keys = BTreeMap::from_iter(in_use.map(|secret| (secret.plain_name().to_owned(), secret.data.0.clone())));
    for stack in view.all::<Stack>().map(|it| it.name).chain(view.all::<KeptVariables>().map(|it| it.name)) {
        for (name, variable) in view.stack_variables(stack) {
            if variable.is_secret || key_in(&name, &variable.value).is_some() {
                keys.insert(format!("{name} of {stack}"), variable.value.into_bytes());
            }
        }
    }
    keys
}

/// Returns the passwords of services that still exist, and no longer have them.
fn replaced_passwords(old: &View, newest: &View) -> Vec<String> {
    let mut names = Vec::new();
    for service in old.services() {
        let Some(now) = newest.service(&service.id) else { continue };
        let lines_now = BTreeSet::from_iter(now.spec.task.containers().flat_map(|container| &container.env));
        let lines = service.spec.task.containers().flat_map(|container| &container.env);
        let replaced = lines.filter(|line| !lines_now.contains(line)).filter_map(|line| key_in_line(line));
        names.extend(replaced.map(|(name, _)| format!("{name} of {}", service.spec.name)));
    }
    names
}

/// Returns a sentence about the keys of `old` that the swarm's newest state has removed or replaced, if there are any.
pub(super) fn describe(old: &View, newest: &View) -> Option<String> {
    let present = stored_keys(newest);
    let stored = stored_keys(old).into_iter().filter(|(name, value)| present.get(name) != Some(value));
    let mut names = Vec::from_iter(stored.map(|(name, _)| name).chain(replaced_passwords(old, newest)));
    if names.len() > MAX_NAMES {
        let more = names.split_off(MAX_NAMES).len();
        names.push(format!("and {more} more"));
    }
    (!names.is_empty()).then(|| {
        format!(
            "This backup has keys that were removed or replaced after it: {}. With `--give-up keys` they come back; \
             remove or replace them again afterwards.",
            names.join(", ")
        )
    })
}
