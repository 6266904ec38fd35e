//! Tests of pods on a network with very many Services. On such a network, skep balances connections with shared
//! nftables maps instead of one chain for each Service.

use serde_json::json;

use crate::kubernetes::cluster::Cluster;

/// Starts a pod that answers with its name.
fn start(cluster: &Cluster, name: &str) {
    let container = json!({
        "name": "main",
        "image": "busybox",
        "imagePullPolicy": "IfNotPresent",
        "command": ["sh", "-c", format!("mkdir /www; cd /www; echo {name} >index.html; exec httpd -f")],
        "env": [{"name": "S1_SERVICE_PORT", "value": "own-$(S2_SERVICE_PORT)"}],
    });
    let metadata = json!({"name": name, "labels": {"app": name}});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {"containers": [container]}});
    cluster.apply(&pod.to_string());
    cluster.sh(&format!("kubectl wait pod/{name} --for condition=Ready --timeout 90s")).ok();
}

#[test]
fn among_many_services_a_pod_has_their_variables_and_no_way_round_its_egress_policy() {
    let cluster = Cluster::new(1, 0);
    let service = |number: u8| {
        let spec = json!({"selector": {"app": if number == 0 { "new" } else { "old" }}, "ports": [{"port": 80}]});
        json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": format!("s{number}")}, "spec": spec})
    };
    start(&cluster, "old");
    let items = Vec::from_iter((0..40).map(service));
    cluster.apply(&json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string());
    let applied = cluster.try_apply(
        "apiVersion: networking.k8s.io/v1\nkind: NetworkPolicy\nmetadata: {name: to-old}\n\
         spec: {podSelector: {}, policyTypes: [Egress], egress: [{to: [{podSelector: {matchLabels: {app: old}}}]}]}",
    );
    assert!(applied.stderr.contains("until you restart them: old"), "{}", applied.stderr);
    start(&cluster, "new");

    cluster.soon("kubectl exec new -- timeout 2 wget -qO- http://s39", "old");
    cluster.soon("kubectl exec new -- timeout 2 wget -qO- http://s0", "new");
    assert_eq!(cluster.exec("old", "timeout 1 wget -qO- http://s0 || echo closed").ok(), "closed");
    for process in ["1", "$$"] {
        let variables = format!("xargs -0 -n 1 </proc/{process}/environ | grep '^S[13]_SERVICE_PORT' | sort");
        assert_eq!(cluster.exec("new", &variables).ok(), "S1_SERVICE_PORT=own-80\nS3_SERVICE_PORT=80");
        let net_raw = format!("echo $((0x$(grep CapBnd /proc/{process}/status | cut -f 2) >> 13 & 1))");
        assert_eq!(["old", "new"].map(|pod| cluster.exec(pod, &net_raw).ok()), ["1", "0"]);
    }
}
