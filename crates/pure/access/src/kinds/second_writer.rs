//! Refuses a change that would start a second server on the files of a volume's or a folder's only writer.

use std::time::Duration;

use skep_model::service::{Mode, Service, ServiceSpec, UpdateOrder};
use skep_model::storage::data_folder;
use skep_model::task::Mount;
use skep_model::volume::claims::ORDINAL;
use skep_model::volume::database;
use skep_model::volume::mounts::{REPLICAS_LABEL, follows_homes, has_several_slots};
use skep_model::volume::twins::{common_data, has_same_settings};
use skep_model::volume::writers::described;
use skep_store::View;

use super::changed_mounts::{is_guarded_folder, volume_name};
use super::volume_facts::{describe, home};
use crate::denied::{Denied, Result};
use crate::request::Request;

/// Docker's clients and kubectl create the services of one file in turn. Those that begin within this time are meant to
/// run together.
const ONE_DEPLOY: Duration = Duration::from_secs(30);

/// Refuses a new service that is a running one under another name. `is_replaced` says which services the same change
/// removes or rewrites.
pub(super) fn check_twin(
    request: &Request<'_>,
    spec: &ServiceSpec,
    is_replaced: impl Fn(&Service) -> bool,
) -> Result<()> {
    let keeps_running = |spec: &ServiceSpec| matches!(spec.mode, Mode::Replicated { replicas: 1.. });
    let has_data = spec.task.mounts().next().is_some() && follows_homes(spec);
    if !has_data || !keeps_running(spec) || may_share(spec) {
        return Ok(());
    }
    // Whatever their settings are, two database servers cannot share files.
    let is_database = database_mount(spec).is_some();
    for other in request.view.services() {
        let is_established = request.facts.now.since(other.meta.created_at) >= ONE_DEPLOY;
        // Several replicas show that the program can share its files.
        let is_only_writer = other.spec.mode == (Mode::Replicated { replicas: 1 });
        if !(is_established || is_database) || !is_only_writer || is_replaced(other) {
            continue;
        }
        let mut common = common_data(&spec.task, &other.spec.task);
        let Some(data) = common.find_map(|mount| guarded_data(request.view, spec, &other.spec, mount)) else {
            continue;
        };
        if is_database || has_same_settings(&spec.task, &other.spec.task) {
            let (name, other) = (&spec.name, &other.spec.name);
            return Err(Denied::BadRequest(format!(
                "{name} was not created, because it would be a second writer: the service {other} runs the same \
                 program on {data}. If it has a new name, remove {other} first, as `docker stack deploy --prune` \
                 does. {}",
                consent(spec)
            )));
        }
    }
    Ok(())
}

/// Refuses the order `start-first` for a database, unless the change replaces no task.
pub(super) fn check_order(old: Option<&ServiceSpec>, new: &ServiceSpec) -> Result<()> {
    let starts_first = new.update.iter().chain(&new.rollback).any(|config| config.order == UpdateOrder::StartFirst);
    let is_as_before =
        old.is_some_and(|old| (&old.task, old.update, old.rollback) == (&new.task, new.update, new.rollback));
    let is_open = starts_first && !is_as_before && !may_share(new);
    match database_mount(new) {
        Some(mount) if is_open => Err(Denied::BadRequest(format!(
            "with the order start-first, two database servers of {} would write to {} at once. Use stop-first for its \
             updates and rollbacks. {}",
            new.name,
            described(&mount.source),
            consent(new)
        ))),
        Some(_) | None => Ok(()),
    }
}

/// Refuses more replicas of a database with one volume or folder, for a stack or a workload. Those run on one node.
pub(super) fn check_replicas(old: Option<&ServiceSpec>, new: &ServiceSpec) -> Result<()> {
    let is_spread = new.task.placement.as_ref().is_some_and(|placement| placement.max_replicas == 1);
    // A claim has one copy, whatever the label says.
    let is_apart = new.workload.is_none() && new.labels.get(REPLICAS_LABEL).is_some_and(|value| value == "apart");
    let is_open = matches!(new.mode, Mode::Replicated { replicas: 2.. })
        && old.is_none_or(|old| old.mode != new.mode)
        && follows_homes(new)
        && !is_spread
        && !is_apart
        && !may_share(new);
    match database_mount(new) {
        Some(mount) if is_open && !mount.source.contains("{{") => Err(Denied::BadRequest(format!(
            "the replicas of {} would be several database servers on {}. Keep one replica, or give each a volume of \
             its own. {}",
            new.name,
            described(&mount.source),
            consent(new)
        ))),
        Some(_) | None => Ok(()),
    }
}

/// Whether the user says that two tasks can write to the same files. The label's other value, `apart`, does not.
fn may_share(spec: &ServiceSpec) -> bool {
    spec.labels.get(REPLICAS_LABEL).is_some_and(|value| value == "together")
}

fn database_mount(spec: &ServiceSpec) -> Option<&Mount> {
    spec.task.containers().flat_map(database::mounts).next()
}

/// Refuses further pods for a claim that one pod has had to itself. They would all run on its home. Docker's replicas
/// wait instead, which the leader decides.
pub(super) fn check_more_pods(view: &View, old: &ServiceSpec, new: &ServiceSpec) -> Result<()> {
    let is_scaled_up = old.mode == (Mode::Replicated { replicas: 1 }) && has_several_slots(new.mode);
    if !is_scaled_up || may_share(new) {
        return Ok(());
    }
    let written = new.task.mounts().filter(|mount| !mount.read_only && !mount.source.contains(ORDINAL));
    let mut claims = written.filter_map(|mount| new.task.claimed_volume(mount, None));
    match claims.find(|claim| home(view, claim).is_some()) {
        None => Ok(()),
        Some(claim) => Err(Denied::BadRequest(format!(
            "{} was not scaled, because a further pod would be a second writer of {}, which is not ReadWriteMany. A \
             StatefulSet's volumeClaimTemplates give each pod its own. {}",
            new.name,
            describe(view, &claim),
            consent(new)
        ))),
    }
}

/// Names the data behind a mount of both services, if they would reach the same files.
fn guarded_data(view: &View, new: &ServiceSpec, running: &ServiceSpec, mount: &Mount) -> Option<String> {
    if let Some(volume) = volume_name(mount) {
        return home(view, &volume).map(|_| describe(view, &volume));
    }
    // Members of a cluster are each pinned to a node, and have that node's folder.
    let has_same_nodes = new.task.constraints().eq(running.task.constraints());
    let folder =
        data_folder(mount).filter(|folder| has_same_nodes && is_guarded_folder(view, &running.name, folder))?;
    Some(format!("the host's folder {folder}"))
}

fn consent(spec: &ServiceSpec) -> String {
    let kind = if spec.workload.is_some() { "workload the annotation" } else { "service the label" };
    format!("If both can write safely, give the {kind} {REPLICAS_LABEL}=together")
}
