//! Shows Docker's objects to a role: without the values of other stacks' variables, and without those that have become
//! secret since. Answers that another node may give are redacted by their routes instead.

use serde::Serialize;
use serde_json::Value;
use skep_access::redact::later_secret;
use skep_api::redact;
use skep_model::deploys::stack::variables::name_at;
use skep_model::services::service::ServiceSpec;
use skep_model::services::task::TaskSpec;
use skep_store::View;

pub(crate) const TASK_LABEL: &str = "com.docker.swarm.task.id";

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

/// Whether any service has a secret variable. Without one, no container has a value that has become secret.
pub(crate) fn has_secret_variables(view: &View) -> bool {
    let mut secrets = view.services().flat_map(|service| &service.spec.task.container.secrets);
    secrets.any(|used| name_at(&used.file.name).is_some())
}

/// Whether the task with this id has a value that has become secret.
pub(crate) fn has_later_secret(view: &View, task_id: Option<&str>) -> bool {
    let task = task_id.and_then(|id| view.task(&id.parse().ok()?));
    task.and_then(|task| later_secret(&task.spec, &view.service(&task.service_id)?.spec)).is_some()
}

/// Hides the values of each such task's container in an answer.
pub(crate) fn hide_later_secrets(view: &View, answer: &mut Value) {
    if let Some(labels) = answer.get("Labels").or(answer.pointer("/Config/Labels")) {
        if has_later_secret(view, labels[TASK_LABEL].as_str()) {
            redact::values(answer);
        }
        return;
    }
    match answer {
        Value::Array(items) => items.iter_mut().for_each(|item| hide_later_secrets(view, item)),
        Value::Object(members) => members.values_mut().for_each(|member| hide_later_secrets(view, member)),
        _ => {}
    }
}
