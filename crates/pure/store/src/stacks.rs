//! Queries about a stack in the swarm's state: its revisions (saved versions), its services, its variables and its
//! registry logins.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skep_model::containers::reference::Reference;
use skep_model::containers::registry_login::RegistryLogin;
use skep_model::containers::secret::SecretBytes;
use skep_model::data::volume::{Home, Volume, mounts};
use skep_model::deploys::stack::chores::{OneOffRun, ServiceStop};
use skep_model::deploys::stack::previews::{ALL, stack_name};
use skep_model::deploys::stack::variables::{KeptVariables, Variables};
use skep_model::deploys::stack::{Origin, Outcome, Phase, Revision, Stack, StackService};
use skep_model::resource::{Owner, Resource, ResourceKey, Stored};
use skep_model::services::service::{Mode, Service};
use skep_model::services::storage::written_by;
use skep_model::{STACK_LABEL, ServiceId};

use crate::change::Change;
use crate::view::View;

/// Number of replicas whose volumes are looked for. A count can be any number, and far more than ever ran.
const MAX_SLOTS: u64 = 256;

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

    /// Returns the revision whose files and variables count now. Those of one that is rolled back do not.
    pub fn current_source(&self, stack: &str) -> Option<&Revision> {
        let stored = self.get::<Stack>(stack)?;
        let wanted = stored.spec.wanted;
        let rollout = stored.status.rollout.as_ref().filter(|rollout| rollout.revision == wanted);
        let is_taken_back = rollout.is_some_and(|rollout| matches!(rollout.phase, Phase::TakingBack { .. }))
            || stored.status.ended.get(&wanted).is_some_and(|ended| matches!(ended.outcome, Outcome::TakenBack { .. }));
        if is_taken_back {
            return self.last_good(stack);
        }
        let newest = self.revision(stack, wanted)?;
        // A change of variables brings no image, so its specs return even if their tasks then fail.
        let has_failed =
            stored.status.ended.get(&wanted).is_some_and(|ended| matches!(ended.outcome, Outcome::NotRestored { .. }));
        let is_undone = has_failed && matches!(newest.origin, Origin::Variables { .. });
        is_undone.then(|| self.last_good(stack)).flatten().or(Some(newest))
    }

    /// Like [`View::current_source`], but only if that revision has Compose files.
    pub fn current_files(&self, stack: &str) -> Option<&Revision> {
        self.current_source(stack).filter(|revision| !revision.source.files.is_empty())
    }

    /// Returns the newest revision if no deploy of the stack has ever succeeded, and none is under way.
    pub fn failed_first_deploy(&self, stack: &str) -> Option<&Revision> {
        let stored = self.get::<Stack>(stack).filter(|stored| !stored.spec.is_busy(stored.status))?;
        let newest = self.revision(stack, stored.spec.wanted).filter(|newest| !newest.source.files.is_empty());
        newest.filter(|_| !stored.spec.is_down && self.last_good(stack).is_none())
    }

    /// Returns the revision whose release the services have, or had before the stack was taken down.
    pub fn running_revision(&self, stack: &str) -> Option<&Revision> {
        let stored = self.get::<Stack>(stack)?;
        if stored.spec.is_busy(stored.status) { self.last_good(stack) } else { self.current_source(stack) }
    }

    pub fn is_taken_down(&self, stack: &str) -> bool {
        self.get::<Stack>(stack).is_some_and(|stored| stored.spec.is_down)
    }

    /// Returns the entry that a service had before its stack was taken down.
    pub fn before_down(&self, stack: &str, service: &str) -> Option<&StackService> {
        if self.is_taken_down(stack) { self.last_good(stack)?.content.services.get(service) } else { None }
    }

    /// Returns the volumes with data to which the kept revisions of a stack write, unless another stack has taken them.
    pub fn volumes_of_stack(&self, stack: &str) -> BTreeSet<String> {
        let entries = self.revisions(stack).into_iter().flat_map(|revision| revision.content.services.values());
        let written = entries.filter(|entry| written_by(&entry.spec.task).next().is_some()).flat_map(|entry| {
            let service = Service::new(ServiceId::from_bits(0), entry.spec.clone());
            let slots =
                if let Mode::Replicated { replicas } = entry.spec.mode { replicas.clamp(1, MAX_SLOTS) } else { 1 };
            (1..=slots).flat_map(move |slot| mounts::of_slot(&service, slot))
        });
        let has_data = |name: &String| {
            let is_mounted = || self.services().flat_map(|it| it.spec.task.mounts()).any(|mount| mount.source == *name);
            self.get::<Volume>(name).is_some_and(|volume| {
                let is_own = volume.spec.labels.get(STACK_LABEL).is_some_and(|own| own == stack) || !is_mounted();
                is_own && !matches!(volume.status.home, Home::Unused | Home::Forgotten)
            })
        };
        written.filter(|mount| mount.is_written).map(|mount| mount.name).filter(has_data).collect()
    }

    /// Until its first deploy, a preview also has those for all previews.
    pub fn stack_variables(&self, stack: &str) -> Variables {
        if let Some(revision) = self.current_files(stack) {
            return revision.source.variables.clone();
        }
        let shared = self.as_preview(stack).and_then(|preview| self.get(&stack_name(preview.production, ALL)));
        shared
            .into_iter()
            .chain(self.get::<KeptVariables>(stack))
            .flat_map(|kept| kept.spec.variables.clone())
            .collect()
    }

    /// Returns the stored logins by their registries. Those of the stack win over the swarm's.
    pub fn registry_logins(&self, stack: &str) -> BTreeMap<String, SecretBytes> {
        let of =
            |owner| self.all::<RegistryLogin>().map(|stored| stored.spec).filter(move |login| login.stack == owner);
        of("")
            .chain(of(self.production_of(stack)))
            .chain(of(stack))
            .map(|login| (login.registry.clone(), login.auth.clone()))
            .collect()
    }

    pub fn registry_login(&self, stack: &str, image: &Reference) -> Option<SecretBytes> {
        let find = |owner| self.get::<RegistryLogin>(&RegistryLogin::key(owner, &image.domain));
        find(stack)
            .or_else(|| find(self.production_of(stack)))
            .or_else(|| find(""))
            .map(|stored| stored.spec.auth.clone())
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
