//! Tests of persistent volume claims, and of a real PostgreSQL as a `StatefulSet`.

use skep_e2e::database::{Database, Fault, image};
use skep_e2e::{LATER, Lab, eventually};

use crate::kubernetes::cluster::Cluster;

/// Each start adds a line with its node, so the file shows whether a pod has ever had an empty copy.
const DIARY: &str = "
apiVersion: apps/v1
kind: Deployment
metadata: {name: diary}
spec:
  selector: {matchLabels: {app: diary}}
  template:
    metadata: {labels: {app: diary}}
    spec:
      volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
      containers:
      - name: diary
        image: busybox
        imagePullPolicy: IfNotPresent
        command: [sh, -c, 'echo $NODE >>/data/starts; trap exit TERM; sleep 1000 & wait']
        env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
        volumeMounts: [{name: data, mountPath: /data}]
";

const CLAIM: &str = "
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {storageClassName: longhorn, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
";

const CLASS: &str = "
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: longhorn}
provisioner: skep/volume
";

const FOLDER: &str = "
apiVersion: v1
kind: PersistentVolume
metadata: {name: folder}
spec: {storageClassName: longhorn, accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, hostPath: {path: PATH}}
";

const POSTGRES: &str = "
apiVersion: v1
kind: Service
metadata: {name: db}
spec: {type: LoadBalancer, selector: {app: db}, ports: [{port: 5432}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      securityContext: {runAsUser: 1000}
      containers:
      - name: db
        image: postgres:debian
        command: [/bin/entrypoint]
        readinessProbe: {tcpSocket: {port: 5432}, periodSeconds: 1}
        volumeMounts: [{name: rows, mountPath: /data}]
  volumeClaimTemplates:
  - metadata: {name: rows}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
";

#[test]
fn a_pod_waits_for_its_claim_and_never_starts_on_an_empty_copy() {
    let cluster = Cluster::new(1, 1);
    let await_starts = |nodes: &str| {
        cluster.soon("echo [ $(kubectl exec deploy/diary -- cat /data/starts) ]", &format!("[ {nodes} ]"));
    };
    let delete_claim = || {
        cluster.says("kubectl delete pvc data --wait=false; kubectl get pvc data", "Terminating");
        cluster.sh("kubectl delete pods --all").ok();
        cluster.soon("kubectl describe pods", "the claim data does not exist");
    };
    cluster.sh("kubectl cordon node1").ok();
    cluster.apply(&format!("{DIARY}---{CLAIM}"));
    cluster.soon("kubectl describe pods", "the StorageClass longhorn does not exist");
    assert_eq!(cluster.get("pvc data", "{.status.phase}"), "Pending");
    cluster.apply(CLASS);
    await_starts("node2");

    cluster.sh("kubectl uncordon node1; kubectl drain node2 --timeout 60s").ok();
    await_starts("node2 node1");
    cluster.says("kubectl describe pvc data", "The data has moved to node1");
    cluster.says("kubectl describe pv", "kubernetes.io/hostname in [node1]");
    cluster
        .sh("mkdir backups; skep backup-target set $PWD/backups --schedule off; skep volume backup default_pvc.data")
        .ok();

    delete_claim();
    cluster.apply(CLAIM);
    await_starts("node1");
    cluster.sh("skep volume restore --force default_pvc.data").ok();
    await_starts("node2 node1 node1");

    delete_claim();
    let path = cluster.folder.path().join("folder");
    cluster.apply(&format!("{}---{CLAIM}", FOLDER.replace("PATH", &path.to_string_lossy())));
    cluster.soon("cat folder/starts", "node1");
}

/// With `SKEP_E2E_SEED` it goes through all the faults of `tests/database.rs`, which takes minutes.
#[test]
fn a_database_in_a_stateful_set_loses_no_row() {
    let (lab, faults) = match std::env::var("SKEP_E2E_SEED") {
        Ok(seed) => (
            Lab::up(&["--managers", "3", "--workers", "2", "--disk", "1G", "--disk-type", "ext4"]),
            Fault::seeded(seed.parse().expect("a number")),
        ),
        Err(_) => (Lab::swarm(1, 2), vec![Fault::ForcedUpdate, Fault::Drain]),
    };
    let import = ["import", "--change", "STOPSIGNAL SIGINT", "-", image::NAME];
    lab.docker_with_input(1, &import, &image::archive(&[])).ok();
    let cluster = Cluster::of(lab);
    cluster.sh("kubectl cordon -l node-role.kubernetes.io/control-plane").ok();
    cluster.apply(POSTGRES);
    let database = Database::connect(&cluster.lab);

    let survives = |what: &str, restarts: bool, action: &dyn Fn()| {
        let before = database.started_at();
        action();
        if restarts {
            eventually(LATER * 2, "another server runs", || database.started_at() != before);
        }
        eprintln!("{what}: all {} committed rows are there", database.assert_whole());
        assert!(restarts || database.started_at() == before, "{what} restarted the database");
    };
    survives("a deleted pod", true, &|| drop(cluster.sh("kubectl delete pod db-0").ok()));
    survives("a new set", true, &|| {
        cluster.sh("kubectl delete statefulset db").ok();
        cluster.apply(POSTGRES);
    });
    for fault in faults {
        let before = host(&cluster);
        survives(&format!("{fault:?}"), fault.restarts_the_database(), &|| inflict(&cluster, fault, before));
        assert_eq!(host(&cluster) != before, fault.moves_the_database(), "{fault:?} on node{before}");
    }
    cluster.change("docker service scale --detach default_db_sts=2");
    cluster.await_value("pvc rows-db-1", "{.status.phase}", "Bound");
}

fn host(cluster: &Cluster) -> usize {
    cluster.await_value("statefulset db", "{.status.readyReplicas}", "1");
    cluster.get("pod db-0", "{.spec.nodeName}").trim_start_matches("node").parse().expect("a host of the lab")
}

/// The faults that a user causes go through kubectl.
pub(super) fn inflict(cluster: &Cluster, fault: Fault, node: usize) {
    const RESTART: &str = "kubectl rollout restart statefulset db";
    let script = match fault {
        Fault::ForcedUpdate => RESTART.to_owned(),
        Fault::Drain => format!("kubectl drain node{node} --timeout 120s; kubectl uncordon node{node}"),
        Fault::ChangedConstraint => {
            cluster.sh(&format!("kubectl taint node node{node} away:NoExecute")).ok();
            cluster.soon(&format!("kubectl get pod db-0 -o wide | grep -v node{node}"), "Running");
            format!("kubectl taint node node{node} away-")
        }
        Fault::CutDuringUpdate => {
            cluster.lab.lab(&["partition", &format!("node{node}")]).ok();
            cluster.lab.await_node(1, node, "Down");
            format!("{RESTART}; skep lab heal --name $LAB")
        }
        _ => return fault.inflict(&cluster.lab, node),
    };
    cluster.sh(&script).ok();
}
