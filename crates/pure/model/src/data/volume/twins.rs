//! Tells whether two services are the same server under two names, as happens when a service is renamed in its Compose
//! file (ADR 0022).
//!
//! Different programs may share data, such as an application and its worker. But two services that run the same program
//! on the same data are in effect two replicas of one service.

use super::database;
use super::writers::Program;
use crate::services::storage::holds_data;
use crate::services::task::{ContainerSpec, Mount, MountKind, TaskSpec};

/// The mounts of `one` to which `other` writes too, at the same path and with the same program. The image's version
/// may differ.
pub fn common_data<'a>(one: &'a TaskSpec, other: &'a TaskSpec) -> impl Iterator<Item = &'a Mount> {
    let pairs = one.containers().flat_map(|own| other.containers().map(move |twin| (own, twin)));
    pairs.flat_map(|(own, twin)| {
        let is_common = move |mount: &&Mount| twin.mounts.iter().any(|theirs| is_same_data(mount, theirs));
        own.mounts.iter().filter(is_common).filter(move |_| has_same_program(own, twin))
    })
}

/// Whether nothing in their settings gives the two different work, such as a variable that makes one a worker.
pub fn has_same_settings(one: &TaskSpec, other: &TaskSpec) -> bool {
    let settings = |spec: &TaskSpec| {
        let mut variables = Vec::from_iter(spec.containers().flat_map(|container| container.env.clone()));
        variables.sort();
        let setups = spec.setup().into_iter().flat_map(|setup| &setup.containers);
        let of_pod = Vec::from_iter(setups.map(|setup| (setup.imports.clone(), setup.variables.clone())));
        let configs = Vec::from_iter(spec.containers().flat_map(|container| container.configs.clone()));
        let binds = spec.mounts().filter(|mount| mount.kind == MountKind::Bind);
        (variables, of_pod, configs, Vec::from_iter(binds.map(|mount| mount.source.clone())))
    };
    settings(one) == settings(other)
}

fn has_same_program(one: &ContainerSpec, other: &ContainerSpec) -> bool {
    let image = |container: &ContainerSpec| Program::new(&container.image, &[], &[]).image;
    let is_database = |container| database::mounts(container).next().is_some();
    let has_same_command = one.command == other.command && one.args == other.args;
    image(one) == image(other) && (has_same_command || (is_database(one) && is_database(other)))
}

fn is_same_data(one: &Mount, other: &Mount) -> bool {
    let part = |mount: &Mount| mount.volume.as_ref().map(|volume| volume.subpath.clone()).unwrap_or_default();
    let is_written = |mount: &Mount| !mount.read_only && holds_data(mount);
    // A template with the service's name or id gives each its own.
    let is_per_service = one.source.is_empty() || one.source.contains(".Service.");
    one.source == other.source
        && one.target == other.target
        && !is_per_service
        && is_written(one)
        && is_written(other)
        && part(one) == part(other)
}
