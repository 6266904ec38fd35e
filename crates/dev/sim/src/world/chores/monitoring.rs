//! Simulates metric samples and alerts (modelled on the crate `observer`). Every host reports the same CPU usage.
//! Alerts go to one notification channel, which sometimes fails.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skep_model::NodeId;
use skep_model::monitoring::alerts::SentAlerts;
use skep_model::monitoring::overview::Overview;
use skep_model::monitoring::usage::{Sample, Usage};
use skep_model::nodes::node::{Availability, NodeState};
use skep_monitor::alerts::{NO_LEADER, problems};
use skep_monitor::notices::{DEBOUNCE, Notifier};
use skep_monitor::sampling::{Round, SHORT_PERIOD, Sampler};
use skep_monitor::{Metrics, overview};

use super::Chore;
use crate::HostId;
use crate::trace::Detail;
use crate::world::World;
use crate::world::invariants::Holds;

const CORES_IN_USE: f64 = 0.5;

#[derive(Default)]
pub(super) struct Monitoring {
    observers: BTreeMap<HostId, Observer>,
    /// Alerts that the channel was told of at some time.
    ever_started: BTreeSet<String>,
}

/// State of one daemon.
#[derive(Default)]
struct Observer {
    sampler: Sampler,
    metrics: Metrics,
    notifier: Notifier,
    /// Time of the next step of the alerts.
    alerts_at: Option<Duration>,
}

impl World {
    fn observer(&mut self, host: HostId) -> &mut Observer {
        self.chores.monitoring.observers.entry(host).or_default()
    }

    pub(super) fn begin_monitoring(&mut self, host: HostId) {
        *self.observer(host) = Observer::default();
        self.plan_chore(host, Duration::ZERO, Chore::Samples);
    }

    pub(super) fn monitoring_sees(&mut self, host: HostId) {
        self.plan_alerts(host, DEBOUNCE);
    }

    fn plan_alerts(&mut self, host: HostId, delay: Duration) {
        let at = self.now + delay;
        let observer = self.observer(host);
        if observer.alerts_at.is_none_or(|planned| at < planned) {
            observer.alerts_at = Some(at);
            self.plan_chore(host, delay, Chore::Alerts);
        }
    }

    /// Runs one round, as if somebody were watching.
    pub(super) fn take_samples(&mut self, host: HostId) {
        let view = self.log.view(host);
        let manager = &self.hosts[host.0];
        let own = manager.has_log.then(|| manager.node_id.clone());
        let since_boot = manager.now(self.now).since_boot;
        let seconds = manager.clock(self.now).since(skep_model::Timestamp::ZERO).as_secs();
        match self.observer(host).sampler.round(own.as_ref().map(|own| (&view, own)), since_boot) {
            Round::Skip => {}
            Round::Forget => *self.observer(host) = Observer::default(),
            Round::Ask(_, questions) => {
                let mut answering = BTreeSet::new();
                for question in questions {
                    let Some(sample) = self.sample(host, &question.node_id) else { continue };
                    self.observer(host).metrics.add(&view, &question.node_id, &sample, seconds);
                    answering.insert(question.node_id);
                }
                let observer = self.observer(host);
                observer.sampler.answered(answering);
                observer.metrics.end_round(&view, seconds);
                self.plan_alerts(host, Duration::ZERO);
            }
        }
        self.plan_chore(host, SHORT_PERIOD, Chore::Samples);
    }

    /// Returns `None` if the node does not answer this manager.
    fn sample(&self, manager: HostId, node_id: &NodeId) -> Option<Sample> {
        let host = self.hosts.iter().find(|host| host.node_id == *node_id)?;
        let answers = host.daemon.is_some() && host.frozen_until <= self.now && self.net.reaches(manager, host.id);
        let uptime = host.now(self.now).since_boot.as_secs_f64();
        let usage = Usage { cpu: uptime * CORES_IN_USE, ..Usage::default() };
        answers.then(|| Sample { uptime, host: usage, ..Sample::default() })
    }

    fn overview(&mut self, host: HostId) -> Overview {
        let view = self.log.view(host);
        let leader = self.log.leader(host).map(|leader| self.hosts[leader.0].node_id.clone());
        let clock = self.hosts[host.0].clock(self.now);
        overview::of(&view, leader.as_ref(), &self.observer(host).metrics, clock)
    }

    pub(super) fn send_alerts(&mut self, host: HostId) {
        let now = self.now;
        if self.observer(host).alerts_at.take_if(|at| *at <= now).is_none() || !self.hosts[host.0].has_log {
            return;
        }
        let view = self.log.view(host);
        let clock = self.hosts[host.0].clock(now);
        let present = problems(&self.overview(host), &[], &view.only(), clock);
        let leads = self.log.leader(host) == Some(host);
        for notice in self.observer(host).notifier.step(&view, &present, leads, clock) {
            let has_arrived = self.calm || !self.chores.dice.percent(20);
            if has_arrived {
                let (started, resolved) = (notice.started.keys(), notice.resolved.keys());
                self.tell(Detail::Step, format!("{host} sends the alerts {started:?} and resolves {resolved:?}"));
                let heard = &mut self.chores.monitoring.ever_started;
                heard.extend(started.cloned());
                if let Some(key) = resolved.into_iter().find(|key| !heard.contains(*key)) {
                    self.violated(format!("\"only alerts that were sent are resolved\": {host} resolves {key}"));
                }
            }
            self.observer(host).notifier.sent(&notice, has_arrived, clock);
        }
        if let Some(change) = self.observer(host).notifier.to_store(&view) {
            self.write_resource(host, None, change);
        }
        let rest = self.observer(host).notifier.rest(&view, clock);
        self.plan_alerts(host, rest.max(Duration::from_millis(1)));
    }

    pub(super) fn monitoring_settled(&mut self, leader: HostId) -> Holds {
        let view = self.log.view(leader);
        let is_down = |node: &&std::sync::Arc<skep_model::nodes::node::Node>| node.status.state == NodeState::Down;
        for manager in self.all_managers() {
            let usage = self.overview(manager).usage;
            for node in view.nodes().filter(|node| node.status.state == NodeState::Ready) {
                let cores = usage.get(node.id.as_str()).copied().flatten().map(|usage| usage.cpu);
                if cores != Some(CORES_IN_USE) {
                    return Err(format!("{manager} shows {cores:?} cores in use on {}", node.description.hostname));
                }
            }
            if self.observer(manager).notifier.firing().contains_key(NO_LEADER) {
                return Err(format!("{manager} still reports that there is no leader"));
            }
        }
        // A drained node is reported after an hour, which only a wrong clock reaches here.
        let [drained, down] = [true, false].map(|is_drained| {
            let nodes = view.nodes().filter(is_down);
            let nodes = nodes.filter(|node| (node.spec.availability == Availability::Drain) == is_drained);
            BTreeSet::from_iter(nodes.map(|node| format!("node-down/{}", node.description.hostname)))
        });
        let sent = view.only::<SentAlerts>().0.into_values().flat_map(BTreeMap::into_keys);
        let reported: BTreeSet<String> =
            sent.filter(|key| key.starts_with("node-down/") && !drained.contains(key)).collect();
        if reported != down || !down.is_subset(&self.chores.monitoring.ever_started) {
            return Err(format!("the channel knows {reported:?}, and should know {down:?}"));
        }
        Ok(())
    }
}
