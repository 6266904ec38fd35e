//! Simulated storage. Records which storage each container writes to, and finds the other containers that write to the
//! same storage when a container starts.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_model::admin::settings::{self, Settings};
use skep_model::resource::{ONLY, Resource};
use skep_model::services::service::{Mode, ServiceSpec, UpdateOrder};
use skep_model::services::task::{Mount, MountKind, Placement, Task, VolumeOptions};
use skep_model::{ServiceId, TaskId};
use skep_store::Change;

use crate::HostId;
use crate::dice::Dice;
use crate::world::World;

/// The setting `failover.delay` of every simulated swarm: the shortest, so that storms outlast it.
pub(crate) const FAILOVER_DELAY: Duration = Duration::from_secs(10);

/// Kinds of storage. A mount's source begins with the kind's word, so that the world knows the truth without asking
/// the product.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A named volume on each host's own disk.
    Local,
    /// A volume whose options in the spec name an NFS server.
    Nfs,
    /// A volume that was created with such options on every host. The spec has only its name.
    External,
    /// A folder that all hosts have mounted from one server.
    Bind,
}

impl Kind {
    const ALL: [Self; 4] = [Self::Local, Self::Nfs, Self::External, Self::Bind];

    fn word(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Nfs => "nfs",
            Self::External => "external",
            Self::Bind => "bind",
        }
    }

    /// The kind whose word begins `text`.
    pub(crate) fn named(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| text.trim_start_matches('/').starts_with(kind.word()))
    }

    pub(crate) fn mount(self, name: &str) -> Mount {
        let source = format!("{}-{name}", self.word());
        let volume = Mount { source, target: format!("/{name}"), ..Mount::default() };
        match self {
            Self::Local | Self::External => volume,
            Self::Nfs => {
                let options = [("type".into(), "nfs".into()), ("device".into(), format!(":/{name}"))];
                let driver = Some(("local".into(), options.into()));
                Mount { volume: Some(VolumeOptions { driver, ..VolumeOptions::default() }), ..volume }
            }
            Self::Bind => Mount { kind: MountKind::Bind, source: format!("/{}", volume.source), ..volume },
        }
    }
}

/// Most replicas that a simulated user asks for.
pub(crate) const MOST_SLOTS: u64 = 6;

pub(crate) const SLOT_TEMPLATE: &str = "{{.Task.Slot}}";

pub(crate) fn source_in_slot(mount: &Mount, slot: Option<u64>) -> String {
    mount.source.replace(SLOT_TEMPLATE, &slot.unwrap_or(0).to_string())
}

/// Label of a service that may write beside other tasks on its host: it shares a volume, or is updated start-first.
pub(crate) const SHARES_LABEL: &str = "shares-storage";

/// A container that writes to storage, as the invariant sees it.
#[derive(Clone, Debug)]
pub(crate) struct Writer {
    pub(crate) name: String,
    pub(crate) service: ServiceId,
    pub(crate) host: HostId,
    /// The mount's source, with the slot filled in.
    pub(crate) storage: String,
    /// True if all hosts reach the same data under this name.
    pub(crate) is_shared: bool,
    /// Longest time for which no leader answered its host, since the host was given the task.
    pub(crate) away: Duration,
    /// True if its host was told to stop it when cut off, and has had the whole failover delay to notice the cut.
    pub(crate) could_tell: bool,
}

/// All tasks with storage that hosts have begun to prepare, and the time of each host's last answered heartbeat.
#[derive(Default)]
pub(crate) struct Storage {
    writers: BTreeMap<TaskId, Writer>,
    answered: BTreeMap<HostId, Duration>,
    /// Hosts that reach no other one and have a working daemon and engine, and since when.
    alone_since: BTreeMap<HostId, Duration>,
}

/// The swarm's settings, for its first log entry.
pub(crate) fn settings() -> Change {
    let mut settings = Settings::default();
    let values = [
        (settings::FAILOVER_DELAY, format!("{}s", FAILOVER_DELAY.as_secs())),
        (settings::ALERTS_DELAY, "2s".to_owned()),
        (settings::ALERTS_NTFY, "http://ntfy.test/alerts".to_owned()),
    ];
    for (setting, value) in values {
        assert_eq!(settings.set(setting.key, Some(value)), Ok(()), "the simulator's settings are valid");
    }
    Change::Put(Box::new(Resource::new(ONLY, settings)))
}

/// Turns the service into a database: stop-first, and the only writer of its storage.
pub(crate) fn give_storage(spec: &mut ServiceSpec, hosts: usize, dice: &mut Dice) {
    let kind = *dice.pick(&Kind::ALL).unwrap_or(&Kind::Local);
    let is_per_slot = dice.percent(30);
    let name = if is_per_slot { format!("{}-{SLOT_TEMPLATE}", spec.name) } else { spec.name.clone() };
    match spec.mode {
        // The tasks of a global service would all write to shared storage.
        Mode::Global => spec.task.container.mounts = vec![Kind::Local.mount(&spec.name)],
        Mode::Replicated { replicas } => {
            spec.task.container.mounts = vec![kind.mount(&name)];
            spec.mode = Mode::Replicated { replicas: most_replicas(spec).min(replicas.max(1)) };
            if dice.percent(40) {
                pin(spec, HostId(dice.below(hosts)));
            }
        }
        Mode::ReplicatedJob { .. } | Mode::GlobalJob => return,
    }
    // A database needs time to stop.
    if dice.percent(60) {
        spec.task.container.image = format!("stubborn:{}", dice.below(1000));
        spec.task.container.stop_grace_period = Some(dice.millis(1_000, 8_000));
    }
    for update in spec.update.iter_mut().chain(&mut spec.rollback) {
        update.order = UpdateOrder::StopFirst;
    }
}

pub(crate) fn pin(spec: &mut ServiceSpec, host: HostId) {
    let constraints = vec![format!("node.hostname=={host}")];
    spec.task.placement = Some(Placement { constraints, ..Placement::default() });
}

/// Most replicas that leave each task the only writer of its storage.
pub(crate) fn most_replicas(spec: &ServiceSpec) -> u64 {
    let is_common = |mount: &Mount| !mount.source.contains(SLOT_TEMPLATE);
    if spec.task.container.mounts.iter().any(is_common) { 1 } else { u64::MAX }
}

impl Storage {
    /// Records a task that a host works on, if it should be the only writer of its storage.
    pub(crate) fn note(&mut self, task: &Task, host: HostId) {
        let Some(mount) = task.spec.container.mounts.first() else { return };
        if task.service_labels.contains_key(SHARES_LABEL) {
            return;
        }
        self.writers.entry(task.id.clone()).or_insert_with(|| Writer {
            name: task.name(),
            service: task.service_id.clone(),
            host,
            storage: source_in_slot(mount, task.slot),
            is_shared: Kind::named(&mount.source) != Some(Kind::Local),
            away: Duration::ZERO,
            could_tell: false,
        });
    }

    /// Records that a leader has answered a host's heartbeat, which was sent at `sent`.
    pub(crate) fn answered(&mut self, host: HostId, sent: Duration, now: Duration) {
        let silence = self.silence(host, now);
        for writer in self.writers.values_mut().filter(|writer| writer.host == host) {
            writer.away = writer.away.max(silence);
        }
        self.answered.insert(host, sent);
    }

    /// Whether other hosts reach the task's storage. Its host learns that from the volume.
    pub(crate) fn is_shared(&self, task: &TaskId) -> bool {
        self.writers.get(task).is_some_and(|writer| writer.is_shared)
    }

    fn silence(&self, host: HostId, now: Duration) -> Duration {
        now.saturating_sub(self.answered.get(&host).copied().unwrap_or(Duration::ZERO))
    }
}

impl World {
    /// Records which hosts can tell that they are cut off, after a fault or a repair.
    pub(crate) fn note_isolation(&mut self) {
        for host in &self.hosts {
            let is_alone = self.hosts.iter().all(|other| other.id == host.id || !self.net.reaches(host.id, other.id));
            let works = host.daemon.is_some() && host.frozen_until <= self.now && self.engine_trouble == 0;
            if is_alone && works {
                self.storage.alone_since.entry(host.id).or_insert(self.now);
            } else {
                self.storage.alone_since.remove(&host.id);
            }
        }
    }

    fn writer(&self, task: &TaskId) -> Option<Writer> {
        let writer = self.storage.writers.get(task)?;
        let guard = self.hosts[writer.host.0].saved.as_ref().and_then(|set| set.guards.get(task));
        let had_time = self.storage.alone_since.get(&writer.host).is_some_and(|at| *at + FAILOVER_DELAY <= self.now);
        Some(Writer {
            away: writer.away.max(self.storage.silence(writer.host, self.now)),
            could_tell: had_time && guard.is_some_and(|guard| guard.stops_when_alone),
            ..writer.clone()
        })
    }

    /// Shows the invariants a container that has just started, beside every other one that runs and has storage.
    pub(crate) fn begins_to_write(&mut self, task: &TaskId) {
        let Some(new) = self.writer(task) else { return };
        let running = self.hosts.iter().flat_map(|host| host.engine.running()).filter(|other| *other != task);
        let others: Vec<Writer> = running.filter_map(|other| self.writer(other)).collect();
        if let Err(violation) = self.watch.writes(&new, &others) {
            self.violated(violation);
        }
    }
}
