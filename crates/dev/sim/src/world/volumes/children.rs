//! Simulates the daemon's child processes that make backups, restore them, and maintain the stored backups. Each piece
//! of their work takes some time, and takes effect at the end of that time.

use skep_agent::backups::Event;
use skep_model::Timestamp;
use skep_model::data::backup::{Consistency, Job, JobOrder, JobResult, Method, Snapshot, Target};

use super::target::{Saved, snapshot_id, tidy};
use super::{Capture, CopyEvent, Folder, Restored, Stage};
use crate::HostId;
use crate::trace::Detail;
use crate::world::World;

pub(super) struct Child {
    /// Tells this process's events from those of a cancelled one.
    pub(super) number: u64,
    order: JobOrder,
    target: Target,
    /// Id of the folder that a backup has opened, if the volume had the job's marker.
    folder: Option<u64>,
    /// The copy of a paused backup, with its moment.
    captured: Option<(Capture, Timestamp)>,
}

#[derive(Clone, Copy)]
pub(crate) enum Work {
    Prepare,
    Capture(Timestamp),
    Store,
    /// The whole of a job without a pause. A live backup and a hook have their moment.
    All(Option<Timestamp>),
}

impl World {
    /// `key` has the run's name and the volume's.
    pub(super) fn start_child(&mut self, host: HostId, key: (String, String), moment: Option<Timestamp>) {
        let (run, name) = (&key.0, &key.1);
        let run_order = self.foreman(host).orders.get(run).cloned();
        let Some((order, target)) = run_order.and_then(|mut order| Some((order.jobs.remove(name)?, order.target)))
        else {
            return self.violated(format!("{host} starts a job for {name} that it has no order for"));
        };
        let is_ordered =
            |folder: &&Folder| matches!(&order.job, Job::Save { marker, .. } if folder.marker.as_ref() == Some(marker));
        let folder = self.volumes.disks[host.0].volumes.get(name).filter(is_ordered).map(|folder| folder.id);
        let work = if order.job.pauses() { Work::Prepare } else { Work::All(moment) };
        if order.job.pauses() {
            self.job_reaches(Stage::Preparing, host, run);
        } else if matches!(order.job, Job::Restore { .. }) {
            self.job_reaches(Stage::Restoring, host, run);
        }
        let child = Child { number: self.volumes.next_serial(), order, target, folder, captured: None };
        self.foreman(host).children.insert(key.clone(), child);
        self.instruct(host, key, work);
    }

    /// Returns `None` if the child was cancelled.
    pub(super) fn child_did(&mut self, host: HostId, key: &(String, String), number: u64, work: Work) -> Option<Event> {
        let children = &mut self.foreman(host).children;
        children.get(key).filter(|child| child.number == number)?;
        let mut child = children.remove(key)?;
        let (run, name) = key;
        let ended = |result| Event::Ended(name.clone(), Ok(result));
        let event = match work {
            Work::Prepare => self.repository(name, &child).map(drop).and_then(|()| {
                self.read(host, name, &child)?;
                Ok(Event::Prepared(name.clone()))
            }),
            Work::Capture(moment) => self.read(host, name, &child).map(|capture| {
                child.captured = Some((capture, moment));
                Event::Captured(name.clone())
            }),
            Work::Store => match child.captured.take() {
                Some((capture, moment)) => self.store(host, run, &child, capture, moment).map(ended),
                None => Err("nothing was captured".to_owned()),
            },
            Work::All(moment) => self.do_whole_job(host, key, &child, moment).map(ended),
        };
        if matches!(event, Ok(Event::Prepared(_) | Event::Captured(_))) {
            self.foreman(host).children.insert(key.clone(), child);
        }
        Some(event.unwrap_or_else(|reason| Event::Ended(name.clone(), Err(reason))))
    }

    fn repository(&mut self, name: &str, child: &Child) -> Result<&mut Vec<Saved>, String> {
        self.volumes.targets.open(&child.target, child.order.job.repository(name), &child.order.password)
    }

    /// Reads the folder that the child has opened, wherever that is by now.
    fn read(&mut self, host: HostId, name: &str, child: &Child) -> Result<Capture, String> {
        let volumes = [name.to_owned()];
        self.let_write(host, &volumes);
        let folder = self.volumes.disks[host.0].copies(name).find(|folder| Some(folder.id) == child.folder);
        let capture = folder.map(|folder| Capture::of(name, folder, self.now));
        self.let_write(host, &volumes);
        capture.ok_or_else(|| format!("{host} does not have the data of {name}"))
    }

    fn do_whole_job(
        &mut self,
        host: HostId,
        (run, name): &(String, String),
        child: &Child,
        moment: Option<Timestamp>,
    ) -> Result<JobResult, String> {
        let clock = self.hosts[host.0].clock(self.now);
        match &child.order.job {
            Job::RestorePath { .. } | Job::RestoreImages(_) | Job::DatabaseTest(_) | Job::SaveSetAside { .. } => {
                unreachable!("simulated hosts have no files or images to restore")
            }
            Job::Save { method: Method::Hook { service, .. }, .. }
                if !self.writers(host, name).any(|writer| writer.service == *service) =>
            {
                Err("no task runs for the hook".to_owned())
            }
            Job::Save { .. } => {
                let capture = self.read(host, name, child)?;
                self.store(host, run, child, capture, moment.unwrap_or(clock))
            }
            Job::SaveState { .. } if !self.hosts[host.0].has_log => Err(format!("{host} is no manager")),
            Job::SaveState { .. } => {
                self.store(host, run, child, Capture::of(name, &Folder::default(), self.now), clock)
            }
            Job::Restore { snapshot, marker, .. } => {
                let saved = self.repository(name, child)?.iter().find(|saved| saved.snapshot.id == *snapshot);
                let writes = saved.ok_or("the snapshot is gone")?.capture.writes.clone();
                if self.volumes.disks[host.0].is_full {
                    return Err("no space left on device".to_owned());
                }
                let folder =
                    Folder { id: self.volumes.next_serial(), marker: Some(marker.clone()), writes, block_key: None };
                let origin = Restored { run: run.clone(), snapshot: snapshot.clone(), day: self.days_passed };
                self.volumes.restored.insert(folder.id, origin);
                self.volumes.disks[host.0].add_set_aside(name, folder, clock);
                self.tell(Detail::Story, format!("{host} has downloaded {name}"));
                self.job_reaches(Stage::Restored, host, run);
                Ok(JobResult::Restored)
            }
            Job::Upkeep { trial, retention, keep, owner, .. } => {
                let repository = self.repository(name, child)?;
                if trial.as_ref().is_some_and(|id| !repository.iter().any(|saved| saved.snapshot.id == *id)) {
                    return Err("the snapshot for the trial is gone".to_owned());
                }
                let result = tidy(repository, retention, owner, keep, clock);
                self.show_state();
                Ok(result)
            }
        }
    }

    fn store(
        &mut self,
        host: HostId,
        run: &str,
        child: &Child,
        capture: Capture,
        moment: Timestamp,
    ) -> Result<JobResult, String> {
        let (consistency, details) = match &child.order.job {
            Job::Save { method: Method::Paused { .. }, details, .. } => (Consistency::Paused, details),
            Job::Save { method: Method::Live, details, .. } => (Consistency::Live, details),
            Job::Save { method: Method::Hook { .. }, details, .. } | Job::SaveState { details } => {
                (Consistency::Hook, details)
            }
            _ => return Err("this job saves nothing".to_owned()),
        };
        let snapshot = Snapshot {
            id: snapshot_id(self.volumes.next_serial()),
            moment,
            host: host.to_string(),
            consistency: Some(consistency),
            details: details.clone(),
            files: 1,
            bytes: capture.writes.len() as u64,
        };
        let name = capture.name.clone();
        self.repository(&name, child)?.push(Saved { snapshot: snapshot.clone(), run: run.to_owned(), capture });
        self.tell(Detail::Story, format!("{host} stores a snapshot of {name}"));
        let is_paused = |saved: &&Saved| saved.run == run && saved.snapshot.consistency == Some(Consistency::Paused);
        let copies = self.volumes.targets.all(&child.target).filter(is_paused).map(|saved| &saved.capture).collect();
        let holds = self.watch.copies(&CopyEvent::OneInstant { what: "the paused snapshots", copies });
        self.check(holds);
        self.volumes.tally.snapshots += 1;
        self.job_reaches(Stage::Stored, host, run);
        Ok(JobResult::Saved { snapshot, added_bytes: 1, pause: None })
    }
}
