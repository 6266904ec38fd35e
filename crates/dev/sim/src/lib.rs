//! Deterministic simulator of a swarm's whole control plane, in one thread with a simulated clock, network and disks.
//! Every change is tested with thousands of random failures, and each run can be repeated by its seed.
//!
//! **Real**: every decision is made by skep's own code. Periods and deadlines are the daemon's own constants.
//! - `skep-store` decides the effect of a log entry.
//! - `skep-control` contributes `Writer`, `Sessions`, `membership`, network attachments, routing and certificates.
//! - `skep-monitor` contributes metric samples and alerts.
//! - `skep-agent` contributes `Worker` with its state machines, `fence`, `role`, `search`, `session`, `reports`,
//!   `attachments`, `volumes` and `backups`.
//! - `skep-access` admits requests about volumes, backups and stacks.
//!
//! **Simulated**: everything that carries out the decisions.
//! - Hosts that crash, lose power, freeze and have clocks of their own.
//! - Network links, called *wires*, that are cut (in one or both directions), slow or lossy. Messages can overtake each
//!   other.
//! - A container engine whose containers start slowly, fail, exit, outlive the daemon, and are killed when their lease
//!   ends.
//! - Users who create, update, scale, roll back and remove services and jobs. The users also create networks that are
//!   small enough to run out of addresses, and start and stop containers on those networks. They drain, promote, demote
//!   and remove nodes, let hosts leave and join again, and rotate tokens.
//! - Disks with named volumes, which tasks write to and hosts copy in rounds.
//!
//! Some parts are simulated only in some runs:
//! - In two runs of three, most requests move a volume or choose one of its copies, and faults are aimed at the moments
//!   of a move.
//! - Half of those runs also have backup targets, the processes that back up and restore, container freezes, and
//!   standbys (copies of volumes on a second node).
//! - Every third run has proxy routes, an ACME server, a channel for alerts, and the conversion from state format 1.
//! - In `stack_run`, users deploy good and bad releases of a stack, roll back, set the stack's secret and edit its
//!   services.
//! - `automation_run` has clients that put load on services, hosts that measure the load, and a registry.
//! - `replication_run` has the kernel's DRBD under replicated volumes, with disks that fail.
//! - `workload_run` has users of kubectl, whose requests go through the real `skep-kube`.
//!
//! The simulator connects the real and the simulated parts with a short version of `skep-node`'s I/O layer. Each of
//! these modules is modelled on files of the daemon:
//! - `leader` on `manager/leader.rs`, and `dispatch` on `manager/dispatcher.rs`;
//! - `roles` on `manager/roles.rs` and `member.rs`;
//! - `client` on `Manager::settle`, and `joining` on `lifecycle.rs`;
//! - `session` and `agent` on `agent_loop/`;
//! - `places` on `attachments.rs`, `sandboxes.rs` and `manager/attach.rs`;
//! - `chores` on `proxy/certificates.rs` and the crate `observer`;
//! - `volumes` on `volumes/` and `backups/`.
//!
//! **Not simulated**: the following parts are left to `skep-node`'s own tests and to the crate `e2e`.
//! - Cryptography, rotation of the root CA, and join tokens. A simulated certificate is only a node's role, and does
//!   not expire.
//! - gRPC and its framing. A simulated session is an ordered stream that stalls while its wire is cut, and ends with
//!   its process.
//! - The data plane, DNS and logs.
//! - Real containers and files. A simulated volume's content is the set of writes that it has received.
//! - The code of `skep-node`'s I/O layer.
//!
//! Gossip and the probes of silent nodes are answered at once, according to the state of the wires. All Raft members
//! share one clock. So the Raft clock of a frozen host keeps running, but the host sends and receives nothing.
//!
//! The replicated log has two implementations. `log::raft` runs the real `skep-consensus` (openraft, redb) on a
//! simulated disk that loses and tears unflushed data; ADR 0008 says what is simulated. `log::model` only models the
//! log's guarantees, and so runs more seeds in the same time. Start with `world`; then read `leader`, `faults`, and one
//! file of `invariants`.
#![forbid(unsafe_code)]

mod automation_run;
mod dice;
mod log;
mod net;
mod node_ids;
mod replication_run;
mod run;
mod script;
mod stack_run;
mod trace;
mod workload_run;
mod world;

use std::fmt;

pub use automation_run::run_automation;
pub use replication_run::run_replication;
pub use run::{Options, Outcome, run, run_large};
pub use script::play;
pub use stack_run::run_stacks;
pub use workload_run::run_workloads;
pub use world::volumes::Tally;
pub use world::{LogKind, invariants};

/// Index of a host. Managers come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostId(pub usize);

impl fmt::Display for HostId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.0 + 1)
    }
}
