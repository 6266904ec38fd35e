//! Tests of pod placement: affinity, taints, disruption budgets and `kubectl drain`.

use crate::kubernetes::cluster::Cluster;

const WEB: &str = "
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 4
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers: [{name: web, image: skep/whoami, imagePullPolicy: IfNotPresent}]
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: web}}}
";

#[test]
fn anti_affinity_leaves_a_replica_pending_and_a_drain_honours_the_budget() {
    let cluster = Cluster::new(1, 2);
    let await_nodes = |nodes: &str| {
        let running = "pods --field-selector status.phase=Running --sort-by .spec.nodeName";
        cluster.await_value(running, "{.items[*].spec.nodeName}", nodes);
    };
    cluster.apply(WEB);
    await_nodes("node1 node2 node3");
    let pending = cluster.get("pods --field-selector status.phase=Pending", "{.items[*].metadata.name}");
    for command in ["kubectl describe pod $POD", "kubectl events --for pod/$POD", "skep explain default_web"] {
        cluster.says(&format!("POD={pending}; {command}"), "pod anti-affinity not satisfied on 3 nodes");
    }

    cluster.sh("kubectl create pdb web --selector app=web --min-available 2").ok();
    cluster.await_value("pdb web", "{.status.disruptionsAllowed}", "1");
    cluster.says("kubectl drain node2 --timeout 60s", "node/node2 drained");
    cluster.sh("kubectl drain node3 --timeout 4s").fails("would violate the pod's disruption budget");
    await_nodes("node1 node3");
    cluster.says("kubectl get node node2", "Ready,SchedulingDisabled");
    cluster.says("docker node ls --filter name=node2", "Pause");

    cluster.sh("kubectl taint node node2 own=db:NoSchedule; kubectl label node node2 example.org/disk=fast").ok();
    cluster.change("docker node update --availability active node2");
    cluster.soon("kubectl get events", "untolerated taint on 1 node");
    cluster.says("kubectl describe nodes -l example.org/disk=fast", "own=db:NoSchedule");
    cluster.sh("kubectl taint node node2 own-").ok();
    await_nodes("node1 node2 node3");
    cluster.says("kubectl drain node3 --timeout 60s", "node/node3 drained");
}
