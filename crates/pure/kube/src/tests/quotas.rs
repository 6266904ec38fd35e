//! Tests of `LimitRanges` and `ResourceQuotas`.

use serde_json::json;

use super::deployment;
use crate::testing::Cluster;

const RANGE: &str = "{apiVersion: v1, kind: LimitRange, metadata: {name: usual},
  spec: {limits: [{type: Container, default: {memory: 64Mi}, max: {memory: 1Gi}}]}}";
const QUOTA: &str = "{apiVersion: v1, kind: ResourceQuota, metadata: {name: small},
  spec: {hard: {limits.memory: 128Mi}}}";

#[test]
fn a_range_gives_defaults_to_new_templates_only() {
    let mut cluster = Cluster::new();
    cluster.finish_upgrade();
    let limit_after = |cluster: &mut Cluster, container| {
        cluster.apply(&deployment("default", "web", container).to_string()).unwrap();
        cluster.settle();
        cluster.list("pods", "default")[0]["spec"]["containers"][0]["resources"]["limits"]["memory"].take()
    };
    limit_after(&mut cluster, json!({}));
    cluster.apply(RANGE).unwrap();
    assert!(limit_after(&mut cluster, json!({})).is_null());
    assert_eq!(limit_after(&mut cluster, json!({"args": ["1"]})), "64Mi");
    cluster.apply(&RANGE.replace("64Mi", "256Mi")).unwrap();
    assert_eq!(limit_after(&mut cluster, json!({"args": ["1"]})), "64Mi");
    assert_eq!(limit_after(&mut cluster, json!({"args": ["2"]})), "256Mi");
    assert_eq!(limit_after(&mut cluster, json!({"resources": {"limits": {"memory": "32Mi"}}})), "32Mi");
    let large = deployment("default", "large", json!({"resources": {"limits": {"memory": "2Gi"}}}));
    assert!(cluster.apply(&large.to_string()).unwrap_err().message().contains("maximum memory usage per Container"));
}

#[test]
fn a_quota_refuses_growth_beyond_it() {
    let mut cluster = Cluster::new();
    cluster.finish_upgrade();
    let web = deployment("default", "web", json!({})).to_string();
    cluster.apply(QUOTA).unwrap();
    assert!(cluster.apply(&web).unwrap_err().message().contains("must specify limits.memory"));
    cluster.apply(RANGE).unwrap();
    cluster.apply(&web).unwrap();
    let template = json!({"spec": {"restartPolicy": "Never", "containers": [{"name": "main", "image": "busybox"}]}});
    let spec = json!({"schedule": "@yearly", "jobTemplate": {"spec": {"template": template}}});
    let idle = json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "idle"}, "spec": spec});
    cluster.apply(&idle.to_string()).unwrap();
    let autoscaler = "{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: web}, spec:
        {scaleTargetRef: {kind: Deployment, name: web}, minReplicas: 3, maxReplicas: 5, metrics: [
        {type: Resource, resource: {name: memory, target: {type: AverageValue, averageValue: 1Mi}}}]}}";
    assert!(cluster.apply(autoscaler).unwrap_err().message().contains("exceeded quota"));
    cluster.delete("limitranges", "default", "usual").unwrap();
    let mut scale =
        |count: u32| cluster.patch("deployments/scale", "default", "web", json!({"spec": {"replicas": count}}));
    scale(2).unwrap();
    assert!(scale(3).unwrap_err().message().contains("exceeded quota: small, requested: limits.memory=64Mi"));
    cluster.settle();
    cluster
        .send("deployments", "default", "web", crate::verbs::Verb::Delete(json!({"propagationPolicy": "Orphan"})))
        .unwrap();
    assert_eq!(cluster.get("resourcequotas", "default", "small").unwrap()["status"]["used"]["limits.memory"], "128Mi");
}
