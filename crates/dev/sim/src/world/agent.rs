//! Simulates a node's agent loop (modelled on `agent_loop/worker.rs`). The loop receives the leader's assignments,
//! starts and stops containers to match, and reports the results.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use skep_agent::fence::may_run_until;
use skep_agent::reports::Reports;
use skep_agent::slot::Found;
use skep_agent::task::{Effect, TaskEvent};
use skep_agent::worker::{Effects, Worker};
use skep_control::dispatch::PortProbe;
use skep_model::TaskId;
use skep_model::services::task::Task;
use skep_store::SlotKey;

use crate::HostId;
use crate::trace::Detail;
use crate::world::engine::{Place, is_start};
use crate::world::pods::Pod;
use crate::world::session::Line;
use crate::world::{Event, World};

/// Time after which a round of probes that nobody answers ends (`probe_port`).
const PROBE_TIMEOUT: Duration = Duration::from_millis(1_200);

/// State of an agent, which is lost with the daemon.
pub(crate) struct Agent {
    worker: Worker,
    pub(crate) reports: Reports,
    wakes_at: Option<Duration>,
    /// Time at which the last answered heartbeat was sent.
    answered: Option<Duration>,
    /// Tasks that must not start before a leader answers a heartbeat.
    waiting: Vec<(TaskId, String, Effect)>,
    pub(crate) line: Line,
    /// True if a leader said that it does not know this node.
    pub(crate) is_removed: bool,
}

impl Agent {
    pub(crate) fn new(now: Duration, found: Vec<Found>) -> Self {
        Self {
            worker: Worker::new(found),
            reports: Reports::default(),
            wakes_at: None,
            answered: None,
            waiting: Vec::new(),
            line: Line::new(now),
            is_removed: false,
        }
    }
}

fn place(task: &Task) -> Option<Place> {
    Some((task.service_id.clone(), SlotKey::of(task)?))
}

impl World {
    /// Applies the saved assignments. `fresh` is true if a manager sent them, false if they are from the disk.
    pub(crate) fn take_assignments(&mut self, host: HostId, fresh: bool) {
        let now = self.hosts[host.0].now(self.now);
        let there = &mut self.hosts[host.0];
        let (Some(daemon), Some(set)) = (&mut there.daemon, &there.saved) else { return };
        let mut effects = Effects::new();
        match fresh {
            true => daemon.agent.worker.assign(set, now, &mut effects),
            false => daemon.agent.worker.resume(set.clone(), now, &mut effects),
        }
        self.perform(host, effects);
        if fresh {
            self.assignments_came(host);
            self.orders_came(host);
        }
    }

    pub(crate) fn task_event(&mut self, host: HostId, task: &TaskId, event: TaskEvent) {
        let now = self.hosts[host.0].now(self.now);
        let Some(daemon) = &mut self.hosts[host.0].daemon else { return };
        let mut effects = Effects::new();
        daemon.agent.worker.handle(task, event, now, &mut effects);
        self.perform(host, effects);
    }

    pub(crate) fn worker_due(&mut self, host: HostId) {
        let now = self.hosts[host.0].now(self.now);
        let Some(daemon) = &mut self.hosts[host.0].daemon else { return };
        if daemon.agent.wakes_at.is_some_and(|at| at <= self.now) {
            daemon.agent.wakes_at = None;
        }
        let mut effects = Effects::new();
        daemon.agent.worker.due(now, &mut effects);
        self.perform(host, effects);
    }

    fn perform(&mut self, host: HostId, effects: Effects) {
        for (task, effect) in effects {
            let there = &mut self.hosts[host.0];
            let Some(daemon) = &mut there.daemon else { return };
            match effect {
                Effect::Report(status) => {
                    if self.trace_on {
                        let (name, state) = (self.names.task(&task), status.state.as_str());
                        self.trace.write(
                            self.now,
                            Detail::Step,
                            &format!("{host}: {name} is {state} {}", status.error),
                        );
                    }
                    daemon.agent.reports.post(task, status);
                }
                Effect::Forget => daemon.agent.reports.forget(&task),
                Effect::RemoveStray => self.engine_begins(host, task, "", Effect::RemoveStray),
                effect => {
                    let Some(known) = daemon.agent.worker.task(&task) else { continue };
                    self.storage.note(known, host);
                    self.volumes.note(known, &self.names, host, there.saved.as_ref());
                    let (name, image) = (known.name(), known.spec.container.image.clone());
                    if known.spec.pod.is_some() {
                        there.engine.pods.entry(task.clone()).or_insert_with(|| Pod::new(&task, known.pod_name()));
                    }
                    self.hosts[host.0].engine.names.insert(task.clone(), name);
                    match effect {
                        effect if is_start(&effect) => self.begin_start(host, task, image, effect),
                        effect => self.engine_begins(host, task, &image, effect),
                    }
                }
            }
        }
        self.probe_peers(host);
        self.wake_worker(host);
        self.report(host);
    }

    /// Handles a leader's answer to a heartbeat: tasks that may not run without a leader may continue or start.
    pub(crate) fn answered_heartbeat(&mut self, host: HostId, sent: Duration) {
        self.storage.answered(host, self.hosts[host.0].boot_shows(sent), self.now);
        let Some(daemon) = &mut self.hosts[host.0].daemon else { return };
        daemon.agent.answered = Some(sent);
        daemon.agent.worker.answered(sent);
        let awaits_answers = daemon.agent.worker.awaits_answers();
        let leases = daemon.agent.worker.leases(sent).into_iter();
        let leases: Vec<_> =
            leases.filter_map(|(task, _, until)| Some((task.id.clone(), place(task)?, until))).collect();
        for (task, place, until) in leases {
            self.lease(host, task, place, until);
        }
        let Some(daemon) = &mut self.hosts[host.0].daemon else { return };
        for (task, image, effect) in std::mem::take(&mut daemon.agent.waiting) {
            self.begin_start(host, task, image, effect);
        }
        if awaits_answers {
            self.worker_due(host);
        }
    }

    /// Probes the other hosts, if the worker must know whether it is cut off.
    fn probe_peers(&mut self, host: HostId) {
        let there = &mut self.hosts[host.0];
        let (now, life) = (there.now(self.now), there.life);
        let Some(addresses) = there.daemon.as_mut().and_then(|daemon| daemon.agent.worker.probes(now)) else { return };
        let answers = |address: &Ipv4Addr| {
            let mut peers = self.hosts.iter().filter(|peer| peer.address() == IpAddr::V4(*address));
            peers.any(|peer| self.probe_port(host, peer.id) != PortProbe::Unanswered)
        };
        let answered_by = addresses.into_iter().find(answers);
        let took = if answered_by.is_some() { Duration::from_millis(1) } else { PROBE_TIMEOUT };
        self.after(took, Event::Probed { host, life, answered_by });
    }

    pub(crate) fn probed(&mut self, host: HostId, answered_by: Option<Ipv4Addr>) {
        let now = self.hosts[host.0].now(self.now);
        let Some(daemon) = &mut self.hosts[host.0].daemon else { return };
        let mut effects = Effects::new();
        daemon.agent.worker.probed(answered_by, now, &mut effects);
        self.perform(host, effects);
    }

    /// Starts a container. A task that may not run without a leader gets its lease first.
    fn begin_start(&mut self, host: HostId, task: TaskId, image: String, effect: Effect) {
        let Some(daemon) = &mut self.hosts[host.0].daemon else { return };
        let Some(limited) = daemon.agent.worker.task(&task).filter(|t| t.stop_after().is_some()) else {
            return self.engine_begins(host, task, &image, effect);
        };
        let limit = |sent| Some((place(limited)?, may_run_until(limited, sent)?));
        let Some((place, until)) = daemon.agent.answered.and_then(limit) else {
            return daemon.agent.waiting.push((task, image, effect));
        };
        self.lease(host, task.clone(), place, until);
        self.engine_begins(host, task, &image, effect);
    }

    fn wake_worker(&mut self, host: HostId) {
        let there = &mut self.hosts[host.0];
        let life = there.life;
        let Some(rest) = there.daemon.as_ref().and_then(|d| d.agent.worker.rest(there.now(self.now))) else { return };
        // Never at once: after the clock was set back, the worker would ask again and again.
        let due = self.now + rest.max(Duration::from_millis(1));
        let Some(daemon) = &mut there.daemon else { return };
        if daemon.agent.wakes_at.is_none_or(|already| due < already) {
            daemon.agent.wakes_at = Some(due);
            self.at(due, Event::Worker { host, life });
        }
    }
}
