//! Reads the present state of a stack at the start of a request, and checks that the caller may change the stack.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use skep_model::STACK_LABEL;
use skep_model::containers::reference::Reference;
use skep_model::deploys::stack::{Content, Outcome, Revision, Stack, StackService};
use skep_model::deploys::validate;
use skep_model::resource::Stored;
use skep_model::services::service::{Mode, Service, ServiceSpec};
use skep_store::{Format, Refused, View};

use crate::caller::Caller;
use crate::denied::{Denied, Result};
use crate::operator::Operator;
use crate::request::Request;

pub(super) struct Present<'a> {
    pub(super) view: &'a View,
    pub(super) name: &'a str,
    /// `None` for a new stack, and for one of `docker stack deploy`.
    pub(super) stored: Option<Stored<'a, Stack>>,
    /// By name.
    pub(super) live: BTreeMap<&'a str, &'a Service>,
    /// See [`View::coming_revision`].
    pub(super) coming: Option<&'a Revision>,
    pub(super) good: Option<&'a Revision>,
}

/// Returns a text that changes with every deploy, its end, and every edit of a service. It has only the version of a
/// task template, so it tells nothing about a secret.
pub fn stack_basis(view: &View, stack: &str) -> String {
    let stored = view.get::<Stack>(stack);
    let revision = stored.as_ref().map_or_else(String::new, |stored| {
        let state = if stored.spec.is_busy(stored.status) { 'b' } else { 'e' };
        format!("{}{state}{:x}", stored.spec.wanted, stored.meta.created_at.0)
    });
    if stored.is_some_and(|stored| !stored.spec.is_edited) {
        return revision;
    }
    // A service's own version also changes when the leader notes the progress of an update.
    let mut edits = DefaultHasher::new();
    for service in view.services_of(stack) {
        let rest = ServiceSpec { task: Default::default(), ..service.spec.clone() };
        format!("{} {} {rest:?}", service.id, service.spec_version).hash(&mut edits);
    }
    format!("{revision}s{:x}", edits.finish())
}

/// Checks the caller's role alone, before the daemon does expensive work for a request.
pub fn may_change_stack(view: &View, caller: &Caller, stack: &str) -> std::result::Result<(), Denied> {
    if view.role_has_stack(&caller.role, stack) {
        return Ok(());
    }
    Operator::of(caller, view)?.map_or(Ok(()), |operator| operator.has_stack(stack).map_err(Denied::Forbidden))
}

pub(super) fn being_removed(stack: &str) -> Denied {
    conflict(format!("the stack {stack} is being removed; try again when it is gone"))
}

pub(super) fn conflict(text: String) -> Denied {
    Denied::Store(Refused::NameConflict(text))
}

pub(super) fn replicas(spec: &ServiceSpec) -> Option<u64> {
    match spec.mode {
        Mode::Replicated { replicas } => Some(replicas),
        Mode::Global | Mode::ReplicatedJob { .. } | Mode::GlobalJob => None,
    }
}

impl<'a> Present<'a> {
    /// Checks that the caller may change the stack, and that it is as `basis` says.
    pub(super) fn open(request: &Request<'a>, name: &'a str, basis: &str) -> Result<Self> {
        let view = request.view;
        may_change_stack(view, request.caller, name)?;
        validate::name(name).map_err(|invalid| Denied::BadRequest(format!("stack {name:?}: {}", invalid.0)))?;
        let stored = view.get::<Stack>(name);
        if stored.as_ref().is_some_and(|stored| stored.spec.is_removed) {
            return Err(being_removed(name));
        }
        if let Some(production) = view.sealed_copy_of(name) {
            return Err(Denied::BadRequest(format!(
                "{name} is a sealed copy of {production}, which the swarm removes by itself, and nobody may change"
            )));
        }
        if !basis.is_empty() && basis != stack_basis(view, name) {
            return Err(conflict(format!("the stack {name} has changed since this plan was made; make a new plan")));
        }
        Ok(Self::of(view, name))
    }

    pub(super) fn of(view: &'a View, name: &'a str) -> Self {
        let live = view.services_of(name).map(|service| (service.spec.name.as_str(), &**service)).collect();
        Self {
            view,
            name,
            stored: view.get(name),
            live,
            coming: view.coming_revision(name),
            good: view.last_good(name),
        }
    }

    pub(super) fn live_spec(&self, name: &str) -> Option<&'a ServiceSpec> {
        self.live.get(name).map(|service| &service.spec)
    }

    /// The spec that last ran: the live one, or that from before the stack was taken down.
    pub(super) fn last_spec(&self, name: &str) -> Option<&'a ServiceSpec> {
        self.live_spec(name).or_else(|| Some(&self.view.before_down(self.name, name)?.spec))
    }

    /// Whether the services may be as no revision says.
    pub(super) fn is_edited(&self) -> bool {
        self.stored.as_ref().is_none_or(|stored| stored.spec.is_edited)
    }

    /// The outcome of the wanted revision, once it has ended.
    pub(super) fn outcome(&self) -> Option<&'a Outcome> {
        let stored = self.stored.as_ref()?;
        stored.status.ended.get(&stored.spec.wanted).map(|ended| &ended.outcome)
    }

    /// The revision that the services were last brought to, wholly or in part.
    pub(super) fn latest(&self) -> Option<&'a Revision> {
        match self.outcome() {
            Some(Outcome::TakenBack { .. }) => self.good,
            Some(_) | None => self.view.revision(self.name, self.stored.as_ref()?.spec.wanted),
        }
    }

    /// The content whose pins and scaled counts a new revision keeps. A revision that has failed keeps none.
    pub(super) fn base(&self) -> Cow<'a, Content> {
        match self.coming.or(self.good) {
            Some(revision) if !self.is_edited() => Cow::Borrowed(&revision.content),
            None if !self.is_edited() => Cow::Owned(Content::default()),
            Some(_) | None => Cow::Owned(self.found()),
        }
    }

    /// The services as they are, with what the revisions know about them.
    pub(super) fn found(&self) -> Content {
        let known = Vec::from_iter(self.latest().into_iter().chain(self.good).map(|revision| &revision.content));
        let mut content = Content::default();
        for (name, service) in &self.live {
            let entries = Vec::from_iter(known.iter().filter_map(|content| content.services.get(*name)));
            content.services.insert((*name).to_owned(), self.found_service(&service.spec, &entries));
        }
        let attachments = self.live.values().flat_map(|service| service.spec.networks());
        let used = BTreeSet::from_iter(attachments.map(|attachment| attachment.target.as_str()));
        for network in self.view.networks() {
            let is_own = network.spec.labels.get(STACK_LABEL).is_some_and(|stack| stack == self.name);
            let is_declared = known.first().is_some_and(|content| content.networks.contains_key(&network.id));
            if is_own && (is_declared || used.contains(network.id.as_str())) {
                content.networks.insert(network.id.clone(), network.spec.clone());
            }
        }
        content
    }

    fn found_service(&self, spec: &ServiceSpec, entries: &[&StackService]) -> StackService {
        let image = &spec.task.container.image;
        let declared_image = match entries.iter().find(|entry| entry.spec.task.container.image == *image) {
            Some(entry) => entry.declared_image.clone(),
            None => match image.parse::<Reference>() {
                Ok(pinned) if pinned.tag_or_latest().is_some() => Reference { digest: None, ..pinned }.familiar(),
                Ok(_) | Err(_) => image.clone(),
            },
        };
        // If a rollout was changing the count, nobody can tell whether a user has scaled the service.
        let declared_replicas = match entries {
            [first, others @ ..] if others.iter().all(|other| other.declared_replicas == first.declared_replicas) => {
                first.declared_replicas
            }
            _ => replicas(spec),
        };
        let gates = entries.first().into_iter().flat_map(|entry| &entry.gates);
        let gates = gates.filter(|gate| self.live.contains_key(gate.service.as_str())).cloned().collect();
        let has_no_restart =
            entries.first().is_some_and(|entry| entry.has_no_restart && entry.spec.task.restart == spec.task.restart);
        let is_recorded = self.view.format() >= Format::THIRD;
        let declared_labels = if is_recorded { super::kept_labels::of_live(spec, entries) } else { BTreeMap::new() };
        let open_ports = entries.first().map(|entry| entry.open_ports.clone()).unwrap_or_default();
        StackService {
            spec: spec.clone(),
            gates,
            declared_image,
            declared_replicas,
            has_no_restart,
            declared_labels,
            open_ports,
        }
    }
}
