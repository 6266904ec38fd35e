//! Extracts the labels and fields of a Kubernetes object that a request's `labelSelector` and `fieldSelector` can
//! match.

use serde_json::Value;
use skep_kubeapi::Resource;
use skep_model::Labels;

use crate::json::Json;

/// The parts of an object that selectors read.
pub(crate) struct Selectable {
    pub(crate) labels: Labels,
    pub(crate) fields: Labels,
}

impl Selectable {
    pub(crate) fn of(resource: &Resource, object: &Value) -> Self {
        let fields = selectable_fields(resource).map(|field| (field.to_owned(), field_value(object, field)));
        Self { labels: object["metadata"]["labels"].text_map(), fields: fields.collect() }
    }
}

pub(crate) fn selectable_fields(resource: &Resource) -> impl Iterator<Item = &'static str> + use<> {
    let own = match (resource.group, resource.stored_as()) {
        ("", "pods") => {
            "spec.nodeName spec.restartPolicy spec.schedulerName spec.serviceAccountName spec.hostNetwork \
             status.phase status.podIP status.nominatedNodeName"
        }
        ("", "events") => {
            "involvedObject.kind involvedObject.namespace involvedObject.name involvedObject.uid \
             involvedObject.apiVersion involvedObject.resourceVersion involvedObject.fieldPath reason \
             reportingComponent source type"
        }
        (_, "events") => {
            "regarding.kind regarding.namespace regarding.name regarding.uid reason reportingController type"
        }
        ("", "nodes") => "spec.unschedulable",
        (_, "secrets") => "type",
        (_, "services") => "spec.clusterIP spec.type",
        (_, "namespaces") => "status.phase",
        (_, "replicasets" | "replicationcontrollers") => "status.replicas",
        (_, "jobs") => "status.successful",
        _ => "",
    };
    let custom = resource.custom.into_iter().flat_map(|custom| &custom.selectable_fields).map(String::as_str);
    ["metadata.name", "metadata.namespace"].into_iter().chain(own.split_whitespace()).chain(custom)
}

fn field_value(object: &Value, field: &str) -> String {
    let (path, default) = match field {
        "source" => ("source.component", object["reportingComponent"].text()),
        "status.successful" => ("status.succeeded", "0"),
        "status.replicas" => (field, "0"),
        "spec.hostNetwork" | "spec.unschedulable" => (field, "false"),
        _ => (field, ""),
    };
    match path.split('.').fold(object, |value, key| &value[key]) {
        Value::Null => default.to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}
