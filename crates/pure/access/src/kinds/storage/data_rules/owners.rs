//! Keeps one stack from writing to the volumes of another stack by accident.
//!
//! A volume belongs to the stack that declares it. Another stack may write to the volume only if that stack marks the
//! volume `external`, or if the user consents. Without this rule, a staging stack that is deployed from production's
//! Compose files would run its migrations on production's data.

use skep_model::STACK_LABEL;
use skep_model::data::volume::history::DataHistory;
use skep_model::data::volume::mounts::{FOLDER_LABEL, follows_homes, is_node_scoped};
use skep_model::data::volume::writers::Program;
use skep_model::data::volume::{Volume, database};
use skep_model::data::volume_owner::CONFINED_LABEL;
use skep_model::services::service::ServiceSpec;
use skep_model::services::storage::{data_folder, holds_data};
use skep_model::services::task::Mount;

use super::backing::volume_name;
use super::comparison::{Comparison, stack_of};
use super::findings::Findings;
use super::writers::{are_placed_apart, may_share};
use crate::kinds::storage::volume_facts::{describe, exists};

pub(super) fn check(swarm: &Comparison<'_>, spec: &ServiceSpec, findings: &mut Findings<'_>) {
    // A claim has its namespace in its name.
    let Some(stack) = stack_of(spec).filter(|_| spec.workload.is_none()) else { return };
    for mount in written(spec).filter(|mount| !was_written_by(swarm, stack, spec, mount)) {
        if let Some(volume) = volume_name(mount) {
            check_volume(swarm, (stack, spec), mount, &volume, findings);
        } else if let Some(folder) = data_folder(mount) {
            check_folder(swarm, (stack, spec), mount, &folder, findings);
        }
    }
}

/// The mounts whose name means the same data in every service.
fn written(spec: &ServiceSpec) -> impl Iterator<Item = &Mount> {
    let is_per_service =
        |mount: &Mount| [".Service.", ".Task.ID", ".Task.Name"].iter().any(|it| mount.source.contains(it));
    spec.task.mounts().filter(move |mount| !mount.read_only && holds_data(mount) && !is_per_service(mount))
}

fn is_same_data(one: &Mount, other: &Mount) -> bool {
    match volume_name(one) {
        Some(name) => volume_name(other) == Some(name),
        None => data_folder(one) == data_folder(other),
    }
}

/// The stack that a mount makes its volume for. The mount of an `external` volume names none.
fn declared_by(mount: &Mount) -> Option<&str> {
    mount.volume.as_ref()?.labels.get(STACK_LABEL).map(String::as_str)
}

/// Data that the stack shares already stays shared, also through `skep down`.
fn was_written_by(swarm: &Comparison<'_>, stack: &str, spec: &ServiceSpec, mount: &Mount) -> bool {
    let own = swarm.before().filter(|other| stack_of(other) == Some(stack));
    let recorded = swarm.view.get::<DataHistory>(&spec.name).into_iter().flat_map(|history| &history.spec.mounts);
    recorded.chain(own.flat_map(written)).any(|earlier| is_same_data(mount, earlier))
        || recorded_owners(swarm, mount).any(|owner| owner == stack)
}

/// The stacks whose tasks have had the volume as their own. Its labels would not do, since a copy keeps them.
fn recorded_owners<'a>(swarm: &Comparison<'a>, mount: &'a Mount) -> impl Iterator<Item = &'a str> + use<'a> {
    let recorded = swarm.view.all::<DataHistory>().flat_map(|history| &history.spec.mounts);
    recorded.filter(move |earlier| earlier.source == mount.source).filter_map(declared_by)
}

fn check_volume(
    swarm: &Comparison<'_>,
    (stack, spec): (&str, &ServiceSpec),
    mount: &Mount,
    volume: &str,
    findings: &mut Findings<'_>,
) {
    // The host refuses such a mount, and an operator learns nothing about other stacks here.
    if mount.volume.as_ref().is_some_and(|options| options.labels.contains_key(CONFINED_LABEL)) {
        return;
    }
    let mounts = swarm.before().flat_map(written).filter(|other| is_same_data(mount, other));
    let of_removed = recorded_owners(swarm, mount).filter(|_| exists(swarm.view, volume));
    let Some(owner) = mounts.filter_map(declared_by).chain(of_removed).find(|owner| *owner != stack) else { return };
    let (name, data) = (&spec.name, describe(swarm.view, volume));
    let is_meant = declared_by(mount).is_none() || may_share(spec);
    match findings.missing_consent(spec, volume).filter(|_| !is_meant) {
        None => findings.effects.push(format!("{name} writes to {data}, which belongs to the stack {owner}.")),
        Some(consent) => findings.refusals.push(format!(
            "{}, because {name} would write to {data}, which belongs to the stack {owner}.\nFor data of its own, give \
             the volume another `name`, or check the env file that sets it.\nTo share it, declare it with `external: \
             true`, or {consent}",
            findings.outcome(spec)
        )),
    }
}

/// A folder has no owner, and different programs often share one. The same service of another stack is a second
/// deploy of one project. A database server shares its folder with no stack, not even with a removed one.
fn check_folder(
    swarm: &Comparison<'_>,
    (stack, spec): (&str, &ServiceSpec),
    mount: &Mount,
    folder: &str,
    findings: &mut Findings<'_>,
) {
    let image = |spec: &ServiceSpec| Program::new(&spec.task.container.image, &[], &[]).image;
    let is_per_node = !follows_homes(spec) || mount.volume.as_ref().is_some_and(|it| is_node_scoped(&it.labels));
    let owner = swarm.after().filter(|_| !is_per_node && !may_share(spec)).find_map(|other| {
        let owner = stack_of(other).filter(|owner| *owner != stack && other.short_name() == spec.short_name())?;
        let has_folder = written(other).any(|theirs| theirs.target == mount.target && is_same_data(mount, theirs));
        (has_folder && image(other) == image(spec) && !are_placed_apart(spec, other)).then_some(owner)
    });
    let of_database = || {
        spec.task
            .containers()
            .flat_map(database::mounts)
            .find(|own| *own == mount && !is_per_node && !may_share(spec))?;
        let homed = swarm.view.all::<Volume>().filter(|volume| volume.status.home.node().is_some());
        let labels = homed.map(|volume| &volume.spec.labels);
        let of_folder = labels.filter(|labels| labels.get(FOLDER_LABEL).is_some_and(|path| path == folder));
        let owners = Vec::from_iter(of_folder.filter_map(|labels| labels.get(STACK_LABEL)));
        let owner = owners.first().filter(|_| owners.iter().all(|owner| *owner != stack))?;
        Some(format!("which has the data of the stack {owner}"))
    };
    let whose = owner.map(|owner| format!("as the same service of the stack {owner} does")).or_else(of_database);
    let (Some(whose), name) = (whose, &spec.name) else { return };
    let fact = format!("the host's folder {folder}, {whose}");
    match findings.missing_consent(spec, folder) {
        None => findings.effects.push(format!("{name} writes to {fact}.")),
        Some(consent) => findings.refusals.push(format!(
            "{}, because {name} would write to {fact}.\nFor data of its own, give it another folder, or check the env \
             file that sets it.\nTo share it, {consent}",
            findings.outcome(spec)
        )),
    }
}
