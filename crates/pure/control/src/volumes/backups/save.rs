//! Begins a backup: gives each volume's home its job, and a manager that of the swarm's state.

use std::collections::{BTreeMap, BTreeSet};

use skep_model::backup::policy::DEFAULT_MAX_PAUSE;
use skep_model::backup::{Details, Job, Method, Part, SWARM_STATE};

use super::progress;
use super::run::{Run, Scene};
use crate::volumes::policies::{self, stack_of};

/// Names of volumes, by their stack.
type ByStack = BTreeMap<String, Vec<String>>;

/// Adds to each paused volume the other paused volumes of its tasks. A database's files are of no use without its log.
pub(super) fn with_group_members(scene: &Scene<'_>, names: &BTreeSet<String>) -> BTreeSet<String> {
    let is_off = |name: &str| policies::for_backups(scene.uses, name).is_some_and(|(policy, _)| policy.is_off);
    let companions = names.iter().flat_map(|name| paused_group_members(scene, name));
    companions.filter(|name| !is_off(name)).chain(names.iter().cloned()).collect()
}

fn paused_group_members(scene: &Scene<'_>, name: &str) -> Vec<String> {
    let is_paused = |name: &str| {
        let has_home = scene.records.get(name).is_some_and(|volume| volume.home().is_some());
        has_home && matches!(method(scene, name), Method::Paused { .. })
    };
    let group = if is_paused(name) { scene.uses.group(scene.view, name).names } else { Default::default() };
    group.iter().filter(|other| *other != name && is_paused(other)).cloned().collect()
}

fn method(scene: &Scene<'_>, name: &str) -> Method {
    let unlabelled = Method::Paused { max_pause: DEFAULT_MAX_PAUSE };
    policies::for_backups(scene.uses, name).map_or(unlabelled, |(_, method)| method)
}

/// The swarm's state goes with the volumes, unless another run is saving it.
pub(super) fn begin(scene: &mut Scene<'_>, run: &mut Run, names: &BTreeSet<String>, is_saving_state: bool) {
    let wanted = wanted_by_stack(scene);
    for name in names.iter().filter(|name| *name != SWARM_STATE) {
        let part = volume_part(scene, name, names, &wanted);
        add(scene, run, name, part);
    }
    if names.contains(SWARM_STATE) || (!run.status.parts.is_empty() && !is_saving_state) {
        let job = Job::SaveState { details: Details { swarm: scene.swarm_id(), ..Details::default() } };
        let manager = scene.manager().ok_or_else(|| "no manager is ready to save the swarm's state".to_owned());
        add(scene, run, SWARM_STATE, manager.map(|node| Part { node, job, has_begun: false }));
    }
}

fn add(scene: &mut Scene<'_>, run: &mut Run, name: &str, part: Result<Part, String>) {
    match part {
        Ok(part) => drop(run.status.parts.insert(name.to_owned(), part)),
        Err(reason) => progress::fail(scene, run, name, &reason),
    }
}

fn volume_part(scene: &Scene<'_>, name: &str, of_run: &BTreeSet<String>, wanted: &ByStack) -> Result<Part, String> {
    let homeless = || format!("the volume {name} has no home");
    let volume = scene.records.get(name).ok_or_else(homeless)?;
    let (node, marker) = volume.home().ok_or_else(homeless)?;
    if let Some(reason) = volume.out_of_hand(scene.view) {
        return Err(reason);
    }
    let stack = stack_of(scene.uses, volume);
    let details = Details {
        swarm: scene.swarm_id(),
        labels: volume.spec.labels.clone(),
        stack_volumes: stack.as_ref().and_then(|stack| wanted.get(stack)).cloned().unwrap_or_default(),
        revision: stack.as_ref().and_then(|stack| scene.view.last_good(stack)).map_or(0, |good| good.number),
        stack,
        companions: paused_group_members(scene, name).into_iter().filter(|other| of_run.contains(other)).collect(),
    };
    let commands = policies::commands(scene.view, scene.uses, name);
    let job = Job::Save { marker, method: method(scene, name), details, commands };
    Ok(Part { node: node.clone(), job, has_begun: false })
}

/// The volumes that a service writes to, and that no label excludes from backups.
fn wanted_by_stack(scene: &Scene<'_>) -> ByStack {
    let is_wanted = |name: &str| policies::for_backups(scene.uses, name).is_some_and(|(policy, _)| !policy.is_off);
    let mut wanted = ByStack::new();
    for volume in scene.records.iter().filter(|volume| is_wanted(&volume.name)) {
        if let Some(stack) = stack_of(scene.uses, volume) {
            wanted.entry(stack).or_default().push(volume.name.clone());
        }
    }
    wanted
}
