//! Tests of the verbs of the Kubernetes API, and of client-side and server-side apply.

use serde_json::json;

use crate::kubernetes::api::WEB;
use crate::kubernetes::cluster::Cluster;

#[test]
fn kubectl_applies_compares_and_is_refused_as_in_kubernetes() {
    let cluster = Cluster::portable(0);
    cluster.write("web.yaml", WEB);
    cluster.says("kubectl apply --dry-run=server -f web.yaml", "created (server dry run)");
    assert_eq!(cluster.apply(WEB), "deployment.apps/web created");
    assert_eq!(cluster.apply(WEB), "deployment.apps/web unchanged");
    assert_eq!(cluster.sh("kubectl diff -f web.yaml").ok(), "");
    cluster.sh("kubectl get deploy web -o json >stale.json").ok();
    cluster.apply(&WEB.replace(", {name: B, value: b}", ""));
    assert_eq!(cluster.get("deploy web", "{.spec.template.spec.containers[0].env[*].name}"), "A");

    cluster.try_apply(&WEB.replace("replicas", "replicaz")).fails(r#"unknown field "spec.replicaz""#);
    cluster.says("sed 's/replicas/replicaz/; s/web/new/' web.yaml | kubectl create -f -", "(BadRequest)");
    cluster.says("sed s/replicas/replicaz/ web.yaml | kubectl apply --validate=warn --dry-run=server -f -", "Warning:");
    cluster
        .try_apply(&WEB.replace("app: web", "app: other"))
        .fails(r#"The Deployment "web" is invalid: spec.selector"#);
    cluster.sh("kubectl replace -f stale.json").fails("(Conflict)");
    cluster.sh("kubectl delete deploy web --dry-run=server; kubectl get deploy web").ok();

    // These have bodies in protobuf.
    cluster.sh("kubectl create deployment none --image busybox --replicas=0").ok();
    assert_eq!(cluster.get("deploy none", "{.spec.replicas}"), "0");
    cluster.sh("for name in a b c; do kubectl create secret generic $name --from-literal key=value; done").ok();
    assert_eq!(cluster.get("secret a", "{.data.key}"), "dmFsdWU=");
    assert_eq!(cluster.sh("kubectl auth can-i create pods").ok(), "yes");

    assert_eq!(cluster.get("secrets --chunk-size 2", "{.items[*].metadata.name}"), "a b c");
    cluster.sh("kubectl delete --raw '/api/v1/namespaces/default/secrets?fieldSelector=metadata.name!=b'").ok();
    assert_eq!(cluster.get("secrets", "{.items[*].metadata.name}"), "b");
    cluster
        .sh("head -c 4000000 /dev/zero | kubectl create --raw /api/v1/namespaces -f -")
        .fails("RequestEntityTooLarge");

    cluster.sh("kubectl create configmap last").ok();
    cluster.sh("kubectl delete --raw /api/v1/namespaces/default/configmaps");
    cluster.await_value("configmaps", "{.items[*].metadata.name}", "kube-root-ca.crt");

    move_from_client_side_to_server_side_apply(&cluster);
    cluster.write("kustomization.yaml", "namePrefix: test-\nresources: [web.yaml]");
    assert_eq!(cluster.sh("kubectl apply -k .").ok(), "deployment.apps/test-web created");
    cluster.says("kubectl explain deployment.spec.replicas", "replicas <integer>");
    if cluster.is_skep {
        let audit = std::fs::read_to_string(cluster.lab.data_root(1).join("audit.log")).expect("the audit log");
        assert!(audit.lines().any(|line| line.contains("token admin (") && line.contains("test-web")), "{audit}");
    }
}

fn move_from_client_side_to_server_side_apply(cluster: &Cluster) {
    let apply = |flags: &str, data: &str| {
        cluster.write("map", &format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: map}}\ndata: {{{data}}}"));
        cluster.sh(&format!("kubectl apply -f map {flags}"))
    };
    apply("", "a: old, b: old, c: old").ok();
    apply("", "a: old, b: old").ok();
    assert_eq!(apply("", "a: old, b: old").ok(), "configmap/map unchanged");
    apply("--server-side", "a: new").ok();
    let moved = cluster.json("cm map --show-managed-fields");
    assert_eq!(moved["data"], json!({"a": "new"}));
    apply("--server-side", "a: new").ok();
    assert_eq!(cluster.json("cm map --show-managed-fields"), moved);

    let refused = apply("--server-side --field-manager other", "a: other");
    assert!(refused.stderr.contains(r#"conflict with "kubectl": .data.a"#), "{refused:?}");
    apply("--server-side --field-manager other --force-conflicts", "a: other").ok();
    apply("--server-side", "d: new").ok();
    assert_eq!(cluster.json("cm map")["data"], json!({"a": "other", "d": "new"}));
}

#[test]
fn a_watch_from_an_old_version_has_every_change_since() {
    let cluster = Cluster::portable(0);
    let version = cluster.sh("kubectl create configmap run -o 'jsonpath={.metadata.resourceVersion}'").ok();
    cluster
        .sh("for step in 1 2; do kubectl label --overwrite configmap run step=$step; done; kubectl delete cm run")
        .ok();
    let query = format!("watch=1&timeoutSeconds=5&fieldSelector=metadata.name=run&resourceVersion={version}");
    let lines = cluster.kubectl(&["get", "--raw", &format!("/api/v1/namespaces/default/configmaps?{query}")]).ok();
    let events = lines.lines().map(|line| line.parse::<serde_json::Value>().expect("an event is JSON"));
    let seen =
        Vec::from_iter(events.map(|event| json!([event["type"], event["object"]["metadata"]["labels"]["step"]])));
    assert_eq!(json!(seen), json!([["MODIFIED", "1"], ["MODIFIED", "2"], ["DELETED", "2"]]));
}
