//! Carries out the actions that only pods need: sharing namespaces, reporting the containers' states, and running hooks
//! and probes.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use skep_agent::pod::{Order, Outcome, PodEvent, PodFacts};
use skep_agent::spec::pod::{container_name, domain, shares_ipc, shm_bytes};
use skep_agent::task::{Observation, Started, TaskEvent};
use skep_engine::Engine;
use skep_engine::container::{ContainerRecord, PlaceSetup, PodPlace, Status};
use skep_model::ContainerId;
use skep_model::services::lifecycle::{Hook, HookAction, ProbeKind, ProbeProtocol, ProbeTest};
use skep_model::services::task::Task;
use skep_model::services::task_error::START_FAILED;
use skep_proxy::container_probe::{self, BadStatus, Failure};
use tokio::net::TcpSocket;
use tokio::sync::mpsc;

use super::{records, sockets};

/// A `post_start` request is repeated for this long, because the program has only just been started.
const LISTEN_PATIENCE: Duration = Duration::from_secs(10);
const REQUEST_PAUSE: Duration = Duration::from_millis(200);
const POST_START_TIMEOUT: Duration = Duration::from_hours(1);
/// Time that a program gets for its stop signal if a request has used up its grace period.
const LAST_GRACE: Duration = Duration::from_secs(2);
const MAX_REDIRECTS: usize = 10;

/// Returns the engine's part of the spec of a task's container, or `None` if the task is no pod.
pub(super) fn place(task: &Task, index: usize, main: Option<ContainerId>) -> Option<PodPlace> {
    let (lifecycle, container) = task.spec.lifecycles().zip(task.spec.containers()).nth(index)?;
    Some(PodPlace {
        name: lifecycle.name.clone(),
        main,
        needs: lifecycle.dependencies().map(|(name, _)| container_name(task, name)).collect(),
        pre_stop: lifecycle.pre_stop.clone(),
        shares_ipc: shares_ipc(container),
        shm_bytes: shm_bytes(task),
        shared_folders: task.spec.pod.as_ref()?.shared_folders.clone(),
        setup: place_setup(task, index),
    })
}

fn place_setup(task: &Task, index: usize) -> Option<Box<PlaceSetup>> {
    let setup = task.spec.setup()?;
    let own = setup.containers.get(index)?;
    Some(Box::new(PlaceSetup {
        folders: setup.folders.iter().map(|folder| folder.medium).collect(),
        folder_mounts: own.folder_mounts.clone(),
        fs_group: setup.fs_group,
        domain: domain(task),
        group: own.group,
        refuses_root: own.refuses_root,
        has_secret_variables: own.data().any(|data| data.is_secret),
        disk_limit: own.disk_limit,
        message: own.rules.message.clone(),
    }))
}

pub(crate) struct Pods {
    pub(super) engine: Engine,
    /// A Kubernetes pod on the host's network has this address as its own.
    pub(super) node_address: Option<Ipv4Addr>,
}

impl Pods {
    pub(super) fn new(engine: Engine) -> Self {
        Self { engine, node_address: None }
    }

    /// In the order of the spec.
    fn records(&self, task: &Task) -> Vec<Option<Arc<ContainerRecord>>> {
        let all = self.engine.containers_of_task(task.id.as_str());
        let named =
            |name: &str| all.iter().find(|record| record.pod().is_some_and(|place| place.name == name)).cloned();
        task.spec.lifecycles().map(|lifecycle| named(&lifecycle.name)).collect()
    }

    fn facts(&self, records: &[Option<Arc<ContainerRecord>>]) -> PodFacts {
        let first = records.iter().flatten().next();
        PodFacts {
            is_open: first.is_some_and(|record| self.engine.is_in_open_pod(record)),
            can_reopen: first.is_some_and(|record| self.engine.can_reopen_pod(record)),
            containers: records
                .iter()
                .map(|record| record.as_deref().map(records::run_facts).unwrap_or_default())
                .collect(),
        }
    }

    pub(super) fn observe(&self, task: &Task) -> Observation {
        let records = self.records(task);
        let main = records.first().and_then(Option::as_deref);
        self.facts(&records).observation(main.map(records::started).unwrap_or_default())
    }

    pub(super) async fn open(&self, main_id: &str) -> Result<Started, String> {
        self.engine.open_pod(main_id).await.map_err(|error| format!("{START_FAILED}: {error}"))?;
        self.engine.inspect(main_id).map(|main| records::started(&main)).map_err(|error| error.to_string())
    }

    /// Sends the pod's facts now and after each change, until its containers are removed.
    pub(super) async fn watch(&self, task: &Task, events: mpsc::Sender<TaskEvent>) {
        let (_, mut happened) = self.engine.events().subscribe(None);
        let checked =
            self.records(task).into_iter().flatten().map(|record| self.engine.health_changes(record.id.as_str()));
        let mut checks = futures_util::stream::select_all(checked);
        let mut sent = None;
        loop {
            let records = self.records(task);
            let failed = records.iter().flatten().find_map(|record| super::records::failed_check(record));
            let _ = events.send(TaskEvent::Checked(failed)).await;
            let facts = self.facts(&records);

            if sent.replace(facts.clone()).as_ref() != Some(&facts) {
                let _ = events.send(TaskEvent::Pod(PodEvent::Facts(facts))).await;
            }
            if records.iter().all(Option::is_none) {
                return;
            }
            // An error means that events were missed.
            loop {
                let event = tokio::select! {
                    event = happened.recv() => event,
                    Some(()) = checks.next() => break,
                };
                let Ok(event) = event else { break };
                let is_of_pod = records.iter().flatten().any(|record| record.id.as_str() == event.actor_id);
                if is_of_pod && !event.action.starts_with("exec_") {
                    break;
                }
            }
        }
    }

    pub(super) async fn close(&self, main_id: &str) {
        self.engine.close_pod(main_id).await;
    }

    /// Returns the container if it is still in the run that the order is about.
    fn in_run(&self, order: &Order) -> Option<Arc<ContainerRecord>> {
        let record = self.engine.inspect(&order.container_id).ok()?;
        (record.state.runs == order.run && record.state.status == Status::Running).then_some(record)
    }

    pub(super) async fn run_hooks(&self, task: &Task, order: &Order) -> Result<(), String> {
        let hooks = task.spec.lifecycles().nth(order.index).map_or(&[][..], |lifecycle| &lifecycle.post_start);
        let begun = Instant::now();
        while let Err(error) = self.send_requests(order, hooks, POST_START_TIMEOUT).await {
            if begun.elapsed() > LISTEN_PATIENCE {
                return Err(error);
            }
            tokio::time::sleep(REQUEST_PAUSE).await;
        }
        self.engine.run_post_start(&order.container_id, hooks).await.map_err(|error| error.to_string())
    }

    /// Sends the requests among the `pre_stop` hooks, and returns the rest of the grace period.
    pub(super) async fn request_stop(&self, task: &Task, order: &Order, grace: Duration) -> Duration {
        let hooks = task.spec.lifecycles().nth(order.index).map_or(&[][..], |lifecycle| &lifecycle.pre_stop);
        let begun = Instant::now();
        if let Err(error) = self.send_requests(order, hooks, grace).await {
            tracing::info!(task.id = %task.id, error, "a pre_stop hook failed");
        }
        grace.saturating_sub(begun.elapsed()).max(grace.min(LAST_GRACE))
    }

    async fn send_requests(&self, order: &Order, hooks: &[Hook], timeout: Duration) -> Result<(), String> {
        for hook in hooks {
            if let Some(HookAction::Request(request)) = &hook.action
                && let Some(record) = self.in_run(order)
                && let Err(error) = self.test(&record, request, timeout).await
                && !error.is::<BadStatus>()
            {
                return Err(skep_model::error::sentence(&*error));
            }
        }
        Ok(())
    }

    async fn test(&self, record: &ContainerRecord, test: &ProbeTest, timeout: Duration) -> Result<(), Failure> {
        match test {
            ProbeTest::Command(command) => Ok(self.engine.run_probe(record.id.as_str(), command, timeout).await?),
            ProbeTest::Network { port, on_loopback: false, protocol } => {
                self.dial_pod(record, *port, protocol, timeout).await
            }
            ProbeTest::Network { port, on_loopback: true, protocol } => {
                dial(record, (Ipv4Addr::LOCALHOST, *port).into(), protocol, timeout).await
            }
            ProbeTest::Remote { address, port, protocol } => {
                dial(record, (*address, *port).into(), protocol, timeout).await
            }
        }
    }

    pub(super) async fn probe(&self, task: &Task, order: &Order, kind: ProbeKind, after: Duration) -> Outcome {
        tokio::time::sleep(after).await;
        let probe = task.spec.lifecycles().nth(order.index).and_then(|lifecycle| lifecycle.probe(kind));
        let Some((probe, record)) = probe.zip(self.in_run(order)) else { return Outcome::Inconclusive };
        let frozen_before = self.time_frozen(task);
        match self.test(&record, &probe.test, probe.timeout).await {
            Ok(()) => Outcome::Passed,
            Err(_) if self.time_frozen(task) > frozen_before || self.in_run(order).is_none() => Outcome::Inconclusive,
            Err(error) => Outcome::Failed(skep_model::error::sentence(&*error)),
        }
    }

    /// Counts all containers, because a sidecar's probe often depends on the program beside it.
    fn time_frozen(&self, task: &Task) -> Duration {
        task.status.container_ids().map(|id| self.engine.time_frozen(id)).sum()
    }

    /// Connects to the pod's own address. On the host's network 127.0.0.1 comes second, because release 0.2 asked only
    /// there.
    async fn dial_pod(
        &self,
        record: &ContainerRecord,
        port: u16,
        protocol: &ProbeProtocol,
        timeout: Duration,
    ) -> Result<(), Failure> {
        let at = |address: Ipv4Addr| dial(record, (address, port).into(), protocol, timeout);
        if let Some(node) = self.node_address
            && has_address(record, node).await
        {
            let first = match at(node).await {
                Err(error) if is_unreached(&error) || error.downcast_ref().is_some_and(BadStatus::blames_client) => {
                    error
                }
                verdict => return verdict,
            };
            return at(Ipv4Addr::LOCALHOST).await.map_err(|second| if is_unreached(&second) { first } else { second });
        }
        let main = self.engine.inspect(record.main_id().as_str())?;
        let own = main.sandbox.iter().flat_map(|sandbox| &sandbox.endpoints).find_map(|endpoint| endpoint.ipv4());
        at(own.unwrap_or(Ipv4Addr::LOCALHOST)).await
    }
}

/// A node behind NAT may be known by an address that none of its interfaces has.
async fn has_address(record: &ContainerRecord, address: Ipv4Addr) -> bool {
    socket_in(record).await.and_then(|socket| socket.bind((address, 0).into())).is_ok()
}

fn is_unreached(error: &Failure) -> bool {
    error.downcast_ref::<std::io::Error>().is_some_and(|error| error.kind() == std::io::ErrorKind::ConnectionRefused)
}

/// Connects from inside the pod, because the host has no route into an overlay.
async fn dial(
    record: &ContainerRecord,
    peer: SocketAddr,
    protocol: &ProbeProtocol,
    timeout: Duration,
) -> Result<(), Failure> {
    // A wait for a thread of this daemon must not count against the probe.
    let socket = socket_in(record).await?;
    let exchange = ask(record, socket, peer, protocol.clone());
    tokio::time::timeout(timeout, exchange).await.map_err(|_| format!("no answer within {timeout:?}"))?
}

/// Makes a probe's request. Only those of Kubernetes pods follow redirects.
async fn ask(
    record: &ContainerRecord,
    mut socket: TcpSocket,
    mut peer: SocketAddr,
    mut protocol: ProbeProtocol,
) -> Result<(), Failure> {
    for _ in 0..MAX_REDIRECTS {
        let location = container_probe::test(socket.connect(peer).await?, &protocol).await?;
        let (Some(location), Some(_)) = (location, record.setup()) else { return Ok(()) };
        let Some(next) = container_probe::redirected(peer, &protocol, &location)? else { return Ok(()) };
        (peer, protocol) = next;
        socket = socket_in(record).await?;
    }
    Err(format!("stopped after {MAX_REDIRECTS} redirects").into())
}

async fn socket_in(record: &ContainerRecord) -> std::io::Result<TcpSocket> {
    let pid = record.state.pid;
    skep_os::blocking(move || sockets::network_of(pid)?.run(TcpSocket::new_v4)?).await
}
