//! Decides what a host does with the volumes that the swarm manages: the next step on its disk, and whether a task may
//! use a volume (ADR 0027).
//!
//! The leader sends an *order* for each volume, which says what the host should do with the volume. Each function
//! compares that order with the host's own report of its disk. The caller acts only on orders that a leader has sent to
//! this daemon, never on saved orders that it read from the disk.

pub mod fetch;
mod pace;
pub mod replication;
pub mod round;
pub mod standby;
#[cfg(test)]
mod tests;
pub mod update;

use std::collections::BTreeMap;

use skep_model::Labels;
use skep_model::data::volume::{HostVolumes, Marker, OrderKind, Origin, VolumeOrder};

/// A change of the disk, for the volume of the order. Each is atomic and durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Create the volume with these labels.
    Create(Labels),
    /// Write the marker beside the volume's data.
    Mark(Marker),
    /// Take the volume out of the engine, and keep its files.
    SetAside,
    /// Make a copy that is set aside the volume, with this marker.
    BringBack { key: String, marker: Marker },
    /// End the standby's rounds, and set its last whole state aside under its marker. Without one, delete it.
    EndStandby,
    /// Delete a copy that is set aside.
    Discard { key: String },
}

/// Returns the next step for the volume `name`. The caller takes it, reads the disk again and asks for the next.
pub fn next_step(name: &str, order: &VolumeOrder, disk: &HostVolumes) -> Option<Step> {
    if standby::must_end(name, order, disk) {
        return Some(Step::EndStandby);
    }
    let for_kind = match &order.kind {
        // `replication` takes that folder away, and only then can another copy have its place.
        _ if disk.volumes.get(name).is_some_and(|volume| volume.is_replicated) => None,

        OrderKind::Keep { epoch, origin: Some(origin), labels, .. } => {
            settle(name, order.marker(*epoch), origin, labels, disk)
        }
        OrderKind::Release { up_to } | OrderKind::Standby { up_to, .. } => {
            let is_outdated = |marker: &&Marker| marker.id == order.id && marker.epoch <= *up_to;
            disk.marker(name).filter(is_outdated).map(|_| Step::SetAside)
        }
        OrderKind::Keep { origin: None, .. } | OrderKind::Fetch { .. } => None,
    };
    let spent = || disk.set_aside_of(name).map(|(key, _)| key).find(|key| order.discard.contains(*key));
    for_kind.or_else(|| spent().map(|key| Step::Discard { key: key.clone() }))
}

/// Returns the next step towards a volume with `marker`.
fn settle(name: &str, marker: Marker, origin: &Origin, labels: &Labels, disk: &HostVolumes) -> Option<Step> {
    // The order still has its origin for a moment after the marker was written.
    if disk.has(name, &marker) || disk.removed.contains(&marker) {
        return None;
    }
    match (origin, disk.volumes.get(name)) {
        (_, Some(present)) if present.is_homeless => None,
        (Origin::SetAside(key), _) if disk.marker(name).is_some_and(|found| found.key() == *key) => {
            Some(Step::Mark(marker))
        }
        (Origin::SetAside(key), _) if !disk.set_aside_of(name).any(|(known, _)| known == key) => None,
        (Origin::SetAside(_), Some(_)) => Some(Step::SetAside),
        (Origin::SetAside(key), None) => Some(Step::BringBack { key: key.clone(), marker }),
        (Origin::Empty, Some(present)) if !present.is_empty => Some(Step::SetAside),
        (Origin::FirstUse | Origin::Empty | Origin::Existing, Some(_)) => Some(Step::Mark(marker)),
        (Origin::FirstUse | Origin::Empty | Origin::Existing, None) => Some(Step::Create(labels.clone())),
    }
}

/// Whether [`Step::SetAside`] waits until no container runs with the volume. Another copy takes its place, and such a
/// container would go on writing to the old one.
pub fn is_replaced(order: &VolumeOrder) -> bool {
    matches!(order.kind, OrderKind::Keep { origin: Some(Origin::SetAside(_)), .. })
}

/// Returns the records of removed volumes that the leader has acted on, so that the host can drop them.
pub fn settled_removals(orders: &BTreeMap<String, VolumeOrder>, disk: &HostVolumes) -> Vec<Marker> {
    let is_still_home = |marker: &Marker| {
        orders
            .values()
            .any(|order| matches!(order.kind, OrderKind::Keep { epoch, .. } if order.marker(epoch) == *marker))
    };
    disk.removed.iter().filter(|marker| !is_still_home(marker)).cloned().collect()
}

/// Whether [`Step::Create`] takes over an anonymous volume that Compose left. It does not after `forget`.
pub fn is_first_use(order: &VolumeOrder) -> bool {
    matches!(order.kind, OrderKind::Keep { origin: Some(Origin::FirstUse), .. })
}

/// Whether the host has to copy the volume from its home, because the order says so and the copy is not complete.
pub fn must_fetch(name: &str, order: &VolumeOrder, disk: &HostVolumes) -> bool {
    matches!(order.kind, OrderKind::Fetch { epoch, .. } if !disk.has(name, &order.marker(epoch)))
}

/// Checks that a task that follows the volume's home may be created or started here. `found` is the marker that is on
/// the disk now, beside the data. The error is for the user.
pub fn may_use(name: &str, order: Option<&VolumeOrder>, found: Option<&Marker>) -> Result<(), String> {
    let Some(order @ VolumeOrder { kind: OrderKind::Keep { epoch, origin, .. }, .. }) = order else {
        return Err(format!("the data of the volume {name} is on another node"));
    };
    if order.replication.copy.is_some() && (order.is_sealed() || found != Some(&order.marker(*epoch))) {
        return Err(format!(
            "the replicated volume {name} is not ready on this node; `skep volume inspect {name}` says why"
        ));
    }
    if order.is_sealed() {
        return Err(format!("the volume {name} is being moved to another node"));
    }
    if found == Some(&order.marker(*epoch)) || *origin == Some(Origin::Existing) {
        return Ok(());
    }
    Err(format!(
        "the data of the volume {name} is missing on this node, which is its home; bring its folder back, or start \
         empty with `skep volume forget {name}`"
    ))
}
