//! Decides which data goes back to dockerd.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::types::{Place, Plan, Record, Transfer};
use crate::json::name;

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
            let name = &volume.name;
            let is_stray = |(host, held): (&super::types::HostPlan, &BTreeSet<String>)| {
                held.contains(name) && host.volumes.iter().all(|planned| planned.name != *name)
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
                    volume: name.clone(),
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

/// Returns the names of the services that were changed, added or removed in skep.
pub fn changed_services(record: &Record, services: &[Value]) -> BTreeSet<String> {
    let changed = services.iter().filter(|service| record.specs.get(name(service)) != Some(&service["Spec"])).map(name);
    let removed =
        record.specs.keys().map(String::as_str).filter(|old| services.iter().all(|service| name(service) != *old));
    changed.chain(removed).map(str::to_owned).collect()
}
