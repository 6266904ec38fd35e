//! Tests that a `CronJob` becomes a service with the same schedule.

use serde_json::{Value, json};

use crate::testing::Cluster;

/// A CronJob for half past three, with these further fields in its spec.
fn cron_job(mut spec: Value) -> String {
    let template = json!({"spec": {"restartPolicy": "Never", "containers": [{"name": "main", "image": "busybox"}]}});
    spec["schedule"] = "30 3 * * *".into();
    spec["jobTemplate"] = json!({"spec": {"template": template}});
    json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "report"}, "spec": spec}).to_string()
}

#[test]
fn each_field_of_the_schedule_reaches_the_service() {
    for (spec, label, expected) in [
        (json!({}), "skep.cron", "30 3 * * *"),
        (json!({"timeZone": "Asia/Tokyo"}), "skep.cron", "CRON_TZ=Asia/Tokyo 30 3 * * *"),
        (json!({"timeZone": "Asia/Tokyo", "suspend": true}), "skep.cron", "off"),
        (json!({"concurrencyPolicy": "Forbid"}), "skep.cron.overlap", "wait"),
        (json!({"concurrencyPolicy": "Replace"}), "skep.cron.overlap", "replace"),
        (json!({"startingDeadlineSeconds": 90}), "skep.cron.deadline", "90s"),
    ] {
        let mut cluster = Cluster::new();
        cluster.apply(&cron_job(spec.clone())).unwrap();
        let service = cluster.view().services().next().unwrap();
        assert_eq!(service.spec.labels[label], expected, "{spec}");
    }
}

#[test]
fn an_unknown_time_zone_is_refused() {
    let refusal = Cluster::new().apply(&cron_job(json!({"timeZone": "Mars/Olympus"}))).unwrap_err();
    assert!(refusal.message().contains("spec.timeZone"), "{}", refusal.message());
}
