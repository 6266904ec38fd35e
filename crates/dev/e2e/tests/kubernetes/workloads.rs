//! Tests of Deployments, `StatefulSet`s and Jobs. Also tests that the Docker API and the Kubernetes API show the same
//! workloads.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use skep_e2e::load::{self, Load};
use skep_e2e::{LATER, eventually};

use crate::kubernetes::cluster::Cluster;

const WEB: &str = "
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, annotations: {kubernetes.io/change-cause: first}}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: web
        image: skep/whoami
        env: [{name: B, value: b}, {name: A, value: a}]
        readinessProbe: {tcpSocket: {port: 80}, periodSeconds: 1}
        securityContext: {capabilities: {drop: [NET_RAW, MKNOD]}}
        volumeMounts: [{name: scratch, mountPath: /scratch, readOnly: true}]
      volumes: [{name: scratch, hostPath: {path: /tmp}}]
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: NodePort, selector: {app: web}, ports: [{port: 80, nodePort: 30080}]}
";

const DATABASE: &str = "
apiVersion: v1
kind: Service
metadata: {name: db}
spec: {clusterIP: None, selector: {app: db}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  replicas: 3
  serviceName: db
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      containers:
      - name: db
        image: busybox
        imagePullPolicy: Never
        command: [sh, -c, 'trap exit TERM; sleep 3600 & wait']
        readinessProbe: {exec: {command: [sh, -c, 'test $(hostname) != db-1 -o -e /ready']}, periodSeconds: 1}
";

const JOBS: &str = "
apiVersion: batch/v1
kind: Job
metadata: {name: fails}
spec:
  backoffLimit: 1
  template: {spec: {restartPolicy: Never, containers: [{name: main, image: busybox, command: ['false']}]}}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: tick}
spec:
  schedule: '@every 3s'
  successfulJobsHistoryLimit: 100
  jobTemplate:
    spec:
      template: {spec: {restartPolicy: OnFailure, containers: [{name: main, image: busybox, command: [echo, tick]}]}}
";

#[test]
fn rollouts_lose_no_request_and_both_apis_show_one_swarm() {
    let cluster = Cluster::new(1, 1);
    cluster.apply(WEB);
    cluster.await_rollout("deploy/web");
    roll_out_under_load(&cluster);
    use_a_deployment_with_docker(&cluster);
    use_a_stack_with_kubectl(&cluster);
}

fn roll_out_under_load(cluster: &Cluster) {
    let hosts: [SocketAddr; 2] =
        [1, 2].map(|node| cluster.sh(&format!("echo $NODE{node}:30080")).ok().parse().expect("an address"));
    eventually(LATER, "both hosts answer", || hosts.iter().all(|host| load::get(*host).is_ok()));
    let load = Load::start(2, Duration::from_millis(20), &hosts, load::get);
    cluster.sh("kubectl set image deploy/web web=skep/whoami:latest").ok();
    cluster.await_rollout("deploy/web");
    cluster.sh("kubectl annotate deploy/web kubernetes.io/change-cause=second --overwrite").ok();
    // Its shell ends at once.
    cluster.sh("kubectl set image deploy/web web=busybox").ok();
    cluster.soon("skep explain default_web", "to become ready, with 2 old pods left");
    cluster.sh("kubectl rollout undo deploy/web --to-revision 1").ok();
    cluster.await_rollout("deploy/web");
    cluster.says("kubectl rollout history deploy/web | xargs", "CHANGE-CAUSE 2 second 3 second 4 first");
    cluster.sh("kubectl rollout restart deploy/web").ok();
    cluster.await_rollout("deploy/web");
    cluster.await_value("pods", "{.items[*].spec.containers[0].image}", "skep/whoami skep/whoami");
    let (requests, failures) = load.so_far();
    assert!(requests > 20 && failures.is_empty(), "of {requests} requests these failed: {failures:?}");
}

fn use_a_deployment_with_docker(cluster: &Cluster) {
    cluster.says("docker service ls | xargs", "default_web replicated 2/2");
    cluster.change("docker service scale --detach default_web=1");
    cluster.soon("kubectl get deploy web | xargs", "web 1/1 1 1");
    let before = cluster.get("pods", "{.items[*].metadata.name}");
    cluster.change("docker service update --detach --force default_web");
    cluster.sh(&format!("kubectl wait --for delete --timeout 120s pod {before}")).ok();
    cluster.sh("docker service update --detach --env-add C=c default_web").fails("belongs to deployments/web");
    cluster.sh("docker service rm default_web").fails("belongs to deployments/web");
}

fn use_a_stack_with_kubectl(cluster: &Cluster) {
    cluster.write("shop.yml", "version: '3.8'\nservices: {front: {image: skep/whoami}}");
    cluster.sh("docker stack deploy --resolve-image never -c shop.yml shop").ok();
    cluster.await_rollout("-n shop deploy/front");
    let before = cluster.get("pods -n shop", "{.items[*].metadata.name}");
    cluster.sh("kubectl -n shop scale deploy/front --replicas 2").ok();
    cluster.soon("docker service ls | xargs", "shop_front replicated 2/2");
    cluster.says(&format!("kubectl -n shop get pod {before} | xargs"), "1/1 Running");
    cluster.sh("kubectl -n shop rollout restart deploy/front").ok();
    cluster.sh(&format!("kubectl -n shop wait --for delete --timeout 120s pod {before}")).ok();
    cluster.sh("kubectl -n shop set image deploy/front front=busybox").fails("Docker service shop_front");
    cluster.sh("kubectl -n shop delete deploy/front").fails("Docker service shop_front");
}

#[test]
fn no_ordinal_and_no_job_runs_twice_while_hosts_fail() {
    let cluster = Cluster::new(3, 0);
    start_ordinals_in_order(&cluster);
    cut_off_an_ordinal(&cluster);

    cluster.apply(JOBS);
    schedule_across_a_change_of_leader(&cluster);
    cluster.await_value("job fails", "{.status.conditions[1].reason}", "BackoffLimitExceeded");
    cluster.sh("kubectl label job fails seen=yes && kubectl create job now --from cronjob/tick").ok();
    cluster.sh("kubectl wait --for condition=Complete --timeout 120s job/now").ok();
    cluster.says("kubectl logs job/now", "tick");
    assert_eq!(cluster.get("pods -l job-name=fails", "{.items[*].status.phase}"), "Failed Failed");
}

pub(crate) fn start_ordinals_in_order(cluster: &Cluster) {
    cluster.apply(DATABASE);
    cluster.soon("kubectl get pod db-1 | xargs", "0/1 Running");
    assert_eq!(cluster.get("pods -l app=db", "{.items[*].metadata.name}"), "db-0 db-1");
    cluster.exec("db-1", "touch /ready").ok();
    cluster.await_rollout("sts/db");
    cluster.soon("kubectl exec db-0 -- ping -c 1 -W 1 db-2.db", &cluster.get("pod db-2", "{.status.podIP}"));
}

fn cut_off_an_ordinal(cluster: &Cluster) {
    let places = ["db-2", "db-0"].map(|pod| (pod, cluster.get(&format!("pod {pod}"), "{.spec.nodeName}")));
    let (pod, node) = places.into_iter().find(|(_, node)| node != "node1").expect("the pods are spread");
    let uid = || cluster.get(&format!("pod {pod}"), "{.metadata.uid}");
    let first = uid();
    cluster.lab.lab(&["partition", &node]).ok();
    cluster.soon("skep explain default_db_sts", "may still run on its node");
    cluster.sh(&format!("kubectl delete pod {pod} --wait=false")).ok();
    cluster.soon("docker service ps default_db_sts | xargs", "Ready Ready");
    cluster.says(&format!("kubectl get pod {pod}"), "Terminating");
    assert_eq!(cluster.sh("for host in $HOST1 $HOST2 $HOST3; do docker -H $host ps -q; done | wc -l").ok(), "3");
    cluster.lab.lab(&["heal"]).ok();
    cluster.await_rollout("sts/db");
    assert_ne!(uid(), first);
}

fn schedule_across_a_change_of_leader(cluster: &Cluster) {
    let due_times = || {
        let history = cluster.sh("skep automation history default_tick_cron | grep -o 'due at [^ ]* started'");
        Vec::from_iter(history.stdout.lines().map(str::to_owned))
    };
    eventually(LATER, "the first run starts", || !due_times().is_empty());
    cluster.lab.lab(&["restart", &format!("node{}", cluster.lab.await_leader(1))]).ok();
    cluster.lab.await_leader(1);
    let before = due_times();
    eventually(LATER, "the next leader starts a run", || due_times().iter().any(|due| !before.contains(due)));
    cluster.soon(r#"kubectl patch cronjob tick -p '{"spec": {"suspend": true}}'"#, "patched");
    cluster.await_value("cronjob tick", "{.status.active}", "");
    let started = due_times();
    assert_eq!(BTreeSet::from_iter(&started).len(), started.len(), "{started:?}");
    let count = |kind: &str| cluster.sh(&format!("kubectl get {kind} | grep -c '^tick-.*Complete'")).ok();
    assert_eq!(count("pods"), count("jobs"));
}
