//! Finds the network aliases of a service that an operator (a user who is limited to some stacks) may have chosen.
//!
//! An operator must not be able to influence other stacks, so the proxy routes of other stacks must not rely on these
//! aliases.

use std::collections::BTreeSet;

use skep_model::STACK_LABEL;
use skep_model::deploys::stack::git::GitSource;
use skep_model::services::service::ServiceSpec;
use skep_store::View;

use crate::kinds::identities::accounts::has_operator;

/// Returns the aliases that an operator may have chosen: those on the networks of stacks that have an operator, if the
/// service's own stack has one. An alias on any other network needs an admin. A preview counts as having one, and
/// so does a stack that follows a branch.
pub fn private_aliases(view: &View, spec: &ServiceSpec) -> BTreeSet<String> {
    let is_operated = |stack: Option<&String>| {
        let takes_pushes = |stack: &str| view.as_preview(stack).is_some() || view.get::<GitSource>(stack).is_some();
        stack.is_some_and(|stack| has_operator(view, stack) || takes_pushes(stack))
    };
    if !is_operated(spec.labels.get(STACK_LABEL)) {
        return BTreeSet::new();
    }
    let own_networks = spec.networks().iter().filter(|attachment| {
        let network = view.find_network(&attachment.target).ok();
        network.is_none_or(|network| is_operated(network.spec.labels.get(STACK_LABEL)))
    });
    own_networks.flat_map(|attachment| attachment.aliases.iter().cloned()).collect()
}
