//! Looks up the Kubernetes objects that a route refers to, such as Gateways.
//!
//! During a write request, a lookup also sees the request's own uncommitted changes. When a route's status is computed,
//! a lookup sees only the committed state.

use serde_json::Value;
use skep_model::kubernetes::ObjectName;
use skep_store::View;

use crate::documents;
use crate::json::Json;
use crate::write::Write;

pub(super) const GATEWAY_GROUP: &str = "gateway.networking.k8s.io";
/// The kinds that attach to a Gateway.
pub(super) const ROUTE_PLURALS: [&str; 2] = ["httproutes", "tcproutes"];

pub(super) trait Objects {
    fn object(&self, plural: &str, namespace: &str, name: &str) -> Option<Value>;
    fn objects(&self, plural: &str, namespace: Option<&str>) -> Vec<Value>;
}

impl Objects for View {
    fn object(&self, plural: &str, namespace: &str, name: &str) -> Option<Value> {
        documents::get(self, plural, namespace, name)
    }

    fn objects(&self, plural: &str, namespace: Option<&str>) -> Vec<Value> {
        documents::list(self, plural, namespace)
    }
}

impl Objects for Write<'_> {
    fn object(&self, plural: &str, namespace: &str, name: &str) -> Option<Value> {
        self.document(plural, namespace, name)
    }

    fn objects(&self, plural: &str, namespace: Option<&str>) -> Vec<Value> {
        self.documents(plural, namespace)
    }
}

/// The object that a reference means. Without a namespace it is beside the object that has the reference.
pub(super) fn target(plural: &str, reference: &Value, from: &Value) -> ObjectName {
    ObjectName::new(plural, reference["namespace"].as_str().unwrap_or(from.namespace()), reference["name"].text())
}

pub(super) fn recompile_all(write: &mut Write<'_>, plurals: &[&str]) {
    for plural in plurals {
        for object in write.documents(plural, None) {
            write.recompile(ObjectName::new(plural, object.namespace(), object.name()));
        }
    }
}
