//! Chooses the nodes of a sealed copy from a measurement of their free memory and disk space. A copy for which the
//! nodes have no room is not started, because it would take that room from production.

use std::collections::{BTreeMap, BTreeSet};

use skep_access::SealedStack;
use skep_model::data::backup::{FILES_PER_DUMP, Restoration};
use skep_model::data::volume::mounts::of_slot;
use skep_model::deploys::stack::sealed::{CopyProgress, CopyStage, FreeRoom, NodeRoom, SealedCopy};
use skep_model::monitoring::usage::Sample;
use skep_model::nodes::disk::{Mark, Space, is_nearly_full};
use skep_model::resource::Stored;
use skep_model::services::service::{Mode, Service, ServiceSpec};
use skep_model::size::format_bytes;
use skep_model::{NodeId, ServiceId};
use skep_store::{Change, View};

use crate::fit::Destinations;

/// The memory that is assumed for a task that does not run in production, such as that of a migration.
const UNMEASURED_TASK_BYTES: u64 = 128 << 20;
/// A node keeps this part of its memory free beside the copy: a tenth.
const SPARE_MEMORY_DIVISOR: u64 = 10;

/// Returns the sealed copy that waits for a measurement of the nodes.
pub fn awaiting_measurement(view: &View) -> Option<Stored<'_, SealedCopy>> {
    view.all::<SealedCopy>().find(|copy| copy.status.stage == CopyStage::Measuring)
}

/// Returns the change that gives the waiting copy the samples of the nodes that have answered.
pub fn measured(view: &View, samples: &BTreeMap<NodeId, Sample>) -> Option<Change> {
    let copy = awaiting_measurement(view)?;
    let mut free = FreeRoom::default();
    for (node, sample) in samples.iter().filter_map(|(id, sample)| Some((view.node(id)?, sample))) {
        let unused = node.description.memory_bytes.unsigned_abs().saturating_sub(sample.host.memory as u64);
        let room = NodeRoom {
            free_memory: unused.min(view.unreserved(node).memory_bytes.unsigned_abs()),
            disk_size: sample.disk_size,
            free_disk: sample.disk_size.saturating_sub(sample.host.disk as u64),
        };
        free.nodes.insert(node.id.clone(), room);
    }
    for task in view.services_of(&copy.spec.production).flat_map(|service| view.tasks_of_service(&service.id)) {
        let Some(sample) = task.node_id.as_ref().and_then(|node| samples.get(node)) else { continue };
        let containers = task.status.container_ids().filter_map(|id| sample.containers.get(id));
        if let Some(bytes) = containers.map(|usage| usage.memory as u64).reduce(u64::saturating_add) {
            let largest = free.task_memory.entry(task.service_name.clone()).or_default();
            *largest = bytes.max(*largest);
        }
    }
    Some(view.put(copy.with_status(CopyProgress { stage: CopyStage::Measured(free), ..copy.status.clone() })))
}

/// Services that must run on one node, because they share volumes.
#[derive(Default)]
struct Group {
    /// A service whose release differs from production's is here twice.
    services: Vec<Service>,
    volumes: BTreeSet<String>,
}

impl Group {
    fn of(spec: &ServiceSpec) -> Self {
        let service = Service::new(ServiceId::from_bits(0), spec.clone());
        let mounts = (1..=tasks_of(spec).max(1)).flat_map(|slot| of_slot(&service, slot));
        Self { volumes: mounts.map(|mount| mount.name).collect(), services: vec![service] }
    }

    fn has_service(&self, name: &str) -> bool {
        self.services.iter().any(|service| service.spec.name == name)
    }

    /// Returns the memory that each service is expected to take, by its name in the Compose file. A task takes what it
    /// uses in production, or what it reserves there if that is more.
    fn memory(&self, production: &str, copy: &SealedStack, free: &FreeRoom) -> BTreeMap<&str, u64> {
        let of_service = self.services.iter().map(|Service { spec, .. }| {
            let measured = free.task_memory.get(&format!("{production}_{}", spec.short_name())).copied();
            let reserved = copy.reserved_memory.get(&spec.name).copied().unwrap_or_default();
            let of_task = measured.unwrap_or(UNMEASURED_TASK_BYTES).max(reserved);
            (spec.short_name(), of_task.saturating_mul(tasks_of(spec)))
        });
        of_service.collect()
    }
}

fn tasks_of(spec: &ServiceSpec) -> u64 {
    match spec.mode {
        Mode::Replicated { replicas } => replicas,
        Mode::Global | Mode::GlobalJob | Mode::ReplicatedJob { .. } => 1,
    }
}

fn groups(copy: &SealedStack) -> Vec<Group> {
    let mut groups: Vec<Group> = Vec::new();
    for entry in [&copy.present].into_iter().chain(&copy.release).flat_map(|content| content.services.values()) {
        let mut group = Group::of(&entry.spec);
        let volumes = group.volumes.clone();
        let is_tied = |other: &mut Group| other.has_service(&entry.spec.name) || !other.volumes.is_disjoint(&volumes);
        for other in groups.extract_if(.., is_tied) {
            group.services.extend(other.services);
            group.volumes.extend(other.volumes);
        }
        groups.push(group);
    }
    groups
}

/// Pins each service of the copy to a node that has room for it, and that the service may use in production. Returns
/// these nodes, or the reason why a service finds none.
pub(super) fn place(
    view: &View,
    production: &str,
    copy: &mut SealedStack,
    volumes: &BTreeMap<String, Restoration>,
    free: &FreeRoom,
) -> Result<BTreeSet<NodeId>, String> {
    let size_of = |Restoration { snapshot, .. }: &Restoration| match snapshot.is_dump() {
        true => snapshot.bytes.saturating_mul(FILES_PER_DUMP),
        false => snapshot.bytes,
    };
    let mut groups = groups(copy);
    groups
        .sort_by_cached_key(|group| std::cmp::Reverse(group.memory(production, copy, free).into_values().sum::<u64>()));
    let (mut left, mut destinations) = (free.nodes.clone(), Destinations::new(view));
    let mut nodes = BTreeSet::new();
    for group in groups {
        let memory_by_service = group.memory(production, copy, free);
        let memory = memory_by_service.values().copied().fold(0, u64::saturating_add);
        let disk = group.volumes.iter().filter_map(|name| volumes.get(name)).map(size_of).fold(0, u64::saturating_add);
        let has_memory = |id: &NodeId| {
            let total = view.node(id).map_or(0, |node| node.description.memory_bytes.unsigned_abs());
            left[id].free_memory >= memory.saturating_add(total / SPARE_MEMORY_DIVISOR)
        };
        let has_disk =
            |id: &NodeId| !Space::new(left[id].disk_size, left[id].free_disk).falls_below(Mark::Pressure, disk);
        let names = Vec::from_iter(memory_by_service.into_keys()).join(", ");
        let mut fitting = destinations.ranked(&Vec::from_iter(group.services.iter().map(|service| (service, Some(1)))));
        fitting.retain(|id| left.contains_key(id));
        if fitting.is_empty() {
            return Err(match view.nodes().find(|node| is_nearly_full(node)) {
                Some(full) => {
                    format!("no node can take {names}: the disk of {} is nearly full", view.node_name(&full.id))
                }
                None => format!("no active node that answers meets the constraints of {names}"),
            });
        }
        fitting.retain(has_memory);
        if fitting.is_empty() {
            let needed = format_bytes(memory);
            return Err(format!(
                "no node has {needed} of memory for {names}, beside what is used or reserved, and a spare tenth"
            ));
        }
        let Some(node) = fitting.into_iter().filter(has_disk).max_by_key(|id| left[id].free_memory) else {
            return Err(format!(
                "no node has {} of disk space for {names}, beside what it keeps free: see `skep node df`",
                format_bytes(disk)
            ));
        };
        left.entry(node.clone()).and_modify(|room| {
            room.free_memory = room.free_memory.saturating_sub(memory);
            room.free_disk = room.free_disk.saturating_sub(disk);
        });
        let entries = [&mut copy.present].into_iter().chain(&mut copy.release).flat_map(|it| it.services.values_mut());
        for entry in entries.filter(|entry| group.has_service(&entry.spec.name)) {
            entry.spec.task.placement.get_or_insert_default().constraints.push(format!("node.id=={node}"));
        }
        nodes.insert(node);
    }
    Ok(nodes)
}
