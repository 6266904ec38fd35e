//! Chooses the data that a node is sent for its Kubernetes pods: each pod's metadata and tokens, and the ConfigMaps and
//! Secrets that the pods refer to.

use std::collections::BTreeMap;
use std::sync::Arc;

use skep_access::kubernetes::{for_audiences, pod_token};
use skep_model::NodeId;
use skep_model::containers::secret::SecretBytes;
use skep_model::kubernetes::data_set::{DataSet, ROOT_CA_KEY, ROOT_CA_NAME};
use skep_model::kubernetes::pod_setup::{DataRef, PodInput, PodSetup};
use skep_model::kubernetes::workload::PodEdit;
use skep_model::nodes::node::Node;
use skep_model::services::pod::JOB_INDEX_LABEL;
use skep_model::services::task::Task;
use skep_model::worker::assignment::AssignmentSet;
use skep_store::{Event, Object, View};

/// Keeps what the nodes of one View share.
#[derive(Default)]
pub(super) struct PodInputs {
    service_variables: BTreeMap<String, Arc<Vec<String>>>,
}

impl PodInputs {
    pub(super) fn add(&mut self, view: &View, node_id: &NodeId, set: &mut AssignmentSet) {
        let Some(node) = view.node(node_id) else { return };
        for task in set.tasks.values().filter(|task| !task.status.state.is_terminal()) {
            let Some((identity, setup)) = task.identity().zip(task.spec.setup()) else { continue };
            let namespace = identity.namespace.as_str();
            let mut input = input(view, node, task, setup);
            input.annotations.extend(task.job_index().map(|index| (JOB_INDEX_LABEL.to_owned(), index.to_string())));
            set.pod_inputs.insert(task.id.clone(), input);
            set.data_sets
                .extend(setup.data().filter_map(|data| Some((data.key(namespace), find(view, namespace, data)?))));

            let key = setup.links_key(namespace);
            let compute = || crate::pod_network::service_variables(view, key);
            let variables = self.service_variables.entry(key.to_owned()).or_insert_with(compute);
            set.service_variables.insert(key.to_owned(), variables.clone());
        }
    }
}

fn input(view: &View, node: &Node, task: &Task, setup: &PodSetup) -> PodInput {
    let edit = view.pod_edit(task);
    let token = setup.has_token().then(|| pod_token(view, task)).flatten();
    let token_for = |audience: &String| {
        let token = for_audiences(view, &pod_token(view, task)?, std::slice::from_ref(audience))?;
        Some((audience.clone(), SecretBytes(token.into_bytes())))
    };
    PodInput {
        labels: view.pod_labels(task),
        annotations: edit.map_or(&setup.annotations, |edit| &edit.annotations).clone(),
        deadline: edit.and_then(|edit| edit.deadline),
        is_gated: view.closed_gate(task).is_some(),
        token: SecretBytes(token.map_or_else(Vec::new, String::into_bytes)),
        tokens_by_audience: setup.token_audiences().filter_map(token_for).collect(),
        node_name: node.kubernetes_name(),
        node_address: node.status.vtep().map_or_else(String::new, |address| address.to_string()),
        node_milli_cpus: node.description.nano_cpus.unsigned_abs() / 1_000_000,
        node_memory_bytes: node.description.memory_bytes.unsigned_abs(),
        drops_net_raw: !task.networks.is_empty()
            && task.identity().is_some_and(|pod| view.has_egress_policy(&pod.namespace)),
    }
}

fn find(view: &View, namespace: &str, data: &DataRef) -> Option<DataSet> {
    if !data.is_secret && data.name == ROOT_CA_NAME {
        let root = view.cluster()?.root_ca.cert_pem.clone();
        return Some(DataSet::from_iter([(ROOT_CA_KEY.to_owned(), root.into_bytes())]));
    }
    view.get::<DataSet>(&data.key(namespace)).map(|stored| stored.spec.clone())
}

/// Whether the event may change the files of a running pod, or end the wait of one.
pub(super) fn depend_on(event: &Event) -> bool {
    match &event.object {
        Object::Cluster(Some(old), Some(new)) => old.root_ca.cert_pem != new.root_ca.cert_pem,
        Object::Service(Some(old), Some(new)) => {
            let workloads = old.spec.workload.as_ref().zip(new.spec.workload.as_ref());
            workloads.is_some_and(|(old, new)| old.pod_labels != new.pod_labels)
        }
        _ => event.is_about::<DataSet>() || event.is_about::<PodEdit>(),
    }
}
