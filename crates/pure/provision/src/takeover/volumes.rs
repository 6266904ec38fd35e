//! Chooses which copies of each volume are kept when a Docker Swarm is migrated to skep (`skep takeover`).
//!
//! Docker leaves a copy of a volume on every host where a task has ever used the volume. Only a running container
//! proves that a copy is current. If no running container uses the volume, all copies go to skep. A task that needs the
//! volume then waits until the user has chosen a copy.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::types::{Plan, Survey, VolumePlan};
use crate::json::{items, name};

pub(super) fn service_of(container: &Value) -> Option<&str> {
    container["Config"]["Labels"]["com.docker.swarm.service.id"].as_str()
}

pub(super) fn runs(container: &Value) -> bool {
    container["State"]["Running"] == true
}

pub(super) fn mounted(container: &Value) -> impl Iterator<Item = &Value> {
    items(&container["Mounts"]).iter().filter(|mount| mount["Type"] == "volume")
}

/// The running containers, each with the position of its host.
pub(super) fn running(survey: &Survey) -> impl Iterator<Item = (usize, &Value)> {
    let all = survey
        .hosts
        .iter()
        .enumerate()
        .flat_map(|(position, host)| host.containers.iter().map(move |container| (position, container)));
    all.filter(|(_, container)| runs(container))
}

/// Adds the volumes to the hosts' plans. Returns those of which several hosts use their own copy.
pub(super) fn choose<'a>(survey: &'a Survey, plan: &mut Plan) -> BTreeSet<&'a str> {
    let mut copies = BTreeMap::<&str, Vec<(usize, &Value)>>::new();
    for (position, host) in survey.hosts.iter().enumerate() {
        host.volumes.iter().for_each(|volume| copies.entry(name(volume)).or_default().push((position, volume)));
    }
    let mut per_host = BTreeSet::new();
    for (volume, copies) in copies {
        let (users, has_home) = users(survey, volume);
        let is_per_host = users.len() > 1;
        per_host.extend(is_per_host.then_some(volume));
        let (mut kept, mut outdated) = (Vec::new(), Vec::new());
        for (position, copy) in copies {
            let host = &mut plan.hosts[position];
            let is_local = copy["Driver"] == "local" && copy["Options"]["device"].is_null();
            let with_files = survey.hosts[position].filled.contains_key(volume).then(|| host.hostname.clone());
            if is_local && has_home && !users.contains(&position) {
                outdated.extend(with_files);
                continue;
            }
            kept.extend(with_files);
            let mut request = json!({
                "Name": volume,
                "Driver": copy["Driver"],
                "Labels": copy["Labels"],
                "DriverOpts": copy["Options"],
            });
            if is_local && is_per_host {
                request["Labels"]["skep.volume.scope"] = "node".into();
            }
            host.volumes.push(VolumePlan {
                name: volume.to_owned(),
                source: is_local.then(|| volume.to_owned()),
                request,
                ..VolumePlan::default()
            });
        }
        if !outdated.is_empty() {
            let used = Vec::from_iter(users.iter().map(|position| plan.hosts[*position].hostname.as_str())).join(", ");
            plan.remarks.notes.push(format!(
                "The volume {volume} is taken from {used}, where it is in use. \
                Outdated copies stay with dockerd on {}.",
                outdated.join(", ")
            ));
        } else if kept.len() > 1 && !is_per_host {
            plan.remarks.notes.push(format!(
                "The volume {volume} has data on {}, and no running task tells which is current. All are copied; \
                 `skep volume inspect {volume}` then says how to choose.",
                kept.join(", ")
            ));
        }
    }
    per_host
}

/// Returns the hosts whose copy is in use, and whether that makes the other copies outdated.
fn users(survey: &Survey, volume: &str) -> (BTreeSet<usize>, bool) {
    let (mut users, mut has_writing_task) = (BTreeSet::new(), false);
    for (position, container) in running(survey) {
        for mount in mounted(container).filter(|mount| name(mount) == volume) {
            let is_task = service_of(container).is_some();
            has_writing_task |= is_task && mount["RW"] == true;
            // A task that only reads follows the data.
            users.extend((!is_task || mount["RW"] == true).then_some(position));
        }
    }
    (users, has_writing_task)
}
