//! Rotates a secret or config: stores new content as a new version, and updates the services that use the name without
//! a version number. Jobs are not updated, because that would run them again.

use std::collections::BTreeSet;

use skep_model::containers::secret::{SecretBytes, VersionOrigin};
use skep_model::deploys::automation::cron::is_one_off;
use skep_model::deploys::stack::variables::StackVariable;
use skep_model::deploys::stack::{DataStep, Origin, Outcome, Stack};
use skep_model::services::service::{Service, ServiceSpec};
use skep_model::{Labels, STACK_LABEL};
use skep_store::{Change, ObjectKey, View};

use super::edits;
use super::present::Present;
use super::reruns::{self, Jobs};
use super::revisions::{self, Draft};
use super::steps::{self, Step};
use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::intent::BlobKind;
use crate::kinds::workloads::blobs;
use crate::kinds::workloads::stored_blob::{BlobId, NewBlob, StoredBlob};
use crate::request::Request;

/// The version that the users of a plain name get.
struct Target<'a> {
    name: &'a str,
    id: BlobId,
    numbered_name: String,
}

pub(crate) fn set(
    request: &Request<'_>,
    kind: BlobKind,
    name: &str,
    data: &SecretBytes,
    author: &str,
) -> Result<Admitted> {
    let view = request.view;
    let versions = StoredBlob::versions(view, kind, name);
    let Some(in_use) = versions.first() else { return create(request, kind, name, data) };
    request.authorize(|operator| versions.iter().try_for_each(|blob| blob.check_owner(operator)))?;
    if in_use.is_for_proxy() {
        return Err(blobs::no_versions_for_proxy(name));
    }
    if in_use.is_shipped {
        return Err(Denied::BadRequest(format!("{name} holds files of a stack: change them, and deploy the stack")));
    }
    blobs::check_size(kind, data)?;
    if kind == BlobKind::Secret {
        check_is_no_variable(view, in_use)?;
    }
    let name = in_use.plain_name;
    let (stacks, others) = users(view, kind, name);
    request.authorize(|operator| {
        let of_others = others.iter().try_for_each(|service| operator.owns(&service.spec.labels));
        let of_stacks = of_others.and_then(|()| stacks.iter().try_for_each(|stack| operator.has_stack(stack)));
        of_stacks.map_err(|_| format!("a service outside the stacks of the role uses {name}"))
    })?;

    let origin = if stacks.is_empty() { blobs::set_directly(request) } else { VersionOrigin::Revision };
    let new = NewBlob { kind, name, labels: in_use.labels, data, templating: in_use.templating, origin };
    let mut steps = Vec::new();
    // The newest version has the content if an earlier batch of this request has stored it.
    let candidates = [in_use].into_iter().chain(versions.iter().max_by_key(|blob| blob.number));
    let target = match candidates.into_iter().find(|blob| new.is_same_as(blob)) {
        Some(blob) => Target { name, id: blob.id.clone(), numbered_name: blob.numbered_name() },
        None => {
            let creation = new.create(view, &versions, request.facts.id);
            steps.push(request.owning([in_use.key()], request.admit(vec![creation.change])).into());
            Target { name, id: creation.id, numbered_name: creation.numbered_name }
        }
    };
    for stack in stacks {
        steps.extend(revise(request, stack, &target, author)?);
    }
    for service in others {
        steps.extend(update(request, service, &target)?);
    }
    let mut admitted = steps::first_batch(request, steps).creating(&target.id.as_str());
    admitted.reply.version = target.numbered_name;
    let owner = in_use.labels.get(STACK_LABEL).and_then(|stack| view.get::<Stack>(stack));
    Ok(admitted.warning(owner.filter(|_| kind == BlobKind::Config).map(|stack| {
        format!("if {name} has a file, change that too: a deploy of {} takes the content from there", stack.name)
    })))
}

/// Refuses a new value for a secret that has a stored variable's value, because the next deploy would undo it.
fn check_is_no_variable(view: &View, in_use: &StoredBlob<'_>) -> Result<()> {
    let Some(stack) = in_use.labels.get(STACK_LABEL) else { return Ok(()) };
    let Some(current) = view.current_files(stack) else { return Ok(()) };
    let is_its_source = |(name, variable): &(&String, &StackVariable)| {
        variable.value.as_bytes() == in_use.data.0 && current.source.files.values().any(|text| text.contains(*name))
    };
    match current.source.variables.iter().find(is_its_source) {
        Some((variable, _)) => Err(Denied::BadRequest(format!(
            "{} has its value from the stack's variable {variable}: change it with `skep env set -p {stack} {variable}`",
            in_use.plain_name
        ))),
        None => Ok(()),
    }
}

/// An operator's object belongs to the stack that its name begins with.
fn create(request: &Request<'_>, kind: BlobKind, name: &str, data: &SecretBytes) -> Result<Admitted> {
    let stack = request.operator()?.and_then(|operator| operator.stack_in_name(name)).cloned();
    request.authorize(|operator| operator.may_name(name))?;
    let labels = Labels::from_iter(stack.map(|stack| (STACK_LABEL.to_owned(), stack)));
    let mut admitted = blobs::create(request, kind, name, &labels, data, None)?;
    admitted.reply.version = skep_model::containers::secret::numbered_name(name, 1);
    Ok(admitted)
}

/// Returns the stacks with revisions that use the plain name, and the other services that do.
fn users<'a>(view: &'a View, kind: BlobKind, name: &str) -> (BTreeSet<&'a str>, Vec<&'a Service>) {
    let uses = |spec: &ServiceSpec| {
        !is_one_off(spec)
            && spec.task.containers().any(|container| match kind {
                BlobKind::Secret => container.secrets.iter().any(|used| used.secret_name == name),
                BlobKind::Config => container.configs.iter().any(|used| used.config_name == name),
            })
    };
    let coming = view.all::<Stack>().filter_map(|stack| view.coming_revision(stack.name));
    let coming = coming.filter(|revision| revision.content.services.values().any(|entry| uses(&entry.spec)));
    let mut stacks = BTreeSet::from_iter(coming.map(|revision| revision.stack.as_str()));
    let mut others = Vec::new();
    for service in view.services().filter(|service| uses(&service.spec)) {
        match service.spec.labels.get(STACK_LABEL).and_then(|stack| view.get::<Stack>(stack)) {
            Some(stack) => stacks.extend((!stack.spec.is_removed).then_some(stack.name)),
            None => others.push(&**service),
        }
    }
    (stacks, others)
}

impl Target<'_> {
    /// Returns whether the spec had another version.
    fn put_into(&self, spec: &mut ServiceSpec) -> bool {
        if is_one_off(spec) {
            return false;
        }
        let mut has_changed = false;
        for (_, container) in spec.task.containers_mut() {
            match &self.id {
                BlobId::Secret(id) => {
                    for used in container.secrets.iter_mut().filter(|used| used.secret_name == self.name) {
                        has_changed |= std::mem::replace(&mut used.secret_id, id.clone()) != *id;
                    }
                }
                BlobId::Config(id) => {
                    for used in container.configs.iter_mut().filter(|used| used.config_name == self.name) {
                        has_changed |= std::mem::replace(&mut used.config_id, id.clone()) != *id;
                    }
                }
            }
        }
        has_changed
    }
}

/// A deploy that is under way goes on in the new revision, and so does the return from a failed one.
fn revise(request: &Request<'_>, stack: &str, target: &Target<'_>, author: &str) -> Result<Option<Step>> {
    let present = Present::open(request, stack, "")?;
    let base = present.base();
    let is_left_as_it_failed =
        matches!(present.outcome(), Some(Outcome::NotRestored { .. })) || base.services.is_empty();
    let mut content = if is_left_as_it_failed { present.found() } else { base.clone().into_owned() };
    if present.coming.is_none() {
        reruns::keep_jobs(&present, &mut content);
    }
    let mut services = Vec::new();
    for (name, entry) in &mut content.services {
        if target.put_into(&mut entry.spec) {
            services.push(name.clone());
        }
    }
    if services.is_empty() {
        return Ok(None);
    }
    reruns::decide(&present, &mut content, Jobs::Keep);
    let latest = present.view.current_source(stack);
    let source = latest.map(|revision| revision.source.clone()).unwrap_or_default();
    let draft = Draft {
        tries: None,
        starts: Vec::new(),
        data_step: DataStep::BackUp,
        origin: Origin::Rotation { name: target.name.to_owned() },
        author,
        content,
        source: &source,
        takes_back_writers: present.coming.is_some_and(|revision| revision.takes_back_writers),
    };
    let mut step = revisions::propose(request, &present, &base, draft)?;
    step.admitted.reply.services = services;
    Ok(Some(step))
}

fn update(request: &Request<'_>, service: &Service, target: &Target<'_>) -> Result<Option<Step>> {
    let mut spec = service.spec.clone();
    if !target.put_into(&mut spec) {
        return Ok(None);
    }
    let change = Change::SetServiceSpec { service_id: service.id.clone(), spec: Box::new(spec) };
    let admitted = request.admit_update(ObjectKey::Service(service.id.clone()), service.meta.version, vec![change])?;
    let mut admitted = edits::note(request.view, admitted)?;
    admitted.reply.services.push(service.spec.name.clone());
    Ok(Some(admitted.into()))
}
