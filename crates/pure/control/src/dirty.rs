//! The dirty set: the objects that the leader has to reconcile again.
//!
//! The set exists only to save work. A reconciler reads the current state and never an event, so it is always correct
//! to mark all objects as dirty.

use std::collections::BTreeSet;

use skep_model::ServiceId;
use skep_model::admin::settings::Settings;
use skep_model::data::backup::Recovery;
use skep_model::data::volume::Volume;
use skep_model::deploys::automation::AutomationRecord;
use skep_model::deploys::stack::chores::{OneOffRun, ServiceStop};
use skep_model::deploys::stack::{Phase, Stack};
use skep_model::kubernetes::calls::CallRule;
use skep_model::kubernetes::route_set::RouteSet;
use skep_model::kubernetes::workload::{PodEdit, WorkloadProgress};
use skep_model::monitoring::verdict::SiteVerdict;
use skep_model::resource::Resource;
use skep_model::routing::proxy::ProxySettings;
use skep_store::{Event, Object};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Dirty {
    pub(crate) everything: bool,
    pub(crate) services: BTreeSet<ServiceId>,
    /// Nodes, networks or the cluster changed: allocation and all waiting tasks are due.
    pub(crate) world: bool,
    /// A task has ended, so something may get its address or its room.
    pub(crate) freed: bool,
    /// A service changed, and with it perhaps the networks that the proxies need.
    pub(crate) routes: bool,
    /// A resource changed.
    pub(crate) resources: bool,
    /// The record of a volume changed, or one of their timers is due.
    pub(crate) volumes: bool,
    /// Stacks whose timer is due.
    pub(crate) stacks: BTreeSet<String>,
}

impl Dirty {
    /// For startup, a new term, a missed event, and the periodic check.
    pub fn all() -> Self {
        Self { everything: true, ..Self::default() }
    }

    pub fn mark_all(&mut self) {
        self.everything = true;
    }

    pub fn mark_service(&mut self, id: &ServiceId) {
        self.services.insert(id.clone());
    }

    pub fn mark(&mut self, event: &Event) {
        match &event.object {
            Object::Cluster(..) | Object::Network(..) => self.world = true,
            // Tasks of any service may have to move, or may have waited for this node.
            Object::Node(old, new) => match (old, new) {
                (Some(old), Some(new))
                    if old.spec == new.spec
                        && old.status.state == new.status.state
                        && old.status.has_left() == new.status.has_left()
                        && old.status.host_answers == new.status.host_answers
                        && old.role == new.role
                        && old.status.address == new.status.address
                        && old.description == new.description => {}
                _ => self.everything = true,
            },
            Object::Service(old, new) => {
                self.routes = true;
                if let Some(service) = new.as_ref().or(old.as_ref()) {
                    self.services.insert(service.id.clone());
                }
                if new.is_none() {
                    self.world = true;
                }
            }
            Object::Task(old, new) => {
                if let Some(task) = new.as_ref().or(old.as_ref()) {
                    self.services.insert(task.service_id.clone());
                }
                self.freed |= new.as_ref().is_none_or(|task| task.status.state.is_terminal());
            }
            Object::Resource(..) if event.is_about::<AutomationRecord>() => self.services.extend(event.name().parse()),
            Object::Resource(..) if event.is_about::<WorkloadProgress>() => self.services.extend(event.name().parse()),
            Object::Resource(..) if event.is_about::<SiteVerdict>() => self.services.extend(event.name().parse()),
            Object::Resource(..) if event.is_about::<OneOffRun>() => self.services.extend(event.name().parse()),
            Object::Resource(..) if event.is_about::<ServiceStop>() => self.services.extend(event.name().parse()),
            Object::Resource(old, new) => {
                self.resources = true;
                // A migration may begin only in one phase of a deploy.
                self.everything |= changes_phase(old.as_deref(), new.as_deref());
                self.volumes |= event.is_about::<Volume>();
                // A stopped pod goes with its last finalizer.
                self.everything |= has_finalizer(old.as_deref()) && !has_finalizer(new.as_deref());
                // The settings have the failover delay, and decide whether the labels of other tools count.
                self.everything |= event.is_about::<Settings>();
                // A recovery holds tasks and schedules back.
                self.everything |= event.is_about::<Recovery>();
                // Routes decide which networks hosts join.
                self.world |= event.is_about::<ProxySettings>() || event.is_about::<RouteSet>();
                self.world |= event.is_about::<CallRule>();
            }
            Object::Secret(..) | Object::Config(..) => {}
        }
    }

    pub(crate) fn has_service(&self, id: &ServiceId) -> bool {
        self.everything || self.services.contains(id)
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns all marks and clears them.
    #[must_use]
    pub fn take(&mut self) -> Self {
        std::mem::take(self)
    }
}

fn has_finalizer(resource: Option<&Resource>) -> bool {
    resource.and_then(Resource::of_kind::<PodEdit>).is_some_and(|edit| !edit.spec.finalizers.is_empty())
}

fn changes_phase(old: Option<&Resource>, new: Option<&Resource>) -> bool {
    fn phase(resource: Option<&Resource>) -> Option<&Phase> {
        Some(&resource?.of_kind::<Stack>()?.status.rollout.as_ref()?.phase)
    }
    phase(old) != phase(new)
}
