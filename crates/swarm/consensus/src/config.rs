//! Configuration of one manager's consensus. Every default is a named constant.
//!
//! A follower assumes that the leader is dead after a silence of [`ELECTION_MIN`] to [`ELECTION_MAX`]. On an overloaded
//! machine, timers fire late. The follower measures how late they fire, and extends its timeout by that much, but by at
//! most [`ELECTION_STRETCH_MAX`] (`patience.rs`).
//!
//! One follower that times out by mistake does no harm, because it first asks whether the other managers would vote for
//! it (pre-vote). A manager refuses if it has heard the leader within the *lease*, which is half of [`ELECTION_MAX`].
//!
//! Give all managers a longer [`Timing`] if the round trip between managers, or a disk flush, takes close to a hundred
//! milliseconds. The reason is that a candidate waits only briefly for votes: for [`ELECTION_MIN`] minus the lease.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use skep_store::Format;

use crate::beats::Beats;
use crate::disk::{Disk, HostDisk};

/// Heartbeat period of a leader. Docker Swarm's is one second; it notices a dead leader after 3 to 10 s.
pub const HEARTBEAT: Duration = Duration::from_millis(300);
/// Time to wait for a member's answer before the heartbeat is repeated.
pub const REPEAT: Duration = Duration::from_millis(100);
/// Election timeout: a follower without a heartbeat for this long starts an election. Each timeout is random between
/// the minimum and the maximum.
pub const ELECTION_MIN: Duration = Duration::from_millis(600);
pub const ELECTION_MAX: Duration = Duration::from_millis(900);
/// Upper limit of the time that is added to the election timeout when the machine runs late or the link loses packets.
pub const ELECTION_STRETCH_MAX: Duration = Duration::from_secs(2);
/// Entries between two snapshots (`SnapshotInterval` of SwarmKit: 10000).
pub const SNAPSHOT_INTERVAL: u64 = 10_000;
/// Entries kept behind a snapshot for slow followers (`LogEntriesForSlowFollowers` of SwarmKit: 500).
pub const LOG_ENTRIES_FOR_SLOW_FOLLOWERS: u64 = 500;
/// Deadline of a proposal.
pub const PROPOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Periods and deadlines of one manager. All managers of a cluster should have the same.
#[derive(Clone, Debug)]
pub struct Timing {
    pub heartbeat: Duration,
    pub repeat: Duration,
    pub election_min: Duration,
    pub election_max: Duration,
    /// Schedule of a leader's heartbeats.
    pub beats: Beats,
    /// Deadline after which a proposal returns [`ProposeError::Timeout`](crate::ProposeError::Timeout): its outcome is
    /// unknown.
    pub propose_timeout: Duration,
    /// Time that a proposal waits for a leader before it returns `NoLeader`.
    pub leader_wait: Duration,
}

impl Timing {
    /// Time after a quorum's answer for which its followers vote for nobody else, so that the leader can rely on them.
    /// openraft makes a follower wait for the lease *and* a random time; therefore the lease is half of the longest
    /// election timeout.
    pub(crate) fn lease(&self) -> Duration {
        self.election_max / 2
    }

    /// The shortest random time in addition to the lease. openraft requires it to be longer than its wait for a
    /// heartbeat's answer.
    pub(crate) fn shortest_draw(&self) -> Duration {
        self.election_min.saturating_sub(self.lease()).max(self.repeat + Duration::from_millis(1))
    }

    /// Time for which a follower considers its leader healthy after a heartbeat.
    pub(crate) fn heard_lately(&self) -> Duration {
        self.heartbeat + self.repeat
    }

    /// Time without a quorum's answer after which a leader stops deciding, just before a follower may start an
    /// election.
    pub(crate) fn quorum_lost(&self) -> Duration {
        self.election_min.saturating_sub(self.repeat / 2)
    }
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            heartbeat: HEARTBEAT,
            repeat: REPEAT,
            election_min: ELECTION_MIN,
            election_max: ELECTION_MAX,
            beats: Beats::default(),
            propose_timeout: PROPOSE_TIMEOUT,
            leader_wait: ELECTION_MAX * 2,
        }
    }
}

/// Identity, files and settings of one manager.
#[derive(Clone)]
pub struct Config {
    /// Directory of `raft.db` and `snapshots/`; created with mode 0700 if it is missing.
    pub dir: PathBuf,
    /// This manager's Raft id. Must never be reused with an empty directory: a manager that is promoted again gets a
    /// new one.
    pub raft_id: u64,
    /// Address (`host:port`) of this manager for the others, as recorded in the membership.
    pub address: String,
    pub timing: Timing,
    /// Key that seals every record and snapshot on disk.
    pub storage_key: [u8; 32],
    /// The newest state format that this manager reads. Tests set it to act as an older or a newer program.
    pub format: Format,
    pub snapshot_interval: u64,
    pub log_entries_for_slow_followers: u64,
    /// Storage below `dir`: this host's files, or a [`SimDisk`](crate::SimDisk).
    pub disk: Arc<dyn Disk>,
    /// `Some` makes the manager reproducible: all its random numbers follow from this seed, it starts no thread, and
    /// disk work runs inline after [`Disk::latency`]. Only the clock and the order of messages remain outside.
    /// Therefore run it in a single-threaded tokio runtime built with `start_paused(true)`, with a
    /// [`Transport`](crate::Transport) that is as reproducible. Let at most one task wait on one manager's
    /// [`leadership`](crate::Consensus::leadership), because tokio wakes several in an order that cannot be seeded.
    ///
    /// `docs/contributing/adr/0008` says what is simulated and what is not.
    pub simulation_seed: Option<u64>,
}

impl Config {
    /// Returns a configuration with default settings.
    pub fn new(dir: impl Into<PathBuf>, raft_id: u64, address: impl Into<String>, storage_key: [u8; 32]) -> Self {
        Self {
            dir: dir.into(),
            raft_id,
            address: address.into(),
            timing: Timing::default(),
            storage_key,
            format: Format::NEWEST,
            snapshot_interval: SNAPSHOT_INTERVAL,
            log_entries_for_slow_followers: LOG_ENTRIES_FOR_SLOW_FOLLOWERS,
            disk: Arc::new(HostDisk),
            simulation_seed: None,
        }
    }
}

impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config")
            .field("dir", &self.dir)
            .field("raft_id", &self.raft_id)
            .field("address", &self.address)
            .field("timing", &self.timing)
            .finish_non_exhaustive()
    }
}
