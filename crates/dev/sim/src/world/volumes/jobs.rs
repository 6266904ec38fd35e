//! Simulates the daemon's loop that runs backups and restores (modelled on `skep-node`'s `backups/`).
//!
//! The loop takes the steps that `skep_agent::backups` decides. The module `children` simulates the processes that do
//! the work.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_agent::backups::{Event, JobStates, Jobs, Orders, Step};
use skep_model::data::backup::BackupRun;
use skep_model::data::volume::Volume;

use super::children::{Child, Work};
use super::{CopyEvent, Stage, VolumeDue};
use crate::HostId;
use crate::node_ids::host_of;
use crate::trace::Detail;
use crate::world::World;

/// A daemon's memory of its jobs.
#[derive(Default)]
pub(super) struct Foreman {
    jobs: Jobs,
    /// The orders that a leader has sent to this daemon.
    pub(super) orders: Orders,
    /// The child processes, by the run's name and the volume's. They end with the daemon.
    pub(super) children: BTreeMap<(String, String), Child>,
    /// Numbers of the freezes, by the run's name.
    freezes: BTreeMap<String, u64>,
    pub(super) states: JobStates,
    wakes_at: Option<Duration>,
}

pub(crate) enum JobDue {
    Look,
    Freeze { run: String, volumes: Vec<String>, max_pause: Duration },
    Thaw { run: String },
    Child { key: (String, String), number: u64, work: Work },
}

impl World {
    pub(super) fn foreman(&mut self, host: HostId) -> &mut Foreman {
        &mut self.volumes.keepers[host.0].foreman
    }

    /// Takes the runs in the assignments that a leader has just sent.
    pub(super) fn runs_came(&mut self, host: HostId) {
        let there = &self.hosts[host.0];
        let foreman = &mut self.volumes.keepers[host.0].foreman;
        let Some(set) = there.saved.as_ref().filter(|set| set.runs != foreman.orders) else { return };
        foreman.orders.clone_from(&set.runs);
        let holds = self.watch.copies(&CopyEvent::Ordered { node: &there.node_id, runs: &set.runs });
        self.check(holds);
        self.work_on_jobs(host);
    }

    pub(super) fn job_due(&mut self, host: HostId, what: JobDue) {
        let (run, event) = match what {
            JobDue::Look => {
                self.foreman(host).wakes_at = None;
                return self.work_on_jobs(host);
            }
            JobDue::Freeze { run, volumes, max_pause } => {
                let frozen = self.freeze_for(host, &run, volumes, max_pause);
                (run, Event::Frozen(frozen))
            }
            JobDue::Thaw { run } => {
                let Some(number) = self.foreman(host).freezes.remove(&run) else { return };
                self.tell(Detail::Story, format!("{host} thaws"));
                (run, Event::Thawed(self.thaw(number)))
            }
            JobDue::Child { key, number, work } => {
                let Some(event) = self.child_did(host, &key, number, work) else { return };
                (key.0, event)
            }
        };
        let now = self.hosts[host.0].since_boot(self.now);
        self.foreman(host).jobs.note(&run, event, now);
        self.work_on_jobs(host);
    }

    fn freeze_for(&mut self, host: HostId, run: &str, volumes: Vec<String>, limit: Duration) -> Result<(), String> {
        if !self.calm && self.volumes.dice.percent(self.engine_trouble) {
            return Err("the freezer does not answer".to_owned());
        }
        self.tell(Detail::Story, format!("{host} freezes the tasks of {}", volumes.join(", ")));
        let number = self.freeze(host, Some(self.hosts[host.0].life), volumes, limit);
        self.foreman(host).freezes.insert(run.to_owned(), number);
        self.job_reaches(Stage::Frozen, host, run);
        Ok(())
    }

    /// Springs the ambush that waits for this moment. The `target` of a backup is another of its hosts, if it has one.
    /// A restore goes to the `target`, and its `source` is the volume's home.
    pub(super) fn job_reaches(&mut self, stage: Stage, host: HostId, run: &str) {
        let Some(view) = self.volumes.newest_view().filter(|_| self.ambush.is_some()) else { return };
        let Some(run) = view.get::<BackupRun>(run) else { return };
        let parts = run.status.parts.iter();
        if matches!(stage, Stage::Restoring | Stage::Restored) {
            let mut homes = parts.filter_map(|(name, _)| view.get::<Volume>(name)?.status.home.node());
            return self.spring_ambush(stage, homes.next().map_or(host, host_of), host);
        }
        let hosts: Vec<HostId> =
            parts.filter(|(_, part)| part.job.pauses()).map(|(_, part)| host_of(&part.node)).collect();
        if hosts.contains(&host) {
            self.spring_ambush(stage, host, hosts.into_iter().find(|other| *other != host).unwrap_or(host));
        }
    }

    /// Plans the end of a piece of a child's work.
    pub(super) fn instruct(&mut self, host: HostId, key: (String, String), work: Work) {
        let Some(number) = self.foreman(host).children.get(&key).map(|child| child.number) else { return };
        let dice = &mut self.volumes.dice;
        let delay = match work {
            _ if !self.calm && dice.percent(5) => dice.millis(1_000, 4_000),
            Work::Capture(_) => dice.millis(1, 60),
            Work::Prepare | Work::Store | Work::All(_) => dice.millis(20, 300),
        };
        self.plan_volumes(host, delay, VolumeDue::Job(JobDue::Child { key, number, work }));
    }

    fn work_on_jobs(&mut self, host: HostId) {
        let now = self.hosts[host.0].since_boot(self.now);
        loop {
            let Foreman { jobs, orders, .. } = self.foreman(host);
            let Some((run, step)) = jobs.next_step(orders, now) else { break };
            self.tell(Detail::Step, format!("{host}: run {run}: {step:?}"));
            self.take_job_step(host, run, step);
        }
        if let Some(states) = self.foreman(host).jobs.report(now) {
            self.foreman(host).states = states;
            self.wake_volumes(host);
        }
        let Some(due) = self.foreman(host).jobs.wakes_at() else { return };
        if self.foreman(host).wakes_at.is_none_or(|planned| due < planned) {
            self.foreman(host).wakes_at = Some(due);
            let delay = self.hosts[host.0].boot_shows(due).saturating_sub(self.now).max(Duration::from_millis(1));
            self.plan_volumes(host, delay, VolumeDue::Job(JobDue::Look));
        }
    }

    fn take_job_step(&mut self, host: HostId, run: String, step: Step) {
        let delay = self.volumes.dice.millis(1, 10);
        match step {
            Step::Begin(volume) => self.start_child(host, (run, volume), None),
            Step::Release { volume, moment } => self.start_child(host, (run, volume), Some(moment)),
            Step::Capture { volume, moment } => self.instruct(host, (run, volume), Work::Capture(moment)),
            Step::Store(volume) => {
                self.job_reaches(Stage::Storing, host, &run);
                self.instruct(host, (run, volume), Work::Store);
            }
            Step::Cancel(volume) => drop(self.foreman(host).children.remove(&(run, volume))),
            Step::Freeze { volumes, max_pause } => {
                let foreman = &self.volumes.keepers[host.0].foreman;
                let order = foreman.orders.get(&run);
                let holds = self.watch.copies(&CopyEvent::Freezing { order, volumes: &volumes, limit: max_pause });
                self.check(holds);
                self.plan_volumes(host, delay, VolumeDue::Job(JobDue::Freeze { run, volumes, max_pause }));
            }
            Step::Thaw => self.plan_volumes(host, delay, VolumeDue::Job(JobDue::Thaw { run })),
        }
    }
}
