//! The types for a write request to the Kubernetes API, and for its result.

use serde_json::Value;
use skep_access::Intent;
use skep_access::kubernetes::{Action, User};
use skep_kubeapi::Resource;
use skep_kubeapi::patch::PatchType;
use skep_model::Timestamp;
use skep_store::View;

use crate::json::Json;
use crate::{meta, read, scale};

#[derive(Clone)]
pub struct Request {
    pub resource: &'static Resource,
    pub namespace: String,
    /// Empty for a new object.
    pub name: String,
    pub subresource: String,
    pub verb: Verb,
    /// The client's name as an owner of fields.
    pub manager: String,
    /// An apply takes fields from their other owners.
    pub force: bool,
    pub validation: Validation,
    pub user: User,
    pub now: Timestamp,
    pub random: u128,
}

/// Each has the request's body. That of a deletion is its options, or null.
#[derive(Clone)]
pub enum Verb {
    Create(Value),
    Replace(Value),
    Patch(PatchType, Value),
    Delete(Value),
}

/// The answer to a field that Kubernetes does not have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Validation {
    Ignore,
    #[default]
    Warn,
    Strict,
}

pub struct Outcome {
    pub code: u16,
    /// The answer to a dry run.
    pub object: Value,
    pub warnings: Vec<String>,
    /// `None` if nothing changes.
    pub intent: Option<Intent>,
    /// Where the object can be read after the write.
    pub(super) resource: Option<&'static Resource>,
}

impl Request {
    /// The log index of the object that the client has read and changed.
    pub fn seen_index(&self) -> Option<u64> {
        match &self.verb {
            Verb::Replace(sent) | Verb::Patch(_, sent) => meta::index_of(sent),
            Verb::Create(_) | Verb::Delete(_) => None,
        }
    }

    pub(super) fn action(&self) -> Action {
        let verb = match self.verb {
            Verb::Create(_) => "create",
            Verb::Replace(_) => "update",
            Verb::Patch(..) => "patch",
            Verb::Delete(_) => "delete",
        };
        Action {
            verb: verb.to_owned(),
            group: self.resource.group.to_owned(),
            resource: self.resource.plural.to_owned(),
            subresource: self.subresource.clone(),
            namespace: if self.resource.is_namespaced { self.namespace.clone() } else { String::new() },
            name: self.name.clone(),
        }
    }
}

impl Outcome {
    pub(super) fn new(code: u16, object: Value) -> Self {
        Self { code, object, warnings: Vec::new(), intent: None, resource: None }
    }

    /// The answer once the intent has taken effect, with the object's new version.
    pub fn answer(&self, view: &View) -> Value {
        let object = &self.object;
        let Some(resource) = self.resource else { return object.clone() };
        match read::get(view, resource, object.namespace(), object.name()).ok() {
            Some(workload) if object["kind"] != resource.kind => scale::scale_of(resource, &workload),
            // A deleted pod of a StatefulSet may have a successor already.
            Some(other) if meta::is_terminating(object) && other["metadata"]["uid"] != object["metadata"]["uid"] => {
                object.clone()
            }
            Some(stored) => stored,
            None => object.clone(),
        }
    }
}
