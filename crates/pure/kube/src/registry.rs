//! The list of all kinds that skep carries out.

use crate::kind::Kind;

pub(crate) const KINDS: &[&dyn Kind] = &[
    &crate::namespaces::Namespaces,
    &crate::accounts::ServiceAccounts,
    &crate::data::Data::ConfigMaps,
    &crate::data::Data::Secrets,
    &crate::rbac::Roles("roles"),
    &crate::rbac::Roles("clusterroles"),
    &crate::rbac::Bindings("rolebindings"),
    &crate::rbac::Bindings("clusterrolebindings"),
    &crate::network::Services,
    &crate::network::Endpoints,
    &crate::network::EndpointSlices,
    &crate::network::Policies,
    &crate::routes::Ingresses,
    &crate::routes::IngressClasses,
    &crate::routes::Gateways,
    &crate::routes::GatewayClasses,
    &crate::routes::GatewayRoutes::Http,
    &crate::routes::GatewayRoutes::Tcp,
    &crate::routes::ReferenceGrants,
    &crate::routes::istio::Gateways,
    &crate::routes::istio::VirtualServices,
    &crate::routes::istio::DestinationRules,
    &crate::routes::istio::PeerAuthentications,
    &crate::routes::istio::AuthorizationPolicies,
    &crate::workloads::pods::Pods,
    &crate::workloads::deployments::Deployments,
    &crate::workloads::replica_sets::ReplicaSets("replicasets"),
    &crate::workloads::replica_sets::ReplicaSets("replicationcontrollers"),
    &crate::workloads::stateful_sets::StatefulSets,
    &crate::workloads::daemon_sets::DaemonSets,
    &crate::workloads::history::ControllerRevisions,
    &crate::workloads::jobs::Jobs,
    &crate::workloads::cron_jobs::CronJobs,
    &crate::workloads::autoscalers::Autoscalers,
    &crate::storage::Claims,
    &crate::storage::PersistentVolumes,
    &crate::storage::StorageClasses,
    &crate::placement::PriorityClasses,
    &crate::budgets::Budgets,
    &crate::nodes::Nodes,
    &crate::nodes::Leases,
    &crate::events::Events,
    &crate::custom_kinds::Definitions,
    &crate::pod_templates::PodTemplates,
    &crate::pod_templates::RuntimeClasses,
    &crate::quotas::LimitRanges,
    &crate::quotas::ResourceQuotas,
];

pub(crate) fn kind(plural: &str) -> Option<&'static dyn Kind> {
    if crate::custom::is_custom(plural) {
        return Some(&crate::custom_kinds::Objects);
    }
    KINDS.iter().copied().find(|kind| kind.resource() == plural)
}
