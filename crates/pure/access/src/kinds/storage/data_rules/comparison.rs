//! The input of the data-loss checks: the swarm's services as they are before a write, and as they would be after it.

use std::collections::{BTreeMap, BTreeSet};

use skep_model::STACK_LABEL;
use skep_model::data::volume::claims::ORDINAL;
use skep_model::data::volume::history::DataHistory;
use skep_model::deploys::stack::{Revision, Stack};
use skep_model::services::service::ServiceSpec;
use skep_store::{Change, View};

use super::backing::volume_name;
use crate::admitted::Admitted;

pub(super) struct Comparison<'a> {
    pub(super) view: &'a View,
    /// The new revisions. Each has all services of its stack.
    pub(super) revisions: Vec<&'a Revision>,
    /// True for `docker service rollback`.
    pub(super) is_rollback_of_service: bool,
    /// The services that deploys under way are about to write, by name.
    coming: BTreeMap<&'a str, &'a ServiceSpec>,
    /// By name. A service that the write removes has `None`.
    written: BTreeMap<&'a str, Option<&'a ServiceSpec>>,
}

pub(super) fn stack_of(spec: &ServiceSpec) -> Option<&str> {
    spec.labels.get(STACK_LABEL).map(String::as_str)
}

pub(super) fn specs_of(revision: &Revision) -> impl Iterator<Item = &ServiceSpec> {
    revision.content.services.values().map(|entry| &entry.spec)
}

impl<'a> Comparison<'a> {
    /// Previews are left out: their data is disposable, and a branch cannot consent to anything.
    pub(super) fn of(view: &'a View, admitted: &'a Admitted) -> Self {
        let is_new = |revision: &&Revision| {
            let mut wanted = admitted.reply.revisions.iter().filter(|wanted| wanted.is_new);
            wanted.any(|wanted| wanted.stack == revision.stack && wanted.number == revision.number)
        };
        let revisions = Vec::from_iter(
            admitted.revisions().filter(is_new).filter(|revision| view.as_preview(&revision.stack).is_none()),
        );
        let mut written = BTreeMap::new();
        for revision in &revisions {
            written.extend(view.services_of(&revision.stack).map(|service| (service.spec.name.as_str(), None)));
            written.extend(specs_of(revision).map(|spec| (spec.name.as_str(), Some(spec))));
        }
        let mut is_rollback_of_service = false;
        for change in &admitted.batch.changes {
            let spec = match change {
                Change::CreateService(service) => Some(&service.spec),
                Change::SetServiceSpec { spec, .. } => Some(&**spec),
                Change::RollbackService { service_id, .. } => {
                    is_rollback_of_service = true;
                    view.service(service_id).and_then(|service| service.previous_spec.as_deref())
                }
                Change::RemoveService { service_id } => {
                    written.extend(view.service(service_id).map(|service| (service.spec.name.as_str(), None)));
                    None
                }
                _ => None,
            };
            let spec = spec.filter(|spec| view.preview_with(spec).is_none());
            written.extend(spec.map(|spec| (spec.name.as_str(), Some(spec))));
        }
        let stacks = view.all::<Stack>().filter(|_| !written.is_empty());
        let coming = stacks.filter_map(|stack| view.coming_revision(stack.name)).flat_map(specs_of);
        let coming = coming.map(|spec| (spec.name.as_str(), spec)).collect();
        Self { view, revisions, is_rollback_of_service, coming, written }
    }

    pub(super) fn before(&self) -> impl Iterator<Item = &'a ServiceSpec> {
        let live = self.view.services().map(|service| &service.spec);
        live.filter(|spec| !self.coming.contains_key(spec.name.as_str())).chain(self.coming.values().copied())
    }

    pub(super) fn after(&self) -> impl Iterator<Item = &'a ServiceSpec> {
        self.untouched().chain(self.written.values().copied().flatten())
    }

    /// The services that are no part of the write.
    pub(super) fn untouched(&self) -> impl Iterator<Item = &'a ServiceSpec> {
        self.before().filter(|spec| !self.written.contains_key(spec.name.as_str()))
    }

    /// The services that the write creates or alters, as they are afterwards.
    pub(super) fn changed(&self) -> impl Iterator<Item = &'a ServiceSpec> {
        self.written.values().copied().flatten().filter(|spec| self.live(&spec.name) != Some(spec))
    }

    pub(super) fn removed(&self) -> impl Iterator<Item = &'a ServiceSpec> {
        self.written.iter().filter(|(_, spec)| spec.is_none()).filter_map(|(name, _)| self.live(name))
    }

    /// Returns the service before the write. The mounts of a deploy under way have been checked, and count as done.
    pub(super) fn earlier(&self, spec: &ServiceSpec) -> Option<&'a ServiceSpec> {
        let coming = self.coming.get(spec.name.as_str()).copied();
        let before_down = || Some(&self.view.before_down(stack_of(spec)?, &spec.name)?.spec);
        let coming = coming.filter(|coming| coming.task.mounts().eq(spec.task.mounts()));
        coming.or_else(|| self.live(&spec.name)).or_else(before_down)
    }

    /// Returns the specs that the service has had: its previous one, and those of its stack's good revisions.
    pub(super) fn past(&self, spec: &ServiceSpec) -> Vec<&'a ServiceSpec> {
        let revisions = stack_of(spec).map_or_else(Vec::new, |stack| self.view.good_revisions(stack));
        let entries = revisions.into_iter().filter_map(|revision| revision.content.services.get(&spec.name));
        let previous = self.view.service_named(&spec.name).and_then(|service| service.previous_spec.as_deref());
        entries.map(|entry| &entry.spec).chain(previous).collect()
    }

    /// Returns the volumes of the stack's good revisions.
    pub(super) fn past_volumes(&self, stack: &str) -> BTreeSet<String> {
        let specs = self.view.good_revisions(stack).into_iter().flat_map(specs_of);
        specs.flat_map(|spec| spec.task.mounts()).filter_map(volume_name).collect()
    }

    /// Whether the service or its stack has had the volume earlier.
    pub(super) fn has_had(&self, spec: &ServiceSpec, volume: &str) -> bool {
        let history = self.view.get::<DataHistory>(&spec.name);
        let mut former = history.iter().flat_map(|history| &history.spec.former_volumes);
        let mut own = self.past(spec).into_iter().flat_map(|past| past.task.mounts()).filter_map(volume_name);
        former.any(|name| name.replace(ORDINAL, "1") == volume)
            || own.any(|name| name == volume)
            || stack_of(spec).is_some_and(|stack| self.past_volumes(stack).contains(volume))
    }

    /// Returns the new revision that has the service.
    pub(super) fn revision_of(&self, spec: &ServiceSpec) -> Option<&'a Revision> {
        self.revisions.iter().copied().find(|revision| revision.content.services.contains_key(&spec.name))
    }

    fn live(&self, name: &str) -> Option<&'a ServiceSpec> {
        self.view.service_named(name).map(|service| &service.spec)
    }
}
