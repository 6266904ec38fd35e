//! Deletions as kubectl makes them, which waits for their end.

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
