//! LimitRanges and ResourceQuotas.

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
    let [old, new] = ["old", "new"].map(|name| deployment("default", name, json!({})).to_string());
    cluster.apply(&old).unwrap();
    cluster.apply(RANGE).unwrap();
    for (manifest, limit) in [(&old, None), (&new, Some("64Mi")), (&new, Some("64Mi"))] {
        let stored = cluster.apply(manifest).unwrap();
        assert_eq!(
            stored["spec"]["template"]["spec"]["containers"][0]["resources"]["limits"]["memory"].as_str(),
            limit
        );
        assert_eq!(stored["metadata"]["generation"], 1);
    }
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
