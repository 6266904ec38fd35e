//! Usage metrics: the resources that nodes and tasks use, and the numbers of requests that routes get.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::monitoring::signals::{ContainerSaturation, HostSaturation, UnknownNames};
use crate::networking::anywhere::HostPaths;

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
    /// The proxy's totals, by router.
    pub routers: BTreeMap<String, RequestCounts>,
    pub saturation: HostSaturation,
    /// By the container's id.
    pub container_saturation: BTreeMap<String, ContainerSaturation>,
    /// By the container's id, for those that have any.
    pub unknown_names: BTreeMap<String, UnknownNames>,
}

/// Requests through the proxy, as totals or as rates per second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RequestCounts {
    pub requests: f64,
    /// Requests with a status from 500, and those whose client gave up after more than 5 seconds.
    pub errors: f64,
    /// Requests that were the client's fault, such as those with 404.
    pub refused: f64,
    /// Sum of the durations. Divided by `Requests`, it is the mean latency.
    pub seconds: f64,
    /// Requests that took more than 1.2 seconds.
    pub slow: f64,
    /// The errors whose client gave up.
    pub abandoned: f64,
    /// Requests that succeeded after more than 5 seconds, as long polls do.
    pub held: f64,
}

impl RequestCounts {
    /// Returns the fields as a point of a history.
    pub fn to_array(self) -> [f64; Usage::FIELDS] {
        [self.requests, self.errors, self.refused, self.seconds, self.slow, self.abandoned, self.held]
    }

    pub fn from_array([requests, errors, refused, seconds, slow, abandoned, held]: [f64; Usage::FIELDS]) -> Self {
        Self { requests, errors, refused, seconds, slow, abandoned, held }
    }

    fn zip(self, other: Self, combine: impl Fn(f64, f64) -> f64) -> Self {
        let (own, other) = (self.to_array(), other.to_array());
        Self::from_array(std::array::from_fn(|field| combine(own[field], other[field])))
    }

    pub fn add(&mut self, other: Self) {
        *self = self.zip(other, |own, other| own + other);
    }

    /// Returns the growth of totals. A proxy that was restarted has counted from zero.
    #[must_use]
    pub fn since(self, earlier: Option<&Self>) -> Self {
        let earlier = earlier.copied().filter(|earlier| earlier.requests <= self.requests);
        self.zip(earlier.unwrap_or_default(), |now, before| (now - before).max(0.0))
    }

    #[must_use]
    pub fn per(self, seconds: f64) -> Self {
        Self::from_array(self.to_array().map(|total| total / seconds))
    }
}
