//! This host's side of volumes with a home (ADR 0027). `agent::volumes` decides the steps, and the engine takes them.
//!
//! ```text
//! assignments --orders--> keeper --steps--> engine's volumes --survey--> report --> session
//!                           +--> fetch ==== pipe, port 7946 ====> serve, on the volume's home
//! ```
//!
//! Read first: `keeper`. `agent_loop/volume_gate.rs` keeps containers off the wrong copy.

mod arrivals;
mod fetch;
mod keeper;
mod orders;
mod pace;
mod pipe;
mod report;
mod serve;
mod sizes;
mod steps;
mod writers;

use std::sync::Arc;

use skep_cluster::transport::proto::volumes_server::VolumesServer;
use skep_engine::Engine;
use skep_model::error::sentence;

use self::keeper::Keeper;
use self::serve::Source;
use crate::agent_loop::EngineExecutor;
use crate::member::Member;
use crate::sharing::Sharing;

pub(crate) struct Volumes {
    engine: Engine,
    executor: Arc<EngineExecutor>,
    sharing: Arc<Sharing>,
}

impl Volumes {
    pub(crate) fn new(engine: Engine, executor: Arc<EngineExecutor>, sharing: Arc<Sharing>) -> Self {
        Self { engine, executor, sharing }
    }

    /// Returns the service with which the targets of moves read this host's volumes.
    pub(crate) fn service(&self) -> VolumesServer<Source> {
        VolumesServer::new(Source::new(self.engine.clone(), self.sharing.clone()))
    }

    /// Follows the member's orders and reports to its leader, until it stops.
    pub(crate) fn keep(&self, member: &Arc<Member>) {
        let keeper = Keeper::new(member.clone(), self.engine.volumes().clone(), self.executor.clone());
        member.spawn(Box::pin(keeper.run()));
    }

    /// Deletes the unfinished copies of a host that has left its swarm. Its volumes keep their markers.
    pub(crate) async fn discard_arriving(&self) {
        let store = self.engine.volumes().clone();
        let discard = move || store.staged()?.iter().try_for_each(|key| store.discard_staged(key));
        if let Err(error) = skep_os::blocking(discard).await {
            tracing::warn!(error = sentence(&error), "cannot remove an unfinished copy of a volume");
        }
    }
}
