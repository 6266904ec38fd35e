//! The rights and tokens of service accounts, and their reviews.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::json::Json;
use crate::testing::Cluster;
use crate::verbs::Verb;

const USER: &str = "system:serviceaccount:default:ci";
const MANIFEST: &str = "
{apiVersion: v1, kind: ServiceAccount, metadata: {name: ci}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: ci}
roleRef: {kind: ClusterRole, name: view}
subjects: [{kind: ServiceAccount, name: ci, namespace: default}]
---
apiVersion: v1
kind: Secret
type: kubernetes.io/service-account-token
metadata: {name: ci, annotations: {kubernetes.io/service-account.name: ci}}
";

fn review(cluster: &mut Cluster, plural: &str, spec: &Value) -> Value {
    cluster.send(plural, "", "", Verb::Create(json!({"spec": spec}))).unwrap()["status"].take()
}

#[test]
fn the_token_of_a_secret_ends_for_good_with_the_secret_or_its_account() {
    let mut cluster = Cluster::new();
    for plural in ["secrets", "serviceaccounts"] {
        let token = STANDARD.decode(cluster.apply(MANIFEST).unwrap()["data"]["token"].text()).unwrap();
        let spec = json!({"token": String::from_utf8(token).unwrap()});
        assert_eq!(review(&mut cluster, "tokenreviews", &spec)["user"]["username"], USER);
        cluster.delete(plural, "default", "ci").unwrap();
        cluster.apply(MANIFEST).unwrap();
        assert_eq!(review(&mut cluster, "tokenreviews", &spec)["error"], "invalid bearer token");
    }
}

#[test]
fn a_review_decides_for_the_user_that_it_names() {
    let mut cluster = Cluster::new();
    cluster.apply(MANIFEST).unwrap();
    for (user, verb, is_allowed) in [(USER, "get", true), (USER, "delete", false), ("stranger", "get", false)] {
        let spec =
            json!({"user": user, "resourceAttributes": {"namespace": "default", "verb": verb, "resource": "pods"}});
        assert_eq!(review(&mut cluster, "subjectaccessreviews", &spec)["allowed"], is_allowed);
    }
}

#[test]
fn a_controller_of_all_namespaces_publishes_ports_and_routes() {
    let published = [
        "{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: NodePort, ports: [{port: 80}]}}",
        "{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: web},
          spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}}",
    ];
    for (binding, refusal) in [("RoleBinding", Some(403)), ("ClusterRoleBinding", None)] {
        let mut cluster = Cluster::new();
        cluster.apply(&MANIFEST.replace("RoleBinding", binding).replace("view", "edit")).unwrap();
        cluster.user = skep_access::kubernetes::User::Account { namespace: "default".into(), name: "ci".into() };
        assert_eq!(published.map(|object| cluster.apply(object).err().map(|status| status.code())), [refusal; 2]);
    }
}

#[test]
fn the_right_to_write_a_status_does_not_change_a_route() {
    let mut cluster = Cluster::new();
    cluster.apply(&MANIFEST.replace("RoleBinding", "ClusterRoleBinding").replace("view", "reporter")).unwrap();
    let objects = "
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: reporter}
rules: [{apiGroups: [networking.k8s.io], resources: [ingresses/status], verbs: [patch]}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web, annotations: {nginx.ingress.kubernetes.io/allowlist-source-range: 10.0.0.0/8}}
spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}";
    cluster.apply(objects).unwrap();
    cluster.user = skep_access::kubernetes::User::Account { namespace: "default".into(), name: "ci".into() };
    let mut patch = |patch| cluster.patch("ingresses/status", "default", "web", patch);
    let status = json!({"loadBalancer": {"ingress": [{"hostname": "edge.example.com"}]}});
    assert_eq!(patch(json!({"status": status})).unwrap()["status"], status);
    assert_eq!(patch(json!({"metadata": {"annotations": null}})).unwrap_err().code(), 403);
}

#[test]
fn a_controller_makes_namespaces_and_hardened_pods() {
    let mut cluster = Cluster::new();
    cluster.apply(&MANIFEST.replace("RoleBinding", "ClusterRoleBinding").replace("view", "maker")).unwrap();
    let role = "{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: maker},
        rules: [{apiGroups: ['', apps], resources: [namespaces, deployments], verbs: [create, patch]}]}";
    cluster.apply(role).unwrap();
    cluster.user = skep_access::kubernetes::User::Account { namespace: "default".into(), name: "ci".into() };
    cluster.apply(&super::plain("Namespace", "", "tenant")).unwrap();
    for (capability, refusal) in [("NET_RAW", Some(403)), ("NET_BIND_SERVICE", None)] {
        let container = json!({"securityContext": {"capabilities": {"drop": ["ALL"], "add": [capability]}}});
        let outcome = cluster.apply(&super::deployment("tenant", "web", container).to_string());
        assert_eq!(outcome.err().map(|status| status.code()), refusal);
    }
}
