//! A host's report of its named volumes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Marker, StandbyCopy};
use crate::Timestamp;
use crate::job_state::JobState;

/// Limit of entries in each table of a report. A host with more volumes leaves out those without a marker first.
pub const MAX_REPORTED: usize = 2_000;

/// The resource that has the node's id as its name. A node of an older release has none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HostVolumes {
    /// The engine's volumes by name, without anonymous ones.
    pub volumes: BTreeMap<String, LocalVolume>,
    /// Copies that containers can no longer mount, by key: [`Marker::key`], or a random one without a marker.
    pub set_aside: BTreeMap<String, SetAsideCopy>,
    /// Markers of volumes that a user removed with `docker volume rm`. Such a volume may start empty, unlike one whose
    /// folder has vanished.
    pub removed: BTreeSet<Marker>,
    /// Volumes that are being copied to this host, by name.
    pub arriving: BTreeMap<String, Arrival>,
    /// The reason why the host cannot carry out its order, by the volume's name.
    pub problems: BTreeMap<String, String>,
    /// Standbys of other hosts' volumes, by name.
    pub standbys: BTreeMap<String, StandbyCopy>,
    /// Jobs of backups and restores, by the run's name and then by the volume's.
    pub jobs: BTreeMap<String, BTreeMap<String, JobState>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LocalVolume {
    pub marker: Option<Marker>,
    /// True if it has a plugin, options or the label `skep.volume.scope=node`: see [`super::mounts::is_homeless`].
    pub is_homeless: bool,
    /// True if it has no file and no running container mounts it.
    pub is_empty: bool,
    /// Value of its stack label, or empty.
    pub stack: String,
    /// Space that it takes. Only volumes with a marker are measured, and only now and then.
    pub bytes: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SetAsideCopy {
    /// Name that the volume had.
    pub name: String,
    pub marker: Option<Marker>,
    pub since: Timestamp,
    pub bytes: Option<u64>,
}

/// Progress of a move, at its target. When it is complete, the copy is in [`HostVolumes::volumes`] instead.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Arrival {
    pub epoch: u64,
    pub state: ArrivalState,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ArrivalState {
    /// `round` counts from 1. `expected_pause` is the length of the round before.
    Copying {
        round: u32,
        done_bytes: u64,
        total_bytes: u64,
        expected_pause: Option<Duration>,
    },
    /// More rounds would not shorten the last one, so the tasks can be stopped.
    CaughtUp {
        total_bytes: u64,
        expected_pause: Duration,
    },
    Failed(String),
}

impl HostVolumes {
    /// Marker of the volume with this name, if the host has both.
    pub fn marker(&self, name: &str) -> Option<&Marker> {
        self.volumes.get(name)?.marker.as_ref()
    }

    pub fn has(&self, name: &str, marker: &Marker) -> bool {
        self.marker(name) == Some(marker)
    }

    /// State of the move with this epoch, if the host has begun it.
    pub fn arrival(&self, name: &str, epoch: u64) -> Option<&ArrivalState> {
        self.arriving.get(name).filter(|arrival| arrival.epoch == epoch).map(|arrival| &arrival.state)
    }

    /// The standby of a volume, if it has this marker.
    pub fn standby(&self, name: &str, marker: &Marker) -> Option<&StandbyCopy> {
        self.standbys.get(name).filter(|copy| copy.marker == *marker)
    }

    pub fn job(&self, run: &str, volume: &str) -> Option<&JobState> {
        self.jobs.get(run)?.get(volume)
    }

    /// The copies of a volume that are set aside, with their keys.
    pub fn set_aside_of<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a String, &'a SetAsideCopy)> {
        self.set_aside.iter().filter(move |(_, copy)| copy.name == name)
    }
}
