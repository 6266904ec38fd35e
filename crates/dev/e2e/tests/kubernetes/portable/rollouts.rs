//! Tests that a Service in front of two Deployments loses no request while their pods are replaced.

use std::net::SocketAddr;
use std::time::Duration;

use skep_e2e::load::{Load, get_expecting};

use crate::kubernetes::cluster::Cluster;

/// Kubernetes needs the `preStop` sleep to lose no request. `crate::kubernetes::workloads` shows that skep does
/// without.
const DEPLOYMENT: &str = "
apiVersion: apps/v1
kind: Deployment
metadata: {name: NAME, annotations: {kubernetes.io/change-cause: first}}
spec:
  selector: {matchLabels: {colour: NAME}}
  template:
    metadata: {labels: {colour: NAME, app: web}}
    spec:
      containers:
      - name: web
        image: busybox
        imagePullPolicy: Never
        command: [sh, -c, 'echo NAME >/tmp/index.html; trap exit TERM; httpd -f -h /tmp -p PORT & wait']
        ports: [{name: http, containerPort: PORT}]
        readinessProbe: {tcpSocket: {port: http}, periodSeconds: 1}
        lifecycle: {preStop: {sleep: {seconds: 4}}}
";

const SERVICES: &str = "
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: NodePort, selector: {app: web}, ports: [{name: http, port: 80, targetPort: http, nodePort: 30080}]}
---
apiVersion: v1
kind: Service
metadata: {name: alias}
spec: {type: ExternalName, externalName: web.default.svc.cluster.local}
---
apiVersion: v1
kind: Service
metadata: {name: each}
spec: {clusterIP: None, selector: {colour: green}, ports: [{name: http, port: 80, targetPort: http}]}
";

#[test]
fn a_service_spans_two_deployments_and_loses_no_request_to_rollouts() {
    let cluster = Cluster::portable(0);
    cluster.apply(SERVICES);
    for (name, port) in [("blue", "81"), ("green", "82")] {
        cluster.apply(&DEPLOYMENT.replace("NAME", name).replace("PORT", port));
    }
    cluster.await_rollout("deploy");
    await_answers(&cluster, "blue green");
    cluster.sh("kubectl label pods -l colour=green app=idle --overwrite").ok();
    await_answers(&cluster, "blue");
    resolve_names(&cluster);

    let node_port = SocketAddr::new(cluster.lab.address(1).parse().expect("an address"), 30080);
    let load = Load::start(1, Duration::from_millis(50), &[node_port], |host| get_expecting(host, "blue"));
    roll_out(&cluster);
    let (requests, failures) = load.so_far();
    assert!(requests > 20 && failures.is_empty(), "of {requests} requests these failed: {failures:?}");
}

/// Waits until exactly these pods answer, on the node port and by the Service's name.
#[track_caller]
fn await_answers(cluster: &Cluster, names: &str) {
    let calls = "for i in $(seq 20); do timeout 2 wget -qO- web || echo none; done";
    for script in ["get 'http://web:30080/?[1-20]'", &format!("kubectl exec deploy/blue -- sh -c '{calls}'")] {
        cluster.soon(&format!("echo [ $({script} | sort -u) ]"), &format!("[ {names} ]"));
    }
}

fn resolve_names(cluster: &Cluster) {
    let says = |command: &str, text: &str| cluster.soon(&format!("kubectl exec deploy/green -- {command}"), text);
    for name in ["web.default", "web.default.svc", "web.default.svc.cluster.local", "alias"] {
        says(&format!("wget -qO- {name}"), "blue");
    }
    let dashed = cluster.get("pods -l colour=green", "{..podIP}").replace('.', "-");
    for name in ["each", &format!("{dashed}.each"), &format!("{dashed}.default.pod")] {
        says(&format!("wget -qO- {name}:82"), "green");
    }
    says("nslookup -type=srv _http._tcp.web.default.svc.cluster.local", " 80 web.default.svc.cluster.local");
    says("nslookup -type=srv _http._tcp.each.default.svc.cluster.local", &format!(" 82 {dashed}.each.default.svc"));
    says(&format!("nslookup {}", cluster.get("service web", "{.spec.clusterIP}")), "web.default.svc.cluster.local");
    says("nslookup absent.default.svc.cluster.local", "NXDOMAIN");
}

fn roll_out(cluster: &Cluster) {
    cluster.sh("kubectl set image deploy/blue web=busybox:latest").ok();
    cluster.await_rollout("deploy/blue");
    cluster.sh("kubectl annotate deploy/blue kubernetes.io/change-cause=second --overwrite").ok();
    cluster.soon("kubectl rollout history deploy/blue | xargs", "CHANGE-CAUSE 1 first 2 second");
    cluster.sh("kubectl set image deploy/blue web=missing").ok();
    cluster.soon("kubectl get pods", "ErrImageNeverPull");
    cluster.await_value("deploy blue", "{.status['replicas','updatedReplicas','readyReplicas']}", "2 1 1");
    cluster.sh("kubectl rollout undo deploy/blue --to-revision 1").ok();
    cluster.await_rollout("deploy/blue");
    cluster.says("kubectl rollout history deploy/blue | xargs", "CHANGE-CAUSE 2 second 3 second 4 first");
    cluster.sh("kubectl rollout restart deploy/blue").ok();
    cluster.await_rollout("deploy/blue");
    cluster.await_value("pods -l colour=blue", "{.items[*].spec.containers[0].image}", "busybox");
}
