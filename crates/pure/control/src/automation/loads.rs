//! Collects the hosts' load reports in the leader's memory, and stores what follows from the reports: the replica count
//! of each autoscaled service, and the error counts of each canary release.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skep_model::deploys::automation::Feature;
use skep_model::deploys::automation::scale::{Obstacle, Scale, Scaling};
use skep_model::nodes::node::NodeState;
use skep_model::routing::load::{Comparison, LoadReport, READING_PERIOD, Reading};
use skep_model::services::service::{Service, UpdateState};
use skep_model::{NodeId, ServiceId, Timestamp};
use skep_store::{Change, View};

use super::autoscaler::{Advice, Autoscaler, Sample, Tasks};
use super::idle_previews::IdlePreviews;
use super::meters::Meters;
use crate::ctx::{Ctx, Decision, Fault};
use crate::faults::{Isolation, Part};
use crate::plan::Plan;
use crate::pod_quotas;
use crate::stacks::is_rolling_out;

/// Least time between two samples. Reports cause them, so the leader needs no timer.
const SAMPLE_PAUSE: Duration = Duration::from_secs(1);
/// Age from which a host's reading counts as missing.
const STALE: Duration = READING_PERIOD.saturating_mul(3);
/// A larger load in a report is a fault.
const MAX_LOAD: f64 = 1e6;

#[derive(Default)]
pub(crate) struct Loads {
    inbox: Vec<(NodeId, LoadReport)>,
    /// Each host's latest reading, with the time of its arrival.
    readings: BTreeMap<NodeId, (Timestamp, Reading)>,
    autoscalers: BTreeMap<ServiceId, Autoscaler>,
    /// Counts of canaries that are not in the records yet, by service and template.
    unwritten: BTreeMap<(ServiceId, u64), Comparison>,
    previews: IdlePreviews,
    sampled_at: Timestamp,
    steady_since: Timestamp,
    /// Kept until the writer takes them.
    pub(crate) faults: Vec<Fault>,
}

impl Loads {
    pub(crate) fn report(&mut self, node: NodeId, report: LoadReport) {
        self.inbox.push((node, report));
    }

    pub(crate) fn is_measuring(&self) -> bool {
        !self.readings.is_empty()
    }

    /// Returns the changes that the reports since the last call cause.
    pub(crate) fn decide(&mut self, view: &View, ctx: &Ctx<'_>) -> Vec<Change> {
        let inbox = std::mem::take(&mut self.inbox);
        if inbox.is_empty() {
            return Vec::new();
        }
        // After a gap or a jump of the clock, nothing is known about the last cooldown.
        if self.steady_since != ctx.steady_since || ctx.now < self.sampled_at || ctx.now.since(self.sampled_at) > STALE
        {
            *self = Self { steady_since: ctx.steady_since, ..Self::default() };
        }
        let mut woken = Vec::new();
        let mut visited = BTreeSet::new();
        let meters = Meters::of(view);
        for (node, report) in inbox {
            match report {
                LoadReport::Wake(service) => woken.push(service),
                LoadReport::Reading(mut reading) => {
                    let is_sane = |load: f64| (0.0..=MAX_LOAD).contains(&load);
                    reading.cores.retain(|task, cores| view.task(task).is_some() && is_sane(*cores));
                    reading.memory_bytes.retain(|task, _| view.task(task).is_some());
                    reading.requests.retain(|service, load| meters.0.contains_key(service) && is_sane(load.in_flight));
                    visited.extend(reading.requests.iter().filter(|(_, load)| load.was_used).map(|(id, _)| id.clone()));
                    self.take(node, reading, ctx.now);
                }
            }
        }
        visited.extend(woken.iter().cloned());
        let (mut sampled, mut comparisons) = (Vec::new(), BTreeMap::new());
        if ctx.now.since(self.sampled_at) >= SAMPLE_PAUSE {
            self.sampled_at = ctx.now;
            self.readings.retain(|_, (at, _)| ctx.now.since(*at) <= STALE);
            self.autoscalers.retain(|service, _| meters.0.contains_key(service));
            sampled.extend(meters.0.keys().filter_map(|id| view.service(id)));
            comparisons = std::mem::take(&mut self.unwritten);
        }
        let decision = Isolation::decide(view, |isolation| {
            let mut plan = Plan::new(view, ctx.now, ctx.steady_since).isolated(isolation);
            for id in &woken {
                plan.part(Part::Service(id.clone()), |plan| self.wake(plan, id));
            }
            if !sampled.is_empty() || !visited.is_empty() {
                plan.part(Part::Step("the idle previews"), |plan| self.previews.decide(plan, &meters, &visited));
            }
            for service in &sampled {
                plan.part(Part::Service(service.id.clone()), |plan| self.scale(plan, service));
            }
            for ((id, spec_version), counts) in &comparisons {
                plan.part(Part::Service(id.clone()), |plan| store_comparison(plan, id, *spec_version, counts));
            }
            Decision { faults: plan.take_faults(), changes: plan.conclude(Vec::new()), ..Decision::default() }
        });
        self.faults.extend(decision.faults);
        decision.changes
    }

    fn take(&mut self, node: NodeId, reading: Reading, now: Timestamp) {
        for (service, load) in &reading.requests {
            if let Some(autoscaler) = self.autoscalers.get_mut(service) {
                autoscaler.was_used |= load.was_used;
            }
            if let Some((spec_version, counts)) = load.canary {
                self.unwritten.entry((service.clone(), spec_version)).or_default().add(&counts);
            }
        }
        self.readings.insert(node, (now, reading));
    }

    fn wake(&mut self, plan: &mut Plan, id: &ServiceId) {
        if let Some(autoscaler) = self.autoscalers.get_mut(id) {
            autoscaler.was_used = true;
        }
        let view = plan.view().clone();
        if let Some(service) = view.service(id).filter(|service| view.scaled_count(service) == Some(0)) {
            follow(plan, service, 0, &Advice { count: 1, obstacle: None, reason: "a request has arrived".to_owned() });
        }
    }

    fn scale(&mut self, plan: &mut Plan, service: &Service) {
        let (view, now) = (plan.view(), plan.now());
        let (Some(mut scale), Some(count)) = (view.policy::<Scale>(&service.spec), view.scaled_count(service)) else {
            return;
        };
        scale.max = scale.max.min(count.saturating_add(pod_quotas::room(view, service)));
        let live = || view.tasks_of_service(&service.id).filter(|task| task.is_live());
        let serving = BTreeSet::from_iter(live().filter(|task| task.is_ready()).map(|task| task.slot));
        let update = service.update_status.as_ref().map(|update| update.state);
        let tasks = Tasks {
            count,
            // A task that keeps crashing must not stop the service from growing.
            are_starting: live().any(|task| !serving.contains(&task.slot) && task.start_after.is_none()),
            are_updating: is_rolling_out(view, service)
                || matches!(update, Some(UpdateState::Updating | UpdateState::RollbackStarted)),
        };
        let sample = self.sample(view, service, &scale, now);
        let autoscaler = self.autoscalers.entry(service.id.clone()).or_insert_with(|| Autoscaler::new(now));
        follow(plan, service, count, &autoscaler.advise(&scale, tasks, sample));
    }

    fn sample(&self, view: &View, service: &Service, scale: &Scale, at: Timestamp) -> Sample {
        let mut sample = Sample { at, cores: 0.0, memory_bytes: 0, in_flight: 0.0, is_complete: true };
        let reading = |node: &NodeId| self.readings.get(node).map(|(_, reading)| reading);
        // A task without a node has no load. Otherwise one that can never start would keep the count up.
        let placed = view.tasks_of_service(&service.id).filter(|task| task.is_live() && task.node_id.is_some());
        for task in placed {
            let reading = task.node_id.as_ref().and_then(reading);
            match reading.and_then(|reading| reading.cores.get(&task.id)) {
                Some(cores) => sample.cores += cores,
                None => sample.is_complete &= scale.cpu.is_none(),
            }
            match reading.and_then(|reading| reading.memory_bytes.get(&task.id)) {
                Some(bytes) => sample.memory_bytes = sample.memory_bytes.saturating_add(*bytes),
                None => sample.is_complete &= scale.memory.is_none(),
            }
        }
        for node in view.nodes().filter(|node| scale.needs_proxy() && node.status.state != NodeState::Down) {
            match reading(&node.id).and_then(|reading| reading.requests.get(&service.id)) {
                Some(load) => sample.in_flight += load.in_flight,
                None => sample.is_complete = false,
            }
        }
        sample
    }
}

/// Adds to a canary's counts. They are stored at each step, so that a new leader goes on with them.
fn store_comparison(plan: &mut Plan, id: &ServiceId, spec_version: u64, counts: &Comparison) {
    let Some(service) = plan.view().service(id).cloned() else { return };
    plan.edit_automation(&service, |record| {
        let open =
            record.trial.iter_mut().filter(|trial| trial.spec_version == spec_version && trial.verdict.is_none());
        open.for_each(|trial| trial.counts.add(counts));
    });
}

fn follow(plan: &mut Plan, service: &Service, before: u64, Advice { count, obstacle, reason }: &Advice) {
    let known = plan.view().automation(&service.id).and_then(|record| record.scaling?.obstacle);
    let text = match obstacle {
        _ if *count != before => Some(format!("Scaled from {before} to {count}: {reason}.")),
        _ if *obstacle == known => return,
        Some(Obstacle::AtMaximum) => Some(format!("Stays at its maximum of {count}: {reason}.")),
        Some(Obstacle::Unmeasured) => Some(format!("Stays at {count} or more: a part of its load is not measured.")),
        None => None,
    };
    let scaling = Scaling { count: *count, spec_version: service.spec_version, obstacle: *obstacle };
    plan.edit_automation(service, |record| record.scaling = Some(scaling));
    text.iter().for_each(|text| plan.note(service, Feature::Scale, text));
}
