//! Creates and removes *sandboxes*, which are containers' network namespaces with their interfaces, and adopts them
//! after a restart of the daemon.
//!
//! ```text
//! setup:     namespace -> addresses and interfaces -> default route -> published ports -> DNS resolver -> record
//! teardown:  DNS resolver -> overlay networks -> published ports -> namespace -> record -> remaining interfaces
//! ```
//!
//! The *record* is a file that describes the sandbox. If a container needs outside access but has only overlay
//! networks, its default route goes through an extra interface on `docker_gwbridge`. The code calls that interface the
//! *way out*.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, RwLock};
use std::time::Duration;

use skep_model::networking::network::GWBRIDGE_NETWORK_NAME;
use skep_model::services::service::Protocol;
use skep_model::worker::sandbox::{EndpointInfo, EndpointRequest, NetworkMode, Sandbox, SandboxRequest};
use skep_model::{ContainerId, NetworkId};
use skep_os::file::text_or_empty;
use skep_os::{blocking, locked};

use crate::bridge::{DEFAULT_NETWORK, Stored, plugin, rules};
use crate::conntrack::Conntrack;
use crate::dataplane::{Attachment, LinkRole};
use crate::dns::{Redirect, Resolver, Sockets};
use crate::error::{Context, NetError, Result};
use crate::host::Host;
use crate::link::Namespace;
use crate::pod_gateway::host_id;
use crate::sandbox::{ContainerNames, Endpoint, EndpointKind, Reach, Record, files, pod_files, seal};

/// Time that the kernel gets to remove the interfaces of a deleted namespace.
const SWEEP_DELAY: Duration = Duration::from_secs(2);

/// Time limit for delivering a container's last data. It is long enough for a retransmission, and short enough to wait
/// even if nobody receives the data.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_PERIOD: Duration = Duration::from_millis(10);

/// Waits until the data that the container's processes sent before they ended has been delivered. The kernel goes on
/// sending for them, but only while their interfaces exist: an answer that was lost or is still queued would never
/// arrive. (Interfaces on bridge networks stay for [`SWEEP_DELAY`] anyway.)
async fn wait_for_delivery(namespace: Namespace) {
    let all_arrived = async {
        loop {
            let namespace = namespace.clone();
            match blocking(move || namespace.run(open_streams)).await {
                Ok(Ok(open)) if open > 0 => tokio::time::sleep(POLL_PERIOD).await,
                _ => return,
            }
        }
    };
    if tokio::time::timeout(DELIVERY_TIMEOUT, all_arrived).await.is_err() {
        tracing::debug!("a container's last data was not acknowledged in time");
    }
}

/// Number of open TCP sockets in this thread's namespace (`TCP: inuse 3 …` in `sockstat`, for each IP version).
fn open_streams() -> std::io::Result<usize> {
    let mut open = 0;
    for (file, protocol) in [("sockstat", "TCP:"), ("sockstat6", "TCP6:")] {
        let text = std::fs::read_to_string(format!("/proc/thread-self/net/{file}"))?;
        let line = text.lines().find_map(|line| line.strip_prefix(protocol)).unwrap_or_default();
        open += line.split_whitespace().nth(1).and_then(|count| count.parse::<usize>().ok()).unwrap_or_default();
    }
    Ok(open)
}

/// A container's resolver, and the names that it knows.
pub(crate) struct RunningResolver {
    pub(crate) resolver: Resolver,
    names: Arc<ContainerNames>,
}

impl Host {
    /// Creates a sandbox, or returns the existing one.
    pub(crate) async fn setup(self: &Arc<Self>, request: &SandboxRequest) -> Result<Sandbox> {
        let container = &request.container_id;
        let _lock = self.lock_container(container).await;
        let there = self.state().sandboxes.get(container).cloned();
        if let Some(record) = there {
            if record.request.mode != NetworkMode::Private || Namespace::open(&self.netns_path(container)).is_ok() {
                return self.view(&record);
            }
            // The host has rebooted: the namespace in the record is gone.
            self.dismantle(record).await?;
        }
        if request.is_pod && request.mode == NetworkMode::Host {
            self.await_host_services().await;
        }
        let mut record = Record::new(request.clone());
        if matches!(request.mode, NetworkMode::Private | NetworkMode::None)
            && let Err(error) = self.build(&mut record).await
        {
            if let Err(also) = self.dismantle(record).await {
                tracing::warn!(error = %also, container.id = %container, "failed to clean up after a sandbox could not be created");
            }
            return Err(error);
        }
        let view = self.view(&record)?;
        self.state().sandboxes.insert(container.clone(), record);
        Ok(view)
    }

    async fn build(self: &Arc<Self>, record: &mut Record) -> Result<()> {
        let path = self.netns_path(record.container());
        let namespace = blocking(move || -> std::io::Result<Namespace> {
            Namespace::delete(&path)?;
            let namespace = Namespace::create(&path)?;
            // As in Docker: no IPv6 beyond loopback on networks without it, and low ports and ping for every user.
            namespace.write_sysctls(&[
                ("ipv6/conf/default/disable_ipv6", "1"),
                ("ipv4/ip_unprivileged_port_start", "0"),
                // Both ends must be mapped in the daemon's user namespace.
                (
                    "ipv4/ping_group_range",
                    if skep_os::machine::is_in_user_namespace() { "0 65535" } else { "0 2147483647" },
                ),
            ])?;
            Ok(namespace)
        })
        .await
        .context(|| format!("create the network namespace of container {}", record.request.container_name))?;
        for endpoint in record.request.endpoints.clone() {
            // A pod gets this network below, and only if its host is not its gateway.
            if record.request.is_pod && endpoint.network == GWBRIDGE_NETWORK_NAME {
                continue;
            }
            if self.config.default_bridge || endpoint.network != DEFAULT_NETWORK {
                self.attach(record, &namespace, &endpoint).await?;
            }
        }
        self.route(record, &namespace).await?;
        if record.request.is_sealed {
            let (inside, sealed, pods) = (namespace.clone(), record.clone(), self.state().pod_subnet());
            blocking(move || seal::apply(&inside, &sealed, pods))
                .await
                .context(|| format!("seal the network of container {}", record.request.container_name))?;
        }
        self.start_resolver(record, &namespace).await?;
        record.save(&self.records_path()).context(|| "write the record of a sandbox".to_owned())
    }

    /// Removes a sandbox. Succeeds if there is none.
    pub(crate) async fn teardown(self: &Arc<Self>, container: &ContainerId) -> Result<()> {
        let _lock = self.lock_container(container).await;
        let record = self.state().sandboxes.remove(container);
        match record {
            Some(record) => self.dismantle(record).await,
            None => Ok(()),
        }
    }

    /// Tries every step, and returns the first error.
    async fn dismantle(self: &Arc<Self>, record: Record) -> Result<()> {
        let container = record.container().clone();
        self.stop_resolver(&container).await;
        if record.endpoints.iter().any(Endpoint::is_overlay) {
            if let Ok(namespace) = Namespace::open(&self.netns_path(&container)) {
                wait_for_delivery(namespace).await;
            }
            self.dataplane.forget(&container).await;
        }
        let host = Arc::clone(self);
        let links: Vec<String> =
            record.endpoints.iter().filter_map(|endpoint| endpoint.host_end().map(str::to_owned)).collect();
        let left: Vec<NetworkId> = record.endpoints.iter().map(|endpoint| endpoint.info.network_id.clone()).collect();
        let result = blocking(move || host.dismantle_rest(&record)).await;
        self.delete_links_later(links);
        result.and(self.release_swarm_networks(&left).await)
    }

    /// Removes the swarm's node-local networks that have lost their last endpoint on this host.
    pub(super) async fn release_swarm_networks(self: &Arc<Self>, networks: &[NetworkId]) -> Result<()> {
        let of_swarm = |id: &NetworkId| self.state().networks.get(id).is_some_and(Stored::is_of_swarm);
        if !networks.iter().any(of_swarm) {
            return Ok(());
        }
        let _lock = self.network_lock.lock().await;
        let host = Arc::clone(self);
        blocking(move || host.remove_unused()).await
    }

    /// Deletes interfaces that are left after some time. Normally the kernel removes them with their namespace, many at
    /// once; deleting each one here would take tens of milliseconds and delay all other changes. Some are left if a
    /// process still holds the namespace.
    fn delete_links_later(self: &Arc<Self>, links: Vec<String>) {
        if links.is_empty() {
            return;
        }
        let host = Arc::clone(self);
        self.tasks.spawn(async move {
            tokio::select! {
                () = host.closing.cancelled() => {}
                () = tokio::time::sleep(SWEEP_DELAY) => {}
            }
            blocking(move || {
                for link in links {
                    if let Err(error) = host.namespace.links().delete(&link) {
                        tracing::warn!(%error, link, "could not delete the interface of a removed container");
                    }
                }
            })
            .await;
        });
    }

    fn dismantle_rest(&self, record: &Record) -> Result<()> {
        let container = record.container();
        let mut first = Ok(());
        let mut note = |result: Result<()>| {
            if let Err(error) = result
                && first.is_ok()
            {
                first = Err(error);
            }
        };
        let released = {
            let mut state = self.state();
            for endpoint in &record.endpoints {
                state.networks.disconnect(container, &endpoint.info.network_id);
            }
            let released = state.ports.release(container);
            if !released.is_empty() {
                note(state.sync_firewall(&self.config.tag));
            }
            released
        };
        self.forget_connections(&released);
        record.endpoints.iter().for_each(|endpoint| plugin::disconnect(&endpoint.info));
        for endpoint in record.endpoints.iter().filter(|endpoint| !endpoint.is_overlay()) {
            self.refresh_zone(&endpoint.info.network_id);
        }
        let path = self.netns_path(container);
        note(Namespace::delete(&path).context(|| format!("remove the network namespace {}", path.display())));
        note(Record::delete(&self.records_path(), container).context(|| "remove the record of a sandbox".to_owned()));
        first
    }

    /// Forgets UDP connections to released ports. Clients that keep sending would reach the address's next owner.
    fn forget_connections(&self, released: &[rules::Published]) {
        let gone: BTreeSet<_> =
            released.iter().filter(|port| port.protocol == Protocol::Udp).filter_map(|port| port.address).collect();
        if gone.is_empty() {
            return;
        }
        let udp = Protocol::Udp.number();
        let forgotten =
            Conntrack::open(self.namespace.fd()).and_then(|conntrack| conntrack.forget(&gone, |c| c.protocol == udp));
        if let Err(error) = forgotten {
            tracing::warn!(%error, "could not delete tracked UDP connections of a removed container");
        }
    }

    pub(crate) async fn connect(
        self: &Arc<Self>,
        container: &ContainerId,
        request: &EndpointRequest,
    ) -> Result<EndpointInfo> {
        let _lock = self.lock_container(container).await;
        let (mut record, namespace) = self.running(container)?;
        let known: BTreeSet<NetworkId> = record.endpoints.iter().map(|e| e.info.network_id.clone()).collect();
        let result = async {
            self.attach(&mut record, &namespace, request).await?;
            self.route(&mut record, &namespace).await?;
            self.start_resolver(&record, &namespace).await
        }
        .await;
        let added: Vec<NetworkId> = record.endpoints.iter().map(|e| e.info.network_id.clone()).collect();
        let added: Vec<NetworkId> = added.into_iter().filter(|id| !known.contains(id)).collect();
        if result.is_err() {
            for network in &added {
                if let Err(error) = self.detach(&mut record, network).await {
                    tracing::warn!(%error, container.id = %container, "failed to undo a connection to a network");
                }
            }
        } else if !record.request.endpoints.contains(request) {
            record.request.endpoints.push(request.clone());
        }
        let info = record.endpoints.iter().find(|e| added.first() == Some(&e.info.network_id)).map(|e| e.info.clone());
        self.store_record(record)?;
        result?;
        info.ok_or_else(|| NetError::NoSuchNetwork(request.network.clone()))
    }

    pub(crate) async fn disconnect(
        self: &Arc<Self>,
        container: &ContainerId,
        network: &str,
        force: bool,
    ) -> Result<()> {
        let _lock = self.lock_container(container).await;
        let (mut record, namespace) = match self.running(container) {
            Err(_) if force => return Ok(()),
            other => other?,
        };
        let by_name = self.state().networks.find(network).map(|stored| stored.network.id.clone()).ok();
        let place = record.endpoints.iter().find(|endpoint| {
            let info = &endpoint.info;
            let named = info.network_id.as_str() == network || info.network_name == network;
            named || Some(&info.network_id) == by_name.as_ref()
        });
        let Some(id) = place.map(|endpoint| endpoint.info.network_id.clone()) else {
            let error = NetError::NotConnected { container: container.to_string(), network: network.to_owned() };
            return if force { Ok(()) } else { Err(error) };
        };
        let mut result = self.detach(&mut record, &id).await;
        if result.is_ok() {
            let way_out = record.endpoints.iter().find(|e| matches!(e.kind, EndpointKind::WayOut { .. }));
            if let Some(way_out) = way_out.map(|endpoint| endpoint.info.network_id.clone())
                && !record.is_on_open_overlay()
            {
                result = self.detach(&mut record, &way_out).await;
            }
        }
        if result.is_ok() {
            result = self.route(&mut record, &namespace).await;
        }
        record.request.endpoints.retain(|endpoint| endpoint.network != network && endpoint.network != id.as_str());
        self.store_record(record)?;
        result.and(self.release_swarm_networks(&[id]).await)
    }

    fn running(&self, container: &ContainerId) -> Result<(Record, Namespace)> {
        let record = self.state().sandboxes.get(container).cloned();
        let record = record.ok_or_else(|| NetError::NoSandbox(container.to_string()))?;
        match record.request.mode {
            NetworkMode::Private | NetworkMode::None => {}
            NetworkMode::Host | NetworkMode::Container(_) => {
                let text = "container sharing network namespace with another container or host cannot be connected \
                            to any other network";
                return Err(NetError::Forbidden(text.to_owned()));
            }
        }
        let path = self.netns_path(container);
        let namespace = Namespace::open(&path).context(|| format!("open the network namespace {}", path.display()))?;
        Ok((record, namespace))
    }

    /// Stores a changed sandbox.
    fn store_record(&self, record: Record) -> Result<()> {
        if let Some(running) = locked(&self.resolvers).get(record.container()) {
            running.names.set_reach(Reach::from(&record));
        }
        let saved = record.save(&self.records_path());
        self.state().sandboxes.insert(record.container().clone(), record);
        saved.context(|| "write the record of a sandbox".to_owned())
    }

    /// Starts a resolver if the container needs one. If it has one, updates the resolver's networks.
    async fn start_resolver(&self, record: &Record, namespace: &Namespace) -> Result<()> {
        if let Some(running) = locked(&self.resolvers).get(record.container()) {
            running.names.set_reach(Reach::from(record));
            return Ok(());
        }
        if !record.needs_resolver() {
            return Ok(());
        }
        let failed = || format!("start the resolver of container {}", record.request.container_name);
        let inside = namespace.clone();
        let (container, keeper) = (record.container().clone(), self.keeper.clone());
        let redirect = Redirect::of_container(record.kube_dns());
        let sockets = blocking(move || Sockets::open(&inside, &container, &keeper, redirect)).await.context(failed)?;
        let names = Arc::new(ContainerNames {
            zones: Arc::clone(&self.zones),
            reach: RwLock::new(Reach::from(record)),
            answer: self.config.answer,
            host: Arc::clone(&self.resolv),
            request: record.request.clone(),
        });
        let resolver = Resolver::start(sockets, names.clone(), self.forwarder.clone(), self.names_known(record));
        let resolver = resolver.context(failed)?;
        let running = RunningResolver { resolver, names };
        locked(&self.resolvers).insert(record.container().clone(), running);
        Ok(())
    }

    /// Waits for a restarted daemon's first plan. Without it, the resolver would deny the names on overlays.
    fn names_known(&self, record: &Record) -> futures_util::future::BoxFuture<'static, ()> {
        const LIMIT: std::time::Duration = std::time::Duration::from_secs(4);
        let is_on_overlay = record.endpoints.iter().any(|endpoint| endpoint.is_overlay());
        let mut overlays = self.overlays.subscribe();
        Box::pin(async move {
            if is_on_overlay {
                let _ = tokio::time::timeout(LIMIT, overlays.wait_for(|overlays| !overlays.is_empty())).await;
            }
        })
    }

    /// Blocks. Redirects the queries of containers to their resolvers again, where another program has removed the
    /// rules. Returns the number of repaired containers.
    pub(crate) fn restore_dns_redirects(&self) -> Result<usize> {
        let all: Vec<_> = {
            let running = locked(&self.resolvers);
            running.iter().map(|(container, running)| (container.clone(), running.resolver.ports())).collect()
        };
        let mut changes = 0;
        for (container, ports) in all {
            // The container has just ended.
            let Ok(namespace) = Namespace::open(&self.netns_path(&container)) else { continue };
            let action = || format!("redirect DNS queries of container {container} to its resolver");
            changes += usize::from(ports.restore_redirect(&namespace).context(action)?);
        }
        Ok(changes)
    }

    async fn stop_resolver(&self, container: &ContainerId) {
        let running = locked(&self.resolvers).remove(container);
        if let Some(running) = running {
            running.resolver.stop().await;
        }
        let (container, keeper) = (container.clone(), self.keeper.clone());
        blocking(move || Sockets::release(&keeper, &|id| id == container.as_str())).await;
    }

    /// Stops all resolvers and releases all ports. Containers stay.
    pub(crate) async fn close(&self) {
        let all = std::mem::take(&mut *locked(&self.resolvers));
        for running in all.into_values() {
            running.resolver.stop().await;
        }
        self.stop_host_resolver().await;
        self.closing.cancel();
        self.tasks.close();
        self.tasks.wait().await;
        self.dataplane.relay.leave();
        let mut state = self.state();
        let containers: Vec<ContainerId> = state.sandboxes.keys().cloned().collect();
        for container in containers {
            state.ports.release(&container);
        }
    }

    /// The sandbox as the engine sees it.
    pub(crate) fn view(&self, record: &Record) -> Result<Sandbox> {
        let request = &record.request;
        let path = self.netns_path(record.container());
        match &request.mode {
            NetworkMode::Host if request.is_pod => Ok(Sandbox {
                hosts_file: pod_files::hosts_on_host(&text_or_empty(&self.config.hosts), request),
                resolv_conf: pod_files::resolv_conf(self.resolv.get(), request),
                ..Sandbox::default()
            }),
            NetworkMode::Private if request.is_pod => Ok(Sandbox {
                netns: Some(path),
                hosts_file: pod_files::hosts(request, &record.visible_endpoints()),
                resolv_conf: pod_files::resolv_conf(self.resolv.get(), request),
                published: record.published.clone(),
                endpoints: record.visible_endpoints(),
            }),
            NetworkMode::Host => {
                let mut hosts_file = text_or_empty(&self.config.hosts);
                hosts_file += &files::extra_hosts(request, &self.host_gateways());
                let resolv_conf = text_or_empty(&self.config.resolv_conf);
                let resolv_conf = files::hosts_resolv_conf(resolv_conf, self.resolv.overrides(), request);
                Ok(Sandbox { hosts_file, resolv_conf, ..Sandbox::default() })
            }
            NetworkMode::Container(other) => {
                let shared = self.state().sandboxes.get(other).cloned();
                match shared {
                    // Containers may share a namespace in a chain, which ends at the owner, unless it leads back here.
                    Some(shared) if shared.request.mode != request.mode && shared.container() != record.container() => {
                        self.view(&shared).map(|view| Sandbox { endpoints: Vec::new(), published: Vec::new(), ..view })
                    }
                    _ => Err(NetError::NoSandbox(other.to_string())),
                }
            }
            NetworkMode::None | NetworkMode::Private => {
                let endpoints = record.visible_endpoints();
                let resolv_conf = if record.needs_resolver() {
                    files::internal_resolv_conf(&self.resolv.get(), request)
                } else {
                    files::direct_resolv_conf(&self.resolv.direct(), request)
                };
                Ok(Sandbox {
                    netns: Some(path),
                    hosts_file: files::hosts_file(request, &endpoints, &self.host_gateways()),
                    resolv_conf,
                    published: record.published.clone(),
                    endpoints,
                })
            }
        }
    }

    /// Adopts the sandboxes of an earlier daemon that still exist, and removes what is left of the others.
    pub(crate) async fn adopt(self: &Arc<Self>) -> Result<()> {
        let directory = self.records_path();
        let records = blocking(move || Record::load_all(&directory)).await;
        for mut record in records {
            let container = record.container().clone();
            let path = self.netns_path(&container);
            let Ok(namespace) = Namespace::open(&path) else {
                self.dismantle(record).await?;
                continue;
            };
            {
                let mut state = self.state();
                for endpoint in record.endpoints.iter().filter(|endpoint| !endpoint.is_overlay()) {
                    state.networks.connect(&container, endpoint.info.clone());
                }
            }
            for endpoint in &record.endpoints {
                if !endpoint.is_overlay() {
                    self.refresh_zone(&endpoint.info.network_id);
                }
            }
            if let Err(error) = self.republish(&mut record) {
                tracing::warn!(%error, container.id = %container, "could not publish the ports of a running container again");
                record.published.clear();
            }
            self.start_resolver(&record, &namespace).await?;
            self.state().sandboxes.insert(container, record);
        }
        let host = Arc::clone(self);
        blocking(move || host.end_adoption().and_then(|()| host.remove_stale())).await
    }

    /// Removes namespaces and interfaces that belong to no sandbox: a daemon ended while it created or removed them.
    fn remove_stale(&self) -> Result<()> {
        let (containers, links): (BTreeSet<String>, BTreeSet<String>) = {
            let state = self.state();
            let links = state.sandboxes.values().flat_map(|record| &record.endpoints);
            let links = links.filter_map(|endpoint| endpoint.host_end().map(str::to_owned)).collect();
            (state.sandboxes.keys().map(ToString::to_string).collect(), links)
        };
        let entries = std::fs::read_dir(self.config.exec_root.join("netns")).into_iter().flatten().flatten();
        for entry in entries {
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_container = name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
            if is_container && !containers.contains(&name) {
                Namespace::delete(&entry.path()).context(|| format!("remove stale namespace {name}"))?;
            }
        }
        Sockets::release(&self.keeper, &|id| !containers.contains(id) && id != host_id().as_str());
        self.keeper.renew();
        self.state().ports.release_stale();
        let prefix = format!("v{}", self.config.tag);
        let found = self.namespace.links().list_prefix(&prefix).context(|| "list links".to_owned())?;
        for link in found.into_iter().filter(|link| !links.contains(&link.name)) {
            self.namespace.links().delete(&link.name).context(|| format!("remove stale link {}", link.name))?;
        }
        Ok(())
    }

    /// Connects the overlay endpoints of adopted sandboxes after a new plan. Existing connections do not change.
    pub(crate) async fn connect_overlays(&self, networks: &BTreeSet<NetworkId>) -> Vec<String> {
        let mut waiting: BTreeMap<ContainerId, Vec<(NetworkId, std::net::Ipv4Addr, String, LinkRole)>> =
            BTreeMap::new();
        for (container, record) in &self.state().sandboxes {
            for endpoint in record.endpoints.iter().filter(|endpoint| endpoint.is_overlay()) {
                let id = &endpoint.info.network_id;
                if let Some(address) = endpoint.info.ipv4().filter(|_| networks.contains(id)) {
                    let role = endpoint.info.gateway.map_or(LinkRole::Plain, LinkRole::WayOut);
                    let place = (id.clone(), address, endpoint.name.clone(), role);
                    waiting.entry(container.clone()).or_default().push(place);
                }
            }
        }
        let mut failures = Vec::new();
        for (container_id, places) in waiting {
            let Ok(namespace) = Namespace::open(&self.netns_path(&container_id)) else { continue };
            let attachments = places.into_iter().map(|(network_id, address, ifname, role)| Attachment {
                container_id: container_id.clone(),
                network_id,
                namespace: namespace.clone(),
                address,
                ifname,
                role,
            });
            let errors = self.dataplane.connect_all(attachments.collect()).await;
            failures.extend(errors.iter().map(|error| skep_model::error::sentence(error)));
        }
        failures
    }
}
