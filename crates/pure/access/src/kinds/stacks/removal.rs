//! Admits the removal of a stack, which the leader then carries out. A stack from `docker stack deploy` has no record
//! in the store, so it gets a record just for its removal.

use skep_model::deploys::stack::Stack;
use skep_model::deploys::stack::git::GitSource;
use skep_model::deploys::stack::previews::{Preview, PreviewRules};
use skep_model::deploys::stack::variables::KeptVariables;
use skep_model::resource::Resource;
use skep_model::{Labels, STACK_LABEL};
use skep_store::{Change, View};

use super::present::Present;
use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::request::Request;

pub(crate) fn remove(request: &Request<'_>, name: &str) -> Result<Admitted> {
    let view = request.view;
    request.authorize(|operator| operator.has_stack(name))?;
    let mut changes = changes(view, name);
    if changes.is_empty() {
        return Err(Denied::no_stack(name));
    }
    // Otherwise the next look at the branches would bring the preview back.
    if let Some(rules) = view.as_preview(name).and_then(|preview| view.get::<PreviewRules>(preview.production))
        && let Some(source) = view.get::<GitSource>(name)
    {
        let mut left_out = rules.status.clone();
        // Before the first build has ended, the commit is empty.
        left_out.dismissed.insert(source.spec.requested.address.branch.clone(), source.status.commit.clone());
        changes.push(view.put(rules.with_status(left_out)));
    }
    Ok(request.admit_as("stack.remove", name, changes))
}

/// Returns the changes that make the leader remove the stack.
pub fn changes(view: &View, name: &str) -> Vec<Change> {
    let is_own = |labels: &Labels| labels.get(STACK_LABEL).is_some_and(|stack| stack == name);
    let stored = view.get::<Stack>(name);
    let exists = stored.is_some()
        || view.services_of(name).next().is_some()
        || view.networks().any(|network| is_own(&network.spec.labels))
        || view.secrets().any(|secret| is_own(&secret.labels))
        || view.configs().any(|config| is_own(&config.labels));
    let mut changes = Vec::from_iter(view.delete::<GitSource>(name));
    // Nobody would notice the end of their branches.
    for preview in view.previews_of(name).filter(|preview| !preview.spec.branch.is_empty()) {
        changes.extend(self::changes(view, preview.name));
    }
    if let Some(preview) = view.get::<Preview>(name) {
        changes.push(view.put(Resource::new(name, Preview { is_removed: true, ..preview.spec.clone() })));
        changes.extend(view.delete::<KeptVariables>(name));
    } else if exists {
        changes.extend(super::kept_variables::keep_variables(view, name, view.stack_variables(name)));
    }
    if exists {
        let wanted = stored.as_ref().map_or(0, |stored| stored.spec.wanted);
        let status = stored.map(|stored| stored.status.clone()).unwrap_or_default();
        let stack = Stack { wanted, is_removed: true, ..Stack::default() };
        changes.push(view.put(Resource::with_status(name, stack, status)));
    }
    changes
}

/// Returns the changes that delete a stack's record with its history. Its variables stay, and the replaced keys of its
/// project.
pub fn forget_stack(view: &View, name: &str) -> Vec<Change> {
    let variables =
        Some(view.stack_variables(name)).filter(|all| !all.is_empty() && view.get::<Preview>(name).is_none());
    let kept = variables.and_then(|variables| super::kept_variables::keep_variables(view, name, variables));
    kept.into_iter()
        .chain(super::keys::remember_all(&Present::of(view, name)))
        .chain(view.delete::<Stack>(name))
        .collect()
}
