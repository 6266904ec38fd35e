//! Deterministic simulator of a swarm's whole control plane, in one thread with a simulated clock, network and disks.
//! Every change is tested with thousands of random failures, and each run can be repeated by its seed.
//!
//! **Real**: every decision. `skep-store` decides the effect of an entry. `skep-control` contributes `Writer`,
//! `Sessions`, `membership`, attachments, routing and certificates; `skep-monitor` samples and alerts; `skep-agent`
//! contributes `Worker` with its state machines, `fence`, `role`, `search`, `session`, `reports`, `attachments`,
//! `volumes` and `backups`; `skep-access` admits requests about volumes, backups and stacks. Periods and deadlines
//! are the daemon's own constants.
//!
//! **Simulated**: everything that carries out the decisions.
//! - hosts that crash, lose power, freeze and have clocks of their own;
//! - wires that are cut (in one or both directions), slow or lossy, and on which messages overtake each other;
//! - an engine whose containers start slowly, fail, exit, outlive the daemon, and are killed when their lease ends;
//! - users who create, update, scale, roll back and remove services and jobs, create networks (small ones, which run
//!   out of addresses), start and stop containers on them, drain, promote, demote and remove nodes, let hosts leave and
//!   join again, and rotate tokens;
//! - disks with named volumes, which tasks write to and hosts copy in rounds. In two worlds of three, most requests
//!   make volumes move or choose their copy, and faults are aimed at the moments of a move;
//! - in half of those worlds also backup targets, the processes that back up and restore, freezes and standbys;
//! - in every third world also routes, an ACME server, a channel for alerts, and the conversion from state format 1;
//! - in runs of their own (`stack_run`), users who deploy good and bad releases of a stack, roll back, set its secret
//!   and edit its services;
//! - in others (`automation_run`), clients' load with the hosts' readings of it, and a registry;
//! - in others (`replication_run`), the kernel's DRBD under replicated volumes, with disks that fail;
//! - in others (`workload_run`), users of kubectl, whose requests pass the real `skep-kube`.
//!
//! The I/O layer between them is a short version of `skep-node`'s: `leader` follows `manager/leader.rs`, `dispatch`
//! follows `manager/dispatcher.rs`, `roles` follows `manager/roles.rs` and `member.rs`, `client` follows
//! `Manager::settle`, `joining` follows `lifecycle.rs`, `session` and `agent` follow `agent_loop/`, and `places`
//! follows `attachments.rs`, `sandboxes.rs` and `manager/attach.rs`. `chores` follows `proxy/certificates.rs` and the
//! crate `observer`, and `volumes` follows `volumes/` and `backups/`.
//!
//! **Not simulated**: cryptography (a certificate is its role; it does not expire), rotation of the root, join tokens;
//! gRPC and its framing (a session is an ordered stream that stalls while its wire is cut, and ends with its process);
//! the data plane, DNS and logs; real containers and files (a volume's content is the set of its writes); the code of
//! `skep-node`'s I/O layer. `skep-node`'s own tests and `e2e` on lab hosts test those.
//!
//! Gossip and the probes of silent nodes are answered at once, according to the state of the wires. All members of
//! consensus share one clock, so that of a frozen host keeps running, but the host sends and receives nothing.
//!
//! The log is the real `skep-consensus` (openraft, redb) on a simulated disk that loses and tears unflushed data
//! (`log::raft`; ADR 0008 says what is simulated), or a model of its guarantees (`log::model`), which runs more seeds
//! in the same time. Start with `world`; then read `leader`, `faults`, and one file of `invariants`.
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
