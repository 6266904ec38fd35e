//! Kubernetes Namespaces. Three namespaces always exist, and each Docker stack appears as a namespace too.

use std::collections::BTreeSet;

use serde_json::{Value, json};
pub(crate) use skep_control::pod_network::namespace_of_stack as of_stack;
use skep_kubeapi::Status;
use skep_model::kubernetes::{Document, ObjectName};
use skep_model::services::task::{Task, TaskState};
use skep_model::{STACK_LABEL, Timestamp};
use skep_store::View;

use crate::fields::{Fields, Use};
use crate::json::Json;
use crate::kind::{Column, Kind, Scope};
use crate::meta;
use crate::shared_tls;
use crate::write::Write;

pub(crate) const PERMANENT: [&str; 3] = ["default", "kube-node-lease", "kube-system"];
const NAME_LABEL: &str = "kubernetes.io/metadata.name";
const SECURITY_LABEL: &str = "pod-security.kubernetes.io/enforce";

pub(crate) struct Namespaces;

/// All namespaces, stored or not.
pub(crate) fn names(view: &View) -> BTreeSet<String> {
    let of_docker = view.services().filter(|service| service.spec.workload.is_none());
    let mut names = BTreeSet::from_iter(
        of_docker.map(|service| of_stack(service.spec.labels.get(STACK_LABEL).map(String::as_str))),
    );
    names.extend(PERMANENT.map(str::to_owned));
    names.extend(
        view.documents("namespaces", None).iter().filter_map(|stored| Some(ObjectName::parse(stored.name)?.name)),
    );
    names
}

/// The time and the log index for an object that exists because its namespace does.
pub(crate) fn origin(view: &View, namespace: &str) -> (Timestamp, u64) {
    match view.document(&ObjectName::new("namespaces", "", namespace)) {
        Some(stored) => (stored.meta.created_at, stored.meta.version),
        None => (view.cluster().map_or(Timestamp::ZERO, |cluster| cluster.meta.created_at), 0),
    }
}

/// A pod that has stopped counts for as long as a finalizer keeps it.
pub(crate) fn has_running_pods(view: &View, namespace: &str) -> bool {
    let is_started = |task: &Task| (TaskState::Assigned..=TaskState::Running).contains(&task.status.state);
    let mut pods =
        view.tasks().filter(|task| is_started(task) || view.has_finalizer(task)).filter_map(|task| task.identity());
    pods.any(|pod| pod.namespace == namespace)
}

impl Kind for Namespaces {
    fn resource(&self) -> &'static str {
        "namespaces"
    }

    fn fields(&self) -> Fields {
        &[("spec.finalizers", Use::Only(&["kubernetes"], "use metadata.finalizers"))]
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, old: Option<&Value>) -> Result<(), Status> {
        let name = object.name().to_owned();
        object["metadata"]["labels"][NAME_LABEL] = name.as_str().into();
        object["spec"] = json!({"finalizers": ["kubernetes"]});

        shared_tls::guard_change(write, object, old);

        let mut labels = object["metadata"]["labels"].text_map();
        if labels.get(SECURITY_LABEL).is_some_and(|level| level != "privileged") {
            let instead = format!(
                "skep has no pod security levels: deploy with the role operator:{name}, which adds no privilege"
            );
            return Err(write.invalid(format!("metadata.labels[{SECURITY_LABEL}]"), instead));
        }
        // The network policies of other namespaces trust these labels. Helm adds `name` to a namespace that it makes.
        let mut earlier = write.view.namespace_labels(&name);
        for labels in [&mut labels, &mut earlier] {
            labels.retain(|key, value| key != "name" || *value != name);
        }
        if labels != earlier {
            if write.kind_of_controller != Some(self.resource()) {
                write.needs_admin("the labels of a namespace");
            }
            // Gateways choose their routes by them, too.
            for plural in ["httproutes", "tcproutes"] {
                for route in write.documents(plural, Some(&name)) {
                    write.recompile(ObjectName::new(plural, &name, route.name()));
                }
            }
        }
        Ok(())
    }

    fn is_in_use(&self, view: &View, object: &Value) -> bool {
        let has_document = view.all::<Document>().any(|stored| stored.name.split('/').nth(1) == Some(object.name()));
        has_document || has_running_pods(view, object.name())
    }

    fn add_status(&self, _view: &View, object: &mut Value) -> u64 {
        object["status"] = json!({"phase": if meta::is_terminating(object) { "Terminating" } else { "Active" }});
        0
    }

    fn derived(&self, view: &View, _scope: Scope<'_>) -> Vec<Value> {
        let shown = |name: String| {
            let (created, index) = origin(view, &name);
            let mut object = meta::derived("namespaces", "", &name, &format!("namespace {name}"), created, index);
            object["metadata"]["labels"] = json!({NAME_LABEL: name});
            object["spec"] = json!({"finalizers": ["kubernetes"]});
            self.add_status(view, &mut object);
            object
        };
        names(view).into_iter().map(shown).collect()
    }

    fn stores_edits(&self) -> bool {
        true
    }

    fn remove_derived(&self, write: &mut Write<'_>, _object: &Value) -> Result<(), Status> {
        Err(write.forbidden("it shows a stack of Docker: remove that with `docker stack rm`"))
    }

    fn columns(&self) -> &'static [Column] {
        &[Column { name: "Status", is_wide: false, cell: |object, _| object["status"]["phase"].clone() }]
    }
}
