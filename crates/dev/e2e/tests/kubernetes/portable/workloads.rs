//! Tests of `StatefulSet`s, Jobs, volume claims, affinity and disruption budgets, as far as one node can show them.

use crate::kubernetes::cluster::Cluster;
use crate::kubernetes::workloads::start_ordinals_in_order;

#[test]
fn workloads_keep_their_order_limits_budgets_and_data() {
    let cluster = Cluster::portable(0);
    cluster.apply(include_str!("workloads.yaml"));
    start_ordinals_in_order(&cluster);
    assert_eq!(cluster.exec("db-2", "hostname -f").ok(), "db-2.db.default.svc.cluster.local");
    cluster.await_value("pvc data unknown", "{.items[*].status.phase}", "Bound Pending");

    cluster.await_value("job fails", "{.status.conditions[*].type}", "FailureTarget Failed");
    assert_eq!(cluster.get("job fails", "{.status.failed} {.status.conditions[1].reason}"), "2 BackoffLimitExceeded");
    cluster.sh("kubectl label job fails seen=yes").ok();
    drain_within_a_budget(&cluster);
    assert_eq!(cluster.get("pods -l job-name=fails", "{.items[*].status.phase}"), "Failed Failed");
}

fn drain_within_a_budget(cluster: &Cluster) {
    let await_phases =
        |phases| cluster.await_value("pods -l app=diary --sort-by .status.phase", "{.items[*].status.phase}", phases);
    await_phases("Pending Running");
    cluster.soon("kubectl get events --field-selector reason=FailedScheduling", "anti-affinity");
    let drain = |seconds: u8| cluster.sh(&format!("kubectl drain node1 --pod-selector app=diary --timeout {seconds}s"));
    cluster.sh("kubectl create pdb diary --selector app=diary --min-available 1").ok();
    cluster.await_value("pdb diary", "{.status['expectedPods','currentHealthy','disruptionsAllowed']}", "2 1 0");
    drain(4).fails("would violate the pod's disruption budget");
    cluster.soon("kubectl logs deploy/diary", "[ start ]");

    cluster.sh("kubectl delete pdb diary").ok();
    drain(60).ok();
    await_phases("Pending Pending");
    cluster.sh("kubectl uncordon node1").ok();
    cluster.soon("kubectl logs deploy/diary", "[ start start ]");
}
