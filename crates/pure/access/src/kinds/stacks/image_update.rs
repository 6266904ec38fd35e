//! Installs a newer image that the leader has found for a service. A service of `skep deploy` gets the image in a new
//! revision of its stack, and any other service is updated directly.

use std::collections::BTreeSet;

use skep_model::containers::reference::shortened;
use skep_model::data::backup::BackupTarget;
use skep_model::data::volume::{Volume, mounts};
use skep_model::deploys::automation::Feature;
use skep_model::deploys::automation::images::{ImageStage, ImageUpdates};
use skep_model::deploys::stack::{Condition, Content, DataStep, Origin, Outcome, Stack};
use skep_model::services::service::{Service, ServiceSpec, UpdateState};
use skep_model::{STACK_LABEL, ServiceId};
use skep_store::{Change, ObjectKey, View};

use super::edits;
use super::present::{Present, conflict};
use super::reruns::{self, Jobs};
use super::revisions::{self, Draft};
use crate::admitted::Admitted;
use crate::denied::Result;
use crate::request::Request;
use crate::volume_use::left_out_of_backups;

const AUTHOR: &str = "image update";

/// Returns the volumes that a new image could change, if the swarm can back them up. A migration changes the data of
/// other services, so then it is all volumes of the stack.
pub fn volumes_to_back_up(view: &View, service: &Service) -> BTreeSet<String> {
    if view.all::<BackupTarget>().next().is_none() {
        return BTreeSet::new();
    }
    let good = service.spec.labels.get(STACK_LABEL).and_then(|stack| view.last_good(stack));
    let migrated = good.filter(|good| !migrations_of(&good.content, &service.spec.name).is_empty());
    let others = migrated.into_iter().flat_map(|good| view.services_of(&good.stack)).map(|other| &**other);
    let used = others.chain([service]).flat_map(|user| {
        let slots = BTreeSet::from_iter(view.tasks_of_service(&user.id).filter_map(|task| task.slot).chain([1]));
        slots.into_iter().flat_map(|slot| mounts::of_slot(user, slot))
    });
    let has_home = |name: &String| view.get::<Volume>(name).is_some_and(|volume| volume.status.home.node().is_some());
    let written = BTreeSet::from_iter(used.filter(|mount| mount.is_written).map(|mount| mount.name).filter(has_home));
    &written - &left_out_of_backups(view)
}

pub(crate) fn install(request: &Request<'_>, service_id: &ServiceId) -> Result<Admitted> {
    let view = request.view;
    let service = view.find_service(service_id.as_str())?;
    let is_wanted = view.policy::<ImageUpdates>(&service.spec).is_some_and(|policy| !policy.only_notifies);
    let watch = view.automation(service_id).and_then(|record| record.image.as_ref()).filter(|watch| {
        let is_prepared = matches!(watch.stage, ImageStage::Fetching(_) | ImageStage::BackingUp(_));
        is_wanted && is_prepared && watch.running == service.spec.task.container.image
    });
    let candidate = watch.and_then(|watch| watch.candidate.as_ref());
    let image = &candidate.ok_or_else(|| conflict("the service has changed meanwhile".to_owned()))?.image;
    // Nothing would show whether the new image works.
    let good = service.spec.labels.get(STACK_LABEL).and_then(|stack| view.last_good(stack));
    let own = BTreeSet::from([service.spec.name.clone()]);
    let needed = good.map_or(own.clone(), |good| good.content.with_dependencies(own));
    if let Some(name) = needed.iter().find(|name| view.service_named(name).is_some_and(|it| view.is_stopped(&it.id))) {
        return Err(conflict(format!("the service {name} is stopped")));
    }
    let mut admitted = match service.spec.labels.get(STACK_LABEL).and_then(|name| view.get::<Stack>(name)) {
        Some(stack) => revise(request, stack.name, service, image)?,
        None => update(request, service, image)?,
    };
    let revision = admitted.reply.revisions.first().map(|revision| revision.number);
    let manner = revision.map_or_else(String::new, |number| format!(" as revision {number} of the stack"));
    admitted.batch.changes.push(view.edit_automation(service, |record| {
        record.image.get_or_insert_default().stage = ImageStage::Installing(revision);
        record.note(Feature::Image, request.facts.now, &format!("Installing {}{manner}.", shortened(image)));
    }));
    Ok(admitted)
}

fn set_image(spec: &mut ServiceSpec, image: &str) {
    image.clone_into(&mut spec.task.container.image);
    // The API shows this name, with a digest only if the client has sent one.
    if let Some(shown) = spec.followed_images.get_mut("") {
        let tag = image.split_once('@').map_or(image, |(tag, _)| tag);
        if shown.contains('@') {
            image.clone_into(shown);
        } else if !tag.ends_with(":latest") {
            tag.clone_into(shown);
        }
    }
}

fn update(request: &Request<'_>, service: &Service, image: &str) -> Result<Admitted> {
    // A failure would return to the spec that has failed.
    let state = service.update_status.as_ref().map(|update| update.state);
    if !matches!(state, None | Some(UpdateState::Completed | UpdateState::RollbackCompleted)) {
        return Err(conflict("the service's last update is paused or under way".to_owned()));
    }
    let mut spec = service.spec.clone();
    set_image(&mut spec, image);
    let change = Change::SetServiceSpec { service_id: service.id.clone(), spec: Box::new(spec) };
    edits::note(
        request.view,
        request.admit_update(ObjectKey::Service(service.id.clone()), service.meta.version, vec![change])?,
    )
}

/// Returns the migrations that a service waits for, and those that they wait for.
fn migrations_of(content: &Content, service: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut awaiters = vec![service];
    while let Some(name) = awaiters.pop() {
        let gates = content.services.get(name).into_iter().flat_map(|entry| &entry.gates);
        let new = gates.filter(|gate| gate.condition == Condition::Completed && found.insert(gate.service.clone()));
        awaiters.extend(new.map(|gate| gate.service.as_str()));
    }
    found
}

/// The service's migrations run as in a deploy, with the new image if they had the old one.
fn revise(request: &Request<'_>, stack: &str, service: &Service, image: &str) -> Result<Admitted> {
    let present = Present::open(request, stack, "")?;
    let is_busy = present.stored.as_ref().is_some_and(|stored| stored.spec.is_busy(stored.status));
    if is_busy || (!present.is_edited() && matches!(present.outcome(), Some(Outcome::NotRestored { .. }))) {
        return Err(conflict(format!("the last deploy of the stack {stack} has failed or is under way")));
    }
    let base = present.base();
    let mut content = base.clone().into_owned();
    let migrations = migrations_of(&content, &service.spec.name);
    let jobs = if migrations.is_empty() { Jobs::Keep } else { Jobs::Run };
    if jobs == Jobs::Keep {
        reruns::keep_jobs(&present, &mut content);
    }
    for (name, entry) in &mut content.services {
        let has_same_image = entry.spec.task.container.image == service.spec.task.container.image;
        if *name == service.spec.name || (has_same_image && migrations.contains(name)) {
            set_image(&mut entry.spec, image);
        }
        if migrations.contains(name) {
            super::keys::renew_job(&present, &mut entry.spec);
        }
    }
    reruns::decide(&present, &mut content, jobs);
    let source = request.view.current_source(stack).map(|revision| revision.source.clone()).unwrap_or_default();
    let origin = Origin::ImageUpdate { image: image.to_owned() };
    let draft = Draft {
        tries: None,
        starts: Vec::new(),
        origin,
        author: AUTHOR,
        content,
        source: &source,
        takes_back_writers: false,
        data_step: DataStep::BackUp,
    };
    Ok(revisions::propose(request, &present, &base, draft)?.admitted)
}
