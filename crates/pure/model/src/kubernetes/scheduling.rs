//! Kubernetes' placement rules, such as node affinity, taints and tolerations.
//!
//! They are checked when a pod is placed, and not while it runs. The exception is a `NoExecute` taint, which also stops
//! running pods.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::Timestamp;
use crate::kubernetes::selector::Selector;

/// The key under which a selector of nodes finds the node's name. No label can have it.
pub const NODE_NAME_KEY: &str = ".name";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Scheduling {
    pub nodes: NodeChoice,
    pub preferred_nodes: Vec<NodePreference>,
    pub tolerations: Vec<Toleration>,
    pub affinities: Vec<PodAffinity>,
    pub spreads: Vec<Spread>,
    /// Name of a [`PriorityClass`], or empty for the default.
    pub priority_class: String,
}

/// Allows the nodes that one of the selectors selects, or all nodes if there is none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeChoice(pub Vec<Selector>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodePreference {
    pub selector: Selector,
    pub weight: u8,
}

/// The pods that a rule counts in each *domain*: the nodes that have the same value of one label.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Peers {
    pub topology_key: String,
    pub selector: Selector,
    /// Labels in which a peer must agree with the pod that has the rule.
    pub same_labels: Vec<String>,
    /// Labels in which it must differ.
    pub other_labels: Vec<String>,
    pub namespaces: Vec<String>,
    /// Selects further namespaces.
    pub namespace_selector: Option<Selector>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodAffinity {
    pub peers: Peers,
    /// True for anti-affinity.
    pub repels: bool,
    /// The weight of a preference. `None` makes the rule a requirement.
    pub weight: Option<u8>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spread {
    pub peers: Peers,
    /// The most peers that a domain may have above the emptiest.
    pub max_skew: u32,
    /// With fewer domains than this, the emptiest counts as having none.
    pub min_domains: u32,
    pub is_required: bool,
    pub counts_unselected_nodes: bool,
    pub counts_tainted_nodes: bool,
}

/// Keeps pods off a node. Docker's services cannot tolerate a taint, so none applies to them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Taint {
    pub key: String,
    pub value: String,
    pub effect: TaintEffect,
    pub since: Timestamp,
}

/// The weakest comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TaintEffect {
    PreferNoSchedule,
    NoSchedule,
    NoExecute,
}

/// A part that is `None` matches every taint.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Toleration {
    pub key: Option<String>,
    pub value: Option<String>,
    pub effect: Option<TaintEffect>,
    /// Time for which the pod may stay under a `NoExecute` taint.
    pub period: Option<Duration>,
}

/// The resource that has the class's name. Its value is compared with the label `skep.priority` of other services.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PriorityClass {
    pub value: i32,
    pub is_default: bool,
    pub never_evicts: bool,
}

/// The classes that exist without being created, with their values.
pub const SYSTEM_PRIORITIES: [(&str, i32); 2] =
    [("system-cluster-critical", 2_000_000_000), ("system-node-critical", 2_000_001_000)];

impl Toleration {
    pub fn matches(&self, taint: &Taint) -> bool {
        self.key.as_ref().is_none_or(|key| *key == taint.key)
            && self.value.as_ref().is_none_or(|value| *value == taint.value)
            && self.effect.is_none_or(|effect| effect == taint.effect)
    }
}

impl TaintEffect {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::PreferNoSchedule => "PreferNoSchedule",
            Self::NoSchedule => "NoSchedule",
            Self::NoExecute => "NoExecute",
        }
    }

    pub fn parse(text: &str) -> Option<Self> {
        [Self::PreferNoSchedule, Self::NoSchedule, Self::NoExecute].into_iter().find(|effect| effect.as_str() == text)
    }
}
