//! Tests of `StatefulSets` and `DaemonSets`: the order of starts and updates, and nodes that are down.

use skep_model::services::pod_status::PodStatus;

use super::*;
use crate::verbs::Verb;

#[test]
fn a_stateful_set_starts_from_the_bottom_and_changes_from_the_top() {
    let mut web = Web::unsettled("StatefulSet", json!({"replicas": 3}));
    web.cluster.settle_with(&|task| if task.ordinal() == Some(1) { TaskState::Starting } else { TaskState::Running });
    assert_eq!(web.names("pods"), ["web-0", "web-1"]);
    web.pass(0);
    web.roll_out("bad");
    assert_eq!(web.images(), "bad one one");
    assert_eq!(web.task("web-2").spec.container.image, "bad");
    web.roll_out("two");
    assert_eq!(web.images(), "two two two");
    let status = web.object()["status"].clone();
    assert_eq!(status["currentRevision"], status["updateRevision"]);
    assert_eq!(web.names("controllerrevisions").len(), 3);

    web.patch(json!({"spec": {"replicas": 1}}));
    while web.cluster.tick() {}
    assert!(web.task("web-1").is_wanted() && !web.task("web-2").is_wanted());
    web.pass(0);
    assert_eq!(web.names("pods"), ["web-0"]);
}

#[test]
fn pods_below_the_partition_keep_the_old_template_even_if_deleted() {
    let mut web =
        Web::new("StatefulSet", json!({"replicas": 3, "updateStrategy": {"rollingUpdate": {"partition": 2}}}));
    web.roll_out("two");
    web.roll_out("three");
    web.delete_pods();
    assert_eq!(web.images(), "one one three");
    web.change(json!({"updateStrategy": {"type": "OnDelete", "rollingUpdate": null}}));
    assert_eq!(web.images(), "one one three");
    web.delete_pods();
    assert_eq!(web.images(), "three three three");
}

/// Lets only the leader work for two days, and returns whether another task is `web-0` then.
fn is_replaced(web: &mut Web, old: &Task) -> bool {
    for _ in 0..4 {
        web.cluster.tick();
        web.cluster.now = web.cluster.now.plus(Duration::from_hours(12));
    }
    assert_eq!(web.names("pods"), ["web-0"]);
    web.task("web-0").id != old.id
}

#[test]
fn an_ordinal_on_a_node_that_is_down_is_replaced_only_by_force() {
    for deleted in [("pods", "web-0"), ("statefulsets", "web")] {
        let mut web = Web::new("StatefulSet", json!({}));
        let old = web.task("web-0");
        web.cut_off(old.node_id.as_ref().unwrap());
        assert!(!is_replaced(&mut web, &old));
        assert!(web.explanation().contains("--force"));
        web.cluster.delete(deleted.0, "default", deleted.1).unwrap();
        web.cluster.apply(&manifest("StatefulSet", json!({}))).unwrap();
        assert!(!is_replaced(&mut web, &old));
        web.cluster.send("pods", "default", "web-0", Verb::Delete(json!({"gracePeriodSeconds": 0}))).unwrap();
        assert!(is_replaced(&mut web, &old));
    }
}

#[test]
fn with_stop_after_an_ordinal_is_replaced_once_it_must_have_stopped() {
    let mut web = Web::unsettled("StatefulSet", json!({}));
    web.patch(json!({"metadata": {"annotations": {"skep.stop-after": "10s"}}}));
    web.pass(0);
    let old = web.task("web-0");
    web.cut_off(old.node_id.as_ref().unwrap());
    while web.cluster.tick() {}
    assert_eq!(web.task("web-0").id, old.id);
    assert!(is_replaced(&mut web, &old));
}

#[test]
fn a_daemon_set_updates_one_node_at_a_time() {
    for (surge, stalled) in [(0, "bad one one"), (1, "bad one one one")] {
        let limits = json!({"maxSurge": surge, "maxUnavailable": 1 - surge});
        let mut web = Web::new("DaemonSet", json!({"updateStrategy": {"rollingUpdate": limits}}));
        web.roll_out("bad");
        assert_eq!(web.images(), stalled);
        web.cluster.add_node(4);
        web.roll_out("two");
        assert_eq!(web.images(), "two two two two");
        assert_eq!(web.object()["status"]["updatedNumberScheduled"], 4);
    }
}

#[test]
fn a_daemon_set_keeps_its_bounds_while_its_pods_are_younger_than_min_ready_seconds() {
    let mut web = Web::new("DaemonSet", json!({"minReadySeconds": 600}));
    web.roll_out("bad");
    assert_eq!(web.images(), "bad one one");
}

#[test]
fn a_set_does_not_shrink_while_several_members_are_unready() {
    let mut web = Web::new("StatefulSet", json!({"replicas": 2}));
    for pod in web.names("pods") {
        web.report(&pod, TaskState::Running, PodStatus::default());
    }
    web.change(json!({"replicas": 0}));
    assert_eq!(web.names("pods").len(), 2);
    web.report("web-0", TaskState::Running, PodStatus { is_ready: true, ..PodStatus::default() });
    assert!(web.names("pods").is_empty());
}
