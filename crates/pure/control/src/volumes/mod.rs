//! The leader's management of volumes (ADR 0027).
//!
//! Each volume has a *home*, the node that holds its data. This module decides where the home is, when the data moves,
//! and where the volume's tasks may run.
//!
//! - `uses` finds the services of each volume, and the groups of volumes that must be on one node.
//! - `adopt` creates the record of a volume, and `homes` updates the record from the hosts' reports.
//! - `moves` takes a group of volumes to another node.
//! - `place` tells the scheduler where a task's data is.
//! - `orders` tells the hosts what to do. The hosts carry out the orders in `agent::volumes`.
//! - `policies` reads the labels that ask for backups and standby copies. `backups` and `standby` make these copies.
//! - `replication` keeps a second copy that receives every write.
//! - `replicas` has the rules for a volume that several replicas mount.
//!
//! Some data has no recorded home. `search` asks the nodes whether they have such data, and `copies` reads the answers.
//! `history` records the node on which a service wrote to a bind mount. `folders` prevents a move of volumes that would
//! separate a task from the files in its bind mount.

mod adopt;
mod backups;
mod claims;
pub(crate) mod continuity;
mod copies;
mod copy_orders;
mod drain;
mod eviction;
mod folders;
mod history;
mod holders;
mod homes;
mod job_orders;
mod markers;
mod moves;
mod notes;
mod orders;
mod pairs;
mod place;
mod policies;
mod record;
mod removal;
mod replicas;
mod replication;
mod rollouts;
mod search;
mod standby;
mod successors;
mod task_mounts;
#[cfg(test)]
pub(crate) mod tests;
mod uses;
mod written_folder;

use skep_model::NodeId;
use skep_model::data::backup::JobState;
use skep_model::data::volume::mounts::may_have_homes;
use skep_model::data::volume::{Home, HostVolumes, MAX_REPORTED, Move, Origin, Volume};
use skep_model::resource::{Owner, Resource, Stored};
use skep_model::services::service::Service;
use skep_model::services::task::TaskState;
use skep_store::{Change, Format, View};

pub(crate) use self::adopt::register;
pub(crate) use self::claims::unusable_claim;
pub(crate) use self::copies::Copies;
pub use self::drain::{Drained, plan_drain};
pub(crate) use self::history::remember_data;
pub(crate) use self::notes::home_notes;
pub(crate) use self::orders::arriving_services;
pub use self::orders::awaits_image;
pub(crate) use self::orders::{Orders, nodes_concerned};
pub use self::pairs::reason_to_wait;
pub use self::place::obstacle;
pub(crate) use self::place::{
    Place, has_home_elsewhere, has_home_on_its_node, holds_update, place, stays_for_its_move,
};
use self::record::Records;
pub(crate) use self::rollouts::excused_until;

pub(crate) use self::backups::{WantedLoader, keep_loaders, protected_volumes};
pub(crate) use self::search::{ASKING, assumed_answers, awaits_answers, silent_nodes};
pub(crate) use self::standby::bars_promotion;
pub(crate) use self::uses::follows_volume;
pub use self::uses::{User, users};
use self::uses::{Uses, volumes_of};
use crate::ctx::IdSource;
use crate::dirty::Dirty;
use crate::faults::Part;
use crate::fit::Relations;
use crate::plan::Plan;

/// Limit of a host's encoded report. It fits into a log entry with room to spare.
const MAX_REPORT_BYTES: usize = 1 << 20;

/// Advances homes, moves, backups and standbys, and stops the tasks that are not with their data. It runs before the
/// orchestrators, which leave a task on a drained node while its data is copied.
pub(crate) fn reconcile(plan: &mut Plan, dirty: &Dirty, ids: &mut dyn IdSource) {
    let view = plan.view().clone();
    let has_work = view.all::<Volume>().next().is_some() || backups::has_state(&view);
    if !has_work || !is_due(&view, dirty) {
        return;
    }
    let uses = Uses::of(&view);
    let mut records = Records::of(&view);
    for record in records.iter_mut() {
        plan.part(uses.part(&record.name), |plan| {
            record.status.is_provisional &= uses.of_volume(&record.name).next().is_none();
            removal::keep_for_a_day(&view, record, plan.now());
            homes::follow_reports(&view, record, plan.now());
            homes::expire(plan, record);
        });
    }
    plan.part(Part::Replication, |plan| replication::advance(plan, &uses, &mut records, ids));
    eviction::advance(plan, &uses, &mut records);
    moves::advance(plan, &uses, &mut records);
    let mut histories = Vec::new();
    plan.part(Part::Backups, |plan| histories = backups::advance(plan, &uses, &mut records, ids));
    standby::advance(plan, &uses, &mut records);
    let with_runs = plan.view().clone();
    records.write(plan, |record| homes::is_obsolete(&with_runs, &uses, record));
    histories.into_iter().for_each(|of_target| of_target.write(plan));
    plan.part(Part::Backups, |plan| policies::remember(plan, &uses));
    stop_tasks_without_their_data(plan);
}

fn is_due(view: &View, dirty: &Dirty) -> bool {
    let mut marked = dirty.services.iter().filter_map(|id| view.service(id));
    let is_marked =
        dirty.everything || dirty.volumes || dirty.resources || dirty.routes || marked.any(|s| has_had_volumes(s));
    is_marked && view.is_converted()
}

/// Returns the marks after a change of volumes. It concerns the services that have volumes, and those that are placed
/// with regard to others.
pub(crate) fn with_users(view: &View, dirty: &Dirty) -> Dirty {
    let mut dirty = Dirty { volumes: true, ..dirty.clone() };
    let users = view.services().filter(|service| has_had_volumes(service)).map(|service| &service.id);
    dirty.services.extend(users.chain(Relations::of(view).services()).cloned());
    dirty
}

/// Whether the service's present or previous template may have volumes with a home.
fn has_had_volumes(service: &Service) -> bool {
    let mut specs = service.previous_spec.iter().map(|spec| &spec.task).chain([&service.spec.task]);
    specs.any(|template| may_have_homes(&service.spec, template))
}

/// The orchestrators then make new tasks, which wait for the data.
fn stop_tasks_without_their_data(plan: &mut Plan) {
    let view = plan.view().clone();
    let services = view.services().filter(|service| has_had_volumes(service));
    let of_services = services.flat_map(|service| view.tasks_of_service(&service.id));
    // A task of a still older template can run only on its home, so it matters only when that is left or restored.
    let changing = view.all::<Volume>().filter(|volume| volume.status.moving.is_some() || is_closed(volume));
    let on_sources = changing.filter_map(|volume| volume.status.home.node()).flat_map(|home| view.tasks_of_node(home));
    for task in of_services.chain(on_sources) {
        if !task.is_live() || task.status.state < TaskState::Assigned {
            continue;
        }
        let is_misplaced = volumes_of(&view, task).iter().any(|volume| {
            let is_leaving = volume.status.moving.as_ref().is_some_and(Move::is_finishing);
            // A task that is only assigned is held back until the swap is done.
            let has_old_data = is_closed(volume) && task.status.state > TaskState::Assigned;
            is_leaving
                || has_old_data
                || !matches!(&volume.status.home, Home::Node { node, .. } if task.node_id.as_ref() == Some(node))
        });
        if is_misplaced || claims::has_lost_a_claim(&view, task) {
            plan.push(Change::SetTaskDesired { task_id: task.id.clone(), desired_state: TaskState::Shutdown });
        }
    }
}

/// Whether the home has yet to put another copy in the volume's place, or must wait for the second copy.
fn is_closed(volume: &Stored<'_, Volume>) -> bool {
    let replication = &volume.status.replication;
    replication.is_finishing_conversion()
        || (replication.pair.is_some() && replication.awaits_second_copy())
        || matches!(volume.status.home, Home::Node { origin: Some(Origin::SetAside(_)), .. })
}

/// Returns the change that stores a node's report, unless it is stored already or beyond the limits.
pub(crate) fn record_report(view: &View, node: &NodeId, mut volumes: HostVolumes) -> Option<Change> {
    view.node(node)?;
    volumes.list_block_copies_set_aside();
    if view.format() < Format::FIFTH {
        volumes.knows_new_jobs = false;
        volumes.room_bytes = None;
        volumes.volumes.values_mut().for_each(|volume| volume.plain = None);
        volumes.jobs.values_mut().flat_map(|jobs| jobs.values_mut()).for_each(JobState::reduce_to_fourth_format);
    }
    if view.format() < Format::THIRD {
        volumes.block_copies.clear();
        volumes.drbd = None;
        volumes.volumes.values_mut().for_each(|volume| volume.is_replicated = false);
        volumes.found.clear();
        volumes.servers.clear();
        volumes.compose_folders.clear();
        volumes.replaced.clear();
        volumes.jobs.values_mut().flat_map(|jobs| jobs.values_mut()).for_each(JobState::reduce_to_second_format);
    }
    let HostVolumes { volumes: present, set_aside, removed, arriving, problems, found, standbys, jobs, .. } = &volumes;
    let tables = [
        present.len(),
        set_aside.len(),
        removed.len(),
        arriving.len(),
        problems.len(),
        found.len(),
        standbys.len(),
        jobs.len(),
        volumes.block_copies.len(),
    ];
    if record::report(view, node) == Some(&volumes) || tables.into_iter().any(|entries| entries > MAX_REPORTED) {
        return None;
    }
    let change = view.put(Resource::new(node.as_str(), volumes).owned_by(Some(Owner::Node(node.clone()))));
    (crate::plan::estimate(&change) <= MAX_REPORT_BYTES).then_some(change)
}
