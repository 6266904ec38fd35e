//! Faults that a database must survive. Each one is over when [`Fault::inflict`] returns.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use super::SERVICE;
use crate::{LATER, Lab, eventually};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The host has no network for this many seconds.
    Cut(u64),
    /// The host has no network, and meanwhile the leader's power fails.
    CutUnderAnotherLeader,
    /// The host has no network, and meanwhile the service is updated.
    CutDuringUpdate,
    /// The daemon is stopped by SIGSTOP for this many seconds.
    PausedDaemon(u64),
    KilledDaemon,
    RestartedDaemon,
    PowerFailure,
    ForcedUpdate,
    /// The leader's power fails.
    LeaderChange,
    /// The node is drained until the database runs on another.
    Drain,
    /// A constraint excludes the node until the database runs on another.
    ChangedConstraint,
}

impl Fault {
    /// Faults of every kind, with cuts of 1 to 40 seconds. The seed decides their order and their lengths.
    pub fn seeded(seed: u64) -> Vec<Self> {
        let draw = |purpose: &str| {
            let mut hasher = DefaultHasher::new();
            (seed, purpose).hash(&mut hasher);
            hasher.finish()
        };
        let between = |purpose: &str, least: u64, most: u64| least + draw(purpose) % (most - least + 1);
        let mut faults = vec![
            Self::Cut(between("blip", 1, 2)),
            Self::Cut(between("short cut", 3, 10)),
            // Longer than the failover delay.
            Self::Cut(between("long cut", 32, 40)),
            Self::CutUnderAnotherLeader,
            Self::CutDuringUpdate,
            // Long enough for the node to count as down.
            Self::PausedDaemon(between("pause", 11, 13)),
            Self::KilledDaemon,
            Self::RestartedDaemon,
            Self::PowerFailure,
            Self::ForcedUpdate,
            Self::LeaderChange,
            Self::Drain,
            Self::ChangedConstraint,
        ];
        faults.sort_by_cached_key(|fault| draw(&format!("{fault:?}")));
        faults
    }

    /// Whether the database starts anew because of it.
    pub fn restarts_the_database(self) -> bool {
        matches!(self, Self::PowerFailure | Self::ForcedUpdate | Self::CutDuringUpdate) || self.moves_the_database()
    }

    /// Whether the database and its volume go to another worker because of it.
    pub fn moves_the_database(self) -> bool {
        matches!(self, Self::Drain | Self::ChangedConstraint)
    }

    /// Inflicts the fault on the worker `node`, and waits until the swarm has all its nodes again. The lab's first
    /// three hosts must be managers, and a move needs a second worker.
    pub fn inflict(self, lab: &Lab, node: usize) {
        let host = format!("node{node}");
        let update =
            |flags: &str| lab.change(1, &format!("service update --detach --no-resolve-image {flags} {SERVICE}"));
        let await_move = || {
            eventually(LATER, "the database runs elsewhere", || lab.running(SERVICE).iter().any(|(on, _)| *on != host));
        };
        // The length of an outage is the input of the test, not a wait for something.
        let last = |seconds| std::thread::sleep(Duration::from_secs(seconds));
        let cut = |meanwhile: &dyn Fn()| {
            lab.lab(&["partition", &host]).ok();
            meanwhile();
            lab.lab(&["heal"]).ok();
        };
        match self {
            Self::Cut(seconds) => cut(&|| last(seconds)),
            Self::CutUnderAnotherLeader => cut(&|| {
                lab.await_node(1, node, "Down");
                change_leader(lab);
            }),
            Self::CutDuringUpdate => cut(&|| {
                lab.await_node(1, node, "Down");
                update("--force");
            }),
            Self::PausedDaemon(seconds) => {
                lab.lab(&["pause", &host]).ok();
                last(seconds);
                lab.lab(&["resume", &host]).ok();
            }
            Self::KilledDaemon => lab.kill_daemon(node),
            Self::RestartedDaemon => drop(lab.lab(&["restart", &host]).ok()),
            Self::PowerFailure => {
                lab.lab(&["kill", &host]).ok();
                lab.await_node(1, node, "Down");
                lab.lab(&["start", &host]).ok();
            }
            Self::ForcedUpdate => update("--force"),
            Self::LeaderChange => change_leader(lab),
            Self::Drain => {
                lab.change(1, &format!("node update --availability drain {host}"));
                await_move();
                lab.change(1, &format!("node update --availability active {host}"));
            }
            Self::ChangedConstraint => {
                update(&format!("--constraint-add node.hostname!={host}"));
                await_move();
                // This update replaces the task once more. The caller must not take the one before for the last.
                let wanted = || lab.docker(1, &format!("service ps --quiet --filter desired-state=running {SERVICE}"));
                let moved = wanted().ok();
                update(&format!("--constraint-rm node.hostname!={host}"));
                eventually(LATER, "the next task runs", || wanted().ok() != moved && !lab.running(SERVICE).is_empty());
            }
        }
        for node in 1..=lab.size() {
            lab.await_node(1, node, "Ready");
        }
    }
}

fn change_leader(lab: &Lab) {
    let old = lab.await_leader(1);
    let (host, other) = (format!("node{old}"), old % 3 + 1);
    lab.lab(&["kill", &host]).ok();
    eventually(LATER, "another manager leads", || lab.leader(other).is_some_and(|leader| leader != old));
    lab.lab(&["start", &host]).ok();
}
