//! Finds a stack's revisions and services.

use std::sync::Arc;

use skep_model::resource::{Owner, Resource, ResourceKey, Stored};
use skep_model::service::Service;
use skep_model::stack::chores::{OneOffRun, ServiceStop};
use skep_model::stack::{Origin, Outcome, Phase, Revision, Stack};
use skep_model::{STACK_LABEL, ServiceId};

use crate::change::Change;
use crate::view::View;

impl View {
    pub fn revision(&self, stack: &str, number: u64) -> Option<&Revision> {
        self.get::<Revision>(&Revision::key(stack, number)).map(|stored| stored.spec)
    }

    /// Returns the kept revisions of a stack, the oldest first.
    pub fn revisions(&self, stack: &str) -> Vec<&Revision> {
        let first = ResourceKey::of::<Revision>(&Revision::key(stack, 0));
        let following = self.resources.range(first..).map_while(|(_, resource)| resource.of_kind::<Revision>());
        let own = following.map(|stored| stored.spec).take_while(|revision| revision.stack == stack);
        let mut revisions = Vec::from_iter(own);
        revisions.sort_by_key(|revision| revision.number);
        revisions
    }

    /// Returns the revision that a failed deploy returns to.
    pub fn last_good(&self, stack: &str) -> Option<&Revision> {
        self.good_revisions(stack).pop()
    }

    /// Returns the revisions that were deployed or found running, the oldest first.
    pub fn good_revisions(&self, stack: &str) -> Vec<&Revision> {
        let Some(stored) = self.get::<Stack>(stack) else { return Vec::new() };
        let outcome = |revision: &Revision| stored.status.ended.get(&revision.number).map(|ended| &ended.outcome);
        let mut revisions = self.revisions(stack);
        revisions.retain(|revision| revision.origin == Origin::Found || outcome(revision) == Some(&Outcome::Deployed));
        revisions
    }

    /// Returns the wanted revision while its services are being written, or wait for that.
    pub fn coming_revision(&self, stack: &str) -> Option<&Revision> {
        let stored = self.get::<Stack>(stack)?;
        let rollout = stored.status.rollout.as_ref().filter(|rollout| rollout.revision == stored.spec.wanted);
        let has_failed = rollout.is_some_and(|rollout| matches!(rollout.phase, Phase::TakingBack { .. }));
        let is_over = has_failed || stored.spec.is_edited || stored.spec.is_removed;
        self.revision(stack, stored.spec.wanted).filter(|_| stored.spec.is_busy(stored.status) && !is_over)
    }

    /// Returns the services with the stack's label.
    pub fn services_of<'a>(&'a self, stack: &'a str) -> impl Iterator<Item = &'a Arc<Service>> {
        self.services_and_runs_of(stack).filter(|service| self.one_off_run(&service.id).is_none())
    }

    /// Also returns the one-off runs. They have the stack's label, but no deploy or state of the stack concerns them.
    pub fn services_and_runs_of<'a>(&'a self, stack: &'a str) -> impl Iterator<Item = &'a Arc<Service>> {
        self.services().filter(move |service| service.spec.labels.get(STACK_LABEL).is_some_and(|name| name == stack))
    }

    pub fn one_off_run(&self, service: &ServiceId) -> Option<Stored<'_, OneOffRun>> {
        self.get(service.as_str())
    }

    pub fn service_stop(&self, service: &ServiceId) -> Option<&ServiceStop> {
        self.get::<ServiceStop>(service.as_str()).map(|stored| stored.spec)
    }

    /// Whether a user wants the service to have no task.
    pub fn is_stopped(&self, service: &ServiceId) -> bool {
        matches!(self.service_stop(service), Some(ServiceStop::Stopping(_) | ServiceStop::Stopped))
    }

    pub fn put_stop(&self, service: &ServiceId, stop: ServiceStop) -> Change {
        self.put(Resource::new(service.as_str(), stop).owned_by(Some(Owner::Service(service.clone()))))
    }
}
