//! Finds the named volumes that have no home, but are backed up all the same: those of plain containers, such as
//! Compose's, and those of which each node has its own copy (ADR 0064).

use std::collections::{BTreeMap, BTreeSet};

use skep_model::data::backup::policy::SCHEDULE_LABEL;
use skep_model::data::backup::{Off, Policy, Protection, TargetSlot, is_backup_name, name_on_host};
use skep_model::data::volume::{HostVolumes, LocalVolume, PlainVolume, Volume};
use skep_model::nodes::node::Node;
use skep_model::{Labels, NodeId};
use skep_store::View;

/// One node's files of a volume without a home.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlainCopy {
    pub volume: String,
    pub node: NodeId,
    /// Its stack, or its Compose project.
    pub stack: Option<String>,
    pub bytes: Option<u64>,
    pub policy: Protection,
    /// True if a service mounts it.
    pub is_of_service: bool,
}

/// Returns the copies by the names of their backups, if the swarm has a target.
pub fn plain_copies(view: &View) -> BTreeMap<String, PlainCopy> {
    if view.backup_target(TargetSlot::First).is_some() { all(view) } else { BTreeMap::new() }
}

/// The backups of a volume that only one node has get the volume's name, and any others the node's name after it.
pub(crate) fn all(view: &View) -> BTreeMap<String, PlainCopy> {
    let mut holders: BTreeMap<&String, Vec<(&Node, &LocalVolume, &PlainVolume)>> = BTreeMap::new();
    for node in view.nodes() {
        let volumes = view.get::<HostVolumes>(node.id.as_str()).into_iter().flat_map(|report| &report.spec.volumes);
        for (name, local) in volumes.filter(|(_, local)| !local.is_empty && view.as_preview(&local.stack).is_none()) {
            let is_home = view.get::<Volume>(name).is_some_and(|volume| volume.status.home.node() == Some(&node.id));
            if let Some(plain) = local.plain.as_ref().filter(|_| !is_home) {
                holders.entry(name).or_default().push((node, local, plain));
            }
        }
    }
    if holders.is_empty() {
        return BTreeMap::new();
    }
    let wanted_by_services = wanted_by_services(view);
    let mut copies = BTreeMap::new();
    for (volume, holders) in holders {
        for (node, local, plain) in &holders {
            let hostname = &node.description.hostname;
            let has_namesake = holders.iter().any(|(it, ..)| it.id != node.id && it.description.hostname == *hostname);
            let name = match holders.len() {
                1 if view.get::<Volume>(volume).is_none() => volume.clone(),
                _ => name_on_host(volume, if has_namesake { node.id.as_str() } else { hostname }),
            };
            let is_wanted = wanted_by_services.get(volume.as_str()).copied();
            let copy = PlainCopy {
                volume: volume.clone(),
                node: node.id.clone(),
                stack: [&local.stack, &plain.project].into_iter().find(|name| !name.is_empty()).cloned(),
                bytes: local.bytes,
                policy: policy(view, volume, &plain.labels, is_wanted == Some(false)),
                is_of_service: is_wanted.is_some(),
            };
            copies.extend(is_backup_name(&name).then_some((name, copy)));
        }
    }
    copies
}

/// Says for each volume that services mount whether any of them lacks the label `skep.backup=off`.
fn wanted_by_services(view: &View) -> BTreeMap<&str, bool> {
    let is_off = |labels: &Labels| labels.get(SCHEDULE_LABEL).is_some_and(|value| value == "off");
    let mut wanted = BTreeMap::new();
    for spec in view.services().map(|service| &service.spec) {
        for mount in spec.task.mounts() {
            let is_off = is_off(&spec.labels) || mount.volume.as_ref().is_some_and(|volume| is_off(&volume.labels));
            *wanted.entry(mount.source.as_str()).or_default() |= !is_off;
        }
    }
    wanted
}

/// A volume's labels cannot be changed, so `skep backup policy` goes before them.
fn policy(view: &View, volume: &str, labels: &Labels, is_off_by_services: bool) -> Protection {
    let mut policy = view.protection(volume).cloned().unwrap_or_else(|| {
        let mut policy = Protection::default();
        policy.follow(&Policy::of(labels, &Labels::new()).unwrap_or_default());
        policy
    });
    if is_off_by_services {
        policy.off = Some(Off::UntilUsed);
    }
    Protection { folder: None, excluded: BTreeSet::new(), ..policy }
}
