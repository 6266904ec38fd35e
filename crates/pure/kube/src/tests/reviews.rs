//! The reviews of tokens and access, and tokens in Secrets.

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
subjects: [{kind: ServiceAccount, name: ci}]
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
