//! Tests of Deployments and `ReplicaSets`: rollouts, pausing, undo and autoscaling.

use skep_model::deploys::automation::scale::Scaling;

use super::*;

#[test]
fn a_bad_update_stalls_with_its_old_pods_and_an_undo_keeps_them() {
    let mut web = Web::new("Deployment", json!({"replicas": 4}));
    assert_eq!(web.reason(), "NewReplicaSetAvailable");
    web.roll_out("bad");
    assert_eq!(web.images(), "bad bad one one one");
    web.pass(601);
    assert_eq!(web.reason(), "ProgressDeadlineExceeded");
    assert!(web.explanation().contains("kubectl rollout undo deployments/web"));

    web.change(json!({"minReadySeconds": 0, "progressDeadlineSeconds": 500}));
    web.delete_pods();
    assert_eq!(web.images(), "bad bad one one one", "lost pods get their own template again");
    let before = web.names("pods");
    web.roll_out("one");
    assert_eq!(web.images(), "one one one one");
    assert_eq!(web.names("pods").iter().filter(|pod| before.contains(pod)).count(), 3);
    assert_eq!(web.object()["metadata"]["annotations"]["deployment.kubernetes.io/revision"], "3");
    assert_eq!(web.names("replicasets").len(), 2);
    assert_eq!(web.cluster.view().tasks_len(), 4);
}

#[test]
fn a_paused_deployment_scales_and_keeps_its_template() {
    let mut web = Web::new("Deployment", json!({"revisionHistoryLimit": 0}));
    web.change(json!({"paused": true}));
    web.roll_out("two");
    web.change(json!({"replicas": 2}));
    assert_eq!(web.images(), "one one");
    web.change(json!({"paused": false}));
    assert_eq!(web.images(), "two two");
    assert_eq!(web.names("replicasets").len(), 1);
}

#[test]
fn a_pod_is_available_after_min_ready_seconds() {
    let mut web = Web::new("Deployment", json!({"minReadySeconds": 30}));
    assert!(web.object()["status"]["availableReplicas"].is_null());
    web.pass(30);
    web.roll_out("two");
    assert_eq!(web.images(), "one two");
    assert_eq!(web.object()["status"]["availableReplicas"], 1);
    web.pass(30);
    assert_eq!(web.images(), "two");
}

#[test]
fn the_only_writer_of_a_volume_stops_before_its_successor_starts() {
    let mut web = Web::new("Deployment", json!({}));
    for image in ["one", "bad"] {
        let mut template = template(image, "Always");
        template["spec"]["volumes"] = json!([{"name": "data", "hostPath": {"path": "/srv/data"}}]);
        template["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
        web.patch(json!({"spec": {"template": template}}));
        web.cluster.tick();
        assert_eq!(web.images(), "one");
        web.pass(0);
        assert_eq!(web.images(), image);
    }
}

#[test]
fn a_replica_set_gives_a_new_template_only_to_new_pods() {
    let mut web = Web::new("ReplicaSet", json!({}));
    web.roll_out("two");
    web.change(json!({"replicas": 2}));
    assert_eq!(web.images(), "one two");
}

#[test]
fn an_autoscaler_sets_the_count_and_leaves_it_when_it_goes() {
    let mut web = Web::new("Deployment", json!({}));
    let autoscaler = "{apiVersion: autoscaling/v1, kind: HorizontalPodAutoscaler, metadata: {name: first}, spec: \
        {scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}, minReplicas: 3, maxReplicas: 5, \
        targetCPUUtilizationPercentage: 50}}";
    web.cluster.apply(autoscaler).unwrap();
    web.pass(0);
    let labels = |web: &Web| web.cluster.view().find_service("default_web").unwrap().spec.labels.clone();
    assert_eq!(labels(&web)["skep.scale.cpu"], "0.1");
    assert_eq!(web.object()["spec"]["replicas"], 3);
    assert!(web.cluster.apply(&autoscaler.replace("first", "second")).unwrap_err().message().contains("already"));

    web.cluster.delete("horizontalpodautoscalers", "default", "first").unwrap();
    web.pass(0);
    assert!(!labels(&web).contains_key("skep.scale"));
    assert_eq!(web.images(), "one one one");
}

#[test]
fn a_deployment_that_is_made_again_waits_for_the_last_writer_of_its_claim() {
    let mut web = Web::new("Deployment", json!({}));
    web.roll_out("two");
    let claim = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, \
        spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}";
    web.cluster.apply(claim).unwrap();
    let mut template = template("three", "Always");
    template["spec"]["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]);
    template["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);

    web.cluster.delete("deployments", "default", "web").unwrap();
    web.cluster.apply(&manifest("Deployment", json!({}))).unwrap();
    web.patch(json!({"spec": {"template": template}}));
    web.cluster.tick();
    assert_eq!(web.images(), "two");
    web.pass(0);
    assert_eq!(web.images(), "three");
}

#[test]
fn a_stalled_rollout_grows_in_proportion() {
    let strategy = json!({"rollingUpdate": {"maxSurge": 3, "maxUnavailable": 2}});
    let mut web = Web::new("Deployment", json!({"replicas": 10, "strategy": strategy}));
    web.roll_out("bad");
    web.change(json!({"replicas": 30}));
    assert_eq!(["one", "bad"].map(|image| web.images().matches(image).count()), [20, 13]);
}

#[test]
fn an_autoscaler_follows_memory_beside_cpu() {
    let mut web = Web::new("Deployment", json!({}));
    let autoscaler = "{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: web}, spec:
        {scaleTargetRef: {kind: Deployment, name: web}, maxReplicas: 5, metrics: [
        {type: Resource, resource: {name: memory, target: {type: Utilization, averageUtilization: 80}}},
        {type: Resource, resource: {name: cpu, target: {type: AverageValue, averageValue: 300m}}}]}}";
    web.cluster.apply(autoscaler).unwrap();
    assert!(web.cluster.warnings.concat().contains("cannot follow memory"));
    let mut template = template("one", "Always");
    template["spec"]["containers"][0]["resources"]["requests"]["memory"] = "100M".into();
    web.change(json!({"template": template}));
    let labels = &web.cluster.view().find_service("default_web").unwrap().spec.labels;
    assert_eq!([&labels["skep.scale.cpu"], &labels["skep.scale.memory"]], ["0.3", "80000000"]);
}

#[test]
fn a_count_by_hand_replaces_that_of_the_autoscaler() {
    let mut web = Web::new("Deployment", json!({}));
    let autoscaler = "{apiVersion: autoscaling/v1, kind: HorizontalPodAutoscaler, metadata: {name: web}, spec:
        {scaleTargetRef: {kind: Deployment, name: web}, maxReplicas: 5, targetCPUUtilizationPercentage: 50}}";
    web.cluster.apply(autoscaler).unwrap();
    let view = web.cluster.view().clone();
    let scaling = Scaling { count: 3, spec_version: 0, obstacle: None };
    let scaled =
        view.edit_automation(view.find_service("default_web").unwrap(), |record| record.scaling = Some(scaling));
    web.cluster.commit(vec![scaled]);
    web.patch(json!({"metadata": {"labels": {"other": "change"}}}));
    assert_eq!(web.object()["spec"]["replicas"], 3);
    web.patch(json!({"spec": {"replicas": 4}}));
    assert_eq!(web.object()["spec"]["replicas"], 4);
    web.patch(json!({"spec": {"replicas": 9}}));
    assert!(web.cluster.warnings.concat().contains("between 1 and 5"));
}
