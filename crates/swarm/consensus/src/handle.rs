//! [`Consensus`], the handle through which the rest of the daemon uses Raft. Its methods start and stop Raft, propose
//! changes, read the state, and subscribe to changes.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, Fatal, ForwardToLeader, InitializeError, LinearizableReadError, RaftError};
use openraft::impls::ProgressResponder;
use openraft::{BasicNode, ReadPolicy, SnapshotPolicy};
use skep_store::{Batch, Recorder, Refused, View};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::boxed;
use crate::config::Config;
use crate::error::{Error, ProposeError};
use crate::feed::{EventStream, Published};
use crate::log::LogStore;
use crate::machine::{Machine, Raft};
use crate::member::{Leadership, Peer};
use crate::network::{Network, Transport};
use crate::patience::Heard;
use crate::snapshot::SnapshotDir;
use crate::types::{Blob, EntryTerm, Types};
use crate::work::Work;
use crate::{leadership, patience, runtime, wire};

/// Retry delay of a proposal while an election is running, or the new leader has no quorum's answer yet.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// Position of an applied proposal in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Applied {
    /// Index of the log entry, which is also the version of the objects that it changed.
    pub index: u64,
    pub term: u64,
}

/// Handle for one manager's consensus. Cheap to clone. Dropping the last clone without [`Consensus::shutdown`] is a
/// crash, which loses nothing that was acknowledged.
#[derive(Clone)]
pub struct Consensus {
    pub(crate) inner: Arc<Inner>,
}

pub(crate) struct Inner {
    pub(crate) config: Config,
    pub(crate) raft: Raft,
    pub(crate) published: Arc<Published>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) incoming: wire::Incoming,
    pub(crate) transport: Arc<dyn Transport>,
    quorum_grace: watch::Sender<Duration>,
    log: LogStore,
    too_new: Arc<OnceLock<String>>,
    tasks: TaskTracker,
    cancel: CancellationToken,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.cancel.cancel();
        self.published.close();
    }
}

impl Consensus {
    /// Opens or creates the files in `config.dir` and takes part in consensus. A manager without state waits until it
    /// is bootstrapped or added by a leader; one with state continues where it stopped.
    #[boxed]
    pub async fn open(config: Config, transport: Arc<dyn Transport>) -> Result<Self, Error> {
        let snapshots = SnapshotDir::open(&config)?;
        let log = LogStore::open(&config).await?;
        let machine = Machine::open(snapshots, Work::of(&config), config.format).await?;
        let (published, too_new) = (machine.published(), machine.too_new());
        let network = Network::new(config.raft_id, config.timing.clone(), transport.clone());
        let raft_config = Arc::new(raft_config(&config)?);
        let starting = Box::pin(Raft::new(config.raft_id, raft_config, network, log.clone(), machine));
        let seed = config.simulation_seed.unwrap_or_else(runtime::random_seed);
        let raft = runtime::with_seed(seed, starting).await.map_err(|fatal| explain(&log, &too_new, &fatal))?;

        let (tasks, cancel) = (TaskTracker::new(), CancellationToken::new());
        let (sender, leadership) = watch::channel(Leadership::default());
        let (quorum_grace, grace) = watch::channel(Duration::ZERO);
        tasks.spawn(leadership::watch(
            config.raft_id,
            config.timing.clone(),
            raft.clone(),
            sender,
            grace,
            cancel.clone(),
        ));
        let heard = Heard::now();
        tasks.spawn(patience::watch(
            config.raft_id,
            config.timing.clone(),
            raft.clone(),
            heard.clone(),
            cancel.clone(),
        ));
        tasks.close();
        let incoming = wire::Incoming::new(heard);
        let inner = Inner {
            config,
            raft,
            published,
            leadership,
            incoming,
            transport,
            quorum_grace,
            log,
            too_new,
            tasks,
            cancel,
        };
        let consensus = Self { inner: Arc::new(inner) };
        // This returns once the core has started. From then on, the members are those of the log.
        consensus.has_state().await?;
        Ok(consensus)
    }

    /// Returns true if this manager has ever been part of a cluster, because it has a vote or a log.
    #[boxed]
    pub async fn has_state(&self) -> Result<bool, Error> {
        self.inner.raft.is_initialized().await.map_err(|fatal| self.stopped(&fatal))
    }

    /// Makes this manager a cluster of one and waits until it leads.
    #[boxed]
    pub async fn bootstrap(&self) -> Result<(), Error> {
        let config = &self.inner.config;
        let members = std::collections::BTreeMap::from([(config.raft_id, BasicNode::new(&config.address))]);
        match self.inner.raft.initialize(members).await {
            Ok(()) => {}
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => return Err(Error::AlreadyBootstrapped),
            Err(RaftError::APIError(other)) => return Err(Error::Refused(other.to_string())),
            Err(RaftError::Fatal(fatal)) => return Err(self.stopped(&fatal)),
        }
        let mut leadership = self.leadership();
        let led = leadership.wait_for(|now| now.is_leader);
        match tokio::time::timeout(config.timing.propose_timeout, led).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(Error::Stopped(self.inner.log.why_stopped())),
            Err(_) => Err(Error::Timeout("becoming the leader of a new cluster")),
        }
    }

    /// Proposes a batch and waits until it is applied here. Proposals made at the same time share one write to disk.
    #[boxed]
    pub async fn propose(&self, batch: Batch) -> Result<Applied, ProposeError> {
        self.may_write(batch.needs()).map_err(ProposeError::Refused)?;
        self.propose_encoded(encode(&batch)?, None).await
    }

    /// Like [`propose`](Self::propose), for a leader's own decisions: takes effect only if this manager still leads
    /// `term`. It has no deadline, because a leader has to know the outcome before it decides again.
    #[boxed]
    pub async fn propose_as_leader(&self, term: u64, batch: Batch) -> Result<Applied, ProposeError> {
        self.may_write(batch.needs()).map_err(ProposeError::Refused)?;
        let payload = encode(&batch.in_term(term))?;
        let is_over = |now: &Leadership| now.current_tenure().is_none() || now.term != term;
        let mut leadership = self.leadership();
        tokio::select! {
            biased;
            outcome = self.propose_encoded(payload, Some(term)) => outcome,
            _ = leadership.wait_for(is_over) => Err(ProposeError::TermOver { wanted: term }),
        }
    }

    async fn propose_encoded(&self, payload: Blob, term: Option<u64>) -> Result<Applied, ProposeError> {
        let timing = &self.inner.config.timing;
        let started = Instant::now();
        let deadline = started + timing.propose_timeout;
        let patience = started + timing.leader_wait.min(timing.propose_timeout);
        loop {
            let attempt = self.write_once(payload.clone(), term);
            let attempt = match term {
                Some(_) => attempt.await,
                None => tokio::time::timeout_at(deadline, attempt).await.map_err(|_| self.timed_out())?,
            };
            let refused = match attempt {
                Ok(applied) => return Ok(applied),
                Err(Attempt::Final(error)) => return Err(error),
                Err(Attempt::NotLeading(forward)) => forward,
            };
            if let Some(wanted) = term
                && self.inner.raft.as_leader().map(|leader| leader.term()).ok() != Some(wanted)
            {
                return Err(ProposeError::TermOver { wanted });
            }
            if let Some(leader) = peer_of(&refused) {
                return Err(ProposeError::NotLeader { leader: Some(leader) });
            }
            // Nothing was appended, for a reason that passes: this leader was just elected (LeaseExpired) or hands
            // over, or an election is running. A leader's own proposal waits for as long as its tenure lasts.
            if term.is_none() && Instant::now() >= patience {
                return Err(ProposeError::NoLeader);
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    fn timed_out(&self) -> ProposeError {
        match self.inner.log.stalled() {
            Some((path, stalled)) => ProposeError::DiskStalled { path, stalled_ms: stalled.as_millis() },
            None => ProposeError::Timeout,
        }
    }

    async fn write_once(&self, payload: Blob, term: Option<u64>) -> Result<Applied, Attempt> {
        let (responder, answered) = ProgressResponder::complete_only();
        let mut write = self.inner.raft.write(payload).responder(responder);
        if let Some(term) = term {
            write = write.with_leader(EntryTerm::new(term));
        }
        write.await.map_err(|fatal| Attempt::Final(self.unavailable(&fatal)))?;
        match answered.await {
            Ok(Ok(response)) => match response.data.refused {
                None => Ok(Applied { index: response.log_id.index, term: response.log_id.committed_leader_id().term }),
                Some(refused) => Err(Attempt::Final(ProposeError::Refused(refused))),
            },
            Ok(Err(ClientWriteError::ForwardToLeader(forward))) => Err(Attempt::NotLeading(forward)),
            Ok(Err(ClientWriteError::LogEntryDiscarded(forward))) => {
                Err(Attempt::Final(ProposeError::Interrupted { leader: peer_of(&forward) }))
            }
            Ok(Err(other)) => Err(Attempt::Final(ProposeError::Unavailable(other.to_string()))),
            // The core dropped the request, because it has stopped.
            Err(_) => Err(Attempt::Final(ProposeError::Unavailable(self.inner.log.why_stopped()))),
        }
    }

    /// Returns the latest state applied here, without waiting. On a follower or a leader without a quorum it may be
    /// outdated.
    pub fn view(&self) -> View {
        self.inner.published.view()
    }

    /// Returns the log index of the current [`view`](Self::view).
    pub fn applied_index(&self) -> u64 {
        self.inner.published.index()
    }

    /// Returns a view with everything that was acknowledged before the call. Only the leader can.
    #[boxed]
    pub async fn linearizable_view(&self) -> Result<View, Error> {
        let confirmed = self.inner.raft.ensure_linearizable(ReadPolicy::ReadIndex);
        match tokio::time::timeout(self.inner.config.timing.propose_timeout, confirmed).await {
            Err(_) => Err(Error::Timeout("confirming leadership with a quorum")),
            Ok(Ok(_)) => Ok(self.view()),
            Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)))) => match peer_of(&forward) {
                Some(leader) => Err(Error::NotLeader { leader: Some(leader) }),
                None => Err(Error::NoLeader),
            },
            Ok(Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)))) => Err(Error::NoLeader),
            Ok(Err(RaftError::Fatal(fatal))) => Err(self.stopped(&fatal)),
        }
    }

    /// Returns the stream of changes from now on. To miss none, subscribe first and then take a view.
    pub fn events(&self) -> EventStream {
        self.inner.published.subscribe()
    }

    /// Gives the present view and every later one to `recorder`, until that is dropped or another takes its place.
    pub fn record_with(&self, recorder: &Arc<dyn Recorder>) {
        self.inner.published.record_with(recorder);
    }

    /// Lets a tenure outlast the loss of its quorum by `grace`, unless a later term begins. Meanwhile the leader's
    /// proposals wait, and it must tell nodes nothing: another manager may lead already. The default is zero.
    pub fn set_quorum_grace(&self, grace: Duration) {
        self.inner.quorum_grace.send_replace(grace);
    }

    /// Returns the current leadership. A leader's loop must start and end with [`Leadership::current_tenure`].
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.clone()
    }

    /// Answers a message from another manager's [`Transport::call`]. The caller must have authenticated the sender as a
    /// manager. Never fails: the answer to a malformed message is an error message.
    #[boxed]
    pub async fn handle_rpc(&self, message: Bytes) -> Bytes {
        wire::answer(&self.inner.raft, self.inner.config.raft_id, &self.inner.incoming, &message).await
    }

    pub fn raft_id(&self) -> u64 {
        self.inner.config.raft_id
    }

    /// Stops taking part and closes the files. The last view stays readable.
    #[boxed]
    pub async fn shutdown(&self) {
        self.inner.cancel.cancel();
        self.inner.tasks.wait().await;
        if let Err(error) = self.inner.raft.shutdown().await {
            tracing::warn!(%error, "raft core ended abnormally");
        }
        self.inner.log.close().await;
        self.inner.published.close();
    }

    /// Returns true if consensus has ended here, because its disk failed or it was shut down.
    pub fn has_ended(&self) -> bool {
        self.inner.raft.metrics().borrow_watched().running_state.is_err()
    }

    /// Waits until consensus has ended here.
    #[boxed]
    pub async fn ended(&self) {
        let mut metrics = self.inner.raft.metrics();
        while !self.has_ended() {
            if metrics.changed().await.is_err() {
                // The runtime is gone, so no change will follow. Callers must not spin on this.
                return std::future::pending().await;
            }
        }
    }

    /// Returns the reason why consensus has ended here, as a text for users.
    pub fn why_ended(&self) -> Option<String> {
        let metrics = self.inner.raft.metrics();
        let ended = metrics.borrow_watched().running_state.clone().err()?;
        Some(self.stopped(&ended).to_string())
    }

    pub(crate) fn stopped(&self, fatal: &Fatal<Types>) -> Error {
        explain(&self.inner.log, &self.inner.too_new, fatal)
    }

    fn unavailable(&self, fatal: &Fatal<Types>) -> ProposeError {
        ProposeError::Unavailable(self.stopped(fatal).to_string())
    }
}

fn explain(log: &LogStore, too_new: &OnceLock<String>, fatal: &Fatal<Types>) -> Error {
    match too_new.get() {
        Some(why) => Error::Stopped(why.clone()),
        None => log.explain(fatal),
    }
}

enum Attempt {
    Final(ProposeError),
    NotLeading(ForwardToLeader<Types>),
}

pub(crate) fn peer_of(forward: &ForwardToLeader<Types>) -> Option<Peer> {
    let (raft_id, node) = (forward.leader_id?, forward.leader_node.as_ref()?);
    Some(Peer { raft_id, address: node.addr.clone() })
}

fn encode(batch: &Batch) -> Result<Blob, ProposeError> {
    let bytes = batch.encode().map_err(|error| ProposeError::Refused(Refused::Invalid(error.to_string())))?;
    let limit = skep_model::MAX_BATCH_BYTES;
    if bytes.len() > limit {
        return Err(ProposeError::TooLarge { bytes: bytes.len(), limit });
    }
    Ok(Blob(bytes.into()))
}

fn raft_config(config: &Config) -> Result<openraft::Config, Error> {
    let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let timing = &config.timing;
    openraft::Config {
        cluster_name: "skep".to_owned(),
        // Only the time to wait for an answer. `leadership` decides when heartbeats are sent.
        heartbeat_interval: ms(timing.repeat),
        election_timeout_min: ms(timing.shortest_draw()),
        // This is also the lease.
        election_timeout_max: ms(timing.lease()),
        // For a whole snapshot. Each part has its own deadline in the transport.
        install_snapshot_timeout: 120_000,
        max_payload_entries: 64,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(config.snapshot_interval),
        max_in_snapshot_log_to_keep: config.log_entries_for_slow_followers,
        // Purging writes to disk, so it is rare and done in one go.
        purge_batch_size: config.snapshot_interval.clamp(1, 256),
        enable_pre_vote: Some(true),
        // A leader that restarts must not continue its term. It learns only from its followers how far that was
        // committed, and until then its reads would lack writes that it has acknowledged itself.
        enable_leader_restore: Some(false),
        ..openraft::Config::default()
    }
    .validate()
    .map_err(|error| Error::Refused(format!("timing of consensus is not usable: {error}")))
}
