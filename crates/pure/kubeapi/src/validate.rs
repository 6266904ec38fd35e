//! Validates objects by Kubernetes' own rules, after they have passed the schema check and have got their defaults.

mod containers;
mod data;
mod definitions;
mod field;
mod metadata;
mod names;
mod network;
mod placement;
mod pods;
mod rbac;
mod volumes;
mod workloads;

use std::cell::RefCell;

use serde_json::Value;

use self::field::Field;
use crate::catalog::Resource;
use crate::status::Cause;

/// Returns the faults of an object. `old` is the one that it replaces.
pub fn object(resource: &Resource, object: &Value, old: Option<&Value>) -> Vec<Cause> {
    let causes = RefCell::default();
    let root = Field::root(object, old, &causes);
    let spec = root.at("spec");
    metadata::check(resource.built_in_kind(), &root.at("metadata"));
    match resource.built_in_kind() {
        "Pod" => pods::pod(&spec),
        "Deployment" => workloads::deployment(&spec),
        "StatefulSet" => workloads::stateful_set(&spec),
        "DaemonSet" => workloads::daemon_set(&spec),
        "ReplicaSet" => workloads::replicated(&spec),
        "ReplicationController" => workloads::replication_controller(&spec),
        "Job" => workloads::job(&spec),
        "CronJob" => workloads::cron_job(&spec),
        "HorizontalPodAutoscaler" => workloads::autoscaler(&spec),
        "PodDisruptionBudget" => workloads::budget(&spec),
        "PriorityClass" => workloads::priority_class(&root),
        "Lease" => {
            spec.at("leaseDurationSeconds").at_least(1);
            spec.at("leaseTransitions").at_least(0);
        }
        "Endpoints" => network::endpoints(&root),
        "EndpointSlice" => network::endpoint_slice(&root),
        "IngressClass" => spec.at("controller").required().follows(names::controller),
        "Service" => network::service(&spec),
        "Ingress" => network::ingress(&spec),
        "NetworkPolicy" => network::policy(&spec),
        "CustomResourceDefinition" => definitions::definition(&root),
        "ConfigMap" => data::entries(&root),
        "Secret" => data::secret(&root),
        "PersistentVolumeClaim" => data::claim(&spec),
        "PersistentVolume" => data::volume(&spec),
        "StorageClass" => data::storage_class(&root),
        "Role" | "ClusterRole" => rbac::role(&root),
        "RoleBinding" | "ClusterRoleBinding" => rbac::binding(&root, resource.is_namespaced),
        _ => {}
    }
    causes.take()
}
