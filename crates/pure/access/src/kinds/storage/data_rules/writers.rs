//! Refuses a request that would make two servers write to the same files, such as two databases on one volume.

use std::time::Duration;

use skep_model::data::volume::claims::ORDINAL;
use skep_model::data::volume::database;
use skep_model::data::volume::mounts::{REPLICAS_LABEL, follows_homes, has_several_slots};
use skep_model::data::volume::twins::{common_data, has_same_settings};
use skep_model::data::volume::writers::described;
use skep_model::services::service::{Mode, ServiceSpec, UpdateOrder};
use skep_model::services::storage::data_folder;
use skep_model::services::task::Mount;
use skep_store::View;

use super::backing::{Backing, backing, is_guarded_folder, volume_name, with_plain_mounts};
use super::comparison::{Comparison, stack_of};
use super::findings::Findings;
use crate::kinds::storage::volume_facts::{describe, home};
use crate::request::Request;

/// Docker's clients and kubectl send the services of one file in turn, within this time.
const ONE_DEPLOY: Duration = Duration::from_secs(30);

pub(super) fn check(request: &Request<'_>, swarm: &Comparison<'_>, spec: &ServiceSpec, findings: &mut Findings<'_>) {
    if may_share(spec) || spec.task.mounts().next().is_none() {
        return;
    }
    let old = swarm.earlier(spec);
    let reason = overlap_in_updates(old, spec)
        .or_else(|| further_database_server(swarm, spec))
        .or_else(|| further_pod(swarm.view, old?, spec))
        .or_else(|| twin_left_behind(request, swarm, old, spec));
    let kind = if spec.workload.is_some() { "workload the annotation" } else { "service the label" };
    let consent = format!("If both can write safely, give the {kind} {REPLICAS_LABEL}=together");
    findings.refusals.extend(reason.map(|reason| format!("{reason}. {consent}")));
}

/// Whether the user says that two tasks can write to the same files. The label's other value, `apart`, does not.
pub(super) fn may_share(spec: &ServiceSpec) -> bool {
    spec.labels.get(REPLICAS_LABEL).is_some_and(|value| value == "together")
}

/// Whether both have constraints, and not the same. The members of a cluster use one path on several nodes.
pub(super) fn are_placed_apart(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    let is_placed = |spec: &ServiceSpec| spec.task.constraints().next().is_some();
    is_placed(one) && is_placed(other) && one.task.constraints().ne(other.task.constraints())
}

/// With the order `start-first`, each write that replaces a database's task runs two servers.
fn overlap_in_updates(old: Option<&ServiceSpec>, new: &ServiceSpec) -> Option<String> {
    let starts_first = new.update.iter().chain(&new.rollback).any(|config| config.order == UpdateOrder::StartFirst);
    let is_as_before =
        old.is_some_and(|old| (&old.task, old.update, old.rollback) == (&new.task, new.update, new.rollback));
    let mount = new.task.containers().flat_map(database::mounts).next().filter(|_| starts_first && !is_as_before)?;
    Some(format!(
        "with the order start-first, two database servers of {} would write to {} at once. Use stop-first for its \
         updates and rollbacks",
        new.name,
        described(&mount.source)
    ))
}

/// The files of a service's database servers.
struct Database {
    place: Backing,
    /// Number of the service's servers on these files.
    servers: u64,
    /// False if the spec does not show which of the mounts has the database.
    is_certain: bool,
}

fn databases(view: &View, spec: &ServiceSpec) -> Vec<Database> {
    let Mode::Replicated { replicas: replicas @ 1.. } = spec.mode else { return Vec::new() };
    if !follows_homes(spec) || !spec.task.containers().any(database::is_server) {
        return Vec::new();
    }
    let is_spread = spec.task.placement.as_ref().is_some_and(|placement| placement.max_replicas == 1);
    // A claim has one copy, whatever the label says.
    let is_apart = spec.workload.is_none() && spec.labels.get(REPLICAS_LABEL).is_some_and(|value| value == "apart");
    let task = with_plain_mounts(view, &spec.task);
    let mut found = Vec::new();
    // A pod's sources as they were sent show which of them each replica has for itself.
    for (container, as_sent) in task.containers().zip(spec.task.containers()) {
        let known = database::data_folder(container).filter(|folder| backing(container, folder).0.is_lasting());
        let is_certain = known.is_some();
        let paths =
            known.map_or_else(|| database::mounts(container).map(|it| it.target.clone()).collect(), |it| vec![it]);
        for (place, mount) in paths.iter().map(|path| backing(container, path)) {
            let Some(mount) = mount.filter(|mount| place.is_lasting() && !mount.read_only) else { continue };
            let has_template = as_sent.mounts.iter().any(|own| own.target == mount.target && own.source.contains("{{"));
            let servers = if is_spread || is_apart || has_template { 1 } else { replicas };
            found.extend((!place.name().contains("{{")).then_some(Database { place, servers, is_certain }));
        }
    }
    found
}

/// Returns the services with a database server on the files of `own`, each with the number of its servers.
fn servers_on<'a>(
    view: &View,
    specs: impl Iterator<Item = &'a ServiceSpec>,
    (spec, own): (&ServiceSpec, &Database),
) -> Vec<(&'a str, u64)> {
    let has_home = matches!(&own.place, Backing::Volume { name, .. } if home(view, name).is_some());
    let on_same_files = |other: &'a ServiceSpec| {
        let found = databases(view, other).into_iter().find(|found| found.place == own.place)?;
        let has_data = has_home || is_guarded_folder(view, &other.name, own.place.name());
        let is_same =
            (has_home || !are_placed_apart(spec, other)) && (has_data || (own.is_certain && found.is_certain));
        (other.name == spec.name || is_same).then_some((other.name.as_str(), found.servers))
    };
    specs.filter_map(on_same_files).collect()
}

fn further_database_server(swarm: &Comparison<'_>, spec: &ServiceSpec) -> Option<String> {
    let (view, name) = (swarm.view, &spec.name);
    databases(view, spec).iter().find_map(|own| {
        let [before, after] =
            [servers_on(view, swarm.before(), (spec, own)), servers_on(view, swarm.after(), (spec, own))];
        let total = |servers: &[(&str, u64)]| servers.iter().fold(0u64, |sum, (_, count)| sum.saturating_add(*count));
        let was_there = before.iter().any(|(other, _)| other == name);
        if total(&after) == 1 || (was_there && total(&after) <= total(&before)) {
            return None;
        }
        let data = own.place.described(view);
        Some(match after.iter().find(|(other, _)| other != name) {
            Some((other, _)) => {
                let is_of_other_stack = swarm.after().any(|it| it.name == *other && stack_of(it) != stack_of(spec));
                let advice = if is_of_other_stack {
                    ", or check the env file that names it".to_owned()
                } else {
                    format!(". If this is its new name, remove {other} first, as `docker stack deploy --prune` does")
                };
                format!(
                    "{name} would be a second writer: the service {other} has a database server on {data}. Give each \
                     its own volume{advice}"
                )
            }
            None => format!(
                "the replicas of {name} would be several database servers on {data}. Keep one replica, or give each a \
                 volume of its own"
            ),
        })
    })
}

/// Further pods for a claim that one pod has had to itself would all run on its home. Docker's replicas wait instead,
/// which the leader decides.
fn further_pod(view: &View, old: &ServiceSpec, new: &ServiceSpec) -> Option<String> {
    let is_scaled_up = old.mode == (Mode::Replicated { replicas: 1 }) && has_several_slots(new.mode);
    let written = new.task.mounts().filter(|mount| is_scaled_up && !mount.read_only && !mount.source.contains(ORDINAL));
    let mut claims = written.filter_map(|mount| new.task.claimed_volume(mount, None));
    let claim = claims.find(|claim| home(view, claim).is_some())?;
    Some(format!(
        "{} was not scaled, because a further pod would be a second writer of {}, which is not ReadWriteMany. A \
         StatefulSet's volumeClaimTemplates give each pod its own",
        new.name,
        describe(view, &claim)
    ))
}

/// The services of one file may share data. But after a rename, a client that removes nothing leaves the old service
/// running beside the new one. This guess only refuses: what it lets pass needs no consent.
fn twin_left_behind(
    request: &Request<'_>,
    swarm: &Comparison<'_>,
    old: Option<&ServiceSpec>,
    spec: &ServiceSpec,
) -> Option<String> {
    let view = swarm.view;
    let is_added = |mount: &&Mount| old.is_none_or(|old| old.task.mounts().all(|it| it.source != mount.source));
    let runs = follows_homes(spec) && matches!(spec.mode, Mode::Replicated { replicas: 1.. });
    spec.task.mounts().find(is_added).filter(|_| runs)?;
    let is_of_same_file = |other: &ServiceSpec| {
        view.service_named(&other.name).is_none_or(|it| request.facts.now.since(it.meta.created_at) < ONE_DEPLOY)
    };
    // Several replicas show that the program can share its files.
    let mut others = swarm.untouched().filter(|other| other.mode == Mode::Replicated { replicas: 1 });
    others.find_map(|other| {
        let mut added = common_data(&spec.task, &other.task).filter(is_added);
        let data = added.find_map(|mount| guarded_data(view, spec, other, mount))?;
        (has_same_settings(&spec.task, &other.task) && !is_of_same_file(other)).then(|| {
            format!(
                "{} would be a second writer: the service {1} runs the same program on {data}. If it has a new name, \
                 remove {1} first, as `docker stack deploy --prune` does",
                spec.name, other.name
            )
        })
    })
}

/// Names the data behind a mount of both services, if they would reach the same files.
fn guarded_data(view: &View, new: &ServiceSpec, running: &ServiceSpec, mount: &Mount) -> Option<String> {
    if let Some(volume) = volume_name(mount) {
        return home(view, &volume).map(|_| describe(view, &volume));
    }
    let folder = data_folder(mount).filter(|_| !are_placed_apart(new, running))?;
    is_guarded_folder(view, &running.name, &folder).then(|| format!("the host's folder {folder}"))
}
