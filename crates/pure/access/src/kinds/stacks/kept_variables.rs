//! Stores the variables of `skep env` for a stack that has no revision to hold them.

use skep_model::deploys::stack::variables::{KeptVariables, Variables};
use skep_model::resource::{Resource, ResourceKey};
use skep_store::{Change, Format, View};

pub(super) fn keep_variables(view: &View, stack: &str, variables: Variables) -> Option<Change> {
    if variables.is_empty() {
        // Version 0 has the batch refused if variables were stored meanwhile.
        let is_guarded = view.format() >= Format::THIRD && view.current_files(stack).is_none();
        let guard = is_guarded.then(|| Change::Delete { key: ResourceKey::of::<KeptVariables>(stack), version: 0 });
        return view.delete::<KeptVariables>(stack).or(guard);
    }
    Some(view.put(Resource::new(stack, KeptVariables { variables })))
}
