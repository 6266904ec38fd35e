//! Shows Docker's objects to a role: without the values of other stacks' variables, and without those that have become
//! secret since. Answers that another node may give are redacted by their routes instead.

use serde::Serialize;
use serde_json::Value;
use skep_access::redact::secret_names;
use skep_api::redact;
use skep_model::services::service::ServiceSpec;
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

    /// Hides the variables that the `present` spec has as secrets in an older task spec, which is at the JSON pointer.
    pub(crate) fn without_secrets_of(self, present: Option<&ServiceSpec>, older: &str) -> Self {
        let names = present.map(secret_names).unwrap_or_default();
        if names.is_empty() {
            return self;
        }
        self.changed(|object| {
            if let Some(list) = object.pointer_mut(&format!("{older}/ContainerSpec/Env")) {
                redact::variables(list, |name| names.contains(name));
            }
        })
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

/// Hides the variables of a task's container that its service has made secret since.
pub(crate) fn hide_later_secrets(view: &View, container: &mut Value) {
    let service = container["Config"]["Labels"]["com.docker.swarm.service.id"].as_str();
    let Some(service) = service.and_then(|id| view.service(&id.parse().ok()?)) else { return };
    let names = secret_names(&service.spec);
    if let Some(list) = container.pointer_mut("/Config/Env") {
        redact::variables(list, |name| names.contains(name));
    }
}
