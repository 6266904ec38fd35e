//! The crate's API: every call from outside goes through [`Net`].

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use skep_model::kubernetes::services::pod_gateway;
use skep_model::monitoring::signals::UnknownNames;
use skep_model::networking::anywhere::{HostPaths, hosts_network_id};
use skep_model::networking::doctor::{Finding, ProbeReport, ProbeRequest};
use skep_model::nodes::kernel;
use skep_model::services::service::Protocol;
use skep_model::worker::plan::{HostPlan, OverlayPlan};
use skep_model::worker::sandbox::{
    EndpointInfo, EndpointRequest, LocalNetwork, LocalNetworkSpec, Sandbox, SandboxRequest,
};
use skep_model::{ContainerId, NetworkId};
use skep_os::companion::Keeper;
use skep_os::{blocking, locked};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::boxed;
use crate::bridge::Stored;
use crate::config::NetConfig;
use crate::dataplane::{ApplyReport, overlay_path};
use crate::error::Result;
use crate::firewall::input::{self, Inbound};
use crate::host::{Host, OverlayInfo};
use crate::nft::watch::Watch;
use crate::proxy_sockets::ProxySockets;

/// Period of comparing the kernel's state with the wanted one.
const REPAIR_PERIOD: Duration = Duration::from_secs(60);
/// Shortest and longest delay between a change of the host's firewall and the check of our rules.
const SETTLING: Range<Duration> = Duration::from_millis(150)..Duration::from_secs(10);

/// Delay before the next check, from the last delay and the time since the last check. A program that keeps changing
/// rules, or keeps removing what skep restores, causes ever rarer checks.
fn pause_after(last: Duration, since: Duration) -> Duration {
    if since < last * 4 { (last * 2).min(SETTLING.end) } else { SETTLING.start }
}

/// The plan's overlays without the hosts' network, which neither containers nor the proxy may use.
fn users_overlays(plan: &HostPlan) -> impl Iterator<Item = (&NetworkId, &OverlayPlan)> {
    let hidden = hosts_network_id();
    plan.overlays.iter().filter(move |(id, _)| **id != hidden)
}

/// The network side of one host. Cheap to clone.
#[derive(Clone)]
pub struct Net {
    host: Arc<Host>,
}

impl Net {
    /// Reads what an earlier daemon left, creates the default networks, and adopts the sandboxes that still exist, with
    /// their resolvers and published ports. Must be called in the host's network namespace.
    #[boxed]
    pub async fn open(config: NetConfig) -> Result<Self> {
        let host = Arc::new(blocking(move || Host::open(config)).await?);
        host.state().ports.cede(&crate::publish::ceded::load(&host.config.exec_root));
        host.adopt().await?;
        let net = Self { host };
        let closing = net.host.closing.clone();
        let keeper = net.clone();
        net.host.tasks.spawn(async move { closing.run_until_cancelled(keeper.keep_repaired()).await });
        Ok(net)
    }

    async fn keep_repaired(&self) {
        let watch = Watch::open(self.host.namespace.fd());
        let watch = watch.inspect_err(
            |error| tracing::warn!(%error, "cannot watch the host's firewall; changes are noticed within a minute"),
        );
        let mut next = Instant::now() + REPAIR_PERIOD;
        let mut pause = SETTLING.start;
        let mut looked = Instant::now();
        loop {
            let heard = async {
                match &watch {
                    Ok(watch) => watch.changed().await,
                    Err(_) => std::future::pending().await,
                }
            };
            let changed = tokio::select! {
                () = tokio::time::sleep_until(next) => false,
                Ok(()) = heard => true,
            };
            let report = if changed {
                // A single firewall command causes many notifications.
                pause = pause_after(pause, looked.elapsed());
                tokio::time::sleep(pause).await;
                self.repair_rules().await
            } else {
                next = Instant::now() + REPAIR_PERIOD;
                self.repair().await
            };
            looked = Instant::now();
            if report.changes > 0 {
                tracing::warn!(report.changes, "restored network configuration that another program had changed");
            }
            for failure in &report.failures {
                tracing::warn!(%failure, "could not restore network configuration");
            }
        }
    }

    /// Restores our rules after another program has changed rules in the host's namespace.
    async fn repair_rules(&self) -> ApplyReport {
        let mut report = ApplyReport::default();
        if !self.host.dataplane.has_host_rules().await {
            report = self.host.dataplane.repair().await;
        }
        let _lock = self.host.network_lock.lock().await;
        let host = Arc::clone(&self.host);
        match blocking(move || host.repair_rules()).await {
            Ok(lost) => report.changes += usize::from(lost),
            Err(error) => report.failures.push(skep_model::error::sentence(&error)),
        }
        report
    }

    /// Addresses behind `host-gateway` in `--add-host`.
    pub fn host_gateways(&self) -> Vec<std::net::IpAddr> {
        self.host.host_gateways()
    }

    /// Creates a container's sandbox, or returns the existing one.
    #[boxed]
    pub async fn setup_sandbox(&self, request: &SandboxRequest) -> Result<Sandbox> {
        self.host.setup(request).await
    }

    /// Removes a sandbox with everything in it. Succeeds if there is none.
    #[boxed]
    pub async fn teardown_sandbox(&self, container: &ContainerId) -> Result<()> {
        self.host.teardown(container).await
    }

    /// Removes the sandboxes of all containers but `living`. Called once after a start.
    #[boxed]
    pub async fn retain_sandboxes(&self, living: &[ContainerId]) -> Result<()> {
        let stale: Vec<ContainerId> = {
            let state = self.host.state();
            state.sandboxes.keys().filter(|container| !living.contains(container)).cloned().collect()
        };
        let mut first = Ok(());
        for container in stale {
            let result = self.teardown_sandbox(&container).await;
            first = first.and(result);
        }
        first
    }

    /// The sandbox as it is now: `connect` and `disconnect` change its endpoints and files.
    pub fn sandbox(&self, container: &ContainerId) -> Option<Sandbox> {
        let record = self.host.state().sandboxes.get(container).cloned()?;
        self.host.view(&record).ok()
    }

    /// The request that a sandbox was made from.
    pub fn request_of(&self, container: &ContainerId) -> Option<SandboxRequest> {
        self.host.state().sandboxes.get(container).map(|record| record.request.clone())
    }

    /// Endpoints on the swarm's networks that belong to plain containers, not tasks.
    pub fn attached(&self) -> Vec<(ContainerId, EndpointInfo)> {
        let state = self.host.state();
        let records = state.sandboxes.values().filter(|record| !record.request.is_task);
        let of_swarm = |id: &NetworkId| state.networks.get(id).is_some_and(Stored::is_of_swarm);
        let places = records.flat_map(|record| {
            let places = record.endpoints.iter();
            let places = places.filter(|endpoint| endpoint.is_overlay() || of_swarm(&endpoint.info.network_id));
            places.map(|endpoint| (record.container().clone(), endpoint.info.clone()))
        });
        places.collect()
    }

    /// Connects a running container to one more network.
    #[boxed]
    pub async fn connect(&self, container: &ContainerId, request: &EndpointRequest) -> Result<EndpointInfo> {
        self.host.connect(container, request).await
    }

    /// Disconnects a container from a network, given by name or id. With `force`, succeeds even if the container is not
    /// connected.
    #[boxed]
    pub async fn disconnect(&self, container: &ContainerId, network: &str, force: bool) -> Result<()> {
        self.host.disconnect(container, network, force).await
    }

    pub fn proxy_sockets(&self) -> Arc<ProxySockets> {
        self.host.proxy_sockets.clone()
    }

    /// Returns the keeper of the sockets that stay open while the daemon restarts.
    pub fn keeper(&self) -> &Keeper {
        &self.host.keeper
    }

    fn prepare_proxy_sockets(&self, plan: &HostPlan) {
        let sockets = &self.host.proxy_sockets;
        let ingress = plan.ingress.as_ref();
        let published = ingress.iter().flat_map(|ingress| &ingress.ports);
        let published = published.filter(|(_, port)| !port.is_ceded).map(|(key, _)| key);
        let ports = published.filter(|(protocol, _)| *protocol == Protocol::Tcp).map(|(_, port)| *port);
        sockets.reclaim(&ports.collect::<Vec<_>>());
        let path = |id| {
            (ingress.and_then(|ingress| ingress.network_id.as_ref()) != Some(id))
                .then(|| overlay_path(&self.host.config.exec_root, id))
        };
        sockets
            .set_overlays(users_overlays(plan).filter_map(|(id, overlay)| Some((overlay.subnet?, path(id)))).collect());
    }

    /// Leaves published ports of containers to the proxy, or takes them back. Returns the failures in words.
    fn cede_ports(&self, plan: &HostPlan) -> Vec<String> {
        let mut state = self.host.state();
        let Some(mut failures) = state.ports.cede(&plan.ceded) else { return Vec::new() };
        failures.extend(state.sync_firewall(&self.host.config.tag).err().map(|error| error.to_string()));
        let saved = crate::publish::ceded::save(&self.host.config.exec_root, &plan.ceded);
        failures
            .extend(saved.err().map(|error| format!("cannot store the ports that the proxy has taken over: {error}")));
        failures
    }

    /// Applies `plan` to the host's swarm networking, and connects the sandboxes that waited for one of its networks.
    #[boxed]
    pub async fn apply(&self, plan: &Arc<HostPlan>) -> ApplyReport {
        let (net, wanted) = (self.clone(), plan.clone());
        blocking(move || net.prepare_proxy_sockets(&wanted)).await;
        let pod_network = plan.overlays.iter().find(|(_, overlay)| overlay.zone.cluster.is_some());
        let pod_subnet = pod_network.and_then(|(_, overlay)| overlay.subnet);
        let closed = self.host.follow_pod_link(pod_subnet, &plan.members).await;
        let mut report = self.host.dataplane.apply(plan).await;
        let opened = self.host.follow_pod_link(pod_subnet, &plan.members).await;
        report.failures.extend(self.cede_ports(plan));
        let overlays: BTreeMap<NetworkId, OverlayInfo> = users_overlays(plan)
            .map(|(id, overlay)| {
                let name = overlay.name.clone();
                let internal = overlay.internal;
                let local = overlay.local.clone();
                let named = |address: &Ipv4Addr| Some((*address, overlay.zone.addresses.get(address)?.clone()));
                let names = local.iter().filter_map(named).collect();
                let (has_pods, has_host_pods) = (overlay.zone.cluster.is_some(), overlay.pods.has_host_pods);
                (id.clone(), OverlayInfo { name, internal, has_pods, has_host_pods, local, names })
            })
            .collect();
        let known: BTreeSet<NetworkId> = self.host.overlays.borrow().keys().cloned().collect();
        for (id, overlay) in users_overlays(plan) {
            self.host.zones.set(id.clone(), overlay.zone.clone());
        }
        for gone in known.iter().filter(|id| !overlays.contains_key(*id)) {
            self.host.zones.forget(gone);
        }
        self.host.set_swarm_zones(&plan.zones);
        let of_host_pods = pod_network.filter(|(_, overlay)| overlay.pods.has_host_pods).map(|(id, _)| id);
        let resolving = self.host.follow_host_resolver(of_host_pods.zip(pod_subnet.map(pod_gateway))).await;
        let errors = [closed, opened, resolving].into_iter().filter_map(Result::err);
        report.failures.extend(errors.map(|error| skep_model::error::sentence(&error)));
        // Sandboxes on networks of the last plan are connected already.
        let new = overlays.keys().filter(|id| !known.contains(*id)).cloned().collect();
        report.failures.extend(self.host.connect_overlays(&new).await);
        self.host.overlays.send_replace(overlays);
        report
    }

    /// Waits until the plan in force has no container of this host at this address of a swarm network.
    #[boxed]
    pub async fn without(&self, network: &NetworkId, address: Ipv4Addr) {
        let mut overlays = self.host.overlays.subscribe();
        let is_without = |overlays: &BTreeMap<NetworkId, OverlayInfo>| {
            overlays.get(network).is_none_or(|overlay| !overlay.local.contains(&address))
        };
        // An error means that the host is closing, and then there is nothing to wait for.
        let _ = overlays.wait_for(is_without).await;
    }

    /// Compares the kernel's state with the wanted one, for the swarm's networks and this host's own, and restores what
    /// another program has changed.
    #[boxed]
    pub async fn repair(&self) -> ApplyReport {
        let mut report = self.host.dataplane.repair().await;
        let _lock = self.host.network_lock.lock().await;
        let host = Arc::clone(&self.host);
        match blocking(move || host.remove_unused().and_then(|()| host.repair())).await {
            Ok(changes) => report.changes += changes,
            Err(error) => report.failures.push(skep_model::error::sentence(&error)),
        }
        report
    }

    /// Follows the namespace of the hosts' network, which exists with the setting `network.anywhere`.
    pub fn hosts_network(&self) -> watch::Receiver<Option<Arc<OwnedFd>>> {
        self.host.dataplane.hosts_network.clone()
    }

    /// The tunnel's paths to other hosts; none without that setting. Blocks.
    pub fn paths(&self) -> HostPaths {
        self.host.dataplane.paths().unwrap_or_default()
    }

    /// Returns the number of containers' look-ups of outside names so far, and of those that have failed.
    pub fn lookups(&self) -> (u64, u64) {
        self.host.forwarder.counts()
    }

    /// Returns the look-ups of unknown names, by the id of each container that has made some.
    pub fn unknown_names(&self) -> BTreeMap<String, UnknownNames> {
        let resolvers = locked(&self.host.resolvers);
        let all =
            resolvers.iter().map(|(container, running)| (container.to_string(), running.resolver.unknown_names()));
        all.filter(|(_, unknown)| unknown.count > 0).collect()
    }

    /// Sets the swarm's `--listen-addr`. Behind NAT, overlays use it in place of the advertised address.
    pub fn set_listen_address(&self, address: IpAddr) {
        let address = if let IpAddr::V4(address) = address { Some(address) } else { None };
        self.host.dataplane.local_address.set_listen_address(address);
    }

    /// MTU of the interface that carries the packets of this advertised address; `None` if no interface does.
    pub fn underlay_mtu(&self, advertised: IpAddr) -> Option<u32> {
        let IpAddr::V4(advertised) = advertised else { return None };
        let local = self.host.dataplane.local_address.of(advertised, &[]);
        crate::probe::underlay(&self.host.namespace, local).ok().flatten().map(|(_, mtu)| mtu)
    }

    /// Addresses at which this host can publish a port. Blocks. Those of the interfaces that come and go with
    /// containers are left out.
    pub fn host_addresses(&self) -> BTreeSet<IpAddr> {
        let links = self.host.namespace.links();
        let is_transient =
            |name: &str| ["br-", "ing-", "pod-", "veth", "docker_gwbridge"].iter().any(|own| name.starts_with(own));
        let listed = links.list().into_iter().flatten();
        let lasting: BTreeSet<u32> = listed.filter(|link| !is_transient(&link.name)).map(|link| link.index).collect();
        let four = links.addresses().into_iter().flatten().map(|(link, own)| (link, IpAddr::V4(own.addr())));
        let six = links.addresses6().into_iter().flatten().filter(|(_, own)| !own.addr().is_unicast_link_local());
        let all = four.chain(six.map(|(link, own)| (link, IpAddr::V6(own.addr()))));
        all.filter(|(link, address)| lasting.contains(link) && !address.is_loopback()).map(|(_, own)| own).collect()
    }

    /// Names of kernel features that this host lacks. Those without a fallback are looked for again each time, as an
    /// administrator may load their modules.
    #[boxed]
    pub async fn missing_features(&self) -> BTreeSet<&'static str> {
        let mut known = self.host.missing_features.lock().await;
        let is_final = |missing: &BTreeSet<&str>| !missing.contains(kernel::TUN) && !missing.contains(kernel::VXLAN);
        if let Some(missing) = known.as_ref().filter(|missing| is_final(missing)) {
            return missing.clone();
        }
        let scratch = self.host.config.exec_root.join(format!("netns/probe-{:016x}", rand::random::<u64>()));
        let without = self.host.config.kernel_without.clone();
        known.insert(blocking(move || crate::probe::missing_names(&scratch, &without)).await).clone()
    }

    /// Checks the connections between this host and others, and the features of this kernel. Takes two seconds.
    #[boxed]
    pub async fn probe(&self, request: ProbeRequest) -> ProbeReport {
        let scratch = self.host.config.exec_root.join(format!("netns/probe-{:016x}", request.token));
        let other = request.tcp.iter().map(|(_, address)| *address).find(|to| !crate::probe::is_on_hosts_network(*to));
        let local_address = self.host.dataplane.local_address.clone();
        let hosts = request.hosts.clone();
        let advertised = hosts.get(usize::from(request.own)).copied();
        let own = blocking(move || advertised.map(|advertised| local_address.of(advertised, &hosts))).await;
        let is_routine = request.is_routine;
        let tried = crate::probe::run(self.host.namespace.clone(), self.hosts_network(), own, scratch, request);
        if is_routine {
            return tried.await;
        }
        let (report, amiss) = tokio::join!(tried, self.examine(other));
        let net = self.clone();
        ProbeReport { amiss, paths: blocking(move || net.paths()).await, ..report }
    }

    /// Returns whether each of these tasks on overlays answers this host. Those that it cannot send to are left out.
    /// Takes up to three seconds.
    #[boxed]
    pub async fn reach(&self, tasks: &[SocketAddrV4]) -> BTreeMap<SocketAddrV4, bool> {
        let tries = Vec::from_iter(tasks.iter().map(|task| crate::reach::answers(&self.host.proxy_sockets, *task)));
        let answers = futures_util::future::join_all(tries).await;
        tasks.iter().zip(answers).filter_map(|(task, answer)| Some((*task, answer.ok()?))).collect()
    }

    /// Finds rules and settings of this host that block containers' packets or the proxy's visitors, and checks whether
    /// a container reaches an address of another host.
    async fn examine(&self, other: Option<SocketAddr>) -> Vec<Finding> {
        let host = Arc::clone(&self.host);
        let mut found = blocking(move || host.check_host_firewall()).await;
        let namespace = self.host.namespace.clone();
        let closed = blocking(move || input::examine(&namespace, &Inbound::visitors())).await.unwrap_or_default();
        found.extend(
            closed.into_iter().map(|closed| Finding {
                says: format!("{}, so visitors do not reach its proxy", closed.says),
                ..closed
            }),
        );
        if let Some(to) = other {
            found.extend(crate::probe::check_way_out(&self.host, to).await);
        }
        found
    }

    /// Networks that exist on this host only, by name.
    pub fn networks(&self) -> Vec<LocalNetwork> {
        let mut networks: Vec<LocalNetwork> =
            self.host.state().networks.all().map(|stored| stored.network.clone()).collect();
        networks.sort_by(|a, b| a.spec.name.cmp(&b.spec.name));
        networks
    }

    /// Finds a network by full name, full id or beginning of an id, in this order.
    pub fn network(&self, name_or_id: &str) -> Result<LocalNetwork> {
        self.host.state().networks.find(name_or_id).map(|stored| stored.network.clone())
    }

    #[boxed]
    pub async fn create_network(&self, spec: LocalNetworkSpec) -> Result<LocalNetwork> {
        let _lock = self.host.network_lock.lock().await;
        let host = Arc::clone(&self.host);
        blocking(move || host.create_network(spec)).await
    }

    /// Creates this host's part of a node-local swarm network, if the request names one and it is missing.
    #[boxed]
    pub async fn ensure_of_swarm(&self, request: &EndpointRequest) -> Result<()> {
        let _lock = self.host.network_lock.lock().await;
        self.host.ensure_of_swarm(request).await
    }

    #[boxed]
    pub async fn remove_network(&self, name_or_id: &str) -> Result<NetworkId> {
        let _lock = self.host.network_lock.lock().await;
        let host = Arc::clone(&self.host);
        let name = name_or_id.to_owned();
        blocking(move || host.remove_network(&name)).await
    }

    /// Creates `docker_gwbridge` if it is missing. `swarm init` and `swarm join` do so because tools expect the
    /// network.
    #[boxed]
    pub async fn ensure_gwbridge(&self) -> Result<LocalNetwork> {
        let _lock = self.host.network_lock.lock().await;
        let host = Arc::clone(&self.host);
        blocking(move || host.ensure_gwbridge()).await.map(|stored| stored.network)
    }

    /// Ends the processes that would outlive the daemon. Called when all containers have stopped.
    #[boxed]
    pub async fn end_companions(&self) {
        let host = Arc::clone(&self.host);
        blocking(move || {
            if let Some(proxy) = host.proxy_sockets.process() {
                proxy.end();
            }
            host.keeper.release(&|_| true);
            host.dataplane.relay.end();
        })
        .await;
        self.host.dataplane.end_tunnel().await;
    }

    /// Closes resolvers and held ports. Containers and their namespaces stay.
    #[boxed]
    pub async fn close(&self) {
        self.host.dataplane.close().await;
        self.host.close().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn constant_firewall_changes_are_checked_rarely_and_a_single_one_soon() {
        let endless = (0..20).fold(SETTLING.start, |pause, _| pause_after(pause, Duration::ZERO));
        assert_eq!(endless, SETTLING.end);
        assert_eq!(pause_after(SETTLING.start, Duration::from_secs(1)), SETTLING.start);
        assert_eq!(pause_after(endless, Duration::from_secs(60)), SETTLING.start);
    }
}
