//! A builder for the computed Kubernetes Events of one object.

use serde_json::{Value, json};
use skep_kubeapi::catalog;
use skep_model::Timestamp;
use skep_model::kubernetes::ObjectName;
use skep_store::View;

use crate::meta;
use crate::names::short_hash;

/// Stands between the object's name and a hash in the name of a derived event.
const INFIX: &str = ".skep";

pub(super) struct Subject {
    pub(super) object: ObjectName,
    pub(super) uid: String,
    /// The newest log index of what its events are computed from.
    pub(super) index: u64,
}

/// Takes the name of a derived event or of an object, and returns the object's.
pub(super) fn name_in(name: &str) -> &str {
    const HASH_DIGITS: usize = 10;
    name.rsplit_once(INFIX).filter(|(_, hash)| hash.len() == HASH_DIGITS).map_or(name, |(object, _)| object)
}

impl Subject {
    pub(super) fn stored(view: &View, object: &ObjectName, index: u64) -> Option<Self> {
        Some(Self { object: object.clone(), uid: view.document(object)?.spec.uid.clone(), index })
    }

    pub(super) fn normal(&self, reason: &str, at: Timestamp, message: &str) -> Value {
        self.event("Normal", reason, at, message)
    }

    pub(super) fn warning(&self, reason: &str, at: Timestamp, message: &str) -> Value {
        self.event("Warning", reason, at, message)
    }

    fn event(&self, severity: &str, reason: &str, at: Timestamp, message: &str) -> Value {
        let ObjectName { resource, namespace, name } = &self.object;
        let seed = format!("{} {reason} {message}", self.uid);
        let own_name = format!("{name}{INFIX}{}", short_hash(&seed));
        let mut event = meta::derived(super::EVENTS, namespace, &own_name, &seed, at, self.index);
        let resource = catalog::by_plural(resource);
        event["involvedObject"] = json!({
            "apiVersion": resource.map(|resource| resource.api_version()),
            "kind": resource.map(|resource| resource.kind),
            "namespace": namespace,
            "name": name,
            "uid": self.uid,
        });
        event["type"] = severity.into();
        event["reason"] = reason.into();
        event["message"] = message.into();
        // Tools select events by the parts of Kubernetes that report them.
        let component = match (self.object.resource.as_str(), reason) {
            ("pods", "Scheduled" | "FailedScheduling") => "default-scheduler",
            ("pods", _) => "kubelet",
            _ => "skep",
        };
        event["source"] = json!({"component": component});
        event["firstTimestamp"] = meta::time(at).into();
        event["lastTimestamp"] = meta::time(at).into();
        event["count"] = 1.into();
        // Generated clients of events.k8s.io demand it, with microseconds.
        event["eventTime"] = meta::time(at).replace('Z', ".000000Z").into();
        event
    }
}
