//! Alert inhibition: finds the alerts that are only a consequence of an alert that was already sent.
//!
//! Such an alert is listed, but not sent. The exceptions are the alerts that a service is down or does not serve its
//! visitors. These are always sent.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_control::stacks::is_healthy;
use skep_model::Timestamp;
use skep_model::data::volume::Volume;
use skep_model::monitoring::alerts::Problems;
use skep_model::services::service::Service;
use skep_store::View;

use crate::causes::{hosts_of, with_used};
use crate::rows::hostname;
use crate::signals;
use crate::signals::table::{LOG_ERRORS, NETWORK_CLOSED, SWARM, Subject};

/// Consequences are noticed later than their cause, and so is their end.
const AFTERMATH: Duration = Duration::from_mins(5);

/// The alerts that were told, each with the last time at which it was open.
#[derive(Default)]
pub(super) struct KnownCauses(BTreeMap<String, Timestamp>);

impl KnownCauses {
    pub(super) fn remember(&mut self, told: &Problems, now: Timestamp) {
        self.0.retain(|_, open_at| (*open_at..open_at.plus(AFTERMATH)).contains(&now));
        self.0.extend(told.keys().map(|key| (key.clone(), now)));
    }

    pub(super) fn explain(&self, view: &View, key: &str) -> bool {
        let Some((kind, name)) = key.split_once('/').filter(|_| !self.0.is_empty()) else { return false };
        match (kind, view.service_named(name)) {
            ("backup-overdue" | "backup-upkeep-failed", _) if self.has("backup-failed", name) => true,
            ("backup-overdue" | "backup-upkeep-failed" | "backup-failed", _) => {
                let home = view.get::<Volume>(name).and_then(|volume| volume.status.home.node());
                home.is_some_and(|home| self.has("node-down", &hostname(view, home)))
            }
            ("automation-schedule", Some(service)) => self.has_dead_host(view, service),
            ("task-failing", Some(service)) if only_logs_errors(view, service) => {
                let uses = |user: &Service, used: &Service| with_used(view, user).skip(1).any(|it| it.id == used.id);
                let mut failing =
                    self.0.keys().filter_map(|key| view.service_named(key.strip_prefix("task-failing/")?));
                self.has_dead_host(view, service)
                    || self.has(NETWORK_CLOSED.kind, SWARM)
                    || failing.any(|other| uses(service, other) || uses(other, service))
            }
            _ => false,
        }
    }

    fn has(&self, kind: &str, name: &str) -> bool {
        self.0.contains_key(&format!("{kind}/{name}"))
    }

    fn has_dead_host(&self, view: &View, service: &Service) -> bool {
        hosts_of(view, service).into_iter().any(|host| self.has("node-down", host))
    }
}

/// Whether the errors in its log are all that is wrong with it.
fn only_logs_errors(view: &View, service: &Service) -> bool {
    let first = signals::of(view, Subject::Service, &service.spec.name).find(|it| it.signal.needs_action());
    let has_fault = view.verdict(&service.id).is_some_and(|verdict| verdict.fault.is_some());
    first.is_some_and(|it| it.signal.kind == LOG_ERRORS.kind) && !has_fault && is_healthy(view, service)
}
