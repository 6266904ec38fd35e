//! Tells which variables and secrets of a project a person has edited since the folder's last deploy.
//!
//! The swarm cannot know that: a colleague's old `.env` looks like an edit. So the client remembers a digest of each
//! value, and sends the names that have changed.

use std::collections::{BTreeMap, BTreeSet};

use skep_model::containers::secret::SecretBytes;
use skep_model::deploys::stack::keys::digest;
use skep_model::deploys::stack::request::{StackRequest, UneditedVariable};

use crate::input::Input;
use crate::source::local_variables;

/// Returns the digests of a request's variables and secrets, by name.
pub(crate) fn digests(requested: &StackRequest) -> BTreeMap<String, String> {
    let variables = local_variables(&requested.source);
    let variables = variables.iter().map(|(name, local)| (name, local.value.as_bytes()));
    let secrets = requested.secrets.iter().map(|(name, secret)| (name, secret.data.0.as_slice()));
    let place = |name: &str| format!("{}/{name}", requested.name);
    variables.chain(secrets).map(|(name, value)| (name.clone(), digest(&place(name), value))).collect()
}

/// Sorts the variables and secrets of a request by [`crate::Bundle::edited`].
pub(crate) fn note(input: &Input<'_>, requested: &mut StackRequest) {
    let nothing = BTreeSet::new();
    let edited = input.bundle.edited.as_ref().unwrap_or(&nothing);
    requested.edited_secrets = requested.secrets.keys().filter(|name| edited.contains(*name)).cloned().collect();
    for (name, local) in local_variables(&requested.source) {
        match (requested.source.variables.get(&name), edited.contains(&name)) {
            (Some(stored), true) if local.is_from_file && stored.value != local.value => {
                requested.overridden_edits.insert(name, local.origin);
            }
            (None, false) => {
                let unedited = UneditedVariable { value: SecretBytes(local.value.into()), origin: local.origin };
                requested.unedited_variables.insert(name, unedited);
            }
            (Some(_), _) | (None, true) => {}
        }
    }
}
