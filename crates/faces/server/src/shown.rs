//! Shows Docker's objects to a role: without the values of other stacks' variables, and without those that have become
//! secret since. Answers that another node may give are redacted by their routes instead.

use serde::Serialize;
use serde_json::Value;
use skep_access::redact::later_secret;
use skep_api::redact;
use skep_model::services::service::ServiceSpec;
use skep_model::services::task::TaskSpec;
use skep_store::View;

/// An object as a caller gets it. Most need no change, and are encoded directly.
#[derive(Serialize)]
#[serde(untagged)]
pub(crate) enum Shown<T> {
    Whole(T),
    Redacted(Value),
}

impl<T: Serialize> Shown<T> {
    /// `is_in_charge` says whether the caller may change the object's stack.
    pub(crate) fn new(object: T, is_in_charge: bool) -> Self {
        if is_in_charge { Self::Whole(object) } else { Self::Whole(object).changed(redact::values) }
    }

    /// Hides the values of an older task spec, which is at the JSON pointer, if one of them has become secret.
    pub(crate) fn without_later_secrets(self, specs: Option<(&TaskSpec, &ServiceSpec)>, pointer: &str) -> Self {
        if specs.and_then(|(older, present)| later_secret(older, present)).is_none() {
            return self;
        }
        self.changed(|object| object.pointer_mut(pointer).into_iter().for_each(redact::values))
    }

    fn changed(self, change: impl FnOnce(&mut Value)) -> Self {
        let mut value = match self {
            Self::Whole(object) => serde_json::to_value(object).unwrap_or_default(),
            Self::Redacted(value) => value,
        };
        change(&mut value);
        Self::Redacted(value)
    }
}

/// Hides the values of a task's container, if one of them has become secret.
pub(crate) fn hide_later_secrets(view: &View, container: &mut Value) {
    let id = container["Config"]["Labels"]["com.docker.swarm.task.id"].as_str();
    let task = id.and_then(|id| view.task(&id.parse().ok()?));
    if task.and_then(|task| later_secret(&task.spec, &view.service(&task.service_id)?.spec)).is_some() {
        redact::values(container);
    }
}
