//! A simulated host: its clock, its daemon, and the state that survives each kind of crash.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use skep_agent::attachments::Key;
use skep_agent::worker::Now;
use skep_model::nodes::node::{NodeDescription, Role};
use skep_model::worker::assignment::AssignmentSet;
use skep_model::{NodeId, Timestamp};

use crate::HostId;
use crate::log::Disk;
use crate::world::agent::Agent;
use crate::world::engine::Engine;
use crate::world::leader::Leader;
use crate::world::places::Keeper;

/// Time at which every simulation starts, by a correct clock.
const EPOCH: Timestamp = Timestamp::from_secs(1_800_000_000);

/// Time by which the assignments reach the disk late: `SAVE_PAUSE` and `SAVE_PERIOD` of `agent_loop/plane.rs`.
const SAVE_PAUSE: Duration = Duration::from_millis(500);
const SAVE_PERIOD: Duration = Duration::from_secs(2);

pub(crate) struct Host {
    pub(crate) id: HostId,
    pub(crate) node_id: NodeId,
    /// Number of times that it joined again.
    pub(crate) nodes: u32,
    /// True if it has left the swarm and not joined again yet.
    pub(crate) is_outside: bool,
    /// The role in its certificate.
    pub(crate) role: Role,
    /// True if it has a log, which it opens when it starts.
    pub(crate) has_log: bool,
    /// Managers that it asks for the leader.
    pub(crate) known_managers: Vec<HostId>,
    pub(crate) has_power: bool,
    pub(crate) disk: Disk,
    /// Number of the daemon's current run. Results for earlier runs are dropped.
    pub(crate) life: u64,
    pub(crate) frozen_until: Duration,
    /// Time at which gossip lost the host.
    pub(crate) lost_since: Option<Duration>,
    /// Offset of the clock, and its deviation in millionths.
    pub(crate) skew_ms: i64,
    pub(crate) drift_ppm: i64,
    /// Deviation of the clock since boot in millionths, because no two quartz clocks run alike.
    pub(crate) rate_ppm: u32,
    pub(crate) engine: Engine,
    /// Addresses of running containers that are not tasks.
    pub(crate) placed: BTreeMap<Key, Ipv4Addr>,
    /// The last assignments from the leader.
    pub(crate) saved: Option<AssignmentSet>,
    /// The older content of `worker/assignments`, and the time at which the daemon replaces it with `saved`.
    pub(crate) unsaved: Option<(Duration, Option<AssignmentSet>)>,
    /// The daemon; `None` while it is down.
    pub(crate) daemon: Option<Daemon>,
}

pub(crate) struct Daemon {
    pub(crate) agent: Agent,
    pub(crate) keeper: Keeper,
    pub(crate) leader: Option<Leader>,
    /// True if its consensus ended because of a failed disk.
    pub(crate) log_stopped: bool,
    /// True if it recently asked to join consensus.
    pub(crate) asks_to_join: bool,
    /// The role that the leader last asked for.
    pub(crate) wanted_role: Option<Role>,
    /// True while a request for a certificate is on its way.
    pub(crate) renews: bool,
}

impl Host {
    pub(crate) fn new(id: HostId, node_id: NodeId, managers: usize, rate_ppm: u32) -> Self {
        let has_log = id.0 < managers;
        Self {
            id,
            node_id,
            nodes: 0,
            is_outside: false,
            role: if has_log { Role::Manager } else { Role::Worker },
            has_log,
            known_managers: (0..managers).map(HostId).collect(),
            has_power: true,
            disk: Disk::Fine,
            life: 0,
            frozen_until: Duration::ZERO,
            lost_since: None,
            skew_ms: 0,
            drift_ppm: 0,
            rate_ppm,
            engine: Engine::default(),
            placed: BTreeMap::new(),
            saved: None,
            unsaved: None,
            daemon: None,
        }
    }

    /// Returns the assignments for a change, which the daemon writes to the disk a little later.
    pub(crate) fn change_assignments(&mut self, now: Duration) -> &mut Option<AssignmentSet> {
        let last_save = self.unsaved.as_ref().map(|(at, _)| *at);
        if last_save.is_none_or(|at| at <= now) {
            let at = last_save.map_or(now, |at| at + SAVE_PERIOD).max(now + SAVE_PAUSE);
            self.unsaved = Some((at, self.saved.clone()));
        }
        &mut self.saved
    }

    /// Leaves only what a daemon that dies now has written to the disk.
    pub(crate) fn lose_unsaved_assignments(&mut self, now: Duration) {
        if let Some((_, older)) = self.unsaved.take().filter(|(at, _)| *at > now) {
            self.saved = older;
        }
    }

    /// Returns the wall clock's time.
    pub(crate) fn clock(&self, now: Duration) -> Timestamp {
        let nanos = i64::try_from(now.as_nanos()).unwrap_or(i64::MAX);
        let drift = nanos / 1_000_000 * self.drift_ppm;
        Timestamp(EPOCH.0 + nanos + drift + self.skew_ms * 1_000_000)
    }

    /// Returns the time on both clocks.
    pub(crate) fn now(&self, now: Duration) -> Now {
        Now { wall: self.clock(now), since_boot: self.since_boot(now) }
    }

    /// Returns the time since boot by the host's own clock, which nobody can set.
    pub(crate) fn since_boot(&self, now: Duration) -> Duration {
        now + now * self.rate_ppm / 1_000_000
    }

    /// Returns the time at which the clock since boot shows `at`.
    pub(crate) fn boot_shows(&self, at: Duration) -> Duration {
        at.mul_f64(1_000_000.0 / f64::from(1_000_000 + self.rate_ppm)) + Duration::from_micros(1)
    }

    pub(crate) fn description(&self) -> NodeDescription {
        NodeDescription {
            hostname: self.id.to_string(),
            engine_version: env!("CARGO_PKG_VERSION").into(),
            os: "linux".into(),
            architecture: "x86_64".into(),
            nano_cpus: 4_000_000_000,
            memory_bytes: 8 << 30,
            ..NodeDescription::default()
        }
    }

    pub(crate) fn address(&self) -> std::net::IpAddr {
        [192, 168, 0, u8::try_from(self.id.0 + 1).unwrap_or(u8::MAX)].into()
    }
}
