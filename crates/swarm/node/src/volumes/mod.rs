//! This host's side of volumes with a home (ADR 0027). `agent::volumes` decides the steps, and the engine takes them.
//!
//! ```text
//! assignments --orders--> keeper --steps--> engine's volumes --survey--> report --> session
//!                           +--> fetch ==== pipe, port 7946 ====> serve, on the volume's home
//!                           +--> standbys --> update ==== pipes and a line ====> serve and freeze (ADR 0031)
//! ```
//!
//! Read first: `keeper`. `agent_loop/volume_gate.rs` keeps containers off the wrong copy.

mod arrivals;
mod fetch;
mod freeze;
mod images;
mod jobs;
mod keeper;
mod line;
mod link;
mod orders;
mod pipe;
mod replicas;
mod report;
mod search;
mod serve;
mod sizes;
mod standbys;
mod steps;
mod update;
mod writers;

use std::sync::Arc;

use skep_cluster::transport::proto::volumes_server::VolumesServer;
use skep_engine::Engine;
use skep_model::error::sentence;
use skep_model::volume::{Duty, departure};

use self::keeper::Keeper;
use self::serve::Source;
use crate::agent_loop::EngineExecutor;
use crate::member::Member;
use crate::sharing::Sharing;

/// Names the data whose home this host is, by its last orders.
pub(crate) fn objection_to_leaving(member: &Member) -> Option<String> {
    let set = member.assignments().borrow().as_ref()?.set.clone();
    let report = member.volume_report().borrow().clone();
    let homes = set.volumes.iter().filter_map(|(name, order)| match &order.duty {
        Duty::Keep { labels, .. } => Some((name.as_str(), labels)),
        Duty::Fetch { .. } | Duty::Standby { .. } | Duty::Release { .. } => None,
    });
    departure::objection("This node", homes, [].into(), report.as_deref())
}

pub(crate) struct Volumes {
    engine: Engine,
    executor: Arc<EngineExecutor>,
    sharing: Arc<Sharing>,
}

impl Volumes {
    pub(crate) fn new(engine: Engine, executor: Arc<EngineExecutor>, sharing: Arc<Sharing>) -> Self {
        Self { engine, executor, sharing }
    }

    /// Returns the service with which the targets of moves and the hosts of standbys read this host's volumes.
    pub(crate) fn service(&self) -> VolumesServer<Source> {
        VolumesServer::new(Source::new(self.engine.clone(), self.sharing.clone()))
    }

    /// Follows the member's orders and reports to its leader, until it stops.
    pub(crate) fn keep(&self, member: &Arc<Member>) {
        let keeper = Keeper::new(member.clone(), self.engine.volumes().clone(), self.executor.clone());
        let (surveys, survey_requests) = tokio::sync::mpsc::channel(1);
        member.spawn(Box::pin(keeper.run(survey_requests)));
        member.spawn(search::relay(member.clone(), self.engine.volumes().clone(), surveys.clone()));
        member.spawn(jobs::relay(member.job_states().subscribe(), member.volume_report().clone(), surveys));
    }

    /// Deletes the unfinished copies of a host that has left its swarm. Its volumes and standbys stay.
    pub(crate) async fn discard_arriving(&self) {
        let store = self.engine.volumes().clone();
        let discard = move || store.staged()?.iter().try_for_each(|key| store.discard_staged(key));
        if let Err(error) = skep_os::blocking(discard).await {
            tracing::warn!(error = sentence(&error), "cannot remove an unfinished copy of a volume");
        }
    }
}
