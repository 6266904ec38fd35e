//! Finds the first of a task's requirements that a node does not meet, in swarmkit's order of filters.

use skep_model::kubernetes::scheduling::TaintEffect;
use skep_model::nodes::kernel;
use skep_model::nodes::node::{Node, normal_architecture};
use skep_model::services::task::Platform;

use super::node_loads::Load;
use super::requirements::Requirements;

/// Why a node does not fit, in the order of the filters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Refusal {
    NotReady,
    Resources,
    Plugin,
    Constraint,
    Platform,
    Kernel,
    Device,
    Address,
    HostPort,
    MaxReplicas,
    With,
    Apart,
    NodeAffinity,
    Taint,
    VolumeAffinity,
    PodAffinity,
    PodAntiAffinity,
    Spread,
    Files,
    /// Not in swarmkit. It comes last, so that it means that the node fits in every other way.
    Disk,
}

impl Refusal {
    pub(crate) fn phrase(self) -> &'static str {
        match self {
            Self::NotReady => "not available for new tasks",
            Self::Resources => "insufficient resources",
            Self::Plugin => "missing plugin",
            Self::Constraint => "scheduling constraints not satisfied",
            Self::Platform => "unsupported platform",
            Self::Kernel => "missing kernel feature",
            Self::Device => "missing device",
            Self::Address => "missing host address",
            Self::HostPort => "host-mode port already in use",
            Self::MaxReplicas => "max replicas per node limit exceed",
            Self::With => "skep.place.with not satisfied",
            Self::Apart => "skep.place.apart not satisfied",
            Self::NodeAffinity => "node selector or affinity not satisfied",
            Self::Taint => "untolerated taint",
            Self::VolumeAffinity => "persistent volume out of reach",
            Self::PodAffinity => "pod affinity not satisfied",
            Self::PodAntiAffinity => "pod anti-affinity not satisfied",
            Self::Spread => "topology spread not satisfied",
            Self::Files => "missing files of a volume or folder",
            Self::Disk => "disk nearly full",
        }
    }

    /// Returns whether a pending task's error names this reason. A task's status stores its error as text only.
    pub(crate) fn is_in(self, error: &str) -> bool {
        error.contains(self.phrase())
    }
}

impl Requirements {
    /// Checks the filters that depend on the node alone, not on its tasks.
    pub(crate) fn fits_node(&self, node: &Node) -> bool {
        self.constraints_hold(node)
            && self.runs_on(node)
            && self
                .pod
                .iter()
                .all(|pod| pod.rules.nodes.allows(node) && pod.rules.tolerates(node, TaintEffect::NoExecute))
            && self.hardware.has_devices(node)
            && self.hardware.has_addresses(node)
    }

    pub(crate) fn constraints_hold(&self, node: &Node) -> bool {
        self.constraints.iter().all(|c| c.holds(node))
    }

    /// The first requirement that the node does not meet. `own` is the number of the service's tasks on it.
    pub(crate) fn refusal(&self, load: &Load, own: u32) -> Option<Refusal> {
        let node = &load.node;
        if !load.open {
            Some(Refusal::NotReady)
        } else if self.reserved.nano_cpus > load.free_nano_cpus
            || self.reserved.memory_bytes > load.free_memory_bytes
            || (!self.generic.is_empty() && load.generic.choose(&self.generic).is_none())
        {
            Some(Refusal::Resources)
        } else if !self.volume_drivers.iter().all(|driver| has_plugin(node, "Volume", driver)) {
            Some(Refusal::Plugin)
        } else if !self.constraints_hold(node) {
            Some(Refusal::Constraint)
        } else if !self.runs_on(node) {
            Some(Refusal::Platform)
        } else if self.kernel.iter().any(|feature| kernel::lacks(&node.description.engine_labels, feature)) {
            Some(Refusal::Kernel)
        } else if !self.hardware.has_devices(node) {
            Some(Refusal::Device)
        } else if !self.hardware.has_addresses(node) {
            Some(Refusal::Address)
        } else if self.host_ports.iter().any(|port| load.has_taken(*port)) {
            Some(Refusal::HostPort)
        } else if self.max_replicas > 0 && u64::from(own) >= self.max_replicas {
            Some(Refusal::MaxReplicas)
        } else if self.relation.as_ref().is_some_and(|relation| relation.lacks_company(&load.tenants)) {
            Some(Refusal::With)
        } else if self.relation.as_ref().is_some_and(|relation| relation.has_wrong_company(&load.tenants)) {
            Some(Refusal::Apart)
        } else if let Some(refusal) = self.refusal_of_pod(node) {
            Some(refusal)
        } else if self.with_files.as_ref().is_some_and(|nodes| !nodes.contains(&node.id)) {
            Some(Refusal::Files)
        } else if load.is_nearly_full && self.with_files.is_none() {
            Some(Refusal::Disk)
        } else {
            None
        }
    }

    fn refusal_of_pod(&self, node: &Node) -> Option<Refusal> {
        let rules = &self.pod.as_ref()?.rules;
        if !rules.nodes.allows(node) {
            return Some(Refusal::NodeAffinity);
        }
        if !rules.tolerates(node, TaintEffect::NoSchedule) {
            return Some(Refusal::Taint);
        }
        let verdicts = self.verdicts.as_ref()?;
        let barred = [
            (&verdicts.without_data, Refusal::VolumeAffinity),
            (&verdicts.without_peers, Refusal::PodAffinity),
            (&verdicts.repelled, Refusal::PodAntiAffinity),
            (&verdicts.crowded, Refusal::Spread),
        ];
        barred.into_iter().find(|(nodes, _)| nodes.contains(&node.id)).map(|(_, refusal)| refusal)
    }

    /// An empty field of a platform matches any value.
    fn runs_on(&self, node: &Node) -> bool {
        let description = &node.description;
        let fits = |p: &Platform| {
            (p.os.is_empty() || p.os.eq_ignore_ascii_case(&description.os))
                && (p.architecture.is_empty()
                    || normal_architecture(&p.architecture) == normal_architecture(&description.architecture))
        };
        self.platforms.is_empty() || self.platforms.iter().any(fits)
    }
}

fn has_plugin(node: &Node, kind: &str, name: &str) -> bool {
    let named = |plugin: &str| plugin == name || plugin.strip_suffix(":latest") == Some(name);
    node.description.plugins.iter().any(|(k, n)| k == kind && named(n))
}
