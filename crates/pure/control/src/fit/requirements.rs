//! A task's placement requirements, read from its spec: constraints, resources, host ports and so on.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use skep_model::nodes::constraint::Constraint;
use skep_model::nodes::constraint_check::Check;
use skep_model::nodes::generic::GenericResource;
use skep_model::nodes::kernel;
use skep_model::services::service::{PortConfig, Protocol, PublishMode};
use skep_model::services::task::{Mount, Platform, Resources, Task, TaskSpec};
use skep_model::services::task_error::LACKS_TEMPLATE;
use skep_model::{NodeId, ServiceId};
use skep_store::View;

use super::hardware::Hardware;
use super::relations::{Relation, Relations, priority_class};
use super::topology::{Newcomer, Verdicts};

/// A port on a host, with its address; `None` is all.
pub(crate) type HostPort = (Protocol, u16, Option<IpAddr>);

/// Requirements of each task of a template.
#[derive(Clone, Debug)]
pub(crate) struct Requirements {
    pub(crate) reserved: Resources,
    pub(crate) generic: Vec<GenericResource>,
    /// Volume drivers other than `local`.
    pub(crate) volume_drivers: BTreeSet<String>,
    pub(crate) constraints: Vec<Check>,
    pub(crate) platforms: Vec<Platform>,
    /// Kernel features without a fallback.
    pub(crate) kernel: BTreeSet<&'static str>,
    pub(crate) hardware: Hardware,
    pub(crate) host_ports: BTreeSet<HostPort>,
    pub(crate) max_replicas: u64,
    pub(crate) preferences: Vec<String>,
    /// See [`Self::related`].
    pub(crate) relation: Option<Arc<Relation>>,
    /// `None` unless the task comes from a Kubernetes object.
    pub(crate) pod: Option<Arc<Newcomer>>,
    /// They hold for one task, until the next is placed: see `NodeLoads::among_pods`.
    pub(crate) verdicts: Option<Box<Verdicts>>,
    /// The nodes that have the files that one task needs. `None` if any node will do.
    pub(crate) with_files: Option<BTreeSet<NodeId>>,
}

impl Requirements {
    /// Includes what the task's networks need.
    pub(crate) fn of_task(view: &View, task: &Task) -> Result<Self, String> {
        if let Some(name) = task.spec.pod.iter().flat_map(|pod| &pod.missing).next() {
            return Err(format!("{LACKS_TEMPLATE} {name}"));
        }
        let mut requirements = Self::of(&task.spec, &task.ports)?.related(view, &task.service_id);
        if let Some(class) = task.spec.scheduling().map(|rules| &rules.priority_class)
            && priority_class(view, class).is_none()
        {
            return Err(format!("the priority class {class} does not exist"));
        }
        let networks = task.networks.iter().filter_map(|attached| view.network(&attached.network_id));
        for spec in networks.map(|network| &network.spec).filter(|spec| !spec.is_node_local()) {
            requirements.kernel.insert(kernel::VXLAN);
            requirements.kernel.extend((spec.is_encrypted() || crate::encryption::is_on(view)).then_some(kernel::TUN));
        }
        Ok(requirements)
    }

    /// Adds the service's affinities, which are not part of its template.
    pub(crate) fn related(self, view: &View, service: &ServiceId) -> Self {
        Self { relation: Relations::of(view).get(service).cloned(), ..self }
    }

    /// How much a pod prefers the node at this position.
    pub(crate) fn score(&self, node: usize) -> i64 {
        self.verdicts.as_ref().and_then(|verdicts| verdicts.scores.get(&node)).copied().unwrap_or(0)
    }

    /// Adds the constraints of the services with which the task shares a volume.
    pub(crate) fn add_constraints<'a>(&mut self, texts: impl IntoIterator<Item = &'a String>) {
        self.constraints.extend(texts.into_iter().filter_map(|text| text.parse::<Constraint>().ok()).map(Check::from));
    }

    pub(crate) fn of(spec: &TaskSpec, ports: &[PortConfig]) -> Result<Self, String> {
        let placement = spec.placement.clone().unwrap_or_default();
        let parsed = spec.constraints().map(|text| text.parse::<Constraint>().map(Check::from));
        let driver = |mount: &Mount| mount.volume.as_ref()?.driver.as_ref().map(|(name, _)| name.clone());
        let drivers = spec.mounts().filter_map(driver);
        Ok(Self {
            reserved: spec.reserved(),
            generic: spec.resources.as_ref().map(|r| r.generic.clone()).unwrap_or_default(),
            volume_drivers: drivers.filter(|d| !d.is_empty() && d != "local").collect(),
            constraints: parsed.collect::<Result<_, _>>()?,
            platforms: placement.platforms,
            kernel: BTreeSet::new(),
            hardware: Hardware::of(spec, ports),
            host_ports: host_ports(ports),
            max_replicas: placement.max_replicas,
            preferences: placement.preferences,
            relation: None,
            pod: Newcomer::of(spec).map(Arc::new),
            verdicts: None,
            with_files: None,
        })
    }
}

/// Ports that a task occupies on its host.
pub(crate) fn host_ports(ports: &[PortConfig]) -> BTreeSet<HostPort> {
    let taken = ports.iter().filter(|p| p.mode == PublishMode::Host && p.published_port != 0);
    taken.map(|p| (p.protocol, p.published_port, p.bound_address())).collect()
}
