//! Connects the container engine to the crate `net`, so that neither crate needs to know the other. It sets up
//! containers' network namespaces (sandboxes), and their attachments to swarm networks.

mod reconcile;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, Weak};

use skep_boxed::boxed;
use skep_cluster::NodeError;
use skep_cluster::message::AttachCall;
use skep_engine::{Engine, EngineError, EventKind, SandboxDriver};
use skep_model::worker::sandbox::{EndpointInfo, EndpointRequest, LocalNetwork, Sandbox, SandboxRequest};
use skep_model::{ContainerId, ErrorKind, NetworkId};
use skep_net::Net;
use skep_os::locked;
use tokio::sync::{Notify, OwnedMutexGuard, watch};

use crate::attachments::ATTACH_DEADLINE;
use crate::member::Member;

/// Source of this host's present membership.
pub(crate) trait CurrentMember: Send + Sync {
    /// Returns `None` outside a swarm.
    fn current_member(&self) -> Option<Arc<Member>>;
    /// False also while the host joins, is locked, or cannot resume its membership.
    fn is_outside_swarm(&self) -> bool;
}

/// [`SandboxDriver`] that uses [`Net`], for the daemon's wiring.
#[derive(Clone)]
pub struct NetSandboxes {
    net: Net,
    shared: Arc<Shared>,
}

struct Shared {
    /// Swarm connection. Empty at startup, when the engine restarts containers before the node runs.
    node: watch::Sender<Option<Weak<dyn CurrentMember>>>,
    /// One lock per container, for changes to its swarm attachments.
    turns: Mutex<BTreeMap<ContainerId, Arc<tokio::sync::Mutex<()>>>>,
    changed: Notify,
}

impl NetSandboxes {
    pub fn new(net: Net) -> Self {
        let (node, _) = watch::channel(None);
        Self { net, shared: Arc::new(Shared { node, turns: Mutex::default(), changed: Notify::new() }) }
    }

    pub(crate) fn net(&self) -> &Net {
        &self.net
    }

    pub(crate) fn serve(&self, node: &Arc<dyn CurrentMember>) {
        self.shared.node.send_replace(Some(Arc::downgrade(node)));
    }

    /// Addresses and names of containers that are not tasks, by swarm network and container.
    pub(crate) fn attached(&self) -> BTreeMap<(NetworkId, ContainerId), (Ipv4Addr, Vec<String>)> {
        let attached = self.net.attached().into_iter();
        attached
            .filter_map(|(container, at)| Some(((at.network_id, container), (at.address?.addr(), at.dns_names))))
            .collect()
    }

    /// Disconnects the running containers that are not tasks from the networks of a swarm that this host has left.
    /// They could not be started again otherwise.
    pub(crate) async fn disconnect_from_swarm(&self, engine: &Engine) {
        for (container, endpoint) in self.net.attached() {
            let network = endpoint.network_id.as_str();
            if let Err(error) = engine.disconnect(container.as_str(), network, true).await {
                tracing::warn!(container.id = %container, network, %error, "cannot disconnect from a swarm network");
                continue;
            }
            let attributes =
                [("container", container.to_string()), ("name", endpoint.network_name), ("type", endpoint.driver)];
            let attributes = attributes.map(|(name, value)| (name.to_owned(), value));
            engine.events().emit(EventKind::Network, "disconnect", network, attributes.into());
        }
    }

    /// Returns when `attached` may have changed.
    pub(crate) async fn changed(&self) {
        self.shared.changed.notified().await;
    }

    fn turn_of(&self, container: &ContainerId) -> Arc<tokio::sync::Mutex<()>> {
        let mut turns = locked(&self.shared.turns);
        turns.retain(|_, turn| Arc::strong_count(turn) > 1);
        turns.entry(container.clone()).or_default().clone()
    }

    /// Returns `None` while the container is being started, stopped or connected.
    pub(crate) fn try_turn(&self, container: &ContainerId) -> Option<OwnedMutexGuard<()>> {
        self.turn_of(container).try_lock_owned().ok()
    }

    async fn place_all(&self, request: &SandboxRequest) -> Result<SandboxRequest, EngineError> {
        let mut placed = request.clone();
        for endpoint in &mut placed.endpoints {
            self.place(&request.container_id, request.dns_names(endpoint), endpoint).await?;
        }
        Ok(placed)
    }

    /// Asks the leader for an address on a network that is not local to this host. The endpoint then names the network
    /// by id.
    async fn place(
        &self,
        container: &ContainerId,
        names: Vec<String>,
        endpoint: &mut EndpointRequest,
    ) -> Result<(), EngineError> {
        let local = self.net.network(&endpoint.network);
        // A prefix of an id ranks after names and ids of swarm networks, and a swarm network that is present here still
        // needs the leader.
        let named = |n: &LocalNetwork| {
            !n.spec.of_swarm && (n.spec.name == endpoint.network || n.id.as_str() == endpoint.network)
        };
        if local.as_ref().is_ok_and(named) {
            return Ok(());
        }
        let mut node = self.shared.node.subscribe();
        let there = tokio::time::timeout(ATTACH_DEADLINE, node.wait_for(Option::is_some));
        let Some(node) = there.await.ok().and_then(Result::ok).and_then(|node| node.as_ref()?.upgrade()) else {
            return Ok(());
        };
        // Outside a swarm the network does not exist, and `net` reports that.
        let Some(member) = node.current_member() else { return Ok(()) };
        let call = AttachCall {
            network: endpoint.network.clone(),
            container_id: container.clone(),
            names,
            address: endpoint.address,
            address6: endpoint.address6,
        };
        let at = match member.attach(&call).await {
            Err(error) if local.is_ok() && error.kind() == ErrorKind::NotFound => return Ok(()),
            attached => attached.map_err(|error| unattached(&endpoint.network, &error))?,
        };
        endpoint.network = at.network_id.to_string();
        endpoint.made_from = at.made_from.map(Box::new);
        if endpoint.made_from.is_none() {
            endpoint.address = at.address;
        }
        Ok(())
    }
}

fn unattached(network: &str, error: &NodeError) -> EngineError {
    let text = format!("Could not attach to network {network}: {error}");
    EngineError::of_kind(error.kind(), text)
}

fn engine_error(error: skep_net::NetError) -> EngineError {
    EngineError::of_kind(error.kind(), skep_model::error::sentence(&error))
}

#[boxed]
impl SandboxDriver for NetSandboxes {
    async fn setup(&self, request: &SandboxRequest) -> Result<Sandbox, EngineError> {
        if request.is_task {
            return self.net.setup_sandbox(request).await.map_err(engine_error);
        }
        let turn = self.turn_of(&request.container_id).lock_owned().await;
        let result = match self.place_all(request).await {
            Ok(request) => self.net.setup_sandbox(&request).await.map_err(engine_error),
            Err(error) => Err(error),
        };
        drop(turn);
        self.shared.changed.notify_one();
        result
    }

    async fn teardown(&self, id: &ContainerId) -> Result<(), EngineError> {
        let result = self.net.teardown_sandbox(id).await.map_err(engine_error);
        self.shared.changed.notify_one();
        result
    }

    async fn connect(&self, id: &ContainerId, request: &EndpointRequest) -> Result<EndpointInfo, EngineError> {
        let turn = self.turn_of(id).lock_owned().await;
        let mut endpoint = request.clone();
        let names = self.net.request_of(id).map(|sandbox| sandbox.dns_names(request)).unwrap_or_default();
        let result = match self.place(id, names, &mut endpoint).await {
            Ok(()) => self.net.connect(id, &endpoint).await.map_err(engine_error),
            Err(error) => Err(error),
        };
        drop(turn);
        self.shared.changed.notify_one();
        result
    }

    async fn disconnect(&self, id: &ContainerId, network: &str, force: bool) -> Result<(), EngineError> {
        let result = self.net.disconnect(id, network, force).await.map_err(engine_error);
        self.shared.changed.notify_one();
        result
    }

    async fn retain(&self, living: &[ContainerId]) -> Result<(), EngineError> {
        self.net.retain_sandboxes(living).await.map_err(engine_error)
    }
}
