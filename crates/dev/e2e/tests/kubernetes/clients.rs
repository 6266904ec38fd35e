//! Tests of Kubernetes clients other than today's kubectl: clients that use SPDY, the WebSockets of client libraries,
//! the API's proxy, and Prometheus.

use super::cluster::Cluster;

const WEB: &str = r#"
apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web}}
spec:
  nodeName: node2
  containers:
  - name: main
    image: busybox
    imagePullPolicy: Never
    stdin: true
    ports: [{containerPort: 81}]
    readinessProbe: {tcpSocket: {port: 81}, periodSeconds: 1}
    command:
    - sh
    - -c
    - |
      mkdir /www; cd /www; echo '<a href="/next">' >index.html; echo started
      httpd -p 127.0.0.1:82; httpd -p 81; exec cat
  - {name: whoami, image: skep/whoami, imagePullPolicy: Never}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{name: ui, port: 70, targetPort: 81}]}
"#;
const POD: &str = "/api/v1/namespaces/default/pods/web";

#[test]
fn libraries_and_prometheus_reach_the_containers_of_a_worker() {
    let cluster = Cluster::new(1, 1);
    cluster.apply(WEB);
    start_prometheus(&cluster);
    cluster.sh("kubectl wait --for condition=Ready pod/web --timeout 60s").ok();

    cluster.write("websockets.py", include_str!("clients/websockets.py"));
    cluster.sh("kubectl config view --raw -o json | python3 websockets.py").ok();
    let by_spdy = "KUBECTL_REMOTE_COMMAND_WEBSOCKETS=false kubectl";
    let ran = cluster.sh(&format!("seq 99999 | {by_spdy} exec -i web -- sh -c 'wc -l; echo late >&2; exit 7'"));
    assert!(ran.code == 7 && ran.stdout == "99999\n" && ran.stderr.contains("late"), "{ran:?}");
    cluster
        .sh(&format!("echo one | timeout 20 kubectl attach -i web; echo two | timeout 20 env {by_spdy} attach -i web"))
        .ok();
    cluster.soon("kubectl logs web", "one\ntwo");

    the_proxy_reaches_only_the_pods_address(&cluster);
    prometheus_has_all_targets(&cluster);
    cluster.sh("skep settings set kubernetes.enabled=false").ok();
    cluster.soon("skep lab exec --name $LAB node2 -- ss -ltn | grep -q :10250 || echo closed", "closed");
}

fn the_proxy_reaches_only_the_pods_address(cluster: &Cluster) {
    for object in [POD, "/api/v1/namespaces/default/services/http:web:ui"] {
        cluster.says(&format!("kubectl get --raw {object}/proxy"), &format!(r#"<a href="{object}/proxy/next">"#));
    }
    let seen = cluster.sh(&format!("kubectl delete --raw '{POD}:80/proxy/a?watch=b'")).ok().to_lowercase();
    assert!(seen.contains("delete /a?watch=b") && seen.contains("kubectl") && !seen.contains("bearer"), "{seen}");
    cluster.sh(&format!("kubectl get --raw {POD}:82/proxy/")).fails("refused");
    cluster.sh("skep kubeconfig --role read-only >reader").ok();
    cluster.sh(&format!("kubectl --kubeconfig reader get --raw {POD}/proxy/")).fails("Forbidden");
}

fn start_prometheus(cluster: &Cluster) {
    let manual = include_str!("../../../../../docs/reference/kubernetes.md");
    let examples = Vec::from_iter(manual.split("```").filter_map(|block| block.strip_prefix("yaml")));
    cluster.apply(examples[0]);
    // Debian's build has no discovery for Kubernetes, so this reads the same fields of the nodes.
    let targets = ["node1", "node2"].map(|node| {
        let address = cluster.get(&format!("node {node}"), "{.status.addresses[0].address}:{..kubeletEndpoint.Port}");
        format!("{{targets: ['{address}'], labels: {{instance: {node}}}}}")
    });
    let jobs =
        examples[1].replace("kubernetes_sd_configs", "static_configs").replace("{role: node}", &targets.join(", "));
    cluster.write("prometheus.yml", &format!("global: {{scrape_interval: 3s}}{jobs}"));
    cluster.sh("kubectl create configmap prometheus --from-file prometheus.yml").ok();
    cluster.apply(include_str!("clients/prometheus.yaml"));
}

fn prometheus_has_all_targets(cluster: &Cluster) {
    let url = "/api/v1/namespaces/default/pods/prometheus/proxy/api/v1/query";
    for query in [
        "sum(up)==7",
        r#"count(container_memory_working_set_bytes{namespace="default",pod="web",container="main"}>0)==2"#,
        r#"container_network_receive_bytes_total{pod="prometheus"}>0"#,
    ] {
        cluster.soon(
            &format!("kubectl get --raw '{url}?query={}'", query.replace('"', "%22").replace('>', "%3E")),
            r#""value""#,
        );
    }
    let get = format!("curl -sk https://{}:10250/metrics/cadvisor", cluster.lab.address(2));
    cluster.says(&get, "Unauthorized");
    cluster.says(&format!("{get} --oauth2-bearer $(kubectl create token default)"), "Forbidden");
}
