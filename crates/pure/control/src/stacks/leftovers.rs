//! Removes what a stack no longer needs: the records (revisions) of old deploys, unused networks, or the whole stack.
//!
//! Volumes stay, unless the stack is a preview, which is a temporary copy of another stack. For as long as it has
//! volumes, a removed stack is only *taken down*: it keeps its revisions, secrets and configs.

use std::time::Duration;

use skep_model::data::backup::BackupRun;
use skep_model::data::volume::{Home, Volume};
use skep_model::deploys::stack::git::GitSource;
use skep_model::deploys::stack::previews::{self, Preview};
use skep_model::deploys::stack::{KEPT_REVISIONS, Outcome, Revision, Stack};
use skep_model::resource::{Resource, Stored};
use skep_model::{Labels, STACK_LABEL};
use skep_store::{Change, Format, View};

use crate::plan::Plan;

/// Shorter than for other data, because each branch may have had a copy of the database.
const PREVIEW_DATA_KEPT: Duration = Duration::from_hours(1);

pub(super) fn remove(plan: &mut Plan, view: &View, stack: &Stored<'_, Stack>) {
    if stack.spec.is_removed {
        remove_stack(plan, view, stack);
    } else if stack.spec.is_down {
        if !keeps_history(view, stack.name) {
            skep_access::stack_removal(view, stack.name).into_iter().for_each(|change| plan.push(change));
        }
    } else if stack.spec.is_edited && is_taken_apart(view, stack.name) {
        end(plan, view, stack);
        if let Some(preview) = view.get::<Preview>(stack.name) {
            plan.push(view.put(Resource::new(stack.name, Preview { is_removed: true, ..preview.spec.clone() })));
        }
    } else {
        let revisions = view.revisions(stack.name);
        let good = view.last_good(stack.name);
        remove_networks(plan, stack, &revisions, good);
        remove_revisions(plan, view, stack, &revisions);
    }
}

/// Whether `docker stack rm` has removed the stack, which it does object by object. `docker service rm` of the last
/// service leaves the networks, and must not cost the history.
fn is_taken_apart(view: &View, stack: &str) -> bool {
    // `docker stack rm` cannot remove a network that another stack uses.
    let is_used = |id: &str| {
        let mut attachments = view.services().flat_map(|service| &service.spec.task.networks);
        attachments.any(|attachment| attachment.target == id)
    };
    let mut networks = view.networks().filter(|network| is_of(stack, &network.spec.labels));
    view.services_of(stack).next().is_none() && networks.all(|network| is_used(network.id.as_str()))
}

fn is_of(stack: &str, labels: &Labels) -> bool {
    labels.get(STACK_LABEL).is_some_and(|name| name == stack)
}

fn keeps_history(view: &View, stack: &str) -> bool {
    view.format() >= Format::FIFTH && view.get::<Preview>(stack).is_none() && !view.volumes_of_stack(stack).is_empty()
}

/// Takes a stack without services down, or deletes it.
fn end(plan: &mut Plan, view: &View, stack: &Stored<'_, Stack>) {
    let changes = if keeps_history(view, stack.name) {
        let down = Stack { wanted: stack.spec.wanted, is_down: true, ..Stack::default() };
        let record = view.put(Resource::with_status(stack.name, down, stack.status.clone()));
        view.delete::<GitSource>(stack.name).into_iter().chain([record]).collect()
    } else {
        skep_access::forget_stack(view, stack.name)
    };
    changes.into_iter().for_each(|change| plan.push(change));
}

fn remove_stack(plan: &mut Plan, view: &View, stored: &Stored<'_, Stack>) {
    let stack = stored.name;
    let is_own = |labels: &Labels| is_of(stack, labels);
    let planned = plan.len();
    for service in view.services_and_runs_of(stack) {
        plan.push(Change::RemoveService { service_id: service.id.clone() });
    }
    let removed = view.services_with_tasks().filter(|id| view.service(id).is_none());
    let mut ending = removed.flat_map(|id| view.tasks_of_service(id));
    if plan.len() > planned || ending.any(|task| is_own(&task.service_labels) && !view.is_lost(task)) {
        return;
    }
    // A sealed copy uses the stack's secrets and configs.
    if view.sealed_copies().any(|(copy, production)| production == stack && view.get::<Stack>(copy).is_some()) {
        return;
    }
    // The store refuses to remove what another service uses. A secret with a label of skep's is the proxy's.
    let is_removable = |labels: &Labels| is_own(labels) && !labels.keys().any(|key| key.starts_with("skep."));
    for network in view.networks().filter(|network| is_own(&network.spec.labels)) {
        plan.remove_if_possible(Change::RemoveNetwork { network_id: network.id.clone() });
    }
    if !keeps_history(view, stack) {
        for secret in view.secrets().filter(|secret| is_removable(&secret.labels)) {
            plan.remove_if_possible(Change::RemoveSecret { secret_id: secret.id.clone() });
        }
        for config in view.configs().filter(|config| is_own(&config.labels)) {
            plan.remove_if_possible(Change::RemoveConfig { config_id: config.id.clone() });
        }
    }
    end(plan, view, stored);
}

/// Removes the networks that only other revisions than the running one have, once nothing is attached to them.
fn remove_networks(plan: &mut Plan, stack: &Stored<'_, Stack>, revisions: &[&Revision], good: Option<&Revision>) {
    let outcome = stack.status.ended.get(&stack.spec.wanted).map(|ended| &ended.outcome);
    let runs_good_revision = matches!(outcome, Some(Outcome::Deployed | Outcome::TakenBack { .. }));
    let Some(good) = good.filter(|_| runs_good_revision && !stack.spec.is_edited) else { return };
    let named = revisions.iter().flat_map(|revision| revision.content.networks.keys());
    for id in named.filter(|id| !good.content.networks.contains_key(id)) {
        if plan.view().network(id).is_some() {
            plan.remove_if_possible(Change::RemoveNetwork { network_id: id.clone() });
        }
    }
}

/// The last two good revisions stay, each with the revision that owns the backup of its data and those between. So no
/// number of failed deploys ends the way back.
fn remove_revisions(plan: &mut Plan, view: &View, stack: &Stored<'_, Stack>, all: &[&Revision]) {
    let old = &all[..all.len().saturating_sub(KEPT_REVISIONS)];
    let mut surplus = Vec::from_iter(old.iter().map(|revision| revision.number));
    for good in view.good_revisions(stack.name).into_iter().rev().take(if old.is_empty() { 0 } else { 2 }) {
        let with_backup = skep_access::revision_with_backup_of(view, good).unwrap_or(good.number);
        let kept = good.number..=with_backup.min(good.number + KEPT_REVISIONS as u64);
        surplus.retain(|number| !kept.contains(number));
    }
    if surplus.is_empty() {
        return;
    }
    let mut status = stack.status.clone();
    status.ended.retain(|number, _| !surplus.contains(number));
    plan.push(view.put(stack.with_status(status)));
    for removal in surplus.iter().filter_map(|number| view.delete::<Revision>(&Revision::key(stack.name, *number))) {
        plan.push(removal);
    }
}

/// Ends the previews whose stacks are gone. Their data is set aside, and deleted later.
pub(super) fn remove_previews(plan: &mut Plan, view: &View) {
    let removed = view.all::<Preview>().filter(|preview| preview.spec.is_removed).map(|preview| preview.name);
    for stack in removed.filter(|stack| view.get::<Stack>(stack).is_none()) {
        // A copy under another name keeps the label. A user may also have given a volume to another stack.
        let is_own = |volume: &Stored<'_, Volume>| {
            let mut mounts = view.services().flat_map(|service| service.spec.task.mounts());
            is_of(stack, &volume.spec.labels)
                && volume.name.starts_with(&format!("{stack}_"))
                && mounts.all(|mount| mount.source != volume.name)
        };
        let volumes = Vec::from_iter(view.all::<Volume>().filter(is_own));
        let mut runs = view.all::<BackupRun>().filter(|run| !run.status.stage.has_ended());
        let is_restoring =
            runs.any(|run| run.spec.work.volumes().iter().any(|name| name.starts_with(&format!("{stack}_"))));
        if is_restoring || volumes.iter().any(|volume| volume.status.moving.is_some()) {
            continue;
        }
        // Nobody has written anything of value to a sealed copy.
        let is_sealed = view.sealed_copy_of(stack).is_some();
        let kept_for = if is_sealed { Duration::ZERO } else { PREVIEW_DATA_KEPT };
        if !is_sealed {
            expire_earlier_previews(plan, view, stack);
        }
        for volume in volumes.iter().filter(|volume| volume.status.home.node().is_some()) {
            let mut status = volume.status.clone();
            status.forget();
            status.spent = volume.status.data_as_spent(volume.spec, plan.now());
            status.spent.iter_mut().for_each(|copy| copy.kept_until = Some(plan.now().plus(kept_for)));
            status.spent.extend(volume.status.spent.iter().cloned());
            plan.push(view.put(volume.with_status(status)));
        }
        if let Some(removal) = view.delete::<Preview>(stack) {
            plan.push(removal);
        }
    }
}

/// Only the data of a stack's last removed preview is kept, so that many short previews do not fill a disk.
fn expire_earlier_previews(plan: &mut Plan, view: &View, removed: &str) {
    let (production, now) = (previews::split(removed).map(|(production, _)| production), plan.now());
    let is_of_earlier = |volume: &Stored<'_, Volume>| {
        volume.status.home == Home::Forgotten
            && volume.spec.labels.get(STACK_LABEL).is_some_and(|stack| {
                previews::split(stack).is_some_and(|(other, _)| Some(other) == production)
                    && volume.name.starts_with(&format!("{stack}_"))
                    && view.get::<Stack>(stack).is_none()
            })
    };
    for volume in view.all::<Volume>().filter(is_of_earlier) {
        let mut status = volume.status.clone();
        // A copy that a user has set aside is kept for longer, and stays.
        let ends = status.spent.iter_mut().filter_map(|copy| copy.kept_until.as_mut());
        ends.filter(|end| **end <= now.plus(PREVIEW_DATA_KEPT)).for_each(|end| *end = now.min(*end));
        if status != *volume.status {
            plan.push(view.put(volume.with_status(status)));
        }
    }
}
