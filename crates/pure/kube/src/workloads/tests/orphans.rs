//! Tests of pods that outlive, leave or join their workload, and of deleted workloads that wait for their pods.

use serde_json::{Value, json};
use skep_model::services::task::TaskState;

use super::{Web, manifest, template};
use crate::json::Json;
use crate::meta;
use crate::verbs::Verb;

impl Web {
    #[track_caller]
    fn delete(&mut self, policy: &str) {
        self.cluster.send(&self.plural, "default", "web", Verb::Delete(json!({"propagationPolicy": policy}))).unwrap();
    }

    fn of_pods(&self, pointer: &str) -> Vec<Value> {
        self.cluster.list("pods", "default").iter().filter_map(|pod| pod.pointer(pointer).cloned()).collect()
    }

    fn set_labels(&mut self, pod: &str, labels: &Value) {
        self.cluster.patch("pods", "default", pod, json!({"metadata": {"labels": labels}})).unwrap();
        self.pass(0);
    }

    fn has_services(&self) -> bool {
        self.cluster.view().services().next().is_some()
    }
}

const UID: &str = "/metadata/uid";
const OWNER: &str = "/metadata/ownerReferences/0/uid";

#[test]
fn a_workload_deleted_in_the_foreground_stays_until_its_pods_have_ended() {
    for kind in ["Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "Job"] {
        let mut web = Web::new(kind, json!({}));
        web.delete("Foreground");
        web.patch(json!({"metadata": {"labels": {"changed": "later"}}}));
        while web.cluster.tick() {}
        assert_eq!(web.object()["metadata"]["finalizers"], json!(["foregroundDeletion"]), "{kind}");
        assert!(web.cluster.list("pods", "default").iter().all(meta::is_terminating), "{kind}");
        web.pass(0);
        assert!(web.names(&web.plural).is_empty() && web.names("pods").is_empty(), "{kind}");
    }
}

#[test]
fn a_workload_that_is_made_again_takes_its_orphans_back_without_a_restart() {
    for kind in ["Deployment", "StatefulSet", "DaemonSet", "ReplicaSet"] {
        let mut web = Web::new(kind, json!({}));
        web.cluster.act_as("operator:default");
        let pods = web.of_pods(UID);
        for _ in 0..2 {
            web.delete("Orphan");
            web.pass(60);
            assert!(web.names(&web.plural).is_empty());
            assert_eq!(web.of_pods(OWNER).is_empty(), kind != "Deployment");
            web.cluster.apply(&manifest(kind, json!({}))).unwrap();
            web.pass(60);
            assert_eq!(web.of_pods(UID), pods, "{kind}");
            let controller = web.cluster.list("replicasets", "default").pop().unwrap_or_else(|| web.object());
            assert_eq!(web.of_pods(OWNER)[0], controller["metadata"]["uid"], "{kind}");
        }
        web.delete("Background");
        web.pass(0);
        assert!(!web.has_services());
    }
}

#[test]
fn orphans_keep_their_claims_and_are_not_replaced() {
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    let spec = json!({
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}],
        "persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Delete"},
    });
    let mut web = Web::new("StatefulSet", spec);
    web.patch(json!({"metadata": {"finalizers": ["example.com/hold"]}}));
    web.delete("Orphan");
    web.patch(json!({"metadata": {"finalizers": null}}));
    web.pass(0);
    assert_eq!(web.names("pods"), ["web-0"]);
    web.delete_pods();
    assert!(!web.has_services());
    assert_eq!(web.names("persistentvolumeclaims"), ["data-web-0"]);
}

#[test]
fn an_orphan_waits_for_its_node_although_another_has_room() {
    let mut web = Web::new("ReplicaSet", json!({}));
    let pod = web.task(&web.names("pods")[0]);
    web.delete("Orphan");
    web.cut_off(pod.node_id.as_ref().unwrap());
    while web.cluster.tick() {}
    assert!(web.cluster.view().task(&pod.id).unwrap().is_wanted());
}

#[test]
fn an_orphan_on_a_node_that_is_down_keeps_its_name() {
    let mut web = Web::new("StatefulSet", json!({}));
    let old = web.task("web-0");
    web.delete("Orphan");
    web.cut_off(old.node_id.as_ref().unwrap());
    web.cluster.delete("pods", "default", "web-0").unwrap();
    while web.cluster.tick() {}
    web.cluster.apply(&manifest("StatefulSet", json!({}))).unwrap();
    while web.cluster.tick() {}
    assert!(web.cluster.view().tasks().all(|task| task.desired_state != TaskState::Running));
}

#[test]
fn the_orphans_of_deployments_and_cron_jobs_replace_pods_until_they_are_deleted() {
    for (kind, spec, plural) in
        [("Deployment", json!({}), "replicasets"), ("CronJob", json!({"schedule": "* * * * *"}), "jobs")]
    {
        let mut web = Web::new(kind, spec);
        web.pass(60);
        web.delete("Orphan");
        web.delete_pods();
        web.pass(600);
        let left = web.cluster.list(plural, "default");
        assert_eq!((left.len(), meta::owners(&left[0]).len(), web.names("pods").len()), (1, 0, 1), "{kind}");
        web.cluster.delete(plural, "default", left[0].name()).unwrap();
        web.pass(0);
        assert!(!web.has_services(), "{kind}");
    }
}

#[test]
fn a_run_deleted_in_the_foreground_shows_until_its_pod_has_ended() {
    let mut web = Web::new("CronJob", json!({"schedule": "* * * * *"}));
    web.pass(60);
    let runs = web.names("jobs");
    web.cluster.send("jobs", "default", &runs[0], Verb::Delete(json!({"propagationPolicy": "Foreground"}))).unwrap();
    while web.cluster.tick() {}
    assert_eq!(web.names("jobs"), runs);
    web.pass(0);
    assert!(web.names("jobs").is_empty());
}

#[test]
fn a_new_job_runs_beside_the_orphans_of_its_namesake() {
    let mut web = Web::unsettled("Job", json!({}));
    web.cluster.settle_with(&|_| TaskState::Complete);
    web.delete("Orphan");
    web.pass(0);
    web.cluster.apply(&manifest("Job", json!({}))).unwrap();
    web.pass(0);
    assert_eq!((web.names("pods").len(), web.of_pods(OWNER).len()), (2, 1));
    assert_eq!(web.object()["status"]["active"], 1);
}

#[test]
fn a_pod_that_leaves_the_selector_is_replaced_and_outlives_its_workload() {
    for kind in ["Deployment", "ReplicaSet", "Job"] {
        let mut web = Web::new(kind, json!({}));
        let pods = web.names("pods");
        web.set_labels(&pods[0], &Value::Null);
        assert_eq!((web.names("pods").len(), web.of_pods(OWNER).len()), (2, 1), "{kind}");
        web.delete("Foreground");
        web.pass(0);
        assert!(web.names(&web.plural).is_empty(), "{kind}");
        assert_eq!(web.names("pods"), pods, "{kind}");
        web.delete_pods();
        assert!(!web.has_services(), "{kind}");
    }
}

#[test]
fn a_pod_that_returns_to_the_selector_counts_again() {
    let mut web = Web::new("Deployment", json!({}));
    let pod = web.names("pods").remove(0);
    web.set_labels(&pod, &json!({"app": "debug"}));
    web.set_labels(&pod, &json!({"app": "web"}));
    assert_eq!(web.images(), "one");
}

#[test]
fn a_pod_with_a_fixed_name_or_with_data_is_not_released() {
    let mut writer = Web::new("Deployment", json!({}));
    let mut template = template("one", "Always");
    template["spec"]["volumes"] = json!([{"name": "data", "hostPath": {"path": "/srv/data"}}]);
    template["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
    writer.change(json!({"template": template}));
    for mut web in [writer, Web::new("StatefulSet", json!({}))] {
        let pods = web.names("pods");
        web.set_labels(&pods[0], &Value::Null);
        assert!(web.cluster.warnings[0].contains("two pods"));
        assert_eq!(web.names("pods"), pods);
    }
}

#[test]
fn a_new_replica_set_adopts_pods_and_replaces_those_that_leave() {
    let mut web = Web::new("ReplicaSet", json!({}));
    web.delete("Background");
    for name in ["a", "b", "c"] {
        let mut pod = template("own", "Always");
        (pod["apiVersion"], pod["kind"], pod["metadata"]["name"]) = ("v1".into(), "Pod".into(), name.into());
        web.cluster.apply(&pod.to_string()).unwrap();
    }
    web.cluster.apply(&manifest("ReplicaSet", json!({"replicas": 4}))).unwrap();
    web.pass(0);
    assert_eq!(web.images(), "one own own own");
    assert_eq!(web.object()["status"]["readyReplicas"], 4);
    web.cluster.delete("pods", "default", "a").unwrap();
    web.set_labels("b", &Value::Null);
    assert_eq!(web.images(), "one one one own own");
    assert_eq!(web.object()["spec"]["replicas"], 4);
    web.change(json!({"replicas": 0}));
    assert_eq!(web.names("pods"), ["b"]);
}

#[test]
fn a_released_pod_hands_no_privilege_to_the_next_workload() {
    let mut web = Web::new("Deployment", json!({}));
    let privileged =
        manifest("Deployment", json!({})).replace(r#""image""#, r#""securityContext":{"privileged":true},"image""#);
    web.cluster.apply(&privileged).unwrap();
    web.pass(0);
    web.set_labels(&web.names("pods")[0], &Value::Null);
    web.delete("Background");
    web.cluster.act_as("operator:default");
    assert_eq!(web.cluster.apply(&privileged).unwrap_err().code(), 403);
    web.cluster.apply(&manifest("Deployment", json!({}))).unwrap();
    web.pass(0);
    assert_eq!((web.names("pods").len(), web.of_pods(OWNER).len()), (2, 1));
}

#[test]
fn no_pod_is_released_from_a_quota() {
    let mut web = Web::new("Deployment", json!({}));
    web.cluster.apply("{apiVersion: v1, kind: ResourceQuota, metadata: {name: few}, spec: {hard: {pods: 1}}}").unwrap();
    web.set_labels(&web.names("pods")[0], &Value::Null);
    assert!(web.cluster.warnings[0].contains("quota"));
    assert_eq!(web.images(), "one");
}
