//! Admits the commands that stop, start or restart a stack's services, or that check for newer images of these services
//! (ADR 0050).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skep_model::containers::reference::Reference;
use skep_model::deploys::automation::cron::is_one_off;
use skep_model::deploys::automation::scale::Scale;
use skep_model::deploys::stack::chores::{PulledTags, ServiceStop};
use skep_model::deploys::stack::git::{GitSource, GitStatus};
use skep_model::deploys::stack::previews::Preview;
use skep_model::deploys::stack::{Condition, Content, Gate, Stack};
use skep_model::monitoring::signals::Signals;
use skep_model::resource::{Owner, Resource, ResourceKey};
use skep_model::services::service::{Mode, Service};
use skep_model::services::task_end::has_ended_well;
use skep_store::{Change, ObjectKey, View};

use super::edits;
use super::images::not_found;
use super::present::{Present, conflict};
use super::selection::full_names;
use super::steps::guard;
use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::facts::{FactRequest, ImageQuery};
use crate::intent::{Chore, ChoreRequest};
use crate::request::Request;

const MAX_GRACE: Duration = Duration::from_hours(24);

/// The reply has the services that the chore concerns.
pub(crate) fn admit(request: &Request<'_>, requested: &ChoreRequest) -> Result<Admitted> {
    if requested.chore == Chore::Pull && request.view.is_taken_down(&requested.stack) {
        return pull_while_down(request, requested);
    }
    let present = open(request, &requested.stack)?;
    if requested.chore == Chore::Stop
        && let Some(removals) = named_runs(request.view, requested)
    {
        return Ok(request.admit(removals));
    }
    // Interrupting it would leave half of a release, or end a migration.
    let is_busy = present.stored.as_ref().is_some_and(|stored| stored.spec.is_busy(stored.status));
    if is_busy && matches!(requested.chore, Chore::Stop | Chore::Restart) {
        let stack = present.name;
        return Err(conflict(format!("a deploy of {stack} is under way: wait for its end, or run `skep rollback`")));
    }
    let content = present.found();
    let mut names = full_names(&requested.stack, &content, &requested.services)?;
    match requested.chore {
        Chore::Start => names = content.with_dependencies(names),
        Chore::Restart if !requested.no_deps => add_followers(&content, &mut names),
        Chore::Restart | Chore::Stop | Chore::Pull => {}
    }
    let mut services = Vec::from_iter(names.iter().filter_map(|name| present.live.get(name.as_str()).copied()));
    let mut warnings = Vec::new();
    let is_typed = |service: &Service| requested.services.iter().any(|typed| typed == service.spec.short_name());
    let is_left_alone = |service: &Service| match requested.chore {
        Chore::Pull => false,
        Chore::Restart if is_typed(service) && has_ended_unusually(request.view, service) => false,
        Chore::Restart | Chore::Start | Chore::Stop => runs_once(request.view, service),
    };
    for job in services.extract_if(.., |service| is_left_alone(service)) {
        let name = job.spec.short_name();
        if is_typed(job) {
            warnings.push(format!("{name} runs only once, so it is left as it is: `skep run {name}` repeats it"));
        }
    }
    if matches!(requested.chore, Chore::Start | Chore::Restart) {
        warnings.extend(services.iter().filter_map(|service| without_replicas(request.view, service)));
    }
    let (action, changes) = match requested.chore {
        Chore::Stop => {
            warnings.extend(left_running(&present, &content, &names));
            ("stack.stop", stop(&present, &content, &services))
        }
        Chore::Start => ("stack.start", start(request.view, &content, &services)),
        Chore::Restart => ("stack.restart", restart(&present, &content, &services)),
        Chore::Pull => {
            let newer = with_newer_images(request, &content, services.iter().map(|service| &service.spec.name))?;
            services.retain(|service| newer.contains(&service.spec.name));
            ("stack.pull", remember_pull(&present, newer)?)
        }
    };
    let subject = [std::slice::from_ref(&requested.stack), &requested.services].concat().join(" ");
    let mut admitted = request.admit_as(action, subject, changes);
    if let Some(preview) = request.view.get::<Preview>(&requested.stack).filter(|_| requested.chore == Chore::Stop) {
        // No request wakes what a user has stopped.
        let sleepers = preview.status - &services.iter().map(|service| service.id.clone()).collect();
        admitted.batch.changes.push(request.view.put(preview.with_status(sleepers)));
    }
    if let Some(source) =
        request.view.get::<GitSource>(&requested.stack).filter(|source| !source.status.error.is_empty())
        && matches!(requested.chore, Chore::Start | Chore::Restart)
    {
        // A commit may wait for this start.
        let status = GitStatus { is_asked: true, ..source.status.clone() };
        admitted.batch.changes.push(request.view.put(source.with_status(status)));
    }
    admitted.batch.changes.extend(grace_periods(request.view, requested, &services)?);
    guard(request.view, &mut admitted.batch, services.iter().map(|service| ObjectKey::Service(service.id.clone())));
    admitted.reply.services = services.iter().map(|service| service.spec.name.clone()).collect();
    edits::note(request.view, admitted.warning(warnings))
}

/// Makers prescribe `down`, `pull` and `up` for an upgrade.
fn pull_while_down(request: &Request<'_>, requested: &ChoreRequest) -> Result<Admitted> {
    let present = Present::open(request, &requested.stack, "")?;
    let content = present.base();
    let names = full_names(&requested.stack, &content, &requested.services)?;
    let newer = with_newer_images(request, &content, names.iter())?;
    let mut admitted = request.admit_as("stack.pull", &requested.stack, remember_pull(&present, newer.clone())?);
    admitted.reply.services = newer;
    Ok(admitted)
}

pub(super) fn open<'a>(request: &Request<'a>, stack: &'a str) -> Result<Present<'a>> {
    let present = Present::open(request, stack, "")?;
    if request.view.is_taken_down(stack) {
        return Err(Denied::BadRequest(format!("the stack {stack} is taken down: `skep deploy` starts it")));
    }
    if present.live.is_empty() {
        return Err(Denied::no_stack(stack));
    }
    if present.live.values().any(|service| service.spec.workload.is_some()) {
        return Err(Denied::BadRequest(format!("{stack} is a Kubernetes namespace: use kubectl")));
    }
    Ok(present)
}

fn grace_periods(view: &View, requested: &ChoreRequest, services: &[&Service]) -> Result<Vec<Change>> {
    let Some(grace) = requested.grace else { return Ok(Vec::new()) };
    if grace > MAX_GRACE || !matches!(requested.chore, Chore::Stop | Chore::Restart) {
        return Err(Denied::BadRequest("only a stop or a restart has a timeout, of at most a day".to_owned()));
    }
    let tasks =
        services.iter().flat_map(|service| view.tasks_of_service(&service.id)).filter(|task| task.may_be_running());
    Ok(tasks.map(|task| Change::SetTaskGrace { task_id: task.id.clone(), grace }).collect())
}

/// Returns their removals, if the request names only one-off runs.
fn named_runs(view: &View, requested: &ChoreRequest) -> Option<Vec<Change>> {
    let removal = |typed: &String| {
        let mut runs = view.services_and_runs_of(&requested.stack).filter(|run| view.one_off_run(&run.id).is_some());
        let run = runs.find(|run| run.spec.name == *typed || run.spec.short_name() == typed)?;
        Some(Change::RemoveService { service_id: run.id.clone() })
    };
    BTreeSet::from_iter(&requested.services)
        .into_iter()
        .map(removal)
        .collect::<Option<Vec<_>>>()
        .filter(|all| !all.is_empty())
}

/// Returns a warning if the service is scaled to zero by hand, so that a start has no effect.
fn without_replicas(view: &View, service: &Service) -> Option<String> {
    let spec = &service.spec;
    let has_own_count = view.policy::<Scale>(spec).is_none() && !view.is_scheduled(spec);
    let name = spec.short_name();
    (spec.mode == Mode::Replicated { replicas: 0 } && has_own_count && view.preview_with(spec).is_none())
        .then(|| format!("{name} has 0 replicas, so nothing starts: `skep scale {name}=1` gives it one"))
}

/// Whether it is a job, or a service that has done its work. New tasks would repeat that work.
pub(super) fn runs_once(view: &View, service: &Service) -> bool {
    let tasks = || view.tasks_of_service(&service.id).filter(|task| service.is_current(task));
    let is_done = tasks().any(|task| has_ended_well(service, task)) && !tasks().any(|task| task.is_live());
    let is_idle = view.is_scheduled(&service.spec) || view.service_stop(&service.id).is_some();
    !is_idle && (is_one_off(&service.spec) || is_done)
}

/// Whether it has the signal `exited`, whose advice is a restart.
fn has_ended_unusually(view: &View, service: &Service) -> bool {
    view.only::<Signals>().abnormal.contains_key(&format!("exited/{}", service.spec.name))
}

/// Adds the services that have `restart: true` in their `depends_on`.
fn add_followers(content: &Content, names: &mut BTreeSet<String>) {
    let follows = |gate: &Gate, names: &BTreeSet<String>| gate.restarts && names.contains(&gate.service);
    while let Some((name, _)) = content
        .services
        .iter()
        .find(|(name, entry)| !names.contains(*name) && entry.gates.iter().any(|gate| follows(gate, names)))
    {
        names.insert(name.clone());
    }
}

/// Names what goes on running, and may need the services that stop.
fn left_running(present: &Present<'_>, content: &Content, stopped: &BTreeSet<String>) -> Vec<String> {
    let view = present.view;
    let running =
        view.services_and_runs_of(present.name).filter(|it| view.tasks_of_service(&it.id).any(|task| task.is_live()));
    let sentence = |service: &std::sync::Arc<Service>| {
        let name = service.spec.short_name();
        if view.one_off_run(&service.id).is_some() {
            return Some(format!("the one-off run {name} goes on: `skep stop {name}` ends it"));
        }
        let needs_them = lasting_gates(content, &service.spec.name).iter().any(|gate| stopped.contains(&gate.service));
        (needs_them && !stopped.contains(&service.spec.name)).then(|| {
            format!("{name} depends on what stops, and goes on. Stop it too for a maintenance page and no alert")
        })
    };
    running.filter_map(sentence).collect()
}

pub(super) fn stop(present: &Present<'_>, content: &Content, services: &[&Service]) -> Vec<Change> {
    let view = present.view;
    let mut dependants = BTreeMap::<String, BTreeSet<String>>::new();
    for name in services.iter().map(|service| &service.spec.name) {
        for gate in lasting_gates(content, name) {
            dependants.entry(gate.service).or_default().insert(name.clone());
        }
    }
    let mut changes = Vec::new();
    for service in services.iter().filter(|service| !view.is_stopped(&service.id)) {
        let awaited = dependants.remove(&service.spec.name).filter(|_| view.service_stop(&service.id).is_none());
        changes.push(view.put_stop(&service.id, awaited.map_or(ServiceStop::Stopped, ServiceStop::Stopping)));
    }
    if let Some(stored) = present.stored.as_ref().filter(|_| !changes.is_empty()) {
        // This guards the batch against a deploy that begins meanwhile.
        changes.push(view.put(stored.with_status(stored.status.clone())));
    }
    changes
}

/// Returns a service's gates. Those of a migration take the place of the gate to it, because it does not run.
pub(super) fn lasting_gates(content: &Content, name: &str) -> Vec<Gate> {
    let (mut gates, mut seen, mut pending) = (Vec::new(), BTreeSet::new(), vec![name]);
    while let Some(name) = pending.pop() {
        for gate in content.services.get(name).into_iter().flat_map(|entry| &entry.gates) {
            let is_job = content.services.get(&gate.service).is_some_and(|other| other.spec.mode.is_job());
            if gate.condition != Condition::Completed && !is_job {
                gates.push(gate.clone());
            } else if seen.insert(&gate.service) {
                pending.push(&gate.service);
            }
        }
    }
    gates
}

pub(super) fn start(view: &View, content: &Content, services: &[&Service]) -> Vec<Change> {
    let change = |service: &&Service| match view.service_stop(&service.id)? {
        ServiceStop::Stopping(_) => view.delete::<ServiceStop>(service.id.as_str()),
        ServiceStop::Stopped => {
            Some(view.put_stop(&service.id, ServiceStop::Starting(lasting_gates(content, &service.spec.name))))
        }
        ServiceStop::Starting(_) | ServiceStop::Deploying => None,
    };
    services.iter().filter_map(change).collect()
}

/// The tasks are replaced as in an update, so a service with several keeps serving.
fn restart(present: &Present<'_>, content: &Content, services: &[&Service]) -> Vec<Change> {
    let view = present.view;
    let running = services.iter().filter(|it| view.service_stop(&it.id).is_none() && !view.is_scheduled(&it.spec));
    let updates = running.map(|service| {
        let mut spec = Box::new(service.spec.clone());
        spec.task.force_update = spec.task.force_update.wrapping_add(1);
        Change::SetServiceSpec { service_id: service.id.clone(), spec }
    });
    updates.chain(start(view, content, services)).collect()
}

/// Starts the stopped services that a user's batch updates. The docker CLI would wait for their tasks for ever.
pub(crate) fn start_updated(view: &View, mut admitted: Admitted) -> Admitted {
    let starts = Vec::from_iter(admitted.batch.changes.iter().filter_map(|change| match change {
        Change::SetServiceSpec { service_id, .. } | Change::RollbackService { service_id, .. } => {
            view.delete::<ServiceStop>(service_id.as_str())
        }
        _ => None,
    }));
    let warning = (!starts.is_empty()).then(|| "the service was stopped, and starts with this update".to_owned());
    admitted.batch.changes.extend(starts);
    admitted.warning(warning)
}

/// Returns those of the named services whose tags have moved.
fn with_newer_images<'a>(
    request: &Request<'_>,
    content: &Content,
    names: impl Iterator<Item = &'a String>,
) -> Result<Vec<String>> {
    let (mut newer, mut lacking) = (Vec::new(), BTreeMap::new());
    for service in names.map(|name| &content.services[name]) {
        let task = &service.spec.task;
        let members = task.pod.iter().flat_map(|pod| &pod.members);
        let of_members = members.filter_map(|member| Some((member.declared_image.as_ref()?, &member.container)));
        let mut is_newer = false;
        for (declared, container) in of_members.chain([(&service.declared_image, &task.container)]) {
            // A built image is declared with its id.
            let Some(image) = declared.parse::<Reference>().ok().filter(|image| image.digest.is_none()) else {
                continue;
            };
            let query = ImageQuery { image, is_on_nodes: false };
            match request.facts.images.get(&query) {
                None => {
                    let stored = crate::kinds::sources::registries::login_for(request.view, &service.spec, container);
                    lacking.insert(query, stored.or_else(|| container.pull_auth.clone()));
                }
                Some(Err(missing)) => return Err(not_found(request.view, &query, missing)),
                Some(Ok(found)) => is_newer |= found.digest.as_ref().is_some_and(|new| !container.image.ends_with(new)),
            }
        }
        newer.extend(is_newer.then(|| service.spec.name.clone()));
    }
    if lacking.is_empty() { Ok(newer) } else { Err(Denied::Lacks(FactRequest::LookUpImages(lacking))) }
}

fn remember_pull(present: &Present<'_>, names: Vec<String>) -> Result<Vec<Change>> {
    if present.stored.is_none() {
        return Err(Denied::BadRequest(format!("`skep deploy` has never deployed {}: add --pull to it", present.name)));
    }
    Ok(Vec::from_iter(edit_pulled(present, |pulled| pulled.extend(names))))
}

/// Returns `None` if the edit changes nothing.
pub(super) fn edit_pulled(present: &Present<'_>, edit: impl FnOnce(&mut BTreeSet<String>)) -> Option<Change> {
    let before = present.view.get::<PulledTags>(present.name).map(|stored| stored.spec.clone()).unwrap_or_default();
    let mut after = before.clone();
    edit(&mut after.services);
    let owner = Owner::Resource(ResourceKey::of::<Stack>(present.name));
    (after != before).then(|| present.view.put(Resource::new(present.name, after).owned_by(Some(owner))))
}
