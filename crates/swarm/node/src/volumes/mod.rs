//! Carries out the leader's orders to create, move and replicate this host's volumes (ADR 0027). `agent::volumes`
//! decides the steps, and the container engine carries them out.
//!
//! ```text
//! assignments --orders--> keeper --steps--> engine's volumes --survey--> report --> session
//!                           +--> fetch ==== pipe, port 7946 ====> serve, on the volume's home
//!                           +--> standbys --> update ==== pipes and a line ====> serve and freeze (ADR 0031)
//!             --orders--> replication --steps--> DRBD; the keeper reports its block copies (ADR 0054)
//! ```
//!
//! `keeper` is the main loop. It gets its orders in the leader's *assignments* for this host. It also surveys the
//! volumes on disk, and reports them over the host's *session* with the leader. The report includes the *block copies*,
//! which are this host's copies of the volumes that DRBD replicates.
//!
//! `fetch` receives a volume that moves to this host. `standbys` and `update` keep copies of other nodes' volumes up to
//! date. On the volume's *home*, the node that holds the data, `serve` sends the files and `freeze` pauses the
//! containers that write to them. A *pipe* carries files, and a *line* is a control connection.
//!
//! Read first: `keeper`. `agent_loop/volume_gate.rs` keeps a container from starting on an outdated copy of a volume.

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
mod replication;
mod report;
mod search;
mod serve;
mod sizes;
mod standby_copies;
mod standbys;
mod steps;
mod update;
mod writers;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use skep_cluster::transport::proto::volumes_server::VolumesServer;
use skep_drbd::Replicas;
use skep_engine::Engine;
use skep_model::data::volume::replication::PairPhase;
use skep_model::data::volume::{OrderKind, VolumeOrder, departure};
use skep_model::error::sentence;
use skep_os::locked;
use tokio_util::task::AbortOnDropHandle;

use self::keeper::Keeper;
use self::serve::Source;
use crate::agent_loop::EngineExecutor;
use crate::config::NodeConfig;
use crate::member::Member;
use crate::sharing::Sharing;

/// A departure waits this long for the block copies to be taken down.
const TAKE_DOWN_AWAITED: Duration = Duration::from_secs(15);

/// Names the data whose home this host is, by its last orders.
pub(crate) fn objection_to_leaving(member: &Member) -> Option<String> {
    let set = member.assignments().borrow().as_ref()?.set.clone();
    let report = member.volume_report().borrow().clone();
    let phase = |order: &VolumeOrder| order.replication.copy.as_ref().map(|copy| copy.phase);
    let homes = set.volumes.iter().filter_map(|(name, order)| match &order.kind {
        _ if phase(order) == Some(PairPhase::InSync) => None,
        OrderKind::Keep { labels, .. } => Some((name.as_str(), labels)),
        OrderKind::Fetch { .. } | OrderKind::Standby { .. } | OrderKind::Release { .. } => None,
    });
    departure::objection("This node", homes, [].into(), report.as_deref()).or_else(|| {
        set.volumes.iter().find_map(|(name, order)| match (phase(order)?, &order.kind) {
            (phase, _) if phase.is_undecided() => Some(format!(
                "This node has a copy of the volume {name}, which may be needed to go on. See `skep volume inspect` on \
                 a manager, or use `--force`"
            )),
            (PairPhase::InSync, OrderKind::Keep { .. }) => Some(format!(
                "This node is the home of the replicated volume {name}. Drain it first, or use `--force`: the tasks \
                 then start on the second copy, which is the only one until another is made"
            )),
            (_, _) => None,
        })
    })
}

pub(crate) struct Volumes {
    engine: Engine,
    executor: Arc<EngineExecutor>,
    sharing: Arc<Sharing>,
    replicas: Replicas,
    /// This task goes on after a departure, while a plain container uses a block copy.
    taking_down: Mutex<Option<AbortOnDropHandle<()>>>,
}

impl Volumes {
    pub(crate) fn new(
        config: &NodeConfig,
        engine: Engine,
        executor: Arc<EngineExecutor>,
        sharing: Arc<Sharing>,
    ) -> Self {
        let replicas = Replicas::new(&config.data_root, &config.exec_root);
        Self { engine, executor, sharing, replicas, taking_down: Mutex::default() }
    }

    /// Returns the service with which the targets of moves and the hosts of standbys read this host's volumes.
    pub(crate) fn service(&self) -> VolumesServer<Source> {
        VolumesServer::new(Source::new(self.engine.clone(), self.sharing.clone()))
    }

    /// Follows the member's orders and reports to its leader, until it stops.
    pub(crate) fn keep(&self, member: &Arc<Member>) {
        *locked(&self.taking_down) = None;
        let block_copies = replication::keep(member, self.executor.clone(), self.replicas.clone());
        let keeper = Keeper::new(member.clone(), self.engine.volumes().clone(), self.executor.clone(), block_copies);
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

    /// Takes down the block copies of a host that has left its swarm. Their files stay.
    pub(crate) async fn take_copies_down(&self) {
        let mut task =
            AbortOnDropHandle::new(tokio::spawn(replication::take_down(self.engine.clone(), self.replicas.clone())));
        if tokio::time::timeout(TAKE_DOWN_AWAITED, &mut task).await.is_err() {
            tracing::warn!("a replicated volume is still in use, and is taken down when its containers have stopped");
            *locked(&self.taking_down) = Some(task);
        }
    }
}
