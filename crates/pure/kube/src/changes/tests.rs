//! Tests of Kubernetes watches and of `resourceVersion`: a watch misses no change, even when it is cut off and resumed.

use std::time::Duration;

use serde_json::{Value, json};
use skep_kubeapi::catalog;
use skep_model::admin::access::Role;
use skep_store::View;

use super::log::{ChangeLog, MAX_BYTES};
use super::reach::Reach;
use super::step::{Change, compare};
use crate::json::Json;
use crate::registry::KINDS;
use crate::serving::query::Query;
use crate::serving::shape::Shape;
use crate::serving::target::Target;
use crate::serving::watch::Cursor;
use crate::testing::Cluster;

const WEB: &str = "
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80}]}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 3
  selector: {matchLabels: {app: web}}
  template: {metadata: {labels: {app: web}}, spec: {containers: [{name: web, image: web}]}}
";

/// Checks that the steps after this index have the changes that a comparison of whole kinds finds.
pub(crate) fn assert_complete(log: &ChangeLog, index: u64) {
    let summary = |changes: &[Change]| {
        Vec::from_iter(changes.iter().map(|change| (change.name.clone(), change.old.is_some(), change.new.is_some())))
    };
    for step in log.steps_after(index, usize::MAX).unwrap() {
        let views = [&step.before, &step.after].map(View::without_cache);
        let causes = Vec::from_iter(step.events.iter().map(|event| (event.kind(), event.name())));
        for resource in KINDS.iter().filter_map(|kind| catalog::by_plural(kind.resource())) {
            let mut all = Reach::of(resource, &views, &step.events);
            all.is_everywhere = true;
            assert_eq!(
                summary(&step.changes(resource)),
                summary(&compare(resource, &views, &all)),
                "{} after {causes:?}",
                resource.plural
            );
        }
    }
}

fn version(object: &Value) -> u64 {
    object["metadata"]["resourceVersion"].text().parse().unwrap()
}

fn present_version(cluster: &Cluster) -> u64 {
    2 * cluster.view().index() + 1
}

fn watch(cluster: &Cluster, plural: &str, selector: &str, version: u64) -> Vec<Value> {
    let query = Query([("labelSelector".to_owned(), vec![selector.to_owned()])].into());
    let target = Target::parse(cluster.view(), "GET", &format!("/api/v1/{plural}"), &query).unwrap().unwrap();
    let target = Target { reader: Role::Admin, ..target };
    let mut cursor = Cursor::resume(version, &cluster.log, target, Shape::Whole).unwrap();
    let mut lines = String::new();
    while cursor.is_behind(cluster.view()) {
        cursor.advance(&cluster.log).unwrap();
        lines += &cursor.take_lines(cluster.now);
    }
    lines.lines().map(|line| line.parse().unwrap()).collect()
}

fn put_map(cluster: &mut Cluster, name: &str, size: u32, text: &str) -> Value {
    let metadata = json!({"name": name, "labels": {"size": size.to_string()}});
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"text": text}});
    cluster.apply(&map.to_string()).unwrap()
}

#[test]
fn a_watch_has_every_write_as_it_was_answered_and_resumes_after_each() {
    let mut cluster = Cluster::new();
    let start = present_version(&cluster);
    let answers = [(1, "a"), (1, "b"), (9, "b"), (2, "c")].map(|(size, text)| put_map(&mut cluster, "map", size, text));
    cluster.delete("configmaps", "default", "map").unwrap();
    let events = watch(&cluster, "configmaps", "size<9", start);
    assert_eq!(
        Vec::from_iter(events.iter().map(|event| event["type"].text())),
        ["ADDED", "MODIFIED", "DELETED", "ADDED", "DELETED"]
    );
    for place in [0, 1, 3] {
        assert_eq!(events[place]["object"], answers[place]);
    }
    assert_eq!(events[4]["object"]["data"]["text"], "c");
    for (place, event) in events.iter().enumerate() {
        assert_eq!(watch(&cluster, "configmaps", "size<9", version(&event["object"])), events[place + 1..]);
    }
}

#[test]
fn a_watch_that_was_cut_inside_an_entry_misses_nothing() {
    let mut cluster = Cluster::new();
    let start = present_version(&cluster);
    cluster.apply(WEB).unwrap();
    cluster.settle();
    let events = watch(&cluster, "pods", "", start);
    assert_eq!(version(&events[0]["object"]), version(&events[2]["object"]));
    for (place, event) in events.iter().enumerate() {
        assert!(watch(&cluster, "pods", "", version(&event["object"])).ends_with(&events[place + 1..]));
    }
}

#[test]
fn a_computed_object_has_the_version_of_its_last_event() {
    let mut cluster = Cluster::new();
    let get = |cluster: &Cluster| {
        let mut found = [cluster.get("endpoints", "default", "web").unwrap()];
        cluster.log.stamp(cluster.view(), catalog::by_plural("endpoints").unwrap(), &mut found);
        found[0].take()
    };
    cluster.apply(WEB).unwrap();
    cluster.settle();
    let before = get(&cluster);
    cluster.patch("deployments", "default", "web", json!({"spec": {"replicas": 1}})).unwrap();
    cluster.settle();
    put_map(&mut cluster, "other", 1, "");
    assert!(version(&get(&cluster)) > version(&before));
    assert_eq!(watch(&cluster, "endpoints", "", version(&before)).last().unwrap()["object"], get(&cluster));
}

#[test]
fn the_events_of_the_store_lead_to_every_changed_object() {
    let mut cluster = Cluster::new();
    for kind in ["Deployment", "StatefulSet"] {
        let plural = format!("{}s", kind.to_lowercase());
        let manifest = WEB.replace("Deployment", kind);
        for manifest in [&manifest, &manifest.replace("image: web", "image: next")] {
            cluster.apply(manifest).unwrap();
            cluster.settle();
        }
        let pods = cluster.list("pods", "default");
        cluster.patch("pods", "default", pods[0].name(), json!({"metadata": {"labels": {"role": "first"}}})).unwrap();
        cluster.delete("pods", "default", pods[1].name()).unwrap();
        cluster.settle();
        cluster.delete(&plural, "default", "web").unwrap();
        cluster.settle();
    }
    assert_complete(&cluster.log, 0);
}

#[test]
fn a_write_costs_its_own_kind_one_object_and_others_none() {
    let mut cluster = Cluster::new();
    let index = cluster.view().index();
    put_map(&mut cluster, "map", 1, "");
    let step = cluster.log.steps_after(index, 1).unwrap().remove(0);
    let views = [step.before.clone(), step.after.clone()];
    assert_eq!(
        ["configmaps", "pods", "ingresses"].map(|plural| Reach::of(
            catalog::by_plural(plural).unwrap(),
            &views,
            &step.events
        )
        .cost()),
        [1, 0, 0]
    );
}

#[test]
fn a_version_from_the_future_is_a_conflict() {
    let mut cluster = Cluster::new();
    let future = version(&put_map(&mut cluster, "map", 1, "")) + 2;
    let patch = json!({"metadata": {"resourceVersion": future.to_string()}, "data": {"text": "new"}});
    assert_eq!(cluster.patch("configmaps", "default", "map", patch).unwrap_err().code(), 409);
}

#[test]
fn the_log_is_limited_in_age_and_memory() {
    let mut cluster = Cluster::new();
    let first = cluster.view().index();
    let large = "x".repeat(1 << 20);
    put_map(&mut cluster, "map", 1, &large);
    put_map(&mut cluster, "map", 1, "");
    assert_eq!(cluster.log.view_at(first).unwrap().index(), first);
    let replacing = cluster.log.steps_after(first + 1, 1).unwrap().remove(0);
    for _ in 0..MAX_BYTES / large.len() {
        cluster.log.record(cluster.view(), Some(replacing.events.clone()), Duration::ZERO);
    }
    assert_eq!(cluster.log.view_at(first).unwrap_err().code(), 410);

    let second = cluster.view().index();
    put_map(&mut cluster, "map", 2, "");
    cluster.log.trim(Duration::from_hours(1));
    assert!(cluster.log.view_at(second).is_err() && cluster.log.view_at(second + 1).is_ok());
}
