//! Result of `skep service explain`: why a service is not as its spec asks, in sentences. Docker has no such command,
//! so the names in the JSON are our own.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Explanation {
    pub service: String,
    /// Number of running and of wanted tasks, in one sentence.
    pub summary: String,
    /// Nothing is left to do, and nothing is wrong.
    pub as_asked: bool,
    /// Obstacles, the most important first.
    pub findings: Vec<Finding>,
    /// Dangers to the service's data in a later outage or update. They do not count against `as_asked`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub risks: Vec<Finding>,
    /// Container labels with skep's prefix, which have no effect. They do not count against `as_asked`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The homes of its volumes, in sentences.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Finding {
    pub about: Topic,
    pub says: String,
    /// What the user can do; empty if it only takes time.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub advice: String,
}

/// Subject of a finding. Findings are listed in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Topic {
    /// An update or rollback is paused or under way.
    Update,
    /// An image cannot be pulled.
    Image,
    /// Tasks exit, or do not become healthy.
    Failing,
    /// Tasks have no address or port.
    Address,
    /// Tasks have no node, or wait for their volumes.
    Placement,
    /// Tasks are being started.
    Starting,
    /// Tasks are on nodes that are down, drained or not responding.
    Node,
    /// The proxy does not serve a route.
    Route,
    /// The service's storage could get two writers, or be left behind. Only among the risks.
    Data,
}
