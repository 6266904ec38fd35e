//! Creates the `PersistentVolumeClaims` of a `StatefulSet` from its claim templates. The claims outlive the
//! `StatefulSet` unless its retention policy says otherwise.

use std::collections::BTreeSet;
use std::ops::Range;

use serde_json::{Value, json};
use skep_model::data::volume::claims::{ORDINAL, VolumeClaim};
use skep_model::kubernetes::ObjectName;
use skep_model::services::service::{Mode, Service};
use skep_model::services::task::TaskSpec;
use skep_store::View;

use super::CLAIMS;
use super::claims::SPEC_FIELDS;
use crate::fields::{Fields, Use};
use crate::json::Json;
use crate::write::Write;
use crate::{documents, names};

pub(crate) const CLAIM_FIELDS: Fields =
    &[("apiVersion kind metadata status", Use::Done), ("spec", Use::Like(SPEC_FIELDS))];

const RETENTION: &str = "persistentVolumeClaimRetentionPolicy";
/// A batch has a limit of changes. The leader's sweep does the rest.
const CLAIMS_PER_WRITE: usize = 25;

/// Creates the claims that the set's ordinals lack, and deletes those that it has been told to give up.
pub(crate) fn reconcile_claims(write: &mut Write<'_>, set: &Value) {
    let templates = set["spec"]["volumeClaimTemplates"].items();
    if templates.is_empty() {
        return;
    }
    let view = write.view;
    let wanted = ordinals(set).flat_map(|ordinal| {
        templates.iter().map(move |template| (template, format!("{}{ordinal}", stem(set, template))))
    });
    let missing = wanted.filter(|(_, name)| view.document(&ObjectName::new(CLAIMS, set.namespace(), name)).is_none());
    for (template, name) in missing.take(CLAIMS_PER_WRITE) {
        write.create(claim(set, template, &name));
    }

    if set["spec"][RETENTION]["whenScaled"] == "Delete" {
        // A claim goes only after its pod, because the set may grow again before that.
        let tasks =
            names::service_of(view, &write.name).into_iter().flat_map(|service| view.tasks_of_service(&service.id));
        let present = BTreeSet::from_iter(
            tasks.filter(|task| task.may_be_running() || view.has_finalizer(task)).filter_map(|task| task.ordinal()),
        );
        let mut surplus = claims_of(view, set);
        surplus.retain(|(ordinal, _)| !ordinals(set).contains(ordinal) && !present.contains(ordinal));
        surplus.into_iter().rev().take(CLAIMS_PER_WRITE).for_each(|(_, name)| write.delete(name));
    }
}

pub(crate) fn release_claims(write: &mut Write<'_>, set: &Value) {
    if set["spec"][RETENTION]["whenDeleted"] == "Delete" {
        claims_of(write.view, set).into_iter().for_each(|(_, name)| write.delete(name));
    }
}

/// The StatefulSets for which [`reconcile_claims`] may have work.
pub(crate) fn sets_without_claims(view: &View) -> Vec<ObjectName> {
    let is_due = |service: &Service, set: &ObjectName| {
        let mut waiting = view.tasks_of_service(&service.id).filter(|task| task.node_id.is_none());
        if waiting.any(|task| claims_exist(view, &task.spec, task.slot).contains(&false)) {
            return true;
        }
        let Mode::Replicated { replicas } = service.spec.mode else { return false };
        let next_slot = view.scaled_count(service).unwrap_or(replicas).saturating_add(1);
        claims_exist(view, &service.spec.task, Some(next_slot)).contains(&true)
            && documents::get(view, &set.resource, &set.namespace, &set.name)
                .is_some_and(|set| set["spec"][RETENTION]["whenScaled"] == "Delete")
    };
    let workloads = view.services().filter_map(|service| Some((service, &service.spec.workload.as_ref()?.object)));
    let due = workloads.filter(|(service, object)| object.resource == "statefulsets" && is_due(service, object));
    due.map(|(_, object)| object.clone()).collect()
}

/// Tells for each claim that a slot gets from a template whether it exists.
fn claims_exist(view: &View, pod: &TaskSpec, slot: Option<u64>) -> Vec<bool> {
    let mounts = pod.mounts().filter(|mount| mount.source.ends_with(ORDINAL));
    mounts
        .filter_map(|mount| pod.claimed_volume(mount, slot))
        .map(|name| view.get::<VolumeClaim>(&name).is_some())
        .collect()
}

fn ordinals(set: &Value) -> Range<u64> {
    let first = set["spec"]["ordinals"]["start"].as_u64().unwrap_or(0);
    first..first.saturating_add(set["spec"]["replicas"].as_u64().unwrap_or(1))
}

/// A claim's name without its ordinal.
fn stem(set: &Value, template: &Value) -> String {
    format!("{}-{}-", template.name(), set.name())
}

fn claim(set: &Value, template: &Value, name: &str) -> Value {
    let mut labels = template["metadata"]["labels"].text_map();
    labels.extend(set["spec"]["selector"]["matchLabels"].text_map());
    let mut metadata = json!({"name": name, "namespace": set.namespace(), "labels": labels});
    for key in ["annotations", "finalizers"] {
        if let Some(value) = template["metadata"].get(key) {
            metadata[key] = value.clone();
        }
    }
    json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": template["spec"]})
}

/// The claims that have the set's names and labels, by ordinal.
fn claims_of(view: &View, set: &Value) -> BTreeSet<(u64, ObjectName)> {
    let stems = Vec::from_iter(set["spec"]["volumeClaimTemplates"].items().iter().map(|template| stem(set, template)));
    let labels = set["spec"]["selector"]["matchLabels"].text_map();
    let stored = view.documents(CLAIMS, Some(set.namespace()));
    let labelled =
        stored.iter().filter(|claim| labels.iter().all(|(key, value)| claim.spec.labels.get(key) == Some(value)));
    let numbered = labelled.filter_map(|claim| {
        let name = ObjectName::parse(claim.name)?;
        let ordinal = stems.iter().find_map(|stem| name.name.strip_prefix(stem)?.parse().ok())?;
        Some((ordinal, name))
    });
    numbered.collect()
}
