//! This host's side of backups and restores (ADR 0030). `agent::backups` decides the steps, child processes move the
//! data, and the engine freezes the containers that write to the volumes.
//!
//! ```text
//! assignments --orders--> follower --steps--> job --> child process --> target
//!                           |  +------------> engine's freeze
//!                           +--states--> the volumes' keeper --> report --> session
//! ```
//!
//! In the diagram, `follower` is the loop that carries out the leader's orders, and the *target* is the backup storage.
//! The *keeper* is this host's main loop for volumes, whose report goes to the leader.
//!
//! Read first: `follower`, then `job`. `queries` answers a user's short requests to the backup storage, such as listing
//! the backups.

mod commands;
mod database_test;
mod dump;
mod follower;
mod images;
mod job;
mod local;
mod process;
mod queries;
mod restore;
mod work;

use std::sync::Arc;

use skep_engine::Engine;
use tokio::sync::Semaphore;

use self::follower::Follower;
use self::local::LocalSnapshots;
use self::queries::Queries;
use crate::hostname::Hostname;
use crate::member::Member;

/// Jobs that read, compress or upload at once. Each may take 200 MiB of memory.
const TURNS: usize = 3;

pub(crate) struct Backups {
    engine: Engine,
    hostname: Hostname,
    turns: Arc<Semaphore>,
    local: Arc<LocalSnapshots>,
    pub(crate) queries: Queries,
}

impl Backups {
    pub(crate) fn new(engine: Engine, hostname: Hostname) -> Self {
        let local = Arc::new(LocalSnapshots::new(engine.clone()));
        Self { queries: Queries::new(engine.clone()), local, engine, hostname, turns: Arc::new(Semaphore::new(TURNS)) }
    }

    /// Carries out the member's orders until it stops, which cancels its jobs and ends their freezes.
    pub(crate) fn follow(&self, member: &Arc<Member>) {
        let follower = Follower::new(
            member.clone(),
            self.engine.clone(),
            self.hostname.clone(),
            self.turns.clone(),
            self.local.clone(),
        );
        member.spawn(Box::pin(self.local.clone().keep_listed(member.clone())));
        member.spawn(Box::pin(follower.run()));
    }
}
