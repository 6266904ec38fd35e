//! Tests that a pod's service account token has the rights of its roles until its namespace is deleted.

use crate::kubernetes::access::EXAMPLE;
use crate::kubernetes::cluster::Cluster;

#[test]
fn a_pods_token_has_the_rights_of_its_roles_until_its_namespace_is_deleted() {
    let cluster = Cluster::portable(0);
    cluster.sh("kubectl create namespace shop").ok();
    cluster.kubectl_with_input(&["apply", "-n", "shop", "-f", "-"], EXAMPLE).ok();
    cluster.await_rollout("-n shop deploy/hello");
    let token = cluster.exec("deploy/hello -n shop", "cat /var/run/secrets/kubernetes.io/serviceaccount/token").ok();
    cluster.write("token", &token);
    let admin = |words: &str| cluster.sh(&format!("kubectl -n shop {words}")).ok();
    let as_pod = |words: &str| format!("kubectl -n shop --token $(cat token) {words}");
    let is_forbidden = |words: &str, action: &str| {
        cluster.sh(&as_pod(words)).fails(&format!(r#"User "system:serviceaccount:shop:default" cannot {action}"#));
    };
    is_forbidden("get pods", r#"list resource "pods" in API group "" in the namespace "shop""#);

    admin("create role reader --verb list,create --resource pods,roles");
    admin("create rolebinding reader --role reader --serviceaccount shop:default");
    cluster.soon(&as_pod("get pods"), "hello-");
    is_forbidden("get pods -n default", "list");
    is_forbidden("delete pods --all", "delete");
    is_forbidden("get configmaps", "list");
    cluster.sh(&as_pod("create role less --verb list --resource pods")).ok();
    cluster.sh(&as_pod("create role more --verb list --resource secrets")).fails("forbidden");

    admin("create secret generic key --from-literal word=sesame");
    admin("create rolebinding viewer --clusterrole view --serviceaccount shop:default");
    cluster.soon(&as_pod("get configmaps"), "page");
    is_forbidden("get secret key", "get");

    admin("delete namespace shop --timeout 120s");
    assert_eq!(admin("get all,configmaps,secrets,serviceaccounts,roles,rolebindings,endpointslices -o name"), "");
    cluster.soon(&as_pod("auth whoami"), "Unauthorized");
}
