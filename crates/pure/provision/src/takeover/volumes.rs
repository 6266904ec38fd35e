//! Chooses which copies of each volume are kept when a Docker Swarm is migrated to skep (`skep takeover`).
//!
//! Docker leaves a copy of a volume on every host where a task has ever used the volume. Only a running container
//! proves that a copy is current. If no running container uses the volume, all copies go to skep. A task that needs the
//! volume then waits until the user has chosen a copy.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use skep_model::data::volume::mounts::SCOPE_LABEL;

use super::types::{Plan, Survey, VolumePlan};
use crate::docker::{Container, ParseError, Volume, Whole};

/// The running containers, each with the position of its host.
pub(super) fn running(survey: &Survey) -> impl Iterator<Item = (usize, &Whole<Container>)> {
    let all = survey
        .hosts
        .iter()
        .enumerate()
        .flat_map(|(position, host)| host.containers.iter().map(move |container| (position, container)));
    all.filter(|(_, container)| container.state.running)
}

/// Adds the volumes to the hosts' plans. Returns those of which several hosts use their own copy.
pub(super) fn choose<'a>(survey: &'a Survey, plan: &mut Plan) -> Result<BTreeSet<&'a str>, ParseError> {
    let mut copies = BTreeMap::<&str, Vec<(usize, &Whole<Volume>)>>::new();
    for (position, host) in survey.hosts.iter().enumerate() {
        host.volumes.iter().for_each(|volume| copies.entry(&volume.name).or_default().push((position, volume)));
    }
    let mut per_host = BTreeSet::new();
    for (volume, copies) in copies {
        let (users, has_home) = users(survey, volume);
        let is_per_host = users.len() > 1;
        per_host.extend(is_per_host.then_some(volume));
        let (mut kept, mut outdated) = (Vec::new(), Vec::new());
        for (position, copy) in copies {
            let host = &mut plan.hosts[position];
            let is_local = copy.is_local();
            let with_files = survey.hosts[position].filled.contains_key(volume).then(|| host.hostname.clone());
            if is_local && has_home && !users.contains(&position) {
                outdated.extend(with_files);
                continue;
            }
            kept.extend(with_files);
            let mut request = json!({
                "Name": volume,
                "Driver": copy.driver,
                "Labels": copy.labels,
                "DriverOpts": copy.options,
            });
            if is_local && is_per_host {
                request["Labels"][SCOPE_LABEL] = "node".into();
            }
            host.volumes.push(VolumePlan {
                name: volume.to_owned(),
                source: is_local.then(|| volume.to_owned()),
                request: Whole::new(request)?,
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
    Ok(per_host)
}

/// Returns the hosts whose copy is in use, and whether that makes the other copies outdated.
fn users(survey: &Survey, volume: &str) -> (BTreeSet<usize>, bool) {
    let (mut users, mut has_writing_task) = (BTreeSet::new(), false);
    for (position, container) in running(survey) {
        for mount in container.volumes().filter(|mount| mount.name == volume) {
            let is_task = container.service_id().is_some();
            has_writing_task |= is_task && mount.is_writable;
            // A task that only reads follows the data.
            users.extend((!is_task || mount.is_writable).then_some(position));
        }
    }
    (users, has_writing_task)
}
