//! Tests that the Kubernetes API exposes nothing by accident.
//!
//! It must refuse a load balancer that is meant to be private, and a network policy with an invalid `except` range. It
//! must also keep a service account from reading a Docker service's logs.

use serde_json::json;
use skep_access::kubernetes::User;
use skep_model::ServiceId;
use skep_model::services::service::{Mode, Service, ServiceSpec};
use skep_store::Change;

use crate::serving::containers::check_access;
use crate::serving::query::Query;
use crate::serving::target::Target;
use crate::testing::Cluster;

#[test]
fn a_private_load_balancer_is_refused_and_kubectls_copy_of_a_manifest_is_not() {
    let mut cluster = Cluster::new();
    let spec = json!({"type": "LoadBalancer", "internalTrafficPolicy": "Cluster", "ports": [{"port": 8080}]});
    for (key, value, refusal) in [
        ("kubectl.kubernetes.io/last-applied-configuration", spec.to_string().as_str(), None),
        ("networking.gke.io/load-balancer-type", "Internal", Some(422)),
        ("metallb.io/address-pool", "private", Some(422)),
    ] {
        let metadata = json!({"name": "web", "annotations": {key: value}});
        let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec});
        assert_eq!(cluster.apply(&service.to_string()).err().map(|status| status.code()), refusal, "{key}");
    }
}

#[test]
fn an_exception_that_a_policy_could_not_read_is_refused() {
    let block = json!({"ipBlock": {"cidr": "0.0.0.0/0", "except": ["192.0.2.0/024"]}});
    let mut policy = json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "a"}});
    policy["spec"] = json!({"egress": [{"to": [block]}]});
    assert!(Cluster::new().apply(&policy.to_string()).unwrap_err().message().contains("except[0]"));
}

#[test]
fn an_account_of_the_namespace_default_reads_no_log_of_dockers_services() {
    let mut cluster = Cluster::new();
    let spec = ServiceSpec { name: "vault".into(), mode: Mode::Replicated { replicas: 1 }, ..ServiceSpec::default() };
    cluster.commit(vec![Change::CreateService(Box::new(Service::new(ServiceId::from_bits(1), spec)))]);
    cluster.settle();
    cluster.act_as("read-only");
    let view = cluster.view();
    let task = view.tasks().next().unwrap();
    let target = Target::parse(
        &Default::default(),
        "GET",
        "/api/v1/namespaces/default/pods/vault/log",
        &Query(Default::default()),
    )
    .unwrap()
    .unwrap();
    check_access(view, &cluster.user, &target, task).unwrap();
    let account = User::Account { namespace: "default".into(), name: "default".into() };
    assert_eq!(check_access(view, &account, &target, task).unwrap_err().code(), 403);
}
