//! Invariant: the leader respects each Kubernetes workload's limits, such as `maxSurge`, and the order of its pods.
//! Each decision is judged by the state that the leader saw when it decided.
//!
//! Once the swarm has settled, every rollout must be complete, and every Job must have ended for the reason that its
//! status gives.

use std::collections::BTreeSet;

use skep_model::data::volume::Volume;
use skep_model::kubernetes::workload::{
    JobOutcome, JobRules, OrdinalRules, Orphans, PodCount, RolloutPhase, RolloutStrategy, WorkloadRules,
};
use skep_model::nodes::node::{Availability, NodeState};
use skep_model::services::service::{Mode, Service};
use skep_model::services::task::{Task, TaskState};
use skep_store::{Batch, Store, View};

use super::{Holds, Invariant, Settled};

pub(crate) struct Workloads;

/// The part of one decision that concerns one workload. All tasks are as the decision leaves them.
struct Decision<'a> {
    after: &'a View,
    service: &'a Service,
    pods: Vec<&'a Task>,
    has_created: bool,
    /// Pods that may start from now on.
    released: Vec<&'a Task>,
    /// Ready pods that were stopped, although neither their node nor their data asked for it.
    given_up: Vec<&'a Task>,
    /// Ready pods, also those that this decision had to stop.
    ready: Vec<&'a Task>,
}

fn require(holds: bool, fault: &str) -> Holds {
    if holds { Ok(()) } else { Err(fault.to_owned()) }
}

fn is_on_live_node(view: &View, task: &Task) -> bool {
    task.node_id.as_ref().and_then(|id| view.node(id)).is_some_and(|node| node.status.state != NodeState::Down)
}

fn must_leave(view: &View, task: &Task) -> bool {
    let node = task.node_id.as_ref().and_then(|id| view.node(id));
    let mut volumes = task.spec.claimed_volumes(task.slot).filter_map(|name| view.get::<Volume>(&name));
    node.is_none_or(|node| node.spec.availability == Availability::Drain)
        || volumes.any(|volume| volume.status.moving.is_some())
}

/// The surge and the unavailable pods. The simulated users give no percentages.
fn bounds(strategy: RolloutStrategy) -> Option<(usize, usize)> {
    let RolloutStrategy::Rolling { surge: PodCount::Pods(surge), unavailable: PodCount::Pods(unavailable) } = strategy
    else {
        return None;
    };
    Some((surge as usize, unavailable as usize))
}

impl Invariant for Workloads {
    fn decided(&mut self, view: &View, batch: &Batch) -> Holds {
        if view.pod_network().is_none() {
            return Ok(());
        }
        let mut store = Store::from(view.clone());
        let unguarded = Batch::new(batch.at, batch.changes.clone());
        if store.apply(view.index() + 1, view.term(), &unguarded).is_err() {
            return Ok(());
        }
        for service in store.read().services() {
            let verdict = Decision::of(view, store.read(), service).judge();
            verdict.map_err(|fault| format!("{} {fault}, after entry {}", service.spec.name, view.index()))?;
        }
        Ok(())
    }

    fn settled(&mut self, world: &Settled) -> Holds {
        let Some((_, view)) = world.managers.first() else { return Ok(()) };
        view.services()
            .try_for_each(|service| is_at_rest(view, service).map_err(|fault| format!("{} {fault}", service.spec.name)))
    }
}

impl<'a> Decision<'a> {
    fn of(before: &View, after: &'a View, service: &'a Service) -> Self {
        let pods = Vec::from_iter(after.tasks_of_service(&service.id).map(|task| &**task));
        let may_start = |pod: &Task| pod.is_wanted() && pod.desired_state > TaskState::Ready;
        let could_start = |pod: &Task| before.task(&pod.id).is_some_and(|earlier| may_start(earlier));
        let released = pods.iter().copied().filter(|pod| may_start(pod) && !could_start(pod)).collect();
        let working =
            pods.iter().copied().filter(|pod| could_start(pod) && pod.is_ready() && is_on_live_node(after, pod));
        let (ready, given_up) = working.partition(|pod| pod.is_wanted() || must_leave(after, pod));
        let has_created = pods.iter().any(|pod| before.task(&pod.id).is_none());
        Self { after, service, pods, has_created, released, given_up, ready }
    }

    fn wanted(&self) -> impl Iterator<Item = &&'a Task> {
        self.pods.iter().filter(|pod| pod.is_wanted())
    }

    fn judge(&self) -> Holds {
        let Some(workload) = &self.service.spec.workload else { return Ok(()) };
        if let Some(orphans @ (Orphans::Pods | Orphans::ReleasedPods)) = workload.orphans {
            require(!self.has_created && self.released.is_empty(), "starts a pod after its deletion")?;
            return require(orphans != Orphans::Pods || self.given_up.is_empty(), "stops an orphan");
        }
        match (workload.rules, self.service.spec.mode) {
            (WorkloadRules::Lasting(rules), Mode::Replicated { replicas }) => match rules.ordinals {
                Some(order) => self.stateful_set(order, replicas),
                None => self.deployment(rules.strategy, replicas as usize),
            },
            (WorkloadRules::Lasting(rules), _) => self.daemon_set(rules.strategy),
            (WorkloadRules::Job(rules), Mode::ReplicatedJob { max_concurrent, .. }) => self.job(rules, max_concurrent),
            _ => Ok(()),
        }
    }

    fn deployment(&self, strategy: RolloutStrategy, replicas: usize) -> Holds {
        let (surge, unavailable) = bounds(strategy).unwrap_or((0, replicas));
        require(!self.has_created || self.wanted().count() <= replicas + surge, "exceeds its surge")?;
        // The only writer of a claim stops first, whatever the strategy.
        let is_writer = self.service.spec.task.mounts().next().is_some();
        let has_enough = self.ready.len() + unavailable >= replicas;
        require(self.given_up.is_empty() || has_enough || is_writer, "leaves too few pods available")?;
        let mut running = self.pods.iter().filter(|pod| pod.may_be_running() && is_on_live_node(self.after, pod));
        let mixes = running.any(|old| self.released.iter().any(|new| new.spec != old.spec));
        require(strategy != RolloutStrategy::Recreate || !mixes, "starts a new pod before the old ones have ended")
    }

    fn stateful_set(&self, order: OrdinalRules, replicas: u64) -> Holds {
        let slots = BTreeSet::from_iter(self.wanted().map(|pod| pod.slot));
        require(slots.len() == self.wanted().count(), "wants two pods of one ordinal")?;
        let ready_in = |slot: u64| self.ready.iter().find(|pod| pod.slot == Some(slot));
        for slot in self.released.iter().filter_map(|pod| pod.slot).filter(|_| !order.is_parallel) {
            require((1..slot).all(|lower| ready_in(lower).is_some()), "starts a pod before the lower ones are ready")?;
        }
        for slot in self.given_up.iter().filter_map(|pod| pod.slot) {
            if slot > replicas {
                require(order.is_parallel || slots.last() < Some(&Some(slot)), "does not shrink from the top")?;
                continue;
            }
            let is_updated = |higher: u64| ready_in(higher).is_some_and(|pod| *pod.spec == self.service.spec.task);
            require((1..slot).all(|lower| ready_in(lower).is_some()), "updates a pod while another is not ready")?;
            require(slot > order.partition && (slot + 1..=replicas).all(is_updated), "updates out of order")?;
        }
        Ok(())
    }

    fn daemon_set(&self, strategy: RolloutStrategy) -> Holds {
        let (surge, unavailable) = bounds(strategy).unwrap_or((0, 0));
        let served = BTreeSet::from_iter(self.ready.iter().map(|pod| &pod.node_id));
        let placed = self.wanted().chain(&self.given_up).filter(|pod| is_on_live_node(self.after, pod));
        let unserved = &BTreeSet::from_iter(placed.map(|pod| &pod.node_id)) - &served;
        let takes_one_away = self.given_up.iter().any(|pod| unserved.contains(&pod.node_id));
        require(!takes_one_away || unserved.len() <= unavailable, "leaves too many nodes without a pod")?;
        let is_second =
            |new: &&Task| !new.is_ready() && *new.spec == self.service.spec.task && served.contains(&new.node_id);
        let surging = self.wanted().filter(|pod| is_second(pod)).count();
        require(!self.released.iter().any(is_second) || surging <= surge, "exceeds its surge")
    }

    fn job(&self, rules: JobRules, parallelism: u64) -> Holds {
        let record = self.after.workload_progress(&self.service.id).and_then(|progress| progress.jobs.first());
        let is_closed = rules.is_suspended || record.is_some_and(|job| job.outcome.is_some());
        let is_busy = |pod: &Task| pod.is_live() || (pod.may_be_running() && is_on_live_node(self.after, pod));
        let busy = self.pods.iter().filter(|pod| is_busy(pod)).count() as u64;
        require(!self.has_created || (!is_closed && busy <= parallelism), "makes a pod too many")
    }
}

fn is_at_rest(view: &View, service: &Service) -> Holds {
    let Some(workload) = &service.spec.workload else { return Ok(()) };
    let progress = view.workload_progress(&service.id).ok_or("has no record")?;
    let (WorkloadRules::Job(rules), Mode::ReplicatedJob { total_completions, .. }) =
        (workload.rules, service.spec.mode)
    else {
        let mut pods = view.tasks_of_service(&service.id);
        require(pods.all(|pod| pod.is_wanted() && *pod.spec == service.spec.task), "still has an old pod")?;
        return require(progress.phase == RolloutPhase::Complete, "has not completed its rollout");
    };
    let job = progress.jobs.first().filter(|job| job.ended_at.is_some()).ok_or("has not ended")?;
    match job.outcome {
        Some(JobOutcome::Complete) => require(job.succeeded == total_completions, "has a wrong number of completions"),
        _ => require(job.failed > rules.backoff_limit, "has failed within its backoffLimit"),
    }
}
