//! Decides which volumes are copied back to dockerd when a migration from Docker to skep is undone (`skep takeover
//! --back`).

use std::collections::{BTreeMap, BTreeSet};

use skep_model::path::clean;
use skep_model::services::extras::volumes::SLOT_SUFFIX;

use super::types::{HostPlan, Place, Plan, Record, Stage, Transfer};
use crate::docker::{ListedContainer, MountKind, MountPoint, Service, ServiceSpec};

/// Returns each volume from where skep has it now to where Docker had it. `held` has the volumes on each host's disk.
/// `homes` has their homes, and is `None` if no manager answers.
pub fn transfers(
    plan: &Plan,
    held: &[BTreeSet<String>],
    homes: Option<&BTreeMap<String, usize>>,
) -> Result<Vec<Transfer>, String> {
    let mut transfers = Vec::new();
    for (old, host) in plan.hosts.iter().enumerate() {
        for volume in host.volumes.iter().filter(|volume| volume.source.is_some()) {
            let is_held = |name: &&String| held.iter().any(|names| names.contains(*name));
            let name = volume.successor.as_ref().filter(is_held).unwrap_or(&volume.name);
            let is_stray = |(host, held): (&super::types::HostPlan, &BTreeSet<String>)| {
                held.contains(name) && host.volumes.iter().all(|planned| planned.name != volume.name)
            };
            if homes.is_none() && plan.hosts.iter().zip(held).any(is_stray) {
                return Err(format!(
                    "the volume {name} has moved, and no manager of skep says where to. Start the managers first"
                ));
            }
            let from = homes.and_then(|homes| homes.get(name)).copied().unwrap_or(old);
            // A volume that was removed in skep keeps its old data in Docker.
            if held[from].contains(name) {
                let targets = BTreeSet::from_iter(volume.also_returns_to.iter().copied().chain([old]));
                transfers.extend(targets.into_iter().map(|to| Transfer {
                    volume: volume.name.clone(),
                    from,
                    source: Place::Skep(name.clone()),
                    to,
                }));
            }
        }
    }
    Ok(transfers)
}

/// If nothing has run in skep, dockerd's data is current. New tasks need it under its new names, and on all their
/// hosts.
pub fn transfers_before_start(plan: &Plan) -> Vec<Transfer> {
    let mut transfers = Vec::new();
    for (from, host) in plan.hosts.iter().enumerate() {
        for volume in &host.volumes {
            let Some(source) = &volume.source else { continue };
            let targets = volume
                .also_returns_to
                .iter()
                .copied()
                .filter(|to| *to != from)
                .chain((*source != volume.name).then_some(from));
            transfers.extend(targets.map(|to| Transfer {
                volume: volume.name.clone(),
                from,
                source: host.in_docker(source),
                to,
            }));
        }
    }
    transfers
}

/// Returns the transfers of a host that follows the others back, by its own record. It has the volumes `held`.
pub fn late_transfers(
    record: &Record,
    position: usize,
    held: BTreeSet<String>,
    left: &[String],
) -> Result<Vec<Transfer>, String> {
    let is_own = |transfer: &Transfer| transfer.from == position && transfer.to == position;
    if matches!(record.stage, Stage::Pausing | Stage::Stopping | Stage::Joining) {
        return Ok(transfers_before_start(&record.plan).into_iter().filter(is_own).collect());
    }
    let mut by_host = vec![BTreeSet::new(); record.plan.hosts.len()];
    by_host[position] = held;
    let own = Vec::from_iter(transfers(&record.plan, &by_host, Some(&BTreeMap::new()))?.into_iter().filter(is_own));
    let copied = record.plan.hosts[position].volumes.iter().filter(|volume| volume.source.is_some());
    let is_gone = |name: &&String| !left.contains(name) && own.iter().all(|transfer| transfer.volume != **name);
    match copied.map(|volume| &volume.name).find(is_gone) {
        Some(name) => Err(format!(
            "the volume {name} was moved or removed in skep, and Docker would start on its older data. Copy the \
             newer data into dockerd's volume. Then, or to do without it, add --give-up {name}"
        )),
        None => Ok(own),
    }
}

/// Returns the names of the services that were changed, added or removed in skep.
pub fn changed_services(record: &Record, services: &[Service]) -> BTreeSet<String> {
    let changed = services.iter().filter(|service| record.specs.get(&service.spec.name) != Some(service.spec.json()));
    let removed =
        record.specs.keys().map(String::as_str).filter(|old| services.iter().all(|service| service.spec.name != *old));
    changed.map(|service| service.spec.name.as_str()).chain(removed).map(str::to_owned).collect()
}

/// Returns the source of each writable mount of a service, by its target.
pub(super) fn written_by(spec: &ServiceSpec) -> BTreeMap<String, String> {
    let written = spec.mounts().iter().filter(|mount| mount.is_written());
    written.map(|mount| (clean(&mount.target), mount.source.clone())).collect()
}

pub(super) fn written_by_container(mounts: &[MountPoint]) -> BTreeMap<String, String> {
    let source =
        |mount: &MountPoint| if mount.kind == MountKind::Volume { mount.name.clone() } else { mount.source.clone() };
    let written = mounts.iter().filter(|mount| mount.is_writable && !source(mount).is_empty());
    written.map(|mount| (clean(&mount.destination), source(mount))).collect()
}

/// Like [`stranded_data`], for the list of a host's containers. One may have been made again under its name.
pub fn stranded_in_containers(host: &HostPlan, containers: &[ListedContainer], left: &[String]) -> Vec<String> {
    let refusals = containers.iter().filter_map(|container| {
        let name = container.name();
        Some(moved_paths(name, host.written.get(name)?, written_by_container(&container.mounts), |new| {
            left.contains(new)
        }))
    });
    refusals.flatten().collect()
}

fn moved_paths(
    name: &str,
    before: &BTreeMap<String, String>,
    now: BTreeMap<String, String>,
    is_settled: impl Fn(&String) -> bool,
) -> Vec<String> {
    let refusal = |(target, source): (String, String)| {
        let old = before.get(&target).filter(|old| clean(old) != clean(&source))?;
        let new = Some(source.replace(SLOT_SUFFIX, ".1")).filter(|new| !is_settled(new))?;
        Some(format!(
            "{target} of {name} is now in {new}, and Docker would start on the older data in {old}. Stop {name}, and \
             copy the data there (see `skep volume export`). Then, or to do without it, add --give-up {new}"
        ))
    };
    now.into_iter().filter_map(refusal).collect()
}

/// Returns a refusal for each path whose newer data is in a place that does not return, unless that is in `left`.
pub fn stranded_data(plan: &Plan, services: &[Service], left: &[String]) -> Vec<String> {
    let successors =
        BTreeSet::from_iter(plan.hosts.iter().flat_map(|host| &host.volumes).flat_map(|volume| &volume.successor));
    let mut refusals = Vec::new();
    for service in services {
        let Some(before) = plan.written.get(&service.spec.name) else { continue };
        let is_settled = |new: &String| successors.contains(new) || left.contains(new);
        refusals.extend(moved_paths(&service.spec.name, before, written_by(&service.spec), is_settled));
    }
    refusals
}
