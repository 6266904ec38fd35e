//! Simulates how hosts handle services' volumes (modelled on `skep-node`'s `volumes/`). The hosts report their disks,
//! and take the steps that `skep_agent::volumes` decides.
//!
//! - `disk` has the volumes' folders and their content, and `containers` has the tasks that write to the folders.
//! - `copying` moves a volume to another host, and `mirroring` updates a standby (a volume's copy on a second node).
//! - `jobs` and its `children` back volumes up to a `target` and restore them. `freezer` freezes the writing
//!   containers.
//! - `records`, `runs` and `replacements` watch the leader's records in the replicated log.
//! - `blocks` has the DRBD copies of replicated volumes.
//! - `events` defines what these modules report to the invariants.

mod blocks;
mod children;
mod containers;
mod copying;
mod disk;
mod events;
mod freezer;
mod jobs;
mod link;
mod mirroring;
mod records;
mod replacements;
mod runs;
mod stage;
mod target;

use std::collections::BTreeMap;
use std::time::Duration;

use skep_agent::volumes::{Step, is_replaced, next_step, settled_removals};
use skep_control::dispatch::Heard;
use skep_model::data::volume::search::{self, SearchOutcome, Searches};
use skep_model::data::volume::{HostVolumes, OrderKind, VolumeOrder};
use skep_model::services::service::ServiceSpec;
use skep_model::{TaskId, Timestamp};
use skep_store::View;

use self::blocks::{BlockDue, BlockKeeper, Blocks};
pub(crate) use self::containers::local_volumes;
use self::copying::{FetchDue, Fetcher};
use self::disk::VolumeDisk;
pub(crate) use self::disk::{Capture, Folder, Writes};
pub(crate) use self::events::{CopyEvent, DataEvent, FirstHome, Mounter, Restored};
use self::freezer::Freeze;
use self::jobs::{Foreman, JobDue};
use self::mirroring::{Mirrors, UpdateDue};
use self::records::Records;
pub(crate) use self::records::choice_label;
pub(crate) use self::stage::Stage;
pub(crate) use self::target::{Targets, recovery_key};
use crate::HostId;
use crate::dice::Dice;
use crate::trace::Detail;
use crate::world::storage::{Kind, MOST_SLOTS, source_in_slot};
use crate::world::wire::Up;
use crate::world::{Event, World};

/// Time for which a swap waits for containers before the host reports a problem (`volumes/steps.rs`).
const STOP_AWAITED: Duration = Duration::from_secs(15);

/// A timer of a host's daemon.
pub(crate) enum VolumeDue {
    /// The daemon takes its next step, and reports.
    Keep,
    Fetch(FetchDue),
    Update(UpdateDue),
    Job(JobDue),
    /// The work is for the copy with this key.
    Block(String, Box<BlockDue>),
}

/// Numbers of the operations that have succeeded, by volume.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tally {
    pub moves: u64,
    pub snapshots: u64,
    pub restores: u64,
    /// Promotions of a standby or a second copy that the leader made by itself.
    pub failovers: u64,
}

impl std::ops::AddAssign for Tally {
    fn add_assign(&mut self, other: Self) {
        self.moves += other.moves;
        self.snapshots += other.snapshots;
        self.restores += other.restores;
        self.failovers += other.failovers;
    }
}

pub(crate) struct Volumes {
    pub(crate) dice: Dice,
    disks: Vec<VolumeDisk>,
    keepers: Vec<Keeper>,
    /// All tasks with local volumes that hosts have begun to prepare.
    mounters: BTreeMap<TaskId, Mounter>,
    records: Records,
    /// Last number that was given to a folder, a write or an attempt to copy.
    serial: u64,
    pub(crate) targets: Targets,
    pub(crate) blocks: Blocks,
    /// The freezes of all hosts, by their numbers.
    freezes: BTreeMap<u64, Freeze>,
    /// The last stage of each run, by its name.
    stages: BTreeMap<String, skep_model::data::backup::Stage>,
    /// These three tables have facts about folders, by their ids.
    restored: BTreeMap<u64, Restored>,
    ended_standbys: BTreeMap<u64, (Capture, Timestamp)>,
    written_at: BTreeMap<u64, Duration>,
    pub(crate) tally: Tally,
}

/// A daemon's memory of volumes.
#[derive(Default)]
struct Keeper {
    /// The orders that a leader has sent to this daemon; `None` until one has.
    orders: Option<BTreeMap<String, VolumeOrder>>,
    fetches: BTreeMap<String, Fetcher>,
    mirrors: Mirrors,
    foreman: Foreman,
    blocks: BlockKeeper,
    /// Time since which each swap has waited for containers.
    waits_since: BTreeMap<String, Duration>,
    problems: BTreeMap<String, String>,
    searches: Searches,
    /// The last report in the present session.
    reported: Option<HostVolumes>,
    is_due: bool,
}

impl Volumes {
    pub(crate) fn new(hosts: usize, dice: Dice) -> Self {
        Self {
            dice,
            disks: std::iter::repeat_with(VolumeDisk::default).take(hosts).collect(),
            keepers: std::iter::repeat_with(Keeper::default).take(hosts).collect(),
            mounters: BTreeMap::new(),
            records: Records::default(),
            serial: 0,
            targets: Targets::default(),
            blocks: Blocks::default(),
            freezes: BTreeMap::new(),
            stages: BTreeMap::new(),
            restored: BTreeMap::new(),
            ended_standbys: BTreeMap::new(),
            written_at: BTreeMap::new(),
            tally: Tally::default(),
        }
    }

    fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    /// Returns the newest view that any manager has had.
    pub(crate) fn newest_view(&self) -> Option<View> {
        self.records.view.clone()
    }

    /// Drops the memory of a daemon that has ended or has left the swarm.
    pub(crate) fn forget(&mut self, host: HostId) {
        self.keepers[host.0] = Keeper::default();
    }

    pub(crate) fn set_full(&mut self, host: HostId, is_full: bool) {
        self.disks[host.0].is_full = is_full;
    }

    /// Returns the leader's present order, never one from the disk.
    fn order(&self, host: HostId, name: &str) -> Option<&VolumeOrder> {
        self.keepers[host.0].orders.as_ref()?.get(name)
    }
}

impl World {
    fn plan_volumes(&mut self, host: HostId, delay: Duration, what: VolumeDue) {
        let life = self.hosts[host.0].life;
        self.after(delay, Event::Volumes { host, life, what });
    }

    pub(crate) fn volumes_due(&mut self, host: HostId, what: VolumeDue) {
        match what {
            VolumeDue::Keep => self.keep_volumes(host),
            VolumeDue::Fetch(fetch) => self.fetch_due(host, fetch),
            VolumeDue::Update(update) => self.update_due(host, update),
            VolumeDue::Job(what) => self.job_due(host, what),
            VolumeDue::Block(key, due) => self.block_due(host, key, *due),
        }
    }

    pub(crate) fn show(&mut self, event: &CopyEvent<'_>) {
        let holds = self.watch.copies(event);
        self.check(holds);
    }

    /// Takes the orders in the assignments that a leader has just sent.
    pub(crate) fn orders_came(&mut self, host: HostId) {
        let Some(set) = &self.hosts[host.0].saved else { return };
        let keeper = &mut self.volumes.keepers[host.0];
        if keeper.orders.as_ref() != Some(&set.volumes) || keeper.searches != set.searches {
            keeper.searches.clone_from(&set.searches);
            keeper.orders = Some(set.volumes.clone());
            self.wake_volumes(host);
        }
        self.runs_came(host);
    }

    /// Sends the whole report, because a session has begun.
    pub(crate) fn report_volumes_again(&mut self, host: HostId) {
        self.volumes.keepers[host.0].reported = None;
        self.wake_volumes(host);
    }

    /// Plans a look at the disk. It takes a moment, so the daemon can die between a change and its report.
    fn wake_volumes(&mut self, host: HostId) {
        if self.hosts[host.0].daemon.is_some() && !std::mem::replace(&mut self.volumes.keepers[host.0].is_due, true) {
            let delay = self.volumes.dice.millis(1, 20);
            self.plan_volumes(host, delay, VolumeDue::Keep);
        }
    }

    fn keep_volumes(&mut self, host: HostId) {
        self.volumes.keepers[host.0].is_due = false;
        if self.volumes.keepers[host.0].blocks.is_in_a_step {
            return;
        }
        self.follow_fetch_orders(host);
        let seen = self.host_volumes(host);
        self.follow_standby_orders(host, &seen);
        if let Some(orders) = self.volumes.keepers[host.0].orders.clone() {
            self.volumes.keepers[host.0].problems.clear();
            let mut steps = orders.iter().filter_map(|(name, order)| Some((name, next_step(name, order, &seen)?)));
            if steps.any(|(name, step)| self.take_step(host, name, step)) {
                return self.wake_volumes(host);
            }
            for marker in settled_removals(&orders, &seen) {
                self.volumes.disks[host.0].removed.remove(&marker);
            }
        }
        self.report_volumes(host);
        self.keep_blocks(host);
    }

    fn report_volumes(&mut self, host: HostId) {
        let Some(stream) = self.open_stream(host) else { return };
        let report = self.host_volumes(host);
        if self.volumes.keepers[host.0].reported.as_ref() != Some(&report) {
            self.volumes.keepers[host.0].reported = Some(report.clone());
            self.send_up(stream, Up::Said(Heard::Volumes(Box::new(report))));
        }
    }

    fn host_volumes(&self, host: HostId) -> HostVolumes {
        let keeper = &self.volumes.keepers[host.0];
        let mut report = HostVolumes {
            arriving: keeper.fetches.iter().map(|(name, fetch)| (name.clone(), fetch.arrival.clone())).collect(),
            problems: keeper.problems.clone(),
            jobs: keeper.foreman.states.clone(),
            // All hosts have their folders from one server.
            found: search::answer(&keeper.searches, |subject| {
                if search::is_folder(subject) { SearchOutcome::Files(0) } else { SearchOutcome::Nothing }
            }),
            ..self.volumes.disks[host.0].report(|name| self.is_mounted(host, name))
        };
        self.report_blocks(host, &mut report);
        report
    }

    /// Reports that a container keeps a volume from being set aside. Tasks that are stopped for a swap get some time.
    fn wait_for_containers(&mut self, host: HostId, name: &str) {
        if self.volumes.order(host, name).is_some_and(is_replaced) {
            let since = self.volumes.keepers[host.0].waits_since.get(name).copied();
            if since.is_none() {
                self.volumes.keepers[host.0].waits_since.insert(name.to_owned(), self.now);
                self.plan_volumes(host, STOP_AWAITED, VolumeDue::Keep);
            }
            if since.is_none_or(|since| self.now < since + STOP_AWAITED) {
                return;
            }
        }
        self.volumes.keepers[host.0].problems.insert(name.to_owned(), "a container uses the volume".to_owned());
    }

    /// Returns false if the step has to wait.
    fn take_step(&mut self, host: HostId, name: &str, step: Step) -> bool {
        if step == Step::SetAside && self.is_mounted(host, name) {
            self.wait_for_containers(host, name);
            return false;
        }
        self.volumes.keepers[host.0].waits_since.remove(name);
        self.tell(Detail::Step, format!("{host}: {name}: {step:?}"));
        let (serial, clock) = (self.volumes.next_serial(), self.hosts[host.0].clock(self.now));
        let disk = &mut self.volumes.disks[host.0];
        match step {
            Step::Create(_) => disk.create(name, serial),
            Step::Mark(marker) => disk.mark(name, marker),
            Step::SetAside => disk.set_aside(name, clock),
            Step::BringBack { key, marker } => {
                disk.bring_back(&key, marker);
                self.spring_ambush(Stage::BroughtBack, self.volumes.records.last_source(name).unwrap_or(host), host);
            }
            Step::EndStandby => self.end_standby(host, name),
            Step::Discard { key } => {
                if let Some(folder) = disk.discard(&key) {
                    self.show_discarded(host, name, &folder);
                }
            }
        }
        true
    }

    fn show_discarded(&mut self, host: HostId, name: &str, folder: &Folder) {
        self.tell(Detail::Story, format!("{host} discards a copy of {name}"));
        let rest = self.volumes.disks.iter().flat_map(|disk| disk.copies(name)).collect();
        let holds = self.watch.data(&DataEvent::Discarded { name, host, folder, rest });
        self.check(holds);
    }

    /// Creates the service's external volumes on every host, as its user does before creating the service.
    pub(crate) fn create_external_volumes(&mut self, spec: &ServiceSpec) {
        let external = spec.task.container.mounts.iter().filter(|m| Kind::named(&m.source) == Some(Kind::External));
        for mount in external {
            for host in self.all_hosts() {
                let names = (1..=MOST_SLOTS).map(|slot| source_in_slot(mount, Some(slot)));
                self.volumes.disks[host.0].external.extend(names);
                self.wake_volumes(host);
            }
        }
    }

    /// Runs `docker volume rm` for one of the host's volumes. The engine refuses it while any container has it.
    pub(crate) fn remove_any_volume(&mut self, host: HostId) {
        let names = self.volumes.disks[host.0].names();
        let Some(name) = self.volumes.dice.pick(&names) else { return };
        let mut containers = self.hosts[host.0].engine.containers.keys();
        let is_needed = containers.any(|task| self.volumes.mounters.get(task).is_some_and(|task| task.mounts(name)));
        if is_needed || self.hosts[host.0].daemon.is_none() {
            return;
        }
        let Some(folder) = self.volumes.disks[host.0].remove(name) else { return };
        self.tell(Detail::Story, format!("{host}: a user removes the volume {name}"));
        let holds = self.watch.data(&DataEvent::RemovedByUser { name, folder: &folder });
        self.check(holds);
        self.wake_volumes(host);
    }

    /// Makes the folders of the host's homes vanish, as when it starts before their disk is mounted.
    pub(crate) fn hide_volumes(&mut self, host: HostId) {
        let orders = self.volumes.keepers[host.0].orders.iter().flatten();
        let homes = orders.filter(|(_, order)| matches!(order.kind, OrderKind::Keep { origin: None, .. }));
        let idle: Vec<String> = homes.map(|(name, _)| name.clone()).filter(|n| !self.is_mounted(host, n)).collect();
        for name in idle {
            self.tell(Detail::Story, format!("{host}: the folder of {name} vanishes"));
            self.volumes.disks[host.0].hide(&name);
        }
        self.wake_volumes(host);
    }

    /// Brings back the host's folders that have vanished, and frees its disk.
    pub(crate) fn mend_volumes(&mut self, host: HostId) {
        self.volumes.set_full(host, false);
        self.mend_blocks(host);
        for name in self.volumes.disks[host.0].hidden_names() {
            self.tell(Detail::Story, format!("{host}: the folder of {name} is back"));
            let clock = self.hosts[host.0].clock(self.now);
            self.volumes.disks[host.0].unhide(&name, clock);
            self.wake_volumes(host);
        }
    }
}
