//! Tests of the rights and tokens of Kubernetes service accounts, and of the requests that check a right or a token,
//! such as `TokenReview`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use skep_access::kubernetes::{User, impersonate, user_of_token};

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
fn a_bound_token_ends_for_good_with_its_object() {
    const SET: &str = "{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: ci}, spec: {
        selector: {matchLabels: {app: ci}},
        template: {metadata: {labels: {app: ci}}, spec: {serviceAccountName: ci, containers: [{name: a, image: a}]}}}}";
    for (kind, plural, name) in [("Secret", "secrets", "ci"), ("Pod", "pods", "ci-0")] {
        let mut cluster = Cluster::new();
        cluster.apply(MANIFEST).unwrap();
        cluster.apply(SET).unwrap();
        cluster.settle();
        let asked = json!({"spec": {"boundObjectRef": {"kind": kind, "name": name}}});
        let mut request = cluster.request("serviceaccounts", "default", "ci", Verb::Create(asked));
        request.subresource = "token".to_owned();
        let spec = json!({"token": cluster.run(&request).unwrap()["status"]["token"]});
        assert_eq!(review(&mut cluster, "tokenreviews", &spec)["user"]["username"], USER);
        cluster.delete(plural, "default", name).unwrap();
        cluster.apply(MANIFEST).unwrap();
        cluster.settle();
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
        cluster.user = User::Account { namespace: "default".into(), name: "ci".into() };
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
    cluster.user = User::Account { namespace: "default".into(), name: "ci".into() };
    let mut patch = |patch| cluster.patch("ingresses/status", "default", "web", patch);
    let status = json!({"loadBalancer": {"ingress": [{"hostname": "edge.example.com"}]}});
    assert_eq!(patch(json!({"status": status})).unwrap()["status"], status);
    assert_eq!(patch(json!({"metadata": {"annotations": null}})).unwrap_err().code(), 403);
}

#[test]
fn a_controller_makes_labelled_namespaces_and_hardened_pods() {
    let mut cluster = Cluster::new();
    cluster.apply(&MANIFEST.replace("RoleBinding", "ClusterRoleBinding").replace("view", "maker")).unwrap();
    let role = "{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: maker},
        rules: [{apiGroups: ['', apps], resources: [namespaces, deployments], verbs: [create, patch]}]}";
    cluster.apply(role).unwrap();
    cluster.user = User::Account { namespace: "default".into(), name: "ci".into() };
    cluster.apply(&super::plain("Namespace", "", "tenant")).unwrap();
    cluster.patch("namespaces", "", "tenant", json!({"metadata": {"labels": {"team": "a"}}})).unwrap();
    for (capability, refusal) in [("NET_RAW", Some(403)), ("NET_BIND_SERVICE", None)] {
        let container = json!({"securityContext": {"capabilities": {"drop": ["ALL"], "add": [capability]}}});
        let outcome = cluster.apply(&super::deployment("tenant", "web", container).to_string());
        assert_eq!(outcome.err().map(|status| status.code()), refusal);
    }
}

#[test]
fn a_token_for_an_audience_is_valid_only_there() {
    let mut cluster = Cluster::new();
    cluster.apply(MANIFEST).unwrap();
    let pod = "{apiVersion: v1, kind: Pod, metadata: {name: web}, spec: {serviceAccountName: ci,
        containers: [{name: main, image: busybox, volumeMounts: [{name: a, mountPath: /a}]}],
        volumes: [{name: a, projected: {sources: [{serviceAccountToken: {audience: vault, path: token}}]}}]}}";
    cluster.apply(pod).unwrap();
    cluster.settle();
    let projected = String::from_utf8(super::pods::input(&cluster).tokens_by_audience["vault"].0.clone()).unwrap();
    let request = Verb::Create(json!({"spec": {"audiences": ["vault"]}}));
    let requested = cluster.send("serviceaccounts/token", "default", "ci", request).unwrap();
    let tokens = [projected.as_str(), requested["status"]["token"].text()];
    let is_valid = |cluster: &mut Cluster, token: &str, audiences: &[&str]| {
        review(cluster, "tokenreviews", &json!({"token": token, "audiences": audiences}))["authenticated"].is_true()
    };
    for token in tokens {
        assert_eq!(user_of_token(cluster.view(), token, cluster.now), None);
        assert!(is_valid(&mut cluster, token, &["vault"]));
        assert!(!is_valid(&mut cluster, token, &["other"]) && !is_valid(&mut cluster, token, &[]));
    }
    cluster.delete("serviceaccounts", "default", "ci").unwrap();
    assert_eq!(tokens.map(|token| is_valid(&mut cluster, token, &["vault"])), [false; 2]);
}

#[test]
fn only_an_admin_impersonates_and_has_only_that_users_rights() {
    let mut cluster = Cluster::new();
    cluster.apply(MANIFEST).unwrap();
    let admin = cluster.user.clone();
    let spec = json!({"resourceAttributes": {"namespace": "default", "verb": "get", "resource": "pods"}});
    for (name, is_allowed) in [(USER, true), ("stranger", false)] {
        cluster.user = impersonate(cluster.view(), &admin, name, &[]).unwrap();
        assert_eq!(review(&mut cluster, "selfsubjectaccessreviews", &spec)["allowed"], is_allowed);
        assert_eq!(cluster.delete("secrets", "default", "ci").unwrap_err().code(), 403);
    }
    cluster.act_as("operator:default");
    assert!(impersonate(cluster.view(), &cluster.user, USER, &[]).is_err());
}
