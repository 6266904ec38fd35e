//! Imports, exports, copies and renames of volumes.
//!
//! Such a transfer has three steps. First, `plan` checks the request and chooses the nodes. Then a node writes the
//! files to a staging copy. Last, [`complete`] checks the request again, and makes the staging copy the volume's data
//! in one change, as a restore does. Only the last step changes the swarm's state, so an earlier failure leaves nothing
//! to undo.

pub(crate) mod former_names;
pub(crate) mod plan;
mod presence;

use skep_model::data::backup::Protection;
use skep_model::data::volume::{CopyOf, Home, Marker, Origin, SpentCopy, Volume, VolumeStatus};
use skep_model::resource::{Resource, Stored};
use skep_model::{NodeId, Timestamp};
use skep_store::{Change, Format, View};

use self::plan::plan_on;
pub(crate) use self::presence::is_provisional;
use self::presence::{holders, users};
use crate::admitted::Admitted;
use crate::denied::Result;
use crate::kinds::storage::volume_facts::{hostname, is_at_home};
use crate::kinds::storage::volumes::{cannot, find, report_of};
use crate::request::Request;
use crate::transfer::{Transfer, TransferPlan};
use crate::volume_use::mounts_volume;

pub(crate) fn complete(
    request: &Request<'_>,
    transfer: &Transfer,
    earlier: &TransferPlan,
    staged: &Marker,
) -> Result<Admitted> {
    let (view, now) = (request.view, request.facts.now);
    let plan = plan_on(view, request.caller, transfer, Some(&earlier.node))?;
    let (name, host) = (&plan.name, hostname(view, &plan.node));
    if let Some((source, read)) = plan.source.as_ref().zip(earlier.source.as_ref())
        && (&source.node, &source.marker) != (&read.node, &read.marker)
    {
        return Err(cannot("copy", &source.name, "it was moved or replaced meanwhile; try again"));
    }
    let is_staged = report_of(view, &plan.node).is_ok_and(|report| report.set_aside.contains_key(&staged.key()));
    let is_doomed = |volume: Stored<'_, Volume>| volume.status.spent.iter().any(|copy| copy.key == staged.key());
    if !is_staged || view.get(name).is_some_and(is_doomed) {
        return Err(cannot("fill", name, &format!("{host} does not report the new files; try again")));
    }
    let (action, subject, renamed) = match transfer {
        Transfer::KeepCopy { .. } => return keep(request, &plan, staged),
        Transfer::Import(_) => ("volume.import", format!("{name} on {host}"), None),
        Transfer::Copy { from, .. } => ("volume.copy", format!("{from} to {name} on {host}"), None),
        Transfer::Rename { from, .. } => {
            ("volume.rename", format!("{from} to {name} on {host}"), Some(find(view, from)?))
        }
    };
    let (mut spec, mut status) = match view.get::<Volume>(name) {
        Some(volume) => (volume.spec.clone(), with_data_spent(view, &volume, now)),
        None => (Volume { id: staged.id.clone(), labels: [].into(), move_to: None }, VolumeStatus::default()),
    };
    spec.labels.extend(plan.labels.clone());
    status.settle(plan.node.clone(), Origin::SetAside(staged.key()));
    status.has_foreign_data = view.format() >= Format::FIFTH;
    status.is_provisional =
        view.format() >= Format::THIRD && matches!(transfer, Transfer::Import(to) if to.is_provisional);
    if let Transfer::Copy { from, .. } = transfer
        && view.format() >= Format::FOURTH
    {
        let whole_at = running_writer(view, from).is_none().then_some(now);
        status.copy_of = Some(CopyOf { volume: from.clone(), whole_at });
    }
    let mut changes = Vec::new();
    if let Some(old) = &renamed {
        former_names::inherit(&mut spec.labels, old, name);
        changes.push(give_up(view, old, now));
    }
    changes.push(view.put(Resource::with_status(name, spec, status)));
    let source = plan.source.as_ref().and_then(|source| view.protection(&source.name));
    let policy = match renamed {
        Some(_) => source.cloned(),
        None => source.filter(|_| view.protection(name).is_none()).map(Protection::for_copy),
    };
    changes.extend(policy.map(|policy| view.protect(name, policy)));
    Ok(request.admit_as(action, subject, changes).creating(&plan.node).warning(consequences(view, &plan)))
}

fn keep(request: &Request<'_>, plan: &TransferPlan, staged: &Marker) -> Result<Admitted> {
    let volume = find(request.view, &plan.name)?;
    let mut status = volume.status.clone();
    status.spent.push(request.view.as_only_copy(SpentCopy::for_a_day(plan.node.clone(), staged, request.facts.now)));
    let change = request.view.put(volume.with_status(status));
    Ok(request.admit_as("volume.keep-copy", &plan.name, vec![change]).creating(&plan.node))
}

/// Returns the status in which the present data is set aside. Data that is out of reach was not given up
/// knowingly, so it stays until a user deletes it.
pub(in crate::kinds) fn with_data_spent(view: &View, volume: &Stored<'_, Volume>, now: Timestamp) -> VolumeStatus {
    let mut status = volume.status.clone();
    if is_at_home(view, volume) {
        status.spent.extend(view.given_up_copies(volume.spec, volume.status, now));
    }
    status.failure = None;
    status.copy_of = None;
    status
}

/// Has the data under a volume's old name set aside for a day. The new name has it, too.
fn give_up(view: &View, volume: &Stored<'_, Volume>, now: Timestamp) -> Change {
    let mut status = volume.status.clone();
    status.forget();
    status.spent.clone_from(&volume.status.spent);
    if is_at_home(view, volume) {
        status.spent.extend(volume.status.data_as_spent(volume.spec, now));
    }
    view.put(volume.with_status(status))
}

fn consequences(view: &View, plan: &TransferPlan) -> Vec<String> {
    let name = &plan.name;
    let record = view.get::<Volume>(name).filter(|volume| volume.status.home.node().is_some());
    let mut sentences = vec![format!("The volume {name} is on {}.", hostname(view, &plan.node))];
    for node in holders(view, name) {
        let host = hostname(view, node);
        sentences.push(match &record {
            Some(volume) if is_at_home(view, volume) => {
                format!("Its earlier data is set aside on {host}: `skep volume undo {name}` brings it back.")
            }
            Some(_) => format!("If its earlier data on {host} returns, it is set aside there, not deleted."),
            None if *node == plan.node => format!("The volume of this name that {host} had is set aside, not deleted."),
            None => format!("The volume of this name on {host} stays there, and services do not use it."),
        });
    }
    if let Some(source) = plan.source.as_ref().map(|source| &source.name)
        && let Some(writer) = running_writer(view, source)
    {
        sentences.push(format!("{writer} goes on writing to {source}, and this copy lacks those writes."));
    }
    sentences
}

/// Returns the name of a service that has a task and may write to the volume.
fn running_writer(view: &View, volume: &str) -> Option<String> {
    let runs = |name: &String| {
        view.service_named(name).is_some_and(|service| view.tasks_of_service(&service.id).any(|task| task.is_live()))
    };
    let writers = users(view, volume).into_iter().filter(|(_, mount)| !mount.read_only);
    writers.map(|(spec, _)| spec.name.clone()).find(runs)
}

/// Says how the swap after a transfer has ended, or returns `None` while `node` is still at it.
pub fn swap_outcome(view: &View, name: &str, node: &NodeId) -> Option<std::result::Result<(), String>> {
    match view.get::<Volume>(name).map(|volume| &volume.status.home) {
        Some(Home::Node { origin: None, .. }) => return Some(Ok(())),
        Some(Home::Node { node: home, .. }) if home == node => {}
        Some(_) | None => return Some(Err("another command has changed the volume".to_owned())),
    }
    let report = match report_of(view, node) {
        Ok(report) => report,
        Err(reason) => return Some(Err(reason)),
    };
    let mut stopping = view.tasks_of_node(node).filter(|task| !task.is_wanted() && task.may_be_running());
    if stopping.any(|task| mounts_volume(view, task, name)) {
        return None;
    }
    report.problems.get(name).map(|problem| Err(problem.clone()))
}
