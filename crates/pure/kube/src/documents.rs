//! Converts between Kubernetes objects and documents, the form in which the store keeps the objects.
//!
//! A document has the object's JSON as bytes. It includes only those parts of the object's status that clients have
//! written, and not the parts that skep computes.

use serde_json::Value;
use skep_model::containers::secret::SecretBytes;
use skep_model::kubernetes::{Document, ObjectName};
use skep_store::View;

use crate::json::Json;
use crate::meta;

pub(crate) fn get(view: &View, plural: &str, namespace: &str, name: &str) -> Option<Value> {
    parse(view.document(&ObjectName::new(plural, namespace, name))?.spec)
}

pub(crate) fn list(view: &View, plural: &str, namespace: Option<&str>) -> Vec<Value> {
    view.documents(plural, namespace).iter().filter_map(|stored| parse(stored.spec)).collect()
}

/// Every write checks that its documents can be parsed again.
pub(crate) fn parse(document: &Document) -> Option<Value> {
    serde_json::from_slice(&document.json.0).ok()
}

pub(crate) fn of(object: &Value) -> Document {
    let metadata = &object["metadata"];
    Document {
        json: SecretBytes(object.to_string().into_bytes()),
        labels: metadata["labels"].text_map(),
        uid: metadata["uid"].text().to_owned(),
        owner_uids: metadata["ownerReferences"].items().iter().map(|owner| owner["uid"].text().to_owned()).collect(),
        is_terminating: meta::is_terminating(object),
    }
}

pub(crate) fn names_of(view: &View, plural: &str) -> Vec<ObjectName> {
    view.documents(plural, None).iter().filter_map(|stored| ObjectName::parse(stored.name)).collect()
}
