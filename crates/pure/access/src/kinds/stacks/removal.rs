//! Has the leader remove a stack. A stack of `docker stack deploy` gets a resource for just that.

use skep_model::resource::Resource;
use skep_model::stack::Stack;
use skep_model::stack::git::GitSource;
use skep_model::{Labels, STACK_LABEL};

use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::request::Request;

pub(crate) fn remove(request: &Request<'_>, name: &str) -> Result<Admitted> {
    let view = request.view;
    request.authorize(|operator| operator.has_stack(name))?;
    let is_own = |labels: &Labels| labels.get(STACK_LABEL).is_some_and(|stack| stack == name);
    let stored = view.get::<Stack>(name);
    let exists = stored.is_some()
        || view.services_of(name).next().is_some()
        || view.networks().any(|network| is_own(&network.spec.labels))
        || view.secrets().any(|secret| is_own(&secret.labels))
        || view.configs().any(|config| is_own(&config.labels));
    let mut changes = Vec::from_iter(view.delete::<GitSource>(name));
    if exists {
        changes.extend(super::revisions::keep_variables(view, name, view.stack_variables(name)));
        let wanted = stored.as_ref().map_or(0, |stored| stored.spec.wanted);
        let status = stored.map(|stored| stored.status.clone()).unwrap_or_default();
        let stack = Stack { wanted, is_edited: false, is_removed: true };
        changes.push(view.put(Resource::with_status(name, stack, status)));
    }
    if changes.is_empty() {
        return Err(Denied::no_stack(name));
    }
    Ok(request.admit_as("stack.remove", name, changes))
}
