//! Describes the volumes of services for status output: the node with the data, other copies, moves, backups and
//! standbys.
//!
//! No text here contains an elapsed time. So a row changes only when the state changes, or when a backup or standby
//! gets too old.

mod moves;
pub(crate) mod replication;
mod standbys;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use skep_access::EarlierState;
use skep_control::volumes::{User, obstacle, plan_drain, users};
use skep_model::data::backup::TargetSlot;
use skep_model::data::volume::replication::{BlockCopy, CopyContent};
use skep_model::data::volume::{Home, Origin, SpentCopy, Volume, mounts};
use skep_model::monitoring::overview::{
    BackupRow, CopyRow, CopyState, DrainPreview, DrainedVolume, StandbyRow, StateRow, VolumeRow, VolumeState,
    VolumeUser,
};
use skep_model::nodes::node::{Node, NodeState};
use skep_model::resource::Stored;
use skep_model::services::service::{Mode, Service};
use skep_model::services::task::{Task, TaskState};
use skep_model::{NodeId, STACK_LABEL, Timestamp};
use skep_store::View;

use crate::rows::{hostname, report, time};
use crate::{backups, runs};

/// Returns a row for each volume that the swarm has recorded, ordered by name.
pub fn rows(view: &View, now: Timestamp) -> Vec<VolumeRow> {
    if view.all::<Volume>().next().is_none() {
        return Vec::new();
    }
    let users = users(view);
    let mut copies = copies(view);
    let mut jobs = runs::current_jobs(view);
    let described = view.all::<Volume>().map(|volume| {
        let users = users.get(volume.name).map_or(&[][..], Vec::as_slice);
        let row = row(view, &volume, users, copies.remove(volume.name).unwrap_or_default(), now);
        (volume.name.to_owned(), VolumeRow { job: jobs.remove(volume.name), ..row })
    });
    let mut rows = BTreeMap::from_iter(described);
    add_waiting_tasks(view, &mut rows);
    rows.into_values().collect()
}

fn row(view: &View, volume: &Stored<'_, Volume>, users: &[User], copies: Vec<CopyRow>, now: Timestamp) -> VolumeRow {
    let home = volume.status.home.node();
    let at_home = home.and_then(|home| report(view, home)?.volumes.get(volume.name));
    let backup = backups::row(view, TargetSlot::First, volume.name, now);
    let standby = standbys::row(view, volume, now);
    let (state, summary) = state(view, volume, &copies, &ways_out(volume.name, standby.as_ref(), backup.as_ref()));
    let replication = replication::row(view, volume, now);
    let (state, summary) = match (volume.status.replication.pair.as_ref().zip(replication.as_ref()), &state) {
        (None, _) | (_, VolumeState::Forgotten) => (state, summary),
        (Some((_, row)), VolumeState::Unreachable | VolumeState::Lost) => (state, row.summary.clone()),
        (Some((pair, row)), _) if replication::is_stalled(view, pair) => {
            (VolumeState::Unreachable, row.summary.clone())
        }
        (_, VolumeState::Missing) => {
            (VolumeState::Preparing, "Its home has its copy, which is not mounted now.".to_owned())
        }
        (_, _) => (state, summary),
    };
    let is_retried = volume.status.failure.as_ref().is_some_and(|failure| failure.retry_at.is_some());
    let stack = at_home.map(|local| &local.stack).or_else(|| volume.spec.labels.get(STACK_LABEL));
    VolumeRow {
        name: volume.name.to_owned(),
        stack: stack.cloned().unwrap_or_default(),
        failing: state.is_failing() || is_retried,
        state,
        summary,
        home: home.map(|home| hostname(view, home)).unwrap_or_default(),
        home_id: home.map(NodeId::to_string).unwrap_or_default(),
        bytes: at_home.and_then(|local| local.bytes),
        users: user_rows(view, users),
        waiting: Vec::new(),
        obstacle: String::new(),
        copies,
        earlier_states: skep_access::earlier_states(view, volume.name).into_iter().map(state_row).collect(),
        former_names: skep_access::former_names(view, volume.name).into_iter().map(str::to_owned).collect(),
        moving: moves::row(view, volume),
        moved_at: time(volume.status.moved_at.max(replication::taken_over_at(volume))),
        failure: volume.status.failure.as_ref().map(moves::failure),
        backup,
        second_backup: backups::row(view, TargetSlot::Second, volume.name, now),
        job: None,
        replication,
        standby,
        failover: volume.status.failover.as_ref().map(|failover| standbys::failover(view, failover)),
    }
}

fn state_row(EarlierState { id, kind, moment, place, bytes, .. }: EarlierState) -> StateRow {
    StateRow { id, kind: kind.into(), moment: time(Some(moment)), place, bytes }
}

/// Whether the volume's data was given up or removed.
pub(crate) fn is_forgotten(row: &VolumeRow) -> bool {
    row.state == VolumeState::Forgotten
}

/// Lists the ways to go on without the home's data, as the end of a sentence.
fn ways_out(name: &str, standby: Option<&StandbyRow>, backup: Option<&BackupRow>) -> String {
    let mut ways = match standby.filter(|standby| standby.usable) {
        Some(standby) => format!("take its standby on {} with `skep volume promote {name}`, ", standby.node),
        None => format!("take a copy with `skep volume promote {name} NODE`, "),
    };
    if backup.is_some_and(|backup| backup.last_good.is_some()) {
        ways += &format!("fetch its backup with `skep backup restore {name}`, ");
    }
    format!("{ways}or start empty with `skep volume forget {name}`")
}

fn state(view: &View, volume: &Stored<'_, Volume>, copies: &[CopyRow], ways_out: &str) -> (VolumeState, String) {
    let name = volume.name;
    let promote = format!("`skep volume promote {name} NODE`");
    let candidates = copies.iter().filter(|copy| copy.key.is_empty() && copy.state != CopyState::EmptyVolume);
    let is_kept = copies.iter().any(CopyRow::is_set_aside);
    let way_back = format!(
        "`skep volume undo {name}` brings it back, and `skep volume purge {name}` frees its room. Otherwise the next \
         task starts with an empty volume."
    );
    match &volume.status.home {
        Home::Node { node, epoch, origin } => state_at_home(view, volume, node, *epoch, origin.as_ref(), ways_out),
        Home::Unused if candidates.count() > 1 => (
            VolumeState::Ambiguous,
            format!("Several nodes have a volume of this name. Choose the one with the data: {promote}."),
        ),
        Home::Unused if is_kept => (VolumeState::Removed, format!("Its data is set aside. {way_back}")),
        Home::Forgotten if is_kept => {
            (VolumeState::Forgotten, format!("Its data was given up, and is set aside. {way_back}"))
        }
        Home::Unused => {
            (VolumeState::Unused, "It has no home yet. The node of its first task becomes its home.".to_owned())
        }
        Home::Forgotten => {
            (VolumeState::Forgotten, "Its data was given up. The next task starts with an empty volume.".to_owned())
        }
        Home::EveryHost => (
            VolumeState::EveryHost,
            format!(
                "Its tasks were running on several nodes when the swarm first saw it, so each node keeps its own copy. \
                 {promote} makes one of them the data."
            ),
        ),
    }
}

fn state_at_home(
    view: &View,
    volume: &Stored<'_, Volume>,
    home: &NodeId,
    epoch: u64,
    origin: Option<&Origin>,
    ways_out: &str,
) -> (VolumeState, String) {
    let (name, host) = (volume.name, hostname(view, home));
    let Some(node) = view.node(home) else {
        return (VolumeState::Lost, format!("Its home was removed from the swarm. Join that host again, {ways_out}."));
    };
    if node.status.state == NodeState::Down {
        return (VolumeState::Unreachable, format!("Its home, {host}, is down. Bring it back, {ways_out}."));
    }
    let Some(report) = report(view, home) else {
        let summary = format!("Its home is {host}, which has not reported on it. skep 0.1.0 cannot, nor move it.");
        return (VolumeState::Ready, summary);
    };
    let marker = volume.spec.marker(epoch);
    let has_data = report.has(name, &marker);
    let target = volume.status.moving.as_ref().map(|moving| &moving.to).or(volume.spec.move_to.as_ref());
    match (report.problems.get(name), target) {
        (_, None) if !has_data && report.removed.contains(&marker) => {
            (VolumeState::Forgotten, format!("It was removed on {host}. The next task starts with an empty volume."))
        }
        _ if !has_data && origin.is_none() => (
            VolumeState::Missing,
            format!("Its home, {host}, no longer has its data. Mount or restore its folder there, {ways_out}."),
        ),
        (Some(problem), _) => {
            (VolumeState::Failed, format!("Its home, {host}, reports: {}.", problem.trim_end_matches('.')))
        }
        (None, _) if !has_data => (VolumeState::Preparing, format!("Its home, {host}, has not confirmed it yet.")),
        (None, Some(to)) => (VolumeState::Moving, format!("It is being moved from {host} to {}.", hostname(view, to))),
        (None, None) => (VolumeState::Ready, format!("Its data is on {host}.")),
    }
}

fn user_rows(view: &View, users: &[User]) -> Vec<VolumeUser> {
    let rows = users.iter().filter_map(|user| {
        let spec = &view.service(&user.service_id)?.spec;
        let name = match user.slot.filter(|_| !matches!(spec.mode, Mode::Replicated { replicas: 0 | 1 })) {
            Some(slot) => format!("{}.{slot}", spec.name),
            None => spec.name.clone(),
        };
        Some((name, user.service_id.to_string()))
    });
    BTreeMap::from_iter(rows).into_iter().map(|(name, service_id)| VolumeUser { name, service_id }).collect()
}

/// Returns the copies outside the homes, by the volume's name. It reads each report once.
fn copies(view: &View) -> BTreeMap<&str, Vec<CopyRow>> {
    let mut found = BTreeMap::<&str, Vec<CopyRow>>::new();
    for node in view.nodes() {
        let Some(report) = report(view, &node.id) else { continue };
        let here = || CopyRow { node: hostname(view, &node.id), node_id: node.id.to_string(), ..CopyRow::default() };
        for (name, local) in report.volumes.iter().filter(|(_, local)| !local.is_homeless && !local.is_replicated) {
            let Some(volume) = view.get::<Volume>(name) else { continue };
            let is_data = matches!(&volume.status.home, Home::Node { node: home, epoch, origin }
                if *home == node.id && (origin.is_some() || report.has(name, &volume.spec.marker(*epoch))));
            if !is_data {
                let state = if local.is_empty { CopyState::EmptyVolume } else { CopyState::Volume };
                found.entry(name).or_default().push(CopyRow { state, bytes: local.bytes, ..here() });
            }
        }
        for (key, BlockCopy { note, .. }) in &report.block_copies {
            let Some(volume) = view.get::<Volume>(&note.name) else { continue };
            let is_of_pair =
                volume.status.replication.pair.iter().flat_map(|pair| pair.sides()).any(|side| side.key == *key);
            if !is_of_pair && note.set_aside_at.is_none() && note.content == CopyContent::Data {
                let is_superseded = volume.status.replication.superseded.contains(key);
                found.entry(&note.name).or_default().push(CopyRow {
                    state: if is_superseded { CopyState::OutdatedBlockCopy } else { CopyState::BlockCopy },
                    bytes: Some(note.bytes),
                    ..here()
                });
            }
        }
        for (key, copy) in &report.set_aside {
            let Some(volume) = view.get::<Volume>(&copy.name) else { continue };
            let spent = volume.status.spent.iter().find(|spent| spent.node == node.id && spent.key == *key);
            let awaits_target = |spent: &SpentCopy| {
                let is_off = view.protection(&copy.name).is_some_and(|policy| policy.off.is_some());
                let can_be_saved =
                    view.backup_target(TargetSlot::First).is_some() && !report.block_copies.contains_key(key);
                spent.is_only_copy && !is_off && !can_be_saved
            };
            let is_due = spent.is_some_and(|spent| spent.kept_until.is_none());
            found.entry(&copy.name).or_default().push(CopyRow {
                key: key.clone(),
                state: match report.problems.get(&copy.name) {
                    _ if !is_due => CopyState::SetAside,
                    Some(problem) => CopyState::Other(format!("not removed: {problem}")),
                    None => CopyState::BeingRemoved,
                },
                bytes: copy.bytes,
                set_aside_at: copy.since.to_string(),
                remove_at: time(spent.filter(|spent| !awaits_target(spent)).and_then(|spent| spent.kept_until)),
                ..here()
            });
        }
    }
    for copies in found.values_mut() {
        copies.sort_by(|a, b| a.node.cmp(&b.node));
    }
    found
}

/// Returns the service's tasks that wait for their data, each with the reason.
pub(crate) fn waiting_tasks<'a>(view: &'a View, service: &'a Service) -> impl Iterator<Item = (&'a Task, String)> {
    // A task that its host has rejected still counts, because it stays wanted until it is replaced.
    let is_due = |task: &&Task| task.is_wanted() && task.status.state != TaskState::Complete;
    let due = view.tasks_of_service(&service.id).map(|task| &**task).filter(is_due);
    due.filter_map(move |task| Some((task, obstacle(view, task)?)))
}

/// Whether a task runs on a replicated volume whose writes wait.
pub(crate) fn has_frozen_task(view: &View, service: &Service) -> bool {
    if !mounts::may_have_homes(&service.spec, &service.spec.task) {
        return false;
    }
    let running = view.tasks_of_service(&service.id).filter(|task| view.is_up(task));
    let mut pairs = running
        .flat_map(|task| mounts::of_task(service, task))
        .filter_map(|mount| view.get::<Volume>(&mount.name)?.status.replication.pair.as_ref());
    pairs.any(|pair| replication::is_stalled(view, pair))
}

/// Returns a sentence for each volume of the stack whose two copies are not as asked.
pub(crate) fn unready_copies(view: &View, stack: &str, now: Timestamp) -> Vec<String> {
    let replicated =
        view.all::<Volume>().filter_map(|volume| Some((volume.name, replication::row(view, &volume, now)?)));
    let mut unready = Vec::from_iter(replicated.filter(|(_, row)| row.failing || row.valid_copies < 2));
    if !unready.is_empty() {
        let users = users(view);
        let is_of_stack = |user: &User| view.services_of(stack).any(|service| service.id == user.service_id);
        unready.retain(|(name, _)| users.get(*name).is_some_and(|users| users.iter().any(is_of_stack)));
    }
    unready
        .iter()
        .map(|(name, row)| format!("The copies of the volume {name} are not ready. {}", row.summary))
        .collect()
}

/// Lists each waiting task under those of its volumes that are not ready. If all are, they are the obstacle together.
fn add_waiting_tasks(view: &View, rows: &mut BTreeMap<String, VolumeRow>) {
    for service in view.services().filter(|service| mounts::may_have_homes(&service.spec, &service.spec.task)) {
        for (task, reason) in waiting_tasks(view, service) {
            let names = Vec::from_iter(mounts::of_task(service, task).into_iter().map(|mount| mount.name));
            let is_ready = |row: &VolumeRow| row.state == VolumeState::Ready;
            let are_all_ready = names.iter().filter_map(|name| rows.get(name)).all(is_ready);
            for name in &names {
                let Some(row) = rows.get_mut(name).filter(|row| are_all_ready || !is_ready(row)) else { continue };
                if row.waiting.is_empty() {
                    row.obstacle.clone_from(&reason);
                }
                if !row.waiting.contains(&task.slot_name()) {
                    row.waiting.push(task.slot_name());
                }
            }
        }
    }
}

/// Says which volumes a drain of `node` would move, and which would stay.
pub fn drain_preview(view: &View, node: &Node) -> DrainPreview {
    let host = hostname(view, &node.id);
    if !view.is_converted() {
        let note = "Its tasks move without their volumes, because the swarm still has hosts of an older release.";
        return DrainPreview { volumes: Vec::new(), notes: vec![note.to_owned()] };
    }
    let volumes = Vec::from_iter(plan_drain(view, &node.id).into_iter().map(|drained| {
        let (to, outcome) = match &drained.to {
            Ok(to) => (hostname(view, to), format!("moves to {}", hostname(view, to))),
            Err(reason) => (String::new(), format!("stays: {reason}")),
        };
        DrainedVolume { name: drained.name, bytes: drained.bytes, to, outcome }
    }));
    let mut notes = Vec::new();
    let pair_of = |name: &str| view.get::<Volume>(name)?.status.replication.pair.as_ref();
    for Stored { name, .. } in view.all::<Volume>() {
        if pair_of(name).is_some_and(|pair| pair.second_node() == Some(&node.id)) {
            notes.push(format!(
                "{host} has the second copy of {name}. Without it, one is valid until another has caught up."
            ));
        }
    }
    if volumes.is_empty() && notes.is_empty() {
        notes.push(format!("No volume has its home on {host}, so a drain moves no data."));
    }
    let moved = || volumes.iter().filter(|volume| !volume.to.is_empty());
    if moved().any(|volume| pair_of(&volume.name).is_some()) {
        notes.push(
            "The tasks of a replicated volume stop, and start on its second copy once that is in sync.".to_owned(),
        );
    }
    if moved().any(|volume| pair_of(&volume.name).is_none()) {
        notes.push(
            "A service keeps running while its volumes are copied, and stops while the last changes are copied. A \
             large file that keeps changing makes that stop longer."
                .to_owned(),
        );
    }
    DrainPreview { volumes, notes }
}
