//! Rolls the services of a failed deploy back to the last successful deploy: the failed service first, then the other
//! services in the reverse order of the deploy. The rollback runs no jobs.

use std::collections::BTreeSet;
use std::time::Duration;

use skep_model::data::volume::{HostVolumes, Marker};
use skep_model::deploys::automation::cron::is_one_off;
use skep_model::deploys::stack::{Condition, Failure, Outcome, Revision, Rollout};
use skep_model::monitoring::verdict::ProofState;
use skep_model::services::service::{Service, ServiceSpec, UpdateState, UpdateStatus};
use skep_model::services::task::ContainerSpec;
use skep_model::services::task::TaskState;
use skep_store::{Change, View};

use super::Next;
use super::health::{Health, Watch};
use super::lookup::{in_order, is_migrating, service_of, stack_of};
use super::write::written_by_container;
use super::write::{converge, written};
use crate::ctx::IdSource;
use crate::held::returning_to;
use crate::plan::Plan;

/// Time for which a service that the failed revision added is kept, so that a client can read its last lines.
const LOGS_KEPT: Duration = Duration::from_secs(5);

struct Rollback<'a> {
    plan: &'a mut Plan,
    view: &'a View,
    failed: &'a Revision,
    good: &'a Revision,
    rollout: &'a mut Rollout,
    ids: &'a mut dyn IdSource,
    /// Sentences about services that are not as before.
    left: Vec<String>,
    is_done: bool,
}

pub(super) fn step(
    plan: &mut Plan,
    view: &View,
    failed: &Revision,
    to: u64,
    failure: &Failure,
    rollout: &mut Rollout,
    ids: &mut dyn IdSource,
) -> Next {
    let failure = failure.clone();
    let Some(good) = view.revision(&failed.stack, to) else {
        return Next::End(Outcome::NotRestored { failure, left: vec![format!("Revision {to} is gone.")] });
    };
    let mut work = Rollback { plan, view, failed, good, rollout, ids, left: Vec::new(), is_done: true };
    work.restore_all(&failure.service);
    work.remove_added();
    if !work.is_done {
        return Next::Wait;
    }
    work.left.extend(replaced_volumes(view, failed).into_iter().map(|volume| {
        format!("The deploy may have replaced files in {volume}: `skep volume undo {volume}` brings them back.")
    }));
    work.left.extend(returning_to(view, &failed.stack).into_iter().flat_map(super::data::replaced));
    let migrations = migrations_that_ran(view, failed, good);
    if work.left.is_empty() {
        return Next::End(Outcome::TakenBack { failure, migrations });
    }
    let stays =
        migrations.iter().map(|name| format!("The migration {name} has run, and its changes to the data stay."));
    Next::End(Outcome::NotRestored { failure, left: work.left.into_iter().chain(stays).collect() })
}

/// The volumes in which the revision may replace files that tasks wrote. A copy of each was set aside before.
fn replaced_volumes<'a>(view: &View, revision: &'a Revision) -> BTreeSet<&'a str> {
    let has_copy = |name: &str| {
        let mut copies = view.all::<HostVolumes>().flat_map(|report| report.spec.set_aside_of(name));
        copies.any(|(_, copy)| copy.marker.as_ref().is_some_and(Marker::is_staged))
    };
    let mut volumes = BTreeSet::new();
    for container in revision.content.services.values().flat_map(|entry| entry.spec.task.containers()) {
        for files in container.shipped.iter().filter(|files| files.rules.iter().any(|rules| !rules.replaced.is_empty()))
        {
            let mount = container.mounts.iter().find(|mount| mount.target == files.target);
            volumes.extend(mount.map(|mount| mount.source.as_str()).filter(|name| has_copy(name)));
        }
    }
    volumes
}

impl<'a> Rollback<'a> {
    fn restore_all(&mut self, failed_service: &str) {
        let content = &self.failed.content;
        if self.restore(failed_service) {
            return;
        }
        // Services that an unfinished one depends on. They keep their new version until it has its old one.
        let mut needed = BTreeSet::new();
        let removed = self.good.content.services.keys().filter(|name| !content.services.contains_key(*name));
        for name in in_order(content).into_iter().rev().chain(removed.map(String::as_str)) {
            let must_wait = needed.contains(name) && !self.rollout.begun.contains_key(name);
            if name != failed_service && (must_wait || self.restore(name)) {
                let gates = content.services.get(name).into_iter().flat_map(|entry| &entry.gates);
                needed.extend(gates.map(|gate| gate.service.as_str()));
            }
        }
    }

    /// Takes one service a step back. Returns true while others must wait for it.
    fn restore(&mut self, name: &str) -> bool {
        let (stack, now) = (self.failed.stack.as_str(), self.plan.now());
        let Some(old) = self.good.content.services.get(name) else { return false };
        let live = service_of(self.view, stack, name);
        if is_one_off(&old.spec) {
            // A job that was missing before the deploy, as after `skep down`, is no loss.
            let is_replaced = self.failed.content.services.get(name).is_some_and(|new| !new.spec.mode.is_job());
            if live.map_or(is_replaced, |live| !live.spec.mode.is_job()) {
                self.left.push(format!("The job {name} is not made again, because that would run it."));
            }
            return false;
        }
        // Only the new major version can read a converted database's files.
        if let Some(moved) = returning_to(self.view, stack)
            && let Some(conversion) = moved.data_step.conversion_of(name)
        {
            if live.is_some_and(|live| live.spec == conversion.offline)
                && let Some(new) = moved.content.services.get(name)
                && let Err(refused) = converge(self.plan, stack, &moved.content, &new.spec, self.ids)
            {
                self.left.push(format!("{name} cannot be opened to its clients: {refused}."));
            }
            return false;
        }
        let Some(service) = live.filter(|live| live.spec == old.spec) else {
            return self.write(live.map(|live| &**live), &old.spec);
        };
        // A service that the deploy did not change is as before, whatever its health.
        let Some(since) = self.rollout.begun.get(name).copied() else { return false };
        let health = Health::of(self.view, service);
        let watch = Watch { since, is_migration: false, is_lenient: true };
        if let Some(failure) = watch.failure(self.view, service, &health, now) {
            self.left.push(format!("After its rollback, {}.", failure.reason));
            return false;
        }
        if let Some(deadline) = health.deadline(service, since) {
            self.plan.wake(deadline);
        }
        self.is_done &= health.has_lasted(self.plan, service);
        match super::proof::recovery(self.plan, self.view, service, health.all_run_since) {
            ProofState::Passed => {}
            ProofState::Pending(_) => self.is_done = false,
            ProofState::Failed { reason, .. } => {
                self.left.push(format!("After its rollback, {name} does not serve its visitors. {reason}"))
            }
        }
        !health.meets(Condition::Healthy)
    }

    fn write(&mut self, live: Option<&Service>, old: &ServiceSpec) -> bool {
        let name = &old.name;
        if live.is_some_and(|live| must_keep(self.view, self.failed, live, old)) {
            self.left.push(format!(
                "{name} keeps its new image, which may have upgraded the files in its volumes. If the old image can \
                 read them, run `skep rollback {} {}`.",
                self.failed.stack, self.good.number
            ));
            return false;
        }
        let now = self.plan.now();
        // A rollback keeps the old tasks that still run. A new spec would replace them.
        let one_step_ahead = live.filter(|live| live.previous_spec.as_deref() == Some(old));
        let is_rolled_back = one_step_ahead.is_some_and(|live| {
            let message = format!("rollback of the stack to revision {}", self.good.number);
            let status =
                UpdateStatus { state: UpdateState::RollbackStarted, started_at: now, completed_at: None, message };
            self.plan.try_push(Change::RollbackService { service_id: live.id.clone(), status, automatic: true }).is_ok()
        });
        if !is_rolled_back
            && let Err(refused) = converge(self.plan, &self.failed.stack, &self.good.content, old, self.ids)
        {
            self.left.push(format!("{name} cannot return to its old spec: {refused}."));
            return false;
        }
        self.rollout.begun.entry(name.clone()).or_insert(now);
        self.is_done = false;
        true
    }

    /// Removes the services that the good revision lacks, but for the migrations: they show what has run.
    fn remove_added(&mut self) {
        for service in self.view.services_of(&self.failed.stack) {
            if is_migrating(self.view, service) {
                self.is_done = false;
            } else if !self.good.content.services.contains_key(&service.spec.name)
                && !self.failed.content.is_migration(&service.spec.name)
            {
                self.is_done = false;
                if self.plan.has_come(self.rollout.since.believed(self.plan.now()).plus(LOGS_KEPT)) {
                    self.plan.remove_if_possible(Change::RemoveService { service_id: service.id.clone() });
                }
            }
        }
    }
}

/// Whether another image than the old one may have run on the service's data.
fn must_keep(view: &View, failed: &Revision, live: &Service, old: &ServiceSpec) -> bool {
    let data = written(&old.task);
    let is_new_writer = |container: &ContainerSpec| {
        let is_same = |earlier: &ContainerSpec| earlier.image == container.image;
        !old.task.containers().any(is_same) && !written_by_container(container).is_disjoint(&data)
    };
    !failed.takes_back_writers
        && view.tasks_of_service(&live.id).any(|task| {
            let was_let_start = task.node_id.is_some() && task.desired_state > TaskState::Ready;
            task.spec_version == live.spec_version
                && was_let_start
                && task.status.state != TaskState::Rejected
                && task.spec.containers().any(is_new_writer)
        })
}

/// Whether a failure of the deploy that is under way would leave the service as it is.
pub(crate) fn keeps_new_image(view: &View, service: &Service) -> bool {
    let Some(stack) = stack_of(service) else { return false };
    let old = view.last_good(stack).and_then(|good| good.content.services.get(&service.spec.name));
    view.coming_revision(stack).zip(old).is_some_and(|(coming, old)| must_keep(view, coming, service, &old.spec))
}

/// Returns the migrations that the failed revision has run, to their end or not.
fn migrations_that_ran(view: &View, failed: &Revision, good: &Revision) -> Vec<String> {
    let made_at = view.get::<Revision>(&Revision::key(&failed.stack, failed.number)).map(|stored| stored.meta.version);
    let has_run = |name: &&String| {
        let is_changed =
            good.content.services.get(*name).map(|old| &old.spec) != Some(&failed.content.services[*name].spec);
        let live = service_of(view, &failed.stack, name);
        is_changed && failed.content.is_migration(name) && live.is_some_and(|live| Some(live.spec_version) > made_at)
    };
    failed.content.services.keys().filter(has_run).cloned().collect()
}
