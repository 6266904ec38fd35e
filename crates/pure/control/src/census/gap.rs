//! Finds out why a global service or job has missing or outdated tasks although no task has failed. Either the service
//! runs on no node, or a paused node still runs an earlier version.
//!
//! Only the user can resolve these situations. So every status output names the reason, and a deploy waits for such a
//! service only if another service depends on it.

use std::fmt;

use skep_model::nodes::node::Availability;
use skep_model::services::service::{Mode, Service};
use skep_store::View;

use super::{desired_nodes, has_ended_well, is_rolled_back_job};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Gap {
    NoNode,
    /// The host names of paused nodes with a task of an earlier template.
    Paused(Vec<String>),
}

impl Gap {
    /// A DaemonSet has none: its status has these numbers, and one without nodes is usual.
    pub fn of(view: &View, service: &Service) -> Option<Self> {
        let spec = &service.spec;
        let is_idle = view.is_scheduled(spec) || view.is_stopped(&service.id);
        if !matches!(spec.mode, Mode::Global | Mode::GlobalJob) || spec.workload.is_some() || is_idle {
            return None;
        }
        let tasks = || view.tasks_of_service(&service.id);
        if desired_nodes(view, service).is_empty() {
            let has_ended = tasks().any(|task| service.is_current(task) && has_ended_well(service, task));
            return (!has_ended && !is_rolled_back_job(view, service)).then_some(Self::NoNode);
        }
        let old = tasks().filter(|task| view.is_up(task) && !service.is_current(task));
        let nodes = old.filter_map(|task| view.node(task.node_id.as_ref()?));
        let paused = nodes.filter(|node| node.spec.availability == Availability::Pause);
        let mut names = Vec::from_iter(paused.map(|node| node.description.hostname.clone()));
        names.sort();
        (!names.is_empty()).then_some(Self::Paused(names))
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoNode => f.write_str("It runs nowhere, because no ready, active node fits it."),
            Self::Paused(names) => {
                write!(f, "An earlier version stays on paused nodes until they are active: {}.", names.join(", "))
            }
        }
    }
}
