//! Decides which services of a deploy need new tasks although their spec is unchanged. It raises their `force_update`
//! counter.

use std::collections::{BTreeMap, BTreeSet};

use skep_model::deploys::automation::cron::is_one_off;
use skep_model::deploys::stack::{Condition, Content};
use skep_model::services::service::{Mode, Service, ServiceSpec, UpdateState};
use skep_model::services::task::{Task, TaskState};
use skep_model::services::task_end::has_failed;
use skep_store::apply::same_template;
use skep_store::{SlotKey, View};

use super::present::Present;

/// Only a deploy runs jobs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Jobs {
    Run,
    Keep,
}

pub(super) fn decide(present: &Present<'_>, content: &mut Content, jobs: Jobs) {
    let may_rerun = |name: &str| present.live_spec(name).is_some_and(|live| jobs == Jobs::Run || !is_one_off(live));
    let is_changed = |spec: &ServiceSpec| present.live_spec(&spec.name).is_none_or(|live| !runs_alike(spec, live));
    let specs = || content.services.iter().map(|(name, entry)| (name.as_str(), &entry.spec));
    let changed = BTreeSet::from_iter(specs().filter(|(_, spec)| is_changed(spec)).map(|(name, _)| name));
    let mut renewed = changed.clone();

    let mut awaiters = Vec::from_iter(changed.iter().copied());
    while let Some(name) = awaiters.pop() {
        let entry = &content.services[name];
        for migration in entry.gates.iter().filter(|gate| gate.condition == Condition::Completed) {
            let Some((job, _)) = content.services.get_key_value(&migration.service) else { continue };
            if may_rerun(job) && !has_run_for(present, job, &entry.spec) && renewed.insert(job) {
                awaiters.push(job);
            }
        }
    }
    renewed
        .extend(specs().filter(|(name, spec)| may_rerun(name) && is_due(present, content, spec)).map(|(name, _)| name));

    let mut followers: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (name, entry) in &content.services {
        for gate in entry.gates.iter().filter(|gate| gate.restarts) {
            followers.entry(&gate.service).or_default().push(name);
        }
    }
    let mut leaders = Vec::from_iter(renewed.iter().copied());
    while let Some(name) = leaders.pop() {
        let following = followers.remove(name).unwrap_or_default().into_iter();
        leaders.extend(following.filter(|follower| may_rerun(follower) && renewed.insert(follower)));
    }

    let has_new_spec = BTreeMap::from_iter(renewed.into_iter().map(|name| (name.to_owned(), changed.contains(name))));
    for (name, entry) in &mut content.services {
        let Some(live) = present.live_spec(name) else { continue };
        match has_new_spec.get(name) {
            Some(false) => entry.spec.task.force_update = live.task.force_update.wrapping_add(1),
            // Any write runs a job again, even one of new credentials or labels.
            None if is_one_off(live) => entry.spec.clone_from(live),
            Some(true) | None => {}
        }
    }
}

/// Whether writing `spec` over `other` is no reason for new tasks.
fn runs_alike(spec: &ServiceSpec, other: &ServiceSpec) -> bool {
    let is_same_mode = match is_one_off(spec) {
        true => spec.mode == other.mode && spec.labels == other.labels,
        false => std::mem::discriminant(&spec.mode) == std::mem::discriminant(&other.mode),
    };
    is_same_mode && same_template(spec, other)
}

/// Whether the deploy under way has started the job, and was to bring the same awaiter after it.
fn has_run_for(present: &Present<'_>, job: &str, awaiter: &ServiceSpec) -> bool {
    let coming = |name: &str| present.coming?.content.services.get(name).map(|entry| &entry.spec);
    let is_same = |earlier: &ServiceSpec| {
        let mut earlier = earlier.clone();
        earlier.task.force_update = awaiter.task.force_update;
        runs_alike(awaiter, &earlier)
    };
    coming(job) == present.live_spec(job) && coming(&awaiter.name).is_some_and(is_same)
}

/// Whether the service needs new tasks for a reason of its own.
fn is_due(present: &Present<'_>, content: &Content, spec: &ServiceSpec) -> bool {
    let Some(service) = present.live.get(spec.name.as_str()) else { return false };
    let coming = present.coming.and_then(|revision| revision.content.services.get(&spec.name));
    let is_owed = coming.is_some_and(|entry| entry.spec.task.force_update != service.spec.task.force_update);
    let state = service.update_status.as_ref().map(|status| status.state);
    let is_paused = matches!(state, Some(UpdateState::Paused | UpdateState::RollbackPaused));
    // Only new tasks get an address on the ingress network, and a label alone replaces none.
    let joins_ingress = spec.is_on_ingress() && !service.spec.is_on_ingress();
    // A global job has no slot on a lost node. Only a migration must have completed wherever it began.
    let skips_lost_nodes = spec.mode == Mode::GlobalJob && !content.is_migration(&spec.name);
    let counts = |task: &Task| !(skips_lost_nodes && present.view.is_lost(task));
    is_owed
        || is_paused
        || joins_ingress
        || (!present.view.is_scheduled(spec) && has_failed_for_good(present.view, service, counts))
}

/// Whether a slot's last task has failed, and nothing has replaced it.
fn has_failed_for_good(view: &View, service: &Service, counts: impl Fn(&Task) -> bool) -> bool {
    let mut slots: BTreeMap<Option<SlotKey>, Vec<&Task>> = BTreeMap::new();
    let tasks = view.tasks_of_service(&service.id).filter(|task| service.is_current(task) && counts(task));
    for task in tasks.filter(|task| task.desired_state < TaskState::Remove) {
        slots.entry(SlotKey::of(task)).or_default().push(task);
    }
    slots.values().any(|tasks| {
        if is_one_off(&service.spec) {
            return !tasks
                .iter()
                .any(|task| task.status.state == TaskState::Complete || (task.is_live() && !view.is_lost(task)));
        }
        let last = tasks.iter().max_by_key(|task| task.meta.created_at);
        last.is_some_and(|task| has_failed(service, task)) && !tasks.iter().any(|task| task.is_wanted())
    })
}

fn has_begun(view: &View, job: &Service) -> bool {
    let mut tasks = view.tasks_of_service(&job.id);
    tasks.any(|task| task.spec_version == job.spec_version && task.status.state >= TaskState::Assigned)
}

/// Gives each job its live spec, so that none runs. A job that has not begun or has failed is left out with the gates
/// to it, because the rollout would run it, or wait for it in vain. The next deploy runs it.
pub(super) fn keep_jobs(present: &Present<'_>, content: &mut Content) {
    let mut left_out = BTreeSet::new();
    content.services.retain(|name, entry| {
        if !is_one_off(&entry.spec) {
            return true;
        }
        let job = present.live.get(name.as_str()).filter(|service| is_one_off(&service.spec));
        let Some(job) =
            job.filter(|job| has_begun(present.view, job) && !has_failed_for_good(present.view, job, |_| true))
        else {
            left_out.insert(name.clone());
            return false;
        };
        if entry.spec.task.container.image != job.spec.task.container.image {
            entry.declared_image.clone_from(&job.spec.task.container.image);
        }
        entry.spec.clone_from(&job.spec);
        true
    });
    for entry in content.services.values_mut() {
        entry.gates.retain(|gate| !left_out.contains(&gate.service));
    }
}
