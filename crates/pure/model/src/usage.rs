//! The resources that nodes and tasks use.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::anywhere::HostPaths;

/// Memory and disk space are bytes in use. The other fields are totals in a [`Sample`], and rates per second elsewhere.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Usage {
    /// Seconds of one core.
    pub cpu: f64,
    pub memory: f64,
    /// Nodes only: on the file system of the data root.
    pub disk: f64,
    pub received: f64,
    pub sent: f64,
    pub read: f64,
    pub written: f64,
}

impl Usage {
    pub const FIELDS: usize = 7;

    pub fn to_array(self) -> [f64; Self::FIELDS] {
        [self.cpu, self.memory, self.disk, self.received, self.sent, self.read, self.written]
    }

    pub fn from_array([cpu, memory, disk, received, sent, read, written]: [f64; Self::FIELDS]) -> Self {
        Self { cpu, memory, disk, received, sent, read, written }
    }

    /// Combines two usages field by field.
    #[must_use]
    pub fn zip(self, other: Self, combine: impl Fn(f64, f64) -> f64) -> Self {
        let (own, other) = (self.to_array(), other.to_array());
        Self::from_array(std::array::from_fn(|field| combine(own[field], other[field])))
    }
}

/// The counters that a host sends to a manager.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Sample {
    /// Seconds since the host's boot.
    pub uptime: f64,
    pub host: Usage,
    pub disk_size: u64,
    pub paths: HostPaths,
    /// By the container's id.
    pub containers: BTreeMap<String, Usage>,
}
