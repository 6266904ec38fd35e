//! Admits a one-off run (`skep run`): a copy of a service that runs another command, on the node that has the service's
//! data (ADR 0050).
//!
//! The run has the service's privileges, because whoever may start it may also open a shell in the service's tasks. An
//! operator (a user who is limited to some stacks) must not gain a further privilege through the run's command or
//! variables.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use skep_model::containers::container::HealthConfig;
use skep_model::data::volume::mounts::{self, FOLDERS_LABEL, SCOPE_LABEL};
use skep_model::data::volume::{database, twins};
use skep_model::deploys::stack::Content;
use skep_model::deploys::stack::chores::{OneOffRun, RunRequest};
use skep_model::deploys::validate::STOP_AFTER_LABEL;
use skep_model::nodes::node::Availability;
use skep_model::resource::{Owner, Resource};
use skep_model::services::service::{Mode, Service, ServiceSpec};
use skep_model::services::storage::{FAILOVER_DELAY_LABEL, holds_data, host_path, is_within};
use skep_model::services::task::{
    ContainerSpec, LogDriver, Mount, MountKind, Placement, RestartCondition, RestartPolicy, Task,
};
use skep_model::services::template::{SlotContext, expand};
use skep_model::{STACK_LABEL, ServiceId};
use skep_store::{Change, ObjectKey, View};

use super::chores;
use super::present::{Present, conflict};
use super::selection::full_names;
use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::kinds::storage::volume_facts::home;
use crate::privilege::asks_for_plain_volume;
use crate::request::Request;

/// Limit of a stack's runs at one time.
const MAX_RUNS: usize = 50;
/// Beside its stack, a run keeps the rules for its data. A writer without `stop-after` would prevent a failover.
const KEPT_LABELS: [&str; 5] = [STACK_LABEL, SCOPE_LABEL, FOLDERS_LABEL, STOP_AFTER_LABEL, FAILOVER_DELAY_LABEL];

/// The reply has the id and the name of the run's service.
pub(crate) fn create(request: &Request<'_>, stack: &str, requested: &RunRequest) -> Result<Admitted> {
    let present = chores::open(request, stack)?;
    let content = present.found();
    let source = present.live[full_name(stack, &content, requested)?.as_str()];
    of_service(request, &present, &content, source, requested)
}

/// Finds the service that a run copies.
pub(super) fn full_name(stack: &str, content: &Content, requested: &RunRequest) -> Result<String> {
    full_names(stack, content, std::slice::from_ref(&requested.service))?
        .pop_first()
        .ok_or_else(|| Denied::no_stack(stack))
}

/// `source` is one of the services in `content`. It need not be deployed.
pub(super) fn of_service(
    request: &Request<'_>,
    present: &Present<'_>,
    content: &Content,
    source: &Service,
    requested: &RunRequest,
) -> Result<Admitted> {
    let (view, stack) = (request.view, present.name);
    if view.services_and_runs_of(stack).count() - present.live.len() >= MAX_RUNS {
        return Err(Denied::BadRequest(format!("{stack} has {MAX_RUNS} one-off runs already: see `skep ps`")));
    }
    let neighbour = neighbour(view, source);
    let slot = neighbour.and_then(|task| task.slot).unwrap_or(u64::from(!source.spec.mode.is_job()));
    let id = ServiceId::from_bits(request.facts.id);

    let member = source.spec.task.member(&requested.service).filter(|_| source.spec.short_name() != requested.service);
    let mut spec = member.map_or_else(|| source.spec.clone(), |member| source.spec.with_only(member));
    if source.spec.mode.is_job() && present.live_spec(&source.spec.name) == Some(&source.spec) {
        super::keys::renew_job(present, &mut spec);
    }
    let unchanged = spec.clone();
    set_command(&mut spec.task.container, requested)?;
    let is_deployed = present.live.contains_key(source.spec.name.as_str());
    let has_own_command = requested.entrypoint.is_some() || !requested.command.is_empty();
    for other in view.services().filter(|other| other.id == source.id || !is_deployed) {
        // A service's new version is the same server, whatever its image and flags.
        let is_same_server = other.id == source.id && member.is_none() && !has_own_command;
        check_second_server(view, other, if is_same_server { &other.spec } else { &spec })?;
    }
    let name = name_of_run(request, present, source, &id, requested)?;
    let as_run = |spec: ServiceSpec| -> Result<ServiceSpec> {
        let mut spec = without_identity(spec, name.clone());
        place(view, source, neighbour, slot, &mut spec)?;
        if !requested.detach {
            // The output may be a dump, and every role reads logs.
            spec.task.log_driver = Some(LogDriver { name: "none".to_owned(), options: Default::default() });
        }
        Ok(spec)
    };
    let (spec, unchanged) = (as_run(spec)?, as_run(unchanged)?);
    request.authorize(|operator| operator.may_run(&spec, Some(&unchanged)))?;
    skep_model::deploys::validate::service(&spec)?;

    let mut needed = content.with_dependencies([source.spec.name.clone()].into());
    needed.remove(&source.spec.name);
    let needed =
        needed.iter().filter(|_| !requested.no_deps).filter_map(|name| present.live.get(name.as_str()).copied());
    let stopped = Vec::from_iter(needed.filter(|service| view.is_stopped(&service.id)));
    let mut gates = chores::lasting_gates(content, &source.spec.name);
    let has_stop = |name: &str| present.live.get(name).is_some_and(|other| view.service_stop(&other.id).is_some());
    gates.retain(|gate| !requested.no_deps && has_stop(&gate.service));
    let run = OneOffRun { slot, gates, may_start: requested.detach, is_detached: requested.detach, renewals: 0 };

    let mut changes = chores::start(view, content, &stopped);
    changes.push(Change::CreateService(Box::new(Service::new(id.clone(), spec))));
    changes.push(view.put(Resource::new(id.as_str(), run).owned_by(Some(Owner::Service(id.clone())))));
    let mut admitted = request.admit_as("service.run", &source.spec.name, changes).creating(&id);
    admitted.reply.services.push(name);
    let warnings = stopped.iter().map(|service| format!("{} was stopped, and starts", service.spec.short_name()));
    Ok(request.owning(is_deployed.then(|| ObjectKey::Service(source.id.clone())), admitted.warning(warnings)))
}

fn name_of_run(
    request: &Request<'_>,
    present: &Present<'_>,
    source: &Service,
    id: &ServiceId,
    requested: &RunRequest,
) -> Result<String> {
    if requested.name.is_empty() {
        return Ok(format!("{:.50}-run-{:.6}", source.spec.name, id.as_str()));
    }
    let name = format!("{}_{}", present.name, requested.name);
    request.authorize(|operator| operator.may_name(&name))?;
    let revisions = present.coming.into_iter().chain(present.good);
    let planned = revisions.flat_map(|revision| revision.content.services.keys());
    let mut taken = present.view.services().map(|service| &service.spec.name).chain(planned);
    if taken.any(|other| other.eq_ignore_ascii_case(&name)) {
        return Err(conflict(format!(
            "the name {} is taken by a service, or by a run of the last minute: choose another one",
            requested.name
        )));
    }
    Ok(name)
}

/// Extends the run's lease, and with `starts` lets its command begin.
pub(crate) fn renew(request: &Request<'_>, reference: &str, starts: bool) -> Result<Admitted> {
    let service = request.view.find_service(reference)?;
    request.authorize(|operator| operator.owns(&service.spec.labels))?;
    let no_run = || Denied::BadRequest(format!("the service {} is no one-off run", service.spec.name));
    let stored = request.view.one_off_run(&service.id).ok_or_else(no_run)?;
    let run = OneOffRun {
        may_start: stored.spec.may_start || starts,
        renewals: stored.spec.renewals.wrapping_add(1),
        ..stored.spec.clone()
    };
    let resource =
        Resource::with_status(stored.name, run, *stored.status).owned_by(Some(Owner::Service(service.id.clone())));
    Ok(Admitted { audit: Vec::new(), ..request.admit(vec![request.view.put(resource)]) })
}

/// Returns the service's first task, or else its last. That node has the image, and the data that has no home.
fn neighbour<'a>(view: &'a View, source: &Service) -> Option<&'a Task> {
    let placed = view.tasks_of_service(&source.id).filter(|task| task.has_run());
    placed.min_by_key(|task| (!task.is_live(), task.slot, Reverse(task.meta.created_at))).map(|task| &**task)
}

fn set_command(container: &mut ContainerSpec, requested: &RunRequest) -> Result<()> {
    let extras = container.extras.get_or_insert_default();
    extras.is_attached = !requested.detach;
    if requested.entrypoint.is_some() {
        let unclosed = || Denied::BadRequest("the entrypoint has a quote that is not closed".to_owned());
        container.command = requested.entrypoint_words().ok_or_else(unclosed)?;
        extras.no_entrypoint = container.command.is_empty();
    }
    if requested.entrypoint.is_some() || !requested.command.is_empty() {
        container.args.clone_from(&requested.command);
    }
    set_variables(&mut container.env, &requested.env);
    for (own, given) in [(&mut container.user, &requested.user), (&mut container.dir, &requested.working_dir)] {
        if !given.is_empty() {
            own.clone_from(given);
        }
    }
    (container.tty, container.open_stdin) = (requested.tty, requested.stdin);
    Ok(())
}

/// The last value of each name counts.
fn set_variables(env: &mut Vec<String>, given: &[String]) {
    let mut names = BTreeSet::new();
    let latest = Vec::from_iter(given.iter().rev().filter(|line| names.insert(line.split('=').next())));
    env.retain(|line| !names.contains(&line.split('=').next()));
    // A service's variables are templates, and a user's text is none.
    env.extend(latest.into_iter().rev().map(|line| line.replace("{{", r#"{{"{{"}}"#)));
}

/// `skep run db`, without a command, would start the server a second time on the same files.
fn check_second_server(view: &View, source: &Service, run: &ServiceSpec) -> Result<()> {
    let is_only_writer = source.spec.mode == (Mode::Replicated { replicas: 1 }) && !view.is_scheduled(&source.spec);
    // A stopped service can be started at any time.
    let runs =
        view.service_stop(&source.id).is_some() || view.tasks_of_service(&source.id).any(|task| task.may_be_running());
    let is_exclusive = (is_only_writer && runs) || database::is_server(&run.task.container);
    let (mut task, live) = (run.task.clone(), &source.spec.task.container);
    // A built image is named after its service, and a database has images of several makers.
    let has_same_digest = task.container.image.split_once('@').is_some_and(|(_, digest)| live.image.ends_with(digest));
    if has_same_digest || (database::is_server(&task.container) && database::is_server(live)) {
        task.container.image.clone_from(&live.image);
    }
    let Some(mount) = twins::common_data(&task, &source.spec.task).next().filter(|_| is_exclusive) else {
        return Ok(());
    };
    let (owner, name) = (source.spec.short_name(), run.short_name());
    Err(Denied::BadRequest(format!(
        "this would be a second server on the data of {owner} in {}: name another command, as in `skep run {name} sh`",
        mount.target
    )))
}

/// Leaves out what makes the service's tasks known and kept: ports, aliases, labels, checks, restarts and sidecars.
fn without_identity(ServiceSpec { mut labels, mut task, mut networks, .. }: ServiceSpec, name: String) -> ServiceSpec {
    labels.retain(|key, _| KEPT_LABELS.contains(&key.as_str()));
    for attachment in task.networks.iter_mut().chain(&mut networks) {
        (attachment.aliases, attachment.address) = Default::default();
    }
    task.pod = None;
    task.restart = Some(RestartPolicy { condition: RestartCondition::None, ..RestartPolicy::default() });
    task.resources.iter_mut().for_each(|resources| resources.reservations = Default::default());
    let container = &mut task.container;
    container.labels.retain(|key, _| key == STACK_LABEL);
    container.healthcheck = Some(HealthConfig { test: vec!["NONE".to_owned()], ..HealthConfig::default() });
    let extras = container.extras.get_or_insert_default();
    (extras.container_name, extras.mac_address, extras.patient_start, extras.resolves_own_names) = Default::default();
    let mode = Mode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
    ServiceSpec { name, labels, mode, task, networks, ..ServiceSpec::default() }
}

/// Gives the run the volumes of one slot. It follows their homes, or else goes to the node of that slot's task.
fn place(view: &View, source: &Service, neighbour: Option<&Task>, slot: u64, spec: &mut ServiceSpec) -> Result<()> {
    let context = SlotContext {
        service_id: &source.id,
        service_name: &source.spec.name,
        service_labels: &source.spec.labels,
        slot,
    };
    for mount in spec.task.container.mounts.iter_mut().filter(|mount| mount.source.contains(".Service.")) {
        let unknown = |_| {
            Denied::BadRequest(format!(
                "the volume at {} is not the same in another task: use `skep exec`",
                mount.target
            ))
        };
        mount.source = expand(&mount.source, &context).map_err(unknown)?;
    }
    let mut homed = mounts::of_slot(source, slot);
    homed.retain(|own| !own.is_common || home(view, &own.name).is_some());
    let is_per_node = |mount: &Mount| {
        let is_in = |folder: &str| host_path(mount).is_some_and(|path| is_within(path, folder));
        let has_home = homed.iter().any(|own| own.target == mount.target || own.folder.as_deref().is_some_and(is_in));
        let is_local = host_path(mount).is_some() || asks_for_plain_volume(mount);
        holds_data(mount) && is_local && !mount.source.is_empty() && !has_home
    };
    let (mut reads_node, mut writes_node) = (false, false);
    for mount in spec.task.container.mounts.iter_mut().filter(|mount| is_per_node(mount)) {
        reads_node = true;
        writes_node |= !mount.read_only;
        if mount.kind == MountKind::Volume {
            // It must not get a home for the run's sake.
            mount.volume.get_or_insert_default().labels.insert(SCOPE_LABEL.to_owned(), "node".to_owned());
        }
    }
    let node = neighbour.and_then(|task| view.node(task.node_id.as_ref()?));
    let is_usable = node.is_some_and(|node| node.spec.availability == Availability::Active && !view.is_down(&node.id));
    // A constraint would keep a home from moving, so it is added only where none decides.
    let is_pinned = writes_node || (homed.is_empty() && (reads_node || is_usable));
    match node.filter(|_| is_pinned) {
        Some(node) => {
            spec.task.placement =
                Some(Placement { constraints: vec![format!("node.id=={}", node.id)], ..Placement::default() })
        }
        None if writes_node && homed.is_empty() && view.nodes().nth(1).is_some() => {
            let name = source.spec.short_name();
            return Err(Denied::BadRequest(format!(
                "each node has its own data of {name}, and no task shows which is meant: start {name} first"
            )));
        }
        None => {}
    }
    Ok(())
}
