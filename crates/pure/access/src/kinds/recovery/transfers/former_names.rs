//! Keeps services from mounting a renamed volume by its old name, which would give them a new, empty volume.
//!
//! A volume is renamed only while no service mounts it. The record of the renamed volume lists its former names.
//! Admission refuses a service spec that mounts a former name, until a volume of that name exists again.

use skep_model::Labels;
use skep_model::data::volume::Volume;
use skep_model::deploys::stack::{Origin, Revision, Stack};
use skep_model::resource::Stored;
use skep_model::services::service::ServiceSpec;
use skep_store::{Change, View};

use super::presence::{home_of, mount_of, users};
use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::volume_use::mounts_volume;

/// Label of a volume's record: names, separated by commas, the latest first. Only a rename sets it.
pub(super) const LABEL: &str = "skep.volume.former-names";
const MAX_NAMES: usize = 20;

fn listed(labels: &Labels) -> impl Iterator<Item = &str> {
    labels.get(LABEL).into_iter().flat_map(|names| names.split(','))
}

/// Returns the volume's former names that no other data has taken. Its earlier snapshots are stored under them.
pub fn former_names<'a>(view: &'a View, name: &str) -> Vec<&'a str> {
    let names = view.get::<Volume>(name).into_iter().flat_map(|volume| listed(&volume.spec.labels));
    names.filter(|former| home_of(view, former).is_none()).collect()
}

/// Adds the present and former names of `old` to the labels of the volume `name`.
pub(super) fn inherit(labels: &mut Labels, old: &Stored<'_, Volume>, name: &str) {
    let names = [old.name].into_iter().chain(listed(&old.spec.labels)).chain(listed(labels));
    let names = Vec::from_iter(names.filter(|former| *former != name).take(MAX_NAMES)).join(",");
    labels.insert(LABEL.to_owned(), names);
}

fn specs_of(revision: &Revision) -> impl Iterator<Item = &ServiceSpec> {
    revision.content.services.values().map(|entry| &entry.spec)
}

/// Checks that nothing mounts the volume, or will without passing admission control again.
pub(super) fn check_unmounted(view: &View, name: &str) -> std::result::Result<(), String> {
    // The leader writes the specs of a deploy by itself, and after a failure those of the last good revision.
    let busy = view.all::<Stack>().filter(|stack| stack.spec.is_busy(stack.status) && !stack.spec.is_removed);
    let revisions = busy.flat_map(|stack| [view.coming_revision(stack.name), view.last_good(stack.name)]).flatten();
    let mut specs = view.services().map(|service| &service.spec).chain(revisions.flat_map(specs_of));
    if let Some(spec) = specs.find(|spec| mount_of(spec, name).is_some()) {
        return Err(format!(
            "the service {} mounts it, and would start empty; remove the service or its stack first, or use `skep \
             volume copy`",
            spec.name
        ));
    }
    match view
        .tasks()
        .find(|task| task.is_live() && view.service(&task.service_id).is_some() && mounts_volume(view, task, name))
    {
        Some(task) => Err(format!("the task {} still uses it; try again when it has stopped", task.slot_name())),
        None => Ok(()),
    }
}

/// Checks the services and revisions in a batch, whichever intent has made it.
pub(crate) fn enforce(view: &View, admitted: &Admitted) -> Result<()> {
    for change in &admitted.batch.changes {
        match change {
            Change::CreateService(service) => check(view, &service.spec)?,
            Change::SetServiceSpec { spec, .. } => check(view, spec)?,
            Change::RollbackService { service_id, .. } => {
                if let Some(previous) = view.service(service_id).and_then(|service| service.previous_spec.as_deref()) {
                    check(view, previous)?;
                }
            }
            Change::Put(resource) => {
                if let Some(revision) = resource.of_kind::<Revision>()
                    && revision.spec.origin != Origin::Found
                {
                    specs_of(revision.spec).try_for_each(|spec| check(view, spec))?;
                }
            }
            _ => {}
        }
    }
    Ok(())
}

fn check(view: &View, spec: &ServiceSpec) -> Result<()> {
    let service = &spec.name;
    // A mount's labels become those of the record, where this one could block the names of other stacks.
    if spec.task.mounts().filter_map(|mount| mount.volume.as_ref()).any(|volume| volume.labels.contains_key(LABEL)) {
        return Err(Denied::BadRequest(format!("service {service}: only skep sets the label {LABEL}; remove it")));
    }
    for volume in view.all::<Volume>().filter(|volume| volume.status.home.node().is_some()) {
        let is_vacant = |old: &str| home_of(view, old).is_none() && users(view, old).is_empty();
        if let Some(old) = listed(&volume.spec.labels).find(|old| mount_of(spec, old).is_some() && is_vacant(old)) {
            let new = volume.name;
            return Err(Denied::BadRequest(format!(
                "the service {service} would start empty: its volume {old} was renamed to {new}. Mount {new}, or run \
                 `skep volume rename {new} {old}`. To start empty, run `skep volume import {old} EMPTY-FOLDER`"
            )));
        }
    }
    Ok(())
}
