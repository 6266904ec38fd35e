//! Optimistic locking between users and the leader, so that neither overwrites the other's changes to a stack's
//! services.
//!
//! Whenever a user or the leader changes a stack's services, the same batch also writes the stack's own record in the
//! store. That write names the version of the record that the writer has read. If two batches are concurrent, the later
//! batch names an outdated version. The store refuses that batch, and the writer computes it again from the new state.

use std::collections::BTreeSet;

use skep_model::containers::shipped::Shipped;
use skep_model::deploys::stack::{Phase, Stack};
use skep_model::resource::{Resource, ResourceKey};
use skep_model::services::service::ServiceSpec;
use skep_model::{Labels, STACK_LABEL};
use skep_store::{Batch, Change, Refused, View};

use super::present::being_removed;
use crate::admitted::Admitted;
use crate::denied::{Denied, Result};

fn stack_in(labels: &Labels) -> Option<&str> {
    labels.get(STACK_LABEL).map(String::as_str)
}

/// Returns the stacks that the change's service is in, before and after it.
fn stacks_of_service<'a>(view: &'a View, change: &'a Change) -> impl Iterator<Item = &'a str> {
    let stored = |id| view.service(id).filter(|_| view.one_off_run(id).is_none()).map(|service| &service.spec);
    let specs: [Option<&ServiceSpec>; 2] = match change {
        Change::CreateService(service) => [None, Some(&service.spec)],
        Change::SetServiceSpec { service_id, spec } => [stored(service_id), Some(spec)],
        Change::RollbackService { service_id, .. } => {
            [stored(service_id), view.service(service_id).and_then(|service| service.previous_spec.as_deref())]
        }
        Change::RemoveService { service_id } => [stored(service_id), None],
        _ => [None, None],
    };
    specs.into_iter().flatten().filter_map(|spec| stack_in(&spec.labels))
}

/// Marks the stacks whose services a user's batch writes as edited.
pub(crate) fn note(view: &View, mut admitted: Admitted) -> Result<Admitted> {
    let changes = &admitted.batch.changes;
    let only_removes = changes.iter().all(|change| matches!(change, Change::RemoveService { .. }));
    let mut marks = Vec::new();
    for name in BTreeSet::from_iter(changes.iter().flat_map(|change| stacks_of_service(view, change))) {
        match view.get::<Stack>(name) {
            Some(stored) if stored.spec.is_removed && !only_removes => return Err(being_removed(name)),
            Some(stored) => {
                let stack = Stack { is_edited: true, is_down: false, ..stored.spec.clone() };
                marks.push(view.put(Resource::with_status(name, stack, stored.status.clone())));
            }
            // This changes nothing, and is refused if a first deploy has come before it.
            None if view.is_converted() => {
                marks.push(Change::Delete { key: ResourceKey::of::<Stack>(name), version: 0 })
            }
            None => {}
        }
    }
    admitted.batch.changes.extend(marks);
    Ok(admitted)
}

/// Whether the change belongs to the return from a failed deploy, which [`super::revisions`] has checked.
pub(crate) fn is_rollback_after_failure(view: &View, change: &Change) -> bool {
    let mut stacks = stacks_of_service(view, change).filter_map(|name| view.get::<Stack>(name));
    stacks.any(|stack| {
        let phase = stack.status.rollout.as_ref().map(|rollout| &rollout.phase);
        !stack.spec.is_edited && matches!(phase, Some(Phase::TakingBack { .. }))
    })
}

/// Guards a leader's batch by the stacks that it works on. `view` may be newer than the one that it was decided on.
///
/// # Errors
///
/// A user has edited or deployed the stack meanwhile.
pub(crate) fn guard_leader(view: &View, batch: &mut Batch) -> Result<()> {
    let mut guards = Vec::new();
    let mut guarded: BTreeSet<&str> = BTreeSet::new();
    // True for a stack whose services the batch writes.
    let mut touched: BTreeSet<(&str, bool)> = BTreeSet::new();
    let is_rolling_out = |name: &str| view.get::<Stack>(name).is_some_and(|stack| stack.status.rollout.is_some());
    for change in &batch.changes {
        match change {
            Change::Put(resource) => guarded.extend(resource.of_kind::<Stack>().map(|stack| stack.name)),
            Change::Delete { key, .. } if *key == ResourceKey::of::<Stack>(&key.name) => _ = guarded.insert(&key.name),
            // Between deploys it is the service's own failure action, which the service guards.
            Change::RollbackService { .. } if !stacks_of_service(view, change).any(is_rolling_out) => {}
            _ => touched.extend(stacks_of_service(view, change).map(|name| (name, true))),
        }
        touched.extend(stack_of_leftover(view, change)?.map(|name| (name, false)));
    }
    for (name, writes_services) in touched.into_iter().rev() {
        let Some(stack) = view.get::<Stack>(name).filter(|_| guarded.insert(name)) else { continue };
        let has_seen_wanted = match &stack.status.rollout {
            Some(rollout) => rollout.revision == stack.spec.wanted,
            None => !stack.spec.is_busy(stack.status),
        };
        if writes_services && !stack.spec.is_removed && (stack.spec.is_edited || !has_seen_wanted) {
            return Err(Denied::Store(Refused::OutOfSequence));
        }
        guards.push(view.put(stack.with_status(stack.status.clone())));
    }
    batch.changes.splice(0..0, guards);
    Ok(())
}

/// Returns the stack of a network, secret or config that the change removes.
///
/// # Errors
///
/// The stack's coming revision names the object.
fn stack_of_leftover<'a>(view: &'a View, change: &Change) -> Result<Option<&'a str>> {
    let labels = match change {
        Change::RemoveNetwork { network_id } => view.network(network_id).map(|network| &network.spec.labels),
        Change::RemoveSecret { secret_id } => view.secret(secret_id).map(|secret| &secret.labels),
        Change::RemoveConfig { config_id } => view.config(config_id).map(|config| &config.labels),
        _ => None,
    };
    let Some(stack) = labels.and_then(stack_in) else { return Ok(None) };
    let Some(content) = view.coming_revision(stack).map(|revision| &revision.content) else { return Ok(Some(stack)) };
    let mut containers = content.services.values().flat_map(|entry| entry.spec.task.containers());
    let is_needed = match change {
        Change::RemoveNetwork { network_id } => content.networks.contains_key(network_id),
        Change::RemoveSecret { secret_id } => {
            containers.any(|container| container.secrets.iter().any(|used| used.secret_id == *secret_id))
        }
        Change::RemoveConfig { config_id } => containers.any(|container| {
            let mut shipped = container.shipped.iter().filter_map(Shipped::config);
            container.configs.iter().any(|used| used.config_id == *config_id) || shipped.any(|(id, _)| id == config_id)
        }),
        _ => false,
    };
    if is_needed { Err(Denied::Store(Refused::OutOfSequence)) } else { Ok(Some(stack)) }
}
