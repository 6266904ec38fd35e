//! A task's requirements, and the first that a node does not meet, in swarmkit's order of filters.

use std::collections::BTreeSet;

use skep_model::constraint::Constraint;
use skep_model::generic::GenericResource;
use skep_model::kernel;
use skep_model::node::Node;
use skep_model::service::{PortConfig, Protocol, PublishMode};
use skep_model::task::{Mount, Platform, Resources, Task, TaskSpec};
use skep_store::View;

use super::constraint::{Check, normal_architecture};
use super::node_loads::Load;

/// Why a node does not fit, in the order of the filters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Refusal {
    NotReady,
    Resources,
    Plugin,
    Constraint,
    Platform,
    Kernel,
    HostPort,
    MaxReplicas,
    /// Not in swarmkit. It comes last, so that it means that the node fits in every other way.
    Disk,
}

/// Requirements of each task of a template.
#[derive(Clone, Debug)]
pub(super) struct Requirements {
    pub(super) reserved: Resources,
    pub(super) generic: Vec<GenericResource>,
    /// Volume drivers other than `local`.
    volume_drivers: BTreeSet<String>,
    constraints: Vec<Check>,
    platforms: Vec<Platform>,
    /// Kernel features without a fallback.
    kernel: BTreeSet<&'static str>,
    pub(super) host_ports: BTreeSet<(Protocol, u16)>,
    max_replicas: u64,
    pub(super) preferences: Vec<String>,
}

impl Requirements {
    /// Includes what the task's networks need.
    pub(super) fn of_task(view: &View, task: &Task) -> Result<Self, String> {
        let mut requirements = Self::of(&task.spec, &task.ports)?;
        let networks = task.networks.iter().filter_map(|attached| view.network(&attached.network_id));
        for spec in networks.map(|network| &network.spec).filter(|spec| !spec.is_node_local()) {
            requirements.kernel.insert(kernel::VXLAN);
            requirements.kernel.extend(spec.is_encrypted().then_some(kernel::TUN));
        }
        Ok(requirements)
    }

    pub(super) fn of(spec: &TaskSpec, ports: &[PortConfig]) -> Result<Self, String> {
        let placement = spec.placement.clone().unwrap_or_default();
        let parsed = placement.constraints.iter().map(|text| text.parse::<Constraint>().map(Check::from));
        let driver = |mount: &Mount| mount.volume.as_ref()?.driver.as_ref().map(|(name, _)| name.clone());
        let drivers = spec.container.mounts.iter().filter_map(driver);
        Ok(Self {
            reserved: spec.resources.as_ref().and_then(|r| r.reservations).unwrap_or_default(),
            generic: spec.resources.as_ref().map(|r| r.generic.clone()).unwrap_or_default(),
            volume_drivers: drivers.filter(|d| !d.is_empty() && d != "local").collect(),
            constraints: parsed.collect::<Result<_, _>>()?,
            platforms: placement.platforms,
            kernel: BTreeSet::new(),
            host_ports: host_ports(ports),
            max_replicas: placement.max_replicas,
            preferences: placement.preferences,
        })
    }

    /// Checks the filters that depend on the node alone, not on its tasks.
    pub(super) fn fits_node(&self, node: &Node) -> bool {
        self.constraints_hold(node) && self.runs_on(node)
    }

    pub(super) fn constraints_hold(&self, node: &Node) -> bool {
        self.constraints.iter().all(|c| c.holds(node))
    }

    /// The first requirement that the node does not meet. `own` is the number of the service's tasks on it.
    pub(super) fn refusal(&self, load: &Load, own: u32) -> Option<Refusal> {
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
        } else if self.host_ports.iter().any(|port| load.host_ports.contains(port)) {
            Some(Refusal::HostPort)
        } else if self.max_replicas > 0 && u64::from(own) >= self.max_replicas {
            Some(Refusal::MaxReplicas)
        } else if load.is_nearly_full {
            Some(Refusal::Disk)
        } else {
            None
        }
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

/// Ports that a task occupies on its host.
pub(super) fn host_ports(ports: &[PortConfig]) -> BTreeSet<(Protocol, u16)> {
    let taken = ports.iter().filter(|p| p.mode == PublishMode::Host && p.published_port != 0);
    taken.map(|p| (p.protocol, p.published_port)).collect()
}
