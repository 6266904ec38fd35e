//! Tests of deleting Kubernetes objects with kubectl: grace periods, orphans and foreground deletion.

use crate::kubernetes::cluster::Cluster;

/// It needs three seconds to say goodbye, which is more than its spec allows, and then never ends.
const SLOW_POD: &str = r#"
apiVersion: v1
kind: Pod
metadata: {name: slow}
spec:
  terminationGracePeriodSeconds: 1
  containers:
    - name: main
      image: busybox
      imagePullPolicy: Never
      command: [sh, -c, "trap 'sleep 3; echo goodbye' TERM; echo hello; while :; do sleep 0.1; done"]
"#;

#[test]
fn a_deletion_chooses_the_grace_period_and_deleting_all_succeeds() {
    let cluster = Cluster::new(1, 0);
    cluster.apply(SLOW_POD);
    cluster.soon("kubectl logs slow", "hello");
    cluster.sh("kubectl delete pod slow --grace-period 3600 --wait=false").ok();
    cluster.soon("kubectl logs slow", "goodbye");
    cluster.sh("kubectl delete pod slow --now --timeout 60s").ok();

    cluster.sh("kubectl create configmap own; kubectl create deployment web --image busybox --replicas 0").ok();
    cluster.sh("kubectl delete all,configmaps,serviceaccounts --all --timeout 60s").ok();
    assert_eq!(cluster.sh("kubectl get all,configmaps -o name").ok(), "service/kubernetes\nconfigmap/kube-root-ca.crt");
}

/// The database takes two seconds to close its file.
const DATABASE: &str = r#"
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  volumeClaimTemplates:
    - {metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}
  template:
    metadata: {labels: {app: db}}
    spec:
      containers:
        - name: main
          image: busybox
          imagePullPolicy: Never
          volumeMounts: [{name: data, mountPath: /data}]
          command: [sh, -c, "trap 'sleep 2; echo closed >>/data/log; exit' TERM; echo open; sleep 1d & wait"]
"#;

const READER: &str = r#"
apiVersion: batch/v1
kind: Job
metadata: {name: read}
spec:
  completionMode: Indexed
  template:
    spec:
      restartPolicy: Never
      volumes: [{name: data, persistentVolumeClaim: {claimName: data-db-0}}]
      containers:
        - name: main
          image: busybox
          imagePullPolicy: Never
          volumeMounts: [{name: data, mountPath: /data}]
          command: [sh, -c, "echo `hostname` $JOB_COMPLETION_INDEX `cat /data/log`."]
"#;

#[test]
fn a_set_takes_its_orphan_back_and_a_foreground_deletion_waits_for_it() {
    let cluster = Cluster::new(1, 0);
    cluster.apply(DATABASE);
    cluster.soon("kubectl logs db-0", "open");
    let uid = cluster.get("pod db-0", "{.metadata.uid}");
    let owner = format!("{{apiVersion: v1, kind: Pod, name: db-0, uid: {uid}}}");
    cluster.apply(&format!("apiVersion: v1\nkind: Secret\nmetadata: {{name: lock, ownerReferences: [{owner}]}}"));

    cluster.sh("kubectl delete statefulset db --cascade=orphan --timeout 60s").ok();
    cluster.apply(&DATABASE.replace("1Mi", "2Mi"));
    cluster.await_rollout("statefulset/db");
    assert_eq!(cluster.get("pod db-0", "{.metadata.uid}{.metadata.deletionTimestamp}"), uid);
    assert_eq!(cluster.get("secrets", "{.items[*].metadata.name}"), "lock");

    cluster.sh("kubectl delete statefulset db --cascade=foreground --timeout 60s").ok();
    assert_eq!(cluster.get("pods", "{.items}"), "[]");
    cluster.apply(READER);
    cluster.soon("kubectl logs job/read", "read-0 0 closed.");
    cluster.await_value("secrets", "{.items}", "[]");
}
