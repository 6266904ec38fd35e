//! Reads the backends that users have listed by hand in Endpoints and `EndpointSlices`.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

use skep_model::TaskId;
use skep_model::kubernetes::services::{ClusterService, FixedBackends, ServiceBackend};
use skep_store::View;

use super::pods::{Pod, Pods};

/// By the Service's `NAMESPACE/NAME`.
#[derive(Default)]
pub struct Listed {
    in_endpoints: BTreeMap<String, Vec<ServiceBackend>>,
    in_slices: BTreeMap<String, Vec<ServiceBackend>>,
}

/// Returns the pod of the namespace that has this address on the pods' network.
pub fn pod_at(view: &View, namespace: &str, address: Ipv4Addr) -> Option<TaskId> {
    let pods = Pods::of(view);
    let found = pods.in_namespace(namespace).iter().find(|pod| pod.address == address && pod.is_on_overlay());
    found.map(|pod| pod.task.id.clone())
}

impl Listed {
    pub fn of(view: &View) -> Arc<Self> {
        view.derived(|view| {
            let mut listed = Self::default();
            for stored in view.all::<FixedBackends>() {
                let (lists, key) = match stored.name.rsplit_once('/') {
                    Some((key, _slice)) if key.contains('/') => (&mut listed.in_slices, key),
                    _ => (&mut listed.in_endpoints, stored.name),
                };
                lists.entry(key.to_owned()).or_default().extend_from_slice(&stored.spec.0);
            }
            listed
        })
    }

    pub fn in_slices(&self, key: &str) -> &[ServiceBackend] {
        self.in_slices.get(key).map_or(&[], Vec::as_slice)
    }

    /// Endpoints count only for a Service without a selector.
    fn all(&self, key: &str, spec: &ClusterService) -> impl Iterator<Item = &ServiceBackend> {
        let in_endpoints = if spec.selector.is_empty() { self.in_endpoints.get(key) } else { None };
        in_endpoints.into_iter().flatten().chain(self.in_slices(key))
    }

    pub(crate) fn names(&self, key: &str, spec: &ClusterService, task: &TaskId) -> bool {
        self.all(key, spec).any(|backend| backend.task.as_ref() == Some(task))
    }

    /// Leaves out the pods that have ended, since another namespace may get their addresses.
    pub(super) fn backends(&self, key: &str, spec: &ClusterService, pods: &[Pod]) -> Vec<ServiceBackend> {
        let present = self.all(key, spec).filter_map(|backend| {
            let Some(task) = &backend.task else { return Some(backend.clone()) };
            let pod = pods.iter().find(|pod| pod.task.id == *task)?;
            Some(ServiceBackend { node: pod.task.node_id.clone(), is_ready: pod.is_reachable, ..backend.clone() })
        });
        present.collect()
    }
}
