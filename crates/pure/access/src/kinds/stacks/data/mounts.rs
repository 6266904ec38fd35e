//! Checks the mounts of all services of a new revision, and names the volumes that start empty while the swarm has data
//! that may be meant.

use std::collections::BTreeSet;

use skep_model::service::ServiceSpec;
use skep_model::stack::Content;
use skep_model::stack::plan::DataPlan;
use skep_model::volume::mounts::FOLDER_LABEL;
use skep_model::volume::{HostVolumes, Volume};
use skep_store::View;

use super::paths::{Check, Permit, volume_name};
use super::swarm::{describe, exists, list};
use crate::denied::Result;
use crate::intent::Consent;
use crate::kinds::stacks::present::Present;
use crate::request::Request;

/// Adds to the plan what goes out of use and what starts empty, or refuses the revision.
pub(in crate::kinds::stacks) fn check_mounts(
    request: &Request<'_>,
    present: &Present<'_>,
    consent: &Consent,
    content: &Content,
    plan: &mut DataPlan,
) -> Result<()> {
    let mut check = Check::new(request, Permit::Flag(&consent.leave_data));
    check.earlier.extend(request.view.good_revisions(present.name).iter().flat_map(|old| volumes_of(&old.content)));
    for entry in content.services.values() {
        if let Some(old) = predecessor(present, content, &entry.spec) {
            check.service(old, &entry.spec)?;
        }
    }
    check.verdict()?;
    for name in consent.leave_data.iter().filter(|name| !check.named.contains(*name)) {
        check.changes.push(format!("--leave-data {name} has no effect: no path loses that data."));
    }
    name_new_volumes(request.view, present, content, plan, &mut check);
    plan.changes.splice(0..0, check.changes);
    Ok(())
}

/// Returns the live service of this name, or else the only one with the same image that the revision removes: the
/// service was renamed, and with it the volumes that are named after it.
fn predecessor<'a>(present: &Present<'a>, content: &Content, spec: &ServiceSpec) -> Option<&'a ServiceSpec> {
    present.live_spec(&spec.name).or_else(|| {
        let live = present.live.values().map(|service| &service.spec);
        let removed = live.filter(|old| !content.services.contains_key(&old.name));
        let mut alike = removed.filter(|old| old.task.container.image == spec.task.container.image);
        alike.next().filter(|_| alike.next().is_none())
    })
}

fn volumes_of(content: &Content) -> BTreeSet<String> {
    content.services.values().flat_map(|entry| entry.spec.task.mounts()).filter_map(volume_name).collect()
}

/// Names the volumes that start empty if the swarm has data that may be meant: a volume of this stack that is no
/// longer mounted, or one that differs only in the stack's name.
fn name_new_volumes(view: &View, present: &Present<'_>, content: &Content, plan: &DataPlan, check: &mut Check<'_>) {
    let stack = present.name;
    let mounted = volumes_of(content);
    let new = Vec::from_iter(mounted.iter().filter(|name| !exists(view, name) && !check.named.contains(*name)));
    if new.is_empty() {
        return;
    }
    let live = present.live.values().flat_map(|service| service.spec.task.mounts());
    let live = BTreeSet::from_iter(live.filter_map(volume_name));
    let is_new_stack = present.live.is_empty();
    let is_namesake = |old: &str, new: &str| {
        let other = new.strip_prefix(stack).filter(|key| key.starts_with('_')).and_then(|key| old.strip_suffix(key));
        other.is_some_and(|other| may_be_same_project(view, other, stack, content))
    };
    let mut meant = BTreeSet::new();
    for (name, found) in view.all::<HostVolumes>().flat_map(|report| &report.spec.volumes) {
        let is_left = live.contains(name) || (is_new_stack && found.stack == stack);
        let is_meant = is_left || (is_new_stack && new.iter().any(|new| is_namesake(name, new)));
        let is_marker = view.get::<Volume>(name).is_some_and(|old| old.spec.labels.contains_key(FOLDER_LABEL));
        if is_meant && !is_marker && exists(view, name) && !mounted.contains(name) && !check.named.contains(name) {
            meant.insert(describe(view, name));
        }
    }
    if meant.is_empty() {
        return;
    }
    let (imported, empty): (Vec<String>, Vec<String>) =
        new.into_iter().cloned().partition(|name| plan.imports.iter().any(|import| import.volume == *name));
    for (names, state) in [(empty, "empty"), (imported, "with the local data")] {
        if !names.is_empty() {
            check.changes.push(format!("These volumes are new, and start {state}: {}.", list(names)));
        }
    }
    check.changes.push(format!("The earlier data stays in {}; `skep volume copy` copies it.", list(meant)));
}

/// Whether another stack is gone, or has only services that the new one has, too.
fn may_be_same_project(view: &View, other: &str, stack: &str, content: &Content) -> bool {
    view.services_of(other).all(|service| {
        let key = service.spec.name.strip_prefix(other);
        key.is_some_and(|key| content.services.contains_key(&format!("{stack}{key}")))
    })
}
