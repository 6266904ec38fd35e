//! Starts a backup run: gives a job to the node that holds each volume, and gives the job of saving the swarm's state
//! to a manager.

use std::collections::{BTreeMap, BTreeSet};

use skep_access::PlainCopy;
use skep_model::data::backup::policy::{CONSISTENCY_LABEL, DEFAULT_MAX_PAUSE, DUMP};
use skep_model::data::backup::{BackupHistory, Details, Job, MAX_VOLUMES_PER_RUN, Method, Part, SWARM_STATE, subject};
use skep_model::data::volume::Marker;
use skep_model::data::volume::claims::VolumeClaim;
use skep_model::data::volume::mounts::FOLDER_LABEL;
use skep_model::services::task::TaskState;
use skep_model::{NodeId, ServiceId, VolumeId};

use super::run::{GivenUp, Run, Scene, details};
use super::{progress, releases};
use crate::volumes::policies::{self, stack_of};

/// Names of volumes, by their stack.
type ByStack = BTreeMap<String, Vec<String>>;

/// Adds the scheduled volumes of the same stacks, so that a stack always has a common moment. Adds to each paused
/// volume the other paused volumes of its tasks: a database's files are of no use without its log.
pub(super) fn with_companions(scene: &Scene<'_>, names: &BTreeSet<String>) -> BTreeSet<String> {
    let stack = |name: &str| stack_of(scene.uses, scene.records.get(name)?);
    let stacks = BTreeSet::from_iter(names.iter().filter_map(|name| stack(name)));
    let scheduled = scene.histories.iter().filter(|(_, history)| history.schedule.is_some()).map(|(name, _)| name);
    // A volume that is out of reach fails by its own schedule.
    let at_hand = scheduled.filter(|name| scene.records.get(name).is_some_and(|volume| volume.is_at_hand(scene.view)));
    let of_stacks = at_hand.filter(|name| stack(name).is_some_and(|own| stacks.contains(&own)));
    let whole = BTreeSet::from_iter(of_stacks.chain(names).cloned());
    // Only the newer format can keep such snapshots from pushing out a volume's own.
    let names = if whole.len() <= MAX_VOLUMES_PER_RUN && scene.view.has_full_backups() { &whole } else { names };
    let members = BTreeSet::from_iter(names.iter().flat_map(|name| paused_group_members(scene, name)));
    members.into_iter().filter(|name| !is_off(scene, name)).chain(names.iter().cloned()).collect()
}

fn is_off(scene: &Scene<'_>, name: &str) -> bool {
    scene.protection(name).is_some_and(|policy| policy.off.is_some())
}

fn paused_group_members(scene: &Scene<'_>, name: &str) -> Vec<String> {
    let is_paused = |name: &str| {
        let has_home = scene.records.get(name).is_some_and(|volume| volume.home().is_some());
        has_home && matches!(policies::method(scene.uses, name), Method::Paused { .. })
    };
    let group = if is_paused(name) { scene.uses.group(scene.view, name).names } else { Default::default() };
    group.iter().filter(|other| *other != name && is_paused(other)).cloned().collect()
}

/// The swarm's state goes with the volumes, unless another run is saving it.
pub(super) fn begin(scene: &mut Scene<'_>, run: &mut Run, names: &BTreeSet<String>, is_saving_state: bool) {
    let wanted = wanted_by_stack(scene);
    for name in names.iter().filter(|name| *name != SWARM_STATE) {
        let part = match scene.plain.get(name) {
            Some(copy) => plain_part(scene, name, copy),
            None => volume_part(scene, run, name, names, &wanted),
        };
        add(scene, run, name, part);
    }
    if names.contains(SWARM_STATE) || (!run.status.parts.is_empty() && !is_saving_state) {
        let is_extra = run.spec.is_extra || run.spec.is_of_operator;
        let job = Job::SaveState { details: Details { is_extra, ..details(scene, SWARM_STATE) } };
        add_on_manager(scene, run, SWARM_STATE, job);
    }
}

pub(super) fn add_on_manager(scene: &mut Scene<'_>, run: &mut Run, name: &str, job: Job) {
    let manager = scene.manager().ok_or_else(|| format!("no manager is ready for {}", subject(name)));
    add(scene, run, name, manager.map(|node| Part { node, job, has_begun: false }));
}

pub(super) fn add(scene: &mut Scene<'_>, run: &mut Run, name: &str, part: Result<Part, String>) {
    match part {
        Ok(part) => drop(run.status.parts.insert(name.to_owned(), part)),
        Err(reason) => progress::fail(scene, run, name, &reason),
    }
}

/// Returns the node that has a volume's data now, its marker, and the folder of the host that it stands for.
pub(super) fn home_of(scene: &Scene<'_>, name: &str) -> Result<(NodeId, Marker, Option<String>), String> {
    let homeless = || format!("the volume {name} has no home");
    let volume = scene.records.get(name).ok_or_else(homeless)?;
    let (node, marker) = volume.home().ok_or_else(homeless)?;
    if let Some(reason) = volume.out_of_hand(scene.view) {
        return Err(reason);
    }
    match (scene.protection(name).and_then(|policy| policy.folder), volume.spec.labels.get(FOLDER_LABEL)) {
        (Some(folder), _) if !scene.view.has_full_backups() => {
            Err(format!("it stands for the folder {folder}, which needs a newer release of skep on all hosts"))
        }
        (None, Some(folder)) => Err(format!("it stands for the folder {folder}, to which no service writes")),
        (folder, _) => Ok((node.clone(), marker, folder)),
    }
}

/// The swarm does not know the writers of a volume without a home, so its host freezes whatever writes to it.
fn plain_part(scene: &Scene<'_>, name: &str, copy: &PlainCopy) -> Result<Part, String> {
    let node = scene.holder(name).ok_or_else(|| format!("{} is down", scene.view.node_name(&copy.node)))?;
    let job = Job::Save {
        marker: Marker::staged(VolumeId::from_bits(0)),
        is_plain: true,
        method: Method::Paused { max_pause: DEFAULT_MAX_PAUSE },
        details: Details { stack: copy.stack.clone(), ..details(scene, name) },
        commands: BTreeMap::new(),
        dump_bytes: None,
        had_files: false,
    };
    Ok(Part { node: node.clone(), job, has_begun: false })
}

fn volume_part(
    scene: &Scene<'_>,
    run: &Run,
    name: &str,
    of_run: &BTreeSet<String>,
    wanted: &ByStack,
) -> Result<Part, String> {
    let (node, marker, folder) = home_of(scene, name)?;
    let volume = scene.records.get(name);
    let stack = volume.and_then(|volume| stack_of(scene.uses, volume));
    let (is_named, is_new_format) = (run.spec.work.volumes().contains(name), scene.view.has_full_backups());
    let mut labels = volume.map(|volume| volume.spec.labels.clone()).unwrap_or_default();
    scene.protection(name).into_iter().for_each(|policy| policy.write_into(&mut labels));
    let is_extra = is_new_format && !run.spec.is_local && (run.spec.is_extra || !is_named);
    let mut details = Details {
        labels,
        stack_volumes: stack.as_ref().and_then(|stack| wanted.get(stack)).cloned().unwrap_or_default(),
        revision: stack.as_ref().and_then(|stack| scene.view.last_good(stack)).map_or(0, |good| good.number),
        release: releases::release_of(scene, name),
        stack,
        companions: paused_group_members(scene, name).into_iter().filter(|other| of_run.contains(other)).collect(),
        is_extra: is_extra || run.spec.is_of_operator,
        folder,
        excluded: scene.protection(name).map(|policy| policy.excluded).unwrap_or_default(),
        ..details(scene, name)
    };
    let is_compared = is_new_format && run.gives_up(scene, name) != Some(GivenUp::EarlierSize);
    let dump_bytes = scene.histories.get(name).and_then(BackupHistory::expected_dump_bytes).filter(|_| is_compared);
    let last_good = scene.histories.get(name).and_then(|history| history.last_good.as_ref());
    let had_files = is_compared && details.folder.is_some() && last_good.is_some_and(|last| last.files > 0);
    let commands = policies::commands(scene.view, scene.uses, name);
    let is_down =
        |service: &ServiceId| scene.view.tasks_of_service(service).all(|task| task.status.state != TaskState::Running);
    let is_for_others = is_extra || run.spec.is_local;
    let method = match policies::method(scene.uses, name) {
        // The deploy may be the one that mends the database.
        Method::Hook { ref service, .. } if is_for_others && is_down(service) => {
            Method::Paused { max_pause: DEFAULT_MAX_PAUSE }
        }
        // The output of the owner's own hook may not load, and a local snapshot is there only to be restored.
        Method::Hook { .. } if run.spec.is_local && !policies::is_own_dump(scene.uses, name) => {
            Method::Paused { max_pause: DEFAULT_MAX_PAUSE }
        }
        method => method,
    };
    // A restore must know which command loads the dump, also if the service has other labels by then.
    details.labels.remove(CONSISTENCY_LABEL);
    if matches!(method, Method::Hook { .. }) && policies::is_own_dump(scene.uses, name) {
        details.labels.insert(CONSISTENCY_LABEL.to_owned(), DUMP.to_owned());
    }
    let job = Job::Save { marker, is_plain: false, method, details, commands, dump_bytes, had_files };
    Ok(Part { node, job, has_begun: false })
}

/// The volumes that have a writer, a claim or a schedule, and that are not excluded from backups.
fn wanted_by_stack(scene: &Scene<'_>) -> ByStack {
    let is_wanted = |name: &str| {
        let is_used =
            scene.uses.mounts(name).any(|(_, mount)| mount.is_written) || scene.view.get::<VolumeClaim>(name).is_some();
        let is_scheduled = scene.histories.get(name).is_some_and(|history| history.schedule.is_some());
        is_scheduled || (is_used && !is_off(scene, name))
    };
    let mut wanted = ByStack::new();
    for volume in scene.records.iter().filter(|volume| is_wanted(&volume.name)) {
        if let Some(stack) = stack_of(scene.uses, volume) {
            wanted.entry(stack).or_default().push(volume.name.clone());
        }
    }
    wanted
}
