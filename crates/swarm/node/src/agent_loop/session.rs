//! This node's session with the leader. The node finds the leader, reports the states of its tasks, and receives its
//! *assignments*, such as the tasks that it should run.
//!
//! A bidirectional stream carries heartbeats, reports and assignments. If the stream breaks or falls silent, the node
//! contacts all managers at once to find the leader again. `agent::session` decides when to do so. Meanwhile, tasks
//! keep running.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use skep_agent::search::{self, OPEN_DEADLINE, Search};
use skep_agent::session::{Due, Session, is_patient};
use skep_cluster::gossip::Gossip;
use skep_cluster::message::{Down, Facts, Hello, RemoteManager, Trust, Up};
use skep_cluster::transport::proto::Envelope;
use skep_cluster::transport::{Connection, LiveTls, TlsMaterial, pack, unpack};
use skep_model::data::volume::HostVolumes;
use skep_model::nodes::node::{NodeDescription, Role};
use skep_model::routing::load::LoadReport;
use skep_model::worker::assignment::AssignmentSet;
use skep_model::worker::images::HostImages;
use skep_model::{NodeId, SessionId};
use skep_os::clock::since_boot_ms;
use skep_store::Format;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{broadcast, mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep_until, timeout};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::Code;

use super::executor::Executor;
use super::log_feed;
use super::reached::ReverseConnections;
use super::reports::SharedReports;
use crate::address;
use crate::config::Timing;
use crate::failed_call::cause;

/// Header in which a follower names the leader.
pub(crate) const LEADER_HEADER: &str = "skep-leader";
/// The leader's answer to a node that was removed.
pub(crate) const REMOVED: &str =
    "this node was removed from the swarm: run \"docker swarm leave --force\" on it and join again with a token";

/// Interval for checking whether this host still matches the description that the leader has (swarmkit's
/// `nodeUpdatePeriod`).
const DESCRIBE_PERIOD: Duration = Duration::from_secs(20);
/// Time without a session after which the log has the failure of each manager, once.
const LONG_SEARCH: Duration = Duration::from_mins(1);

/// The last complete assignments.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Assignments {
    pub(crate) facts: Facts,
    pub(crate) set: Arc<AssignmentSet>,
    /// True if a manager sent them since the daemon started, false if they are from the disk.
    pub(crate) fresh: bool,
    /// Session and number of the message that led to this state; absent if it is not from a session.
    pub(crate) word: Option<(SessionId, u64)>,
}

/// The newest assignments that new connections on this host follow, by session and number.
pub(crate) type InForce = Option<(SessionId, u64)>;

/// This host's report of its volumes, once they have been read.
pub(crate) type VolumeReport = Option<Arc<HostVolumes>>;

/// This host's report of the ordered images, once a leader has sent orders.
pub(crate) type ImageReport = Option<Arc<HostImages>>;

/// State that the session shares with the rest of the member.
pub(crate) struct SessionLoop {
    pub(crate) node_id: NodeId,
    pub(crate) tls: LiveTls,
    pub(crate) timing: Timing,
    /// Runs log feeds and managers' connections to containers, which would delay heartbeats.
    pub(crate) main_runtime: tokio::runtime::Handle,
    /// The newest state format that this host reads.
    pub(crate) format: Format,
    pub(crate) executor: Arc<dyn Executor>,
    pub(crate) reports: Arc<SharedReports>,
    pub(crate) volumes: watch::Receiver<VolumeReport>,
    pub(crate) images: watch::Receiver<ImageReport>,
    /// A report that finds no session is dropped, because it would be out of date in the next.
    pub(crate) loads: broadcast::Sender<LoadReport>,
    pub(crate) assignments: watch::Sender<Option<Assignments>>,
    pub(crate) gossip: Gossip,
    /// The assignments that new connections follow.
    pub(crate) in_force: watch::Receiver<InForce>,
    /// Time since boot at which the last answered heartbeat was sent.
    pub(crate) answered: watch::Sender<Option<Duration>>,
    pub(crate) managers: watch::Sender<Vec<RemoteManager>>,
    pub(crate) connected: watch::Sender<bool>,
    /// True if the leader does not know this node any more.
    pub(crate) removed: watch::Sender<bool>,
    /// The role that the leader wants this node to have.
    pub(crate) wanted_role: watch::Sender<Option<Role>>,
    /// The root that the leader wants this node to trust, and the issuer of the certificate it should have.
    pub(crate) wanted_trust: watch::Sender<Option<Trust>>,
    pub(crate) advertise: Option<IpAddr>,
}

/// Reason why a manager opened no session.
enum Unopened {
    /// The manager is a follower; it named this leader.
    Elsewhere(Option<String>),
    /// This node is no longer in the swarm.
    Removed,
    /// This program cannot read all that the swarm writes.
    TooOld(String),
    Failed(String),
}

/// Reason why a session ended.
enum Ended {
    /// This node has a new certificate; the connection uses the old one.
    Renewed,
    /// This host no longer matches its description: a link has another MTU, for example, or the number of processors
    /// changed.
    Changed,
    Broken(String),
}

struct Opened {
    address: String,
    connection: Connection,
    /// The description sent to the leader, and this host's address in it.
    told: NodeDescription,
    own: Option<IpAddr>,
    /// Changes when the certificate of this connection is replaced.
    renewed: watch::Receiver<Arc<TlsMaterial>>,
    up: mpsc::Sender<Envelope>,
    down: tonic::Streaming<Envelope>,
}

impl SessionLoop {
    pub(crate) async fn run(self, cancel: CancellationToken) {
        let mut last: Option<(String, bool)> = None;
        let began = Instant::now();
        let mut session = Session::new(Duration::ZERO);
        let (executor, tls) = (self.executor.clone(), self.tls.clone());
        let reverse_connections = ReverseConnections { executor, tls, cancel: cancel.clone() };
        loop {
            let opened = tokio::select! { () = cancel.cancelled() => return, opened = self.find(last) => opened };
            let address = opened.address.clone();
            session.begin(address.clone(), self.timing.heartbeat_period, began.elapsed());
            let once = self.once(opened, &mut session, began, &reverse_connections);
            let ended = tokio::select! { () = cancel.cancelled() => return, ended = once => ended };
            self.connected.send_replace(false);
            let broken = match ended {
                Ended::Renewed => false,
                Ended::Changed => {
                    tracing::info!(manager = address, "reopening the session: this host's description changed");
                    false
                }
                Ended::Broken(reason) => {
                    tracing::info!(manager = address, reason, "session ended");
                    true
                }
            };
            last = Some((address, broken));
        }
    }

    /// Asks the known managers until one opens a session.
    async fn find(&self, last: Option<(String, bool)>) -> Opened {
        let begun = Instant::now();
        let period = self.large_swarm_period().unwrap_or(Duration::ZERO);
        let mut search = Search::new(last, Duration::ZERO).with_heartbeat_period(period);
        let mut answers = FuturesUnordered::new();
        let mut warned = false;
        let mut reported = BTreeSet::new();
        loop {
            let known: Vec<String> = self.managers.borrow().iter().map(|m| m.addr.clone()).collect();
            search.know(known, begun.elapsed(), &mut rand::random::<u32>);
            for address in search.due(begun.elapsed()) {
                answers.push(async move { (address.clone(), self.open(address).await) });
            }
            let next = begun + search.next(begun.elapsed());
            let (address, answer) = tokio::select! {
                () = tokio::time::sleep_until(next) => continue,
                Some(answer) = answers.next() => answer,
            };
            let answer = match answer {
                Ok(opened) => return opened,
                Err(Unopened::Elsewhere(leader)) => search::Unopened::Elsewhere(leader),
                Err(Unopened::Removed) => {
                    self.removed.send_replace(true);
                    self.clear_assignments();
                    search::Unopened::Elsewhere(None)
                }
                Err(Unopened::TooOld(reason)) => {
                    if !std::mem::replace(&mut warned, true) {
                        tracing::error!(manager = address, "no session: {reason}");
                    }
                    search::Unopened::Failed
                }
                Err(Unopened::Failed(reason)) => {
                    if begun.elapsed() >= LONG_SEARCH && reported.insert(address.clone()) {
                        tracing::warn!(
                            manager = address,
                            reason,
                            "this node has had no session for a minute; check that the manager runs, is reachable, \
                             and was not demoted"
                        );
                    }
                    tracing::debug!(manager = address, reason, "no session");
                    search::Unopened::Failed
                }
            };
            search.answered(address, answer, begun.elapsed(), &mut rand::random::<u32>);
        }
    }

    async fn open(&self, address: String) -> Result<Opened, Unopened> {
        let renewed = self.tls.subscribe();
        let connection = Connection::lazy(&address, &self.tls).map_err(|error| Unopened::Failed(error.to_string()))?;
        let (up, outgoing) = mpsc::channel(64);
        // A name that does not resolve must not delay the attempts at other managers for long.
        let own = match self.advertise {
            None => timeout(OPEN_DEADLINE, address::toward(&address)).await.ok().flatten(),
            given => given,
        };
        let told = self.describe(own).await;
        let hello =
            Up::Hello(Box::new(Hello { description: told.clone(), address: self.advertise, format: self.format }));
        up.try_send(pack(&hello)).map_err(|_| Unopened::Failed("an empty channel is full".into()))?;
        let call = async { connection.dispatcher().session(ReceiverStream::new(outgoing)).await };
        // A new node does not know yet whether the leader is far away or busy with thousands.
        let may_be_slow = self.is_patient() || self.assignments.borrow().is_none();
        let deadline = search::open_deadline(self.large_swarm_period(), may_be_slow);
        match timeout(deadline, call).await {
            Ok(Ok(response)) => Ok(Opened { address, connection, told, own, renewed, up, down: response.into_inner() }),
            Ok(Err(status)) if status.code() == Code::FailedPrecondition => {
                let leader = status.metadata().get(LEADER_HEADER).and_then(|v| v.to_str().ok()).map(str::to_owned);
                Err(Unopened::Elsewhere(leader))
            }
            Ok(Err(status)) if status.code() == Code::PermissionDenied && status.message() == REMOVED => {
                Err(Unopened::Removed)
            }
            Ok(Err(status)) if status.code() == Code::Aborted => Err(Unopened::TooOld(status.message().to_owned())),
            Ok(Err(status)) => Err(Unopened::Failed(cause(&status))),
            Err(_) => Err(Unopened::Failed("no answer".into())),
        }
    }

    fn large_swarm_period(&self) -> Option<Duration> {
        self.assignments.borrow().as_ref()?.set.large_swarm_period()
    }

    fn is_patient(&self) -> bool {
        self.assignments.borrow().as_ref().is_some_and(|current| is_patient(&current.set, &self.node_id))
    }

    /// Describes this host to the leader. `own` is the address that it uses.
    async fn describe(&self, own: Option<IpAddr>) -> NodeDescription {
        let tls = self.tls.current();
        let mut description = self.executor.describe(&tls.root_pem, own).await;
        description.tls_issuer_subject.clone_from(&tls.issuer.subject);
        description.tls_issuer_key.clone_from(&tls.issuer.key);
        description
    }

    /// Runs until the session ends, and returns the reason.
    async fn once(
        &self,
        opened: Opened,
        session: &mut Session<String>,
        began: Instant,
        reverse_connections: &ReverseConnections,
    ) -> Ended {
        let Opened { connection, told, own, mut renewed, up, mut down, .. } = opened;
        let mut logs = log_feed::LogFeeds::new(self.executor.clone(), connection.clone(), self.node_id.clone());
        // True for the leader's own node, whose heartbeats can wait until the leader wakes for those of others.
        let mut is_rarely_heard = false;
        // A full channel holds messages, which show as well that the node is alive.
        let send_heartbeat =
            || !matches!(up.try_send(pack(&Up::Heartbeat { sent_ms: since_boot_ms() })), Err(TrySendError::Closed(_)));
        if !send_heartbeat() {
            return Ended::Broken("the stream was closed".into());
        }
        let mut describe = interval_at(Instant::now() + DESCRIBE_PERIOD, DESCRIBE_PERIOD);
        describe.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut session_id = None;
        let mut in_force = self.in_force.clone();
        in_force.mark_changed();
        let mut volumes = self.volumes.clone();
        volumes.mark_changed();
        let mut leader_takes_volumes = false;
        let mut images = self.images.clone();
        images.mark_changed();
        let mut leader_takes_images = false;
        let mut loads = self.loads.subscribe();
        let mut assigned_period = None;
        self.reports.send_all_again();
        loop {
            if session.is_current() && assigned_period != self.large_swarm_period() {
                assigned_period = self.large_swarm_period();
                session.set_period(assigned_period.unwrap_or(self.timing.heartbeat_period), began.elapsed());
                // The new period counts from this heartbeat, at both ends.
                send_heartbeat();
            }
            session.set_patient(self.is_patient());
            let wakes_at = session.wakes_at(began.elapsed(), |heartbeat| match is_rarely_heard {
                true => self.timing.beats.at_or_after(began + heartbeat) - began,
                false => heartbeat,
            });
            tokio::select! {
                biased;
                message = down.next() => {
                    let now = began.elapsed();
                    session.heard(now);
                    let message = match message {
                        Some(Ok(envelope)) => unpack::<Down>(&envelope),
                        Some(Err(status)) => Err(status),
                        None => return Ended::Broken("the manager closed it".into()),
                    };
                    match &message {
                        Ok(Down::Welcome(welcome)) => {
                            let period = Duration::from_millis(welcome.heartbeat_ms);
                            session.set_period(period, now);
                            is_rarely_heard = period > self.timing.heartbeat_period;
                            leader_takes_volumes = welcome.takes_volumes;
                            leader_takes_images = welcome.takes_images;
                        }
                        Ok(Down::Heartbeat { .. }) if session.answered(now) && !send_heartbeat() => {
                            return Ended::Broken("the stream was closed".into());
                        }
                        _ => {}
                    }
                    match message {
                        Ok(Down::Reach(id)) => {
                            let _entered = self.main_runtime.enter();
                            reverse_connections.answer(connection.clone(), id);
                        }
                        Ok(message) => if !self.take(message, session, &mut session_id, &mut logs) {
                            let _ = up.send(pack(&Up::Resync)).await;
                        },
                        Err(status) => return Ended::Broken(cause(&status)),
                    }
                }
                _ = renewed.changed() => return Ended::Renewed,
                () = self.executor.description_changed() => describe.reset_immediately(),
                _ = describe.tick() => if self.describe(own).await != told {
                    return Ended::Changed;
                },
                () = sleep_until(began + wakes_at) => match session.due(wakes_at, began.elapsed()) {
                    Due::Lost => return Ended::Broken("the manager fell silent".into()),
                    Due::Heartbeat if !send_heartbeat() => return Ended::Broken("the stream was closed".into()),
                    Due::Heartbeat | Due::Nothing => {}
                },
                Ok(()) = in_force.changed() => {
                    let word = in_force.borrow_and_update().clone();
                    if let Some((of, sequence)) = word
                        && session_id.as_ref() == Some(&of)
                        && up.send(pack(&Up::Applied { sequence })).await.is_err()
                    {
                        return Ended::Broken("the stream was closed".into());
                    }
                }
                Ok(()) = volumes.changed(), if leader_takes_volumes => {
                    let report = volumes.borrow_and_update().as_deref().cloned();
                    if let Some(report) = report
                        && up.send(pack(&Up::Volumes(Box::new(report)))).await.is_err()
                    {
                        return Ended::Broken("the stream was closed".into());
                    }
                }
                Ok(()) = images.changed(), if leader_takes_images => {
                    let report = images.borrow_and_update().as_deref().cloned();
                    if let Some(report) = report
                        && up.send(pack(&Up::Images(Box::new(report)))).await.is_err()
                    {
                        return Ended::Broken("the stream was closed".into());
                    }
                }
                Ok(report) = loads.recv() => if up.send(pack(&Up::Load(report))).await.is_err() {
                    return Ended::Broken("the stream was closed".into());
                },
                () = self.reports.changed() => loop {
                    let reports = self.reports.take();
                    if reports.is_empty() {
                        break;
                    }
                    if up.send(pack(&Up::Reports(reports))).await.is_err() {
                        return Ended::Broken("the stream was closed".into());
                    }
                },
            }
        }
    }

    /// Clears the assignments of a removed node, because no leader will ever send it others.
    fn clear_assignments(&self) {
        self.assignments.send_if_modified(|assignments| {
            let facts = assignments.as_ref().map(|o| o.facts.clone()).unwrap_or_default();
            let nothing = Assignments { facts, set: Arc::default(), fresh: true, word: None };
            assignments.replace(nothing) != *assignments
        });
    }

    /// Returns false if a change does not apply to the assignments that this node has.
    fn take(
        &self,
        message: Down,
        session: &mut Session<String>,
        session_id: &mut Option<SessionId>,
        logs: &mut log_feed::LogFeeds,
    ) -> bool {
        match message {
            Down::Welcome(welcome) => {
                tracing::info!(session.id = %welcome.session_id, "session with the leader");
                *session_id = Some(welcome.session_id);
                self.managers.send_if_modified(|known| replace_if_other(known, welcome.managers));
                // The leader repeats it if the role still differs.
                self.wanted_role.send_replace(None);
                self.removed.send_replace(false);
                self.connected.send_replace(true);
            }
            Down::Heartbeat { sent_ms } if session.is_current() => {
                self.answered.send_replace(Some(Duration::from_millis(sent_ms)));
            }
            Down::Heartbeat { .. } => {}
            Down::Complete { results_in, facts, set } => {
                let Some(id) = session_id else { return true };
                session.complete(results_in);
                let word = Some((id.clone(), results_in));
                self.assignments.send_replace(Some(Assignments { facts, set: Arc::new(*set), fresh: true, word }));
            }
            Down::Incremental { applies_to, results_in, facts, change } => {
                let Some(id) = session_id else { return true };
                if !session.incremental(applies_to, results_in) {
                    return false;
                }
                let word = Some((id.clone(), results_in));
                self.assignments.send_modify(|assignments| {
                    if let Some(assignments) = assignments {
                        assignments.facts = facts;
                        assignments.word = word;
                        Arc::make_mut(&mut assignments.set).apply(*change);
                    }
                });
            }
            Down::Managers(managers) => {
                self.managers.send_if_modified(|known| replace_if_other(known, managers));
            }
            Down::Role(role) => {
                self.wanted_role.send_replace(Some(role));
            }
            Down::Trust(trust) => {
                self.wanted_trust.send_replace(Some(trust));
            }
            // The caller handles it, because it has the connection.
            Down::Reach(_) => {}
            Down::Subscribe(subscription) => {
                let _entered = self.main_runtime.enter();
                logs.start(subscription);
            }
            Down::Unsubscribe(id) => logs.stop(id),
            Down::Gossip(key) => self.gossip.take_key(key),
        }
        true
    }
}

fn replace_if_other(known: &mut Vec<RemoteManager>, new: Vec<RemoteManager>) -> bool {
    if new.is_empty() || *known == new {
        return false;
    }
    *known = new;
    true
}
