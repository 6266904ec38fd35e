//! Finds the ports on which a backend must listen before it counts as started. A backend is a service, such as a
//! database, that has neither a proxy route nor a published TCP port. Only services that were deployed with
//! `skep deploy` count as backends.

use std::collections::BTreeSet;
use std::time::Duration;

use skep_model::data::volume::database::Database;
use skep_model::deploys::stack::Stack;
use skep_model::monitoring::verdict::SiteVerdict;
use skep_model::networking::network::HOST;
use skep_model::services::service::Service;
use skep_store::{Format, View};

use super::Sites;
use crate::census::{is_visited, longest_start, start_allowance};
use crate::stacks::{SILENT_START, has_good_revision, stack_of};

pub(super) struct ExpectedPorts {
    pub(super) ports: BTreeSet<u16>,
    /// Time after which a task counts as started without them. A new version may have dropped a port.
    pub(super) patience: Duration,
}

pub(super) fn is_backend(view: &View, sites: &Sites, service: &Service) -> bool {
    let spec = &service.spec;
    // In the host's network, a task's ports cannot be told from those of other programs.
    let has_own_ports = spec.networks().iter().all(|network| network.target != HOST);
    view.format() >= Format::FOURTH
        && stack_of(service).is_some_and(|stack| view.get::<Stack>(stack).is_some())
        && spec.workload.is_none()
        && view.one_off_run(&service.id).is_none()
        && has_own_ports
        && is_visited(view, service)
        && !sites.by_service.contains_key(&service.id)
}

/// Returns the ports of the backend's earlier tasks. A new database has none, and is expected on its usual port.
pub(super) fn expected_ports(view: &View, service: &Service, verdict: &SiteVerdict) -> ExpectedPorts {
    let mut ports = verdict.known_ports.clone();
    if ports.is_empty() && !has_good_revision(view, service) {
        ports.extend(Database::of(&service.spec.task.container).map(Database::usual_port));
    }
    ExpectedPorts { ports, patience: start_allowance(&service.spec, SILENT_START).min(longest_start(service)) }
}
