//! The shared state of container networking on this host: networks, containers' namespaces, ports and the firewall,
//! with the locks around them.

mod endpoints;
mod pod_network;
mod pod_obstacles;
mod sandboxes;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};

use ipnet::Ipv4Net;
use skep_model::networking::dns::Zone;
use skep_model::networking::doctor::Finding;
use skep_model::networking::network::GWBRIDGE_NETWORK_NAME;
use skep_model::services::service::Protocol;
use skep_model::worker::sandbox::{EndpointRequest, LocalNetwork, LocalNetworkSpec};
use skep_model::{ContainerId, NetworkId};
use skep_os::companion::Keeper;
use skep_os::{blocking, locked};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::sandboxes::RunningResolver;
use crate::bridge::default::{self, Change};
use crate::bridge::{
    DEFAULT_BRIDGE, DEFAULT_NETWORK, Networks, ReachableSubnet, Stored, Via, driver, gwbridge_spec, is_predefined,
    macvlan, plugin, rules, rules6,
};
use crate::config::NetConfig;
use crate::dataplane::{Dataplane, DataplaneConfig};
use crate::dns::{Forwarder, Resolver};
use crate::error::{Context, NetError, Result};
use crate::firewall::{HostFirewall, firewalld};
use crate::ingress::leg;
use crate::ingress::rules::SourceMode;
use crate::link::Namespace;
use crate::nft::{Family, NftError, NftSocket, Ownership, Table};
use crate::pod_gateway;
use crate::proxy_sockets::ProxySockets;
use crate::publish::Ports;
use crate::sandbox::{HostResolv, Record, Zones, zone_of};

/// The part of an overlay's plan that sandboxes need.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OverlayInfo {
    pub(crate) name: String,
    pub(crate) internal: bool,
    /// True for the network of Kubernetes' pods.
    pub(crate) has_pods: bool,
    /// True if a pod runs on this host's own network.
    pub(crate) has_host_pods: bool,
    /// Addresses that may be connected on this host. Without this list, a container that starts just after the
    /// network's last one has ended would join an overlay that the next plan removes.
    pub(crate) local: BTreeSet<Ipv4Addr>,
    /// Names of the containers at these addresses, where the plan has names. A fixed address passes from one task to
    /// the next, so the address alone does not show that the plan knows the new task.
    pub(crate) names: BTreeMap<Ipv4Addr, Vec<String>>,
}

/// The host's link to the pods' network, as the rules of bridges know it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PodLink {
    Absent,
    /// The rules close the link before it exists.
    Planned,
    Present(Ipv4Net),
    /// The link would harm this host, so its pods leave by `docker_gwbridge`.
    Barred,
}

enum HostResolver {
    /// An earlier daemon may have left sockets and rules.
    Unknown,
    Absent,
    Running(NetworkId, Resolver),
}

pub(crate) struct Host {
    pub(crate) config: NetConfig,
    pub(crate) namespace: Namespace,
    pub(crate) dataplane: Dataplane,
    pub(crate) proxy_sockets: Arc<ProxySockets>,
    pub(crate) keeper: Keeper,
    pub(crate) zones: Arc<Zones>,
    pub(crate) resolv: Arc<HostResolv>,
    pub(crate) forwarder: Forwarder,
    pub(crate) overlays: watch::Sender<BTreeMap<NetworkId, OverlayInfo>>,
    pub(crate) resolvers: Mutex<BTreeMap<ContainerId, RunningResolver>>,
    host_resolver: Mutex<HostResolver>,
    state: Mutex<State>,
    /// Names on the swarm's node-local networks, from the last plan.
    swarm_zones: Mutex<BTreeMap<NetworkId, Zone>>,
    /// One lock per container, for changes to its sandbox.
    container_locks: Mutex<BTreeMap<ContainerId, Arc<tokio::sync::Mutex<()>>>>,
    /// Lock for creating and removing networks.
    pub(crate) network_lock: tokio::sync::Mutex<()>,
    /// Background work that outlives the call that started it.
    pub(crate) tasks: TaskTracker,
    /// See [`crate::Net::missing_features`]; `None` before the first check.
    pub(crate) missing_features: tokio::sync::Mutex<Option<BTreeSet<&'static str>>>,
    pub(crate) closing: CancellationToken,
}

pub(crate) struct State {
    pub(crate) networks: Networks,
    pub(crate) sandboxes: BTreeMap<ContainerId, Record>,
    pub(crate) ports: Ports,
    /// True until the sandboxes of an earlier daemon are known. Its rules stay meanwhile, or their ports would close.
    is_adopting: bool,
    pod_link: PodLink,
    firewall: Firewall,
    firewall6: Firewall,
    /// Our exceptions in the firewall of the host's administrator.
    host_firewall: HostFirewall,
}

/// Rules of bridge networks in the kernel, for one IP version.
struct Firewall {
    socket: NftSocket,
    current: Option<Table>,
    there: bool,
    /// True once a table should be in force.
    needed: bool,
}

impl Host {
    /// Blocks. Reads the stored networks and makes sure that their bridges exist.
    pub(crate) fn open(config: NetConfig) -> Result<Self> {
        let namespace = Namespace::current().context(|| "open the host's network namespace".to_owned())?;
        let mut networks = Networks::new(&config.default_address_pools);
        let path = networks_path(&config);
        networks.load(&path).context(|| format!("read {}", path.display()))?;
        let firewall = Firewall::open(&namespace, Family::Ip, &config.tag)?;
        let firewall6 = Firewall::open(&namespace, Family::Ip6, &config.tag)?;
        let host_firewall =
            HostFirewall::open(&namespace, &config.tag).map_err(failed_to("open the host's firewall"))?;
        let dataplane = Dataplane::new(DataplaneConfig {
            exec_root: config.exec_root.clone(),
            tag: config.tag.clone(),
            host: namespace.clone(),
            source_mode: SourceMode::Preserve,
            kernel_without: config.kernel_without.clone(),
            companions: config.companions.clone(),
        });
        let ports = Ports::new(dataplane.relay.clone());
        let pod_subnet =
            pod_gateway::subnet(&namespace, &config.tag).context(|| "find the pods' gateway".to_owned())?;
        let pod_link = pod_subnet.map_or(PodLink::Absent, PodLink::Present);
        let state = State {
            networks,
            sandboxes: BTreeMap::new(),
            ports,
            is_adopting: true,
            pod_link,
            firewall,
            firewall6,
            host_firewall,
        };
        if let Some(launcher) = &config.companions {
            state.ports.proxy.find_process(launcher);
        }
        let host = Self {
            proxy_sockets: state.ports.proxy.clone(),
            keeper: config.companions.as_ref().map(Keeper::find).unwrap_or_default(),
            namespace,
            dataplane,
            zones: Arc::default(),
            resolv: Arc::new(HostResolv::new(&config)),
            forwarder: Forwarder::new(),
            overlays: watch::Sender::new(BTreeMap::new()),
            resolvers: Mutex::default(),
            host_resolver: Mutex::new(HostResolver::Unknown),
            state: Mutex::new(state),
            swarm_zones: Mutex::default(),
            container_locks: Mutex::default(),
            network_lock: tokio::sync::Mutex::new(()),
            missing_features: tokio::sync::Mutex::new(None),
            tasks: TaskTracker::new(),
            closing: CancellationToken::new(),
            config,
        };
        host.make_defaults()?;
        Ok(host)
    }

    /// Creates `docker0`, adopts an existing one, or changes it to what the options now ask for.
    fn make_default_bridge(&self) -> Result<()> {
        let there = self.addresses_of(DEFAULT_BRIDGE)?;
        let stored = self.state().networks.named(DEFAULT_NETWORK).cloned();
        if !self.config.default_bridge {
            return stored.map_or(Ok(()), |stored| self.remove_default_bridge(&stored));
        }
        let Some(stored) = stored else {
            let made = match self.make_network(default::spec(&self.config, &there)) {
                // Another of our networks has that subnet.
                Err(NetError::PoolOverlaps) if self.config.bip.is_none() => {
                    self.make_network(default::spec(&self.config, &[]))
                }
                made => made,
            };
            return made.map(drop);
        };
        let is_as_made = stored.gateway_net().is_some_and(|own| there.contains(&own));
        let id = stored.network.id.clone();
        match default::change_for(&stored, default::spec(&self.config, if is_as_made { &[] } else { &there })) {
            Change::Keep(spec) if spec == stored.network.spec => Ok(()),
            Change::Keep(spec) => {
                let mut state = self.state();
                state.networks.insert(Stored { network: LocalNetwork { spec, ..stored.network }, ..stored });
                self.save_networks(&state)
            }
            Change::Replace(_) if self.has_living_containers(&id) => {
                let text = "docker0 keeps its addresses while containers run on it; stop them and restart the daemon";
                tracing::warn!("{text}");
                Ok(())
            }
            Change::Replace(spec) => {
                self.state().networks.remove(&id);
                let made = self.make_network_as(id, spec, stored.owns_link);
                if let Err(error) = made {
                    self.state().networks.insert(stored);
                    if self.config.bip.is_some() {
                        return Err(error);
                    }
                    tracing::warn!(%error, "docker0 has new addresses that cannot be used; restoring the old ones");
                }
                Ok(())
            }
        }
    }

    fn remove_default_bridge(&self, stored: &Stored) -> Result<()> {
        if self.has_living_containers(&stored.network.id) {
            tracing::warn!("docker0 stays while containers run on it; stop them and restart the daemon");
            return Ok(());
        }
        let mut state = self.state();
        state.networks.remove(&stored.network.id);
        self.save_networks(&state)?;
        driver::remove_bridge(&self.namespace, stored).context(|| format!("remove bridge {}", stored.link))
    }

    /// IPv4 addresses of an interface; none if it does not exist.
    fn addresses_of(&self, link: &str) -> Result<Vec<Ipv4Net>> {
        driver::addresses(&self.namespace, link).context(|| format!("read the addresses of {link}"))
    }

    /// Returns whether containers of an earlier daemon still run on the network.
    fn has_living_containers(&self, network: &NetworkId) -> bool {
        let is_on_it = |record: &Record| record.endpoints.iter().any(|endpoint| endpoint.info.network_id == *network);
        let lives = |record: &Record| Namespace::open(&self.netns_path(record.container())).is_ok();
        Record::load_all(&self.records_path()).iter().any(|record| is_on_it(record) && lives(record))
    }

    fn make_defaults(&self) -> Result<()> {
        self.make_default_bridge()?;
        for spec in [predefined("host", "host"), predefined("none", "null")] {
            let there = self.state().networks.named(&spec.name).is_some();
            if !there {
                self.make_network(spec)?;
            }
        }
        let all: Vec<Stored> = self.state().networks.all().cloned().collect();
        for stored in all.iter().filter(|stored| stored.is_bridge()) {
            driver::ensure_bridge(&self.namespace, stored)
                .context(|| format!("create bridge {} of network {}", stored.link, stored.name()))?;
            self.refresh_zone(&stored.network.id);
        }
        for stored in all.iter().filter(|stored| stored.has_parent()) {
            match macvlan::ensure_parent(&self.namespace, stored) {
                Ok(_) => self.refresh_zone(&stored.network.id),
                // Only the containers of this network have to wait for the interface.
                Err(error) => {
                    tracing::warn!(%error, network = stored.name(), "a network's parent interface is missing")
                }
            }
        }
        Ok(())
    }

    /// Blocks. Replaces the rules of an earlier daemon in one step.
    fn end_adoption(&self) -> Result<()> {
        self.state().is_adopting = false;
        self.state().sync_firewall(&self.config.tag)?;
        let has_udp_port = self.state().ports.published().any(|port| port.protocol == Protocol::Udp);
        if has_udp_port {
            self.forget_refused();
        }
        self.check_host_firewall();
        Ok(())
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        locked(&self.state)
    }

    /// Takes the container's lock, so that its changes run one after the other.
    pub(crate) async fn lock_container(&self, container: &ContainerId) -> tokio::sync::OwnedMutexGuard<()> {
        let lock = {
            let mut container_locks = locked(&self.container_locks);
            container_locks.retain(|id, lock| id == container || Arc::strong_count(lock) > 1);
            Arc::clone(container_locks.entry(container.clone()).or_default())
        };
        lock.lock_owned().await
    }

    pub(crate) fn netns_path(&self, container: &ContainerId) -> PathBuf {
        self.config.exec_root.join("netns").join(container.as_str())
    }

    pub(crate) fn records_path(&self) -> PathBuf {
        self.config.exec_root.join("net")
    }

    /// Blocks. Validates the network, creates its bridge and stores it.
    pub(crate) fn create_network(&self, mut spec: LocalNetworkSpec) -> Result<LocalNetwork> {
        if is_predefined(&spec.name) {
            return Err(NetError::Predefined(spec.name));
        }
        let driver = if spec.driver.is_empty() { "bridge" } else { spec.driver.as_str() };
        for (key, value) in self.config.default_network_options.get(driver).into_iter().flatten() {
            spec.options.entry(key.clone()).or_insert_with(|| value.clone());
        }
        self.make_network(spec)
    }

    fn make_network(&self, spec: LocalNetworkSpec) -> Result<LocalNetwork> {
        let id = skep_model::id::hex_64([rand::random(), rand::random()]).parse().expect("64 hex digits are an id");
        self.make_network_as(id, spec, false)
    }

    /// `owns_link`: the interface exists already, and skep created it.
    fn make_network_as(&self, id: NetworkId, spec: LocalNetworkSpec, owns_link: bool) -> Result<LocalNetwork> {
        let reachable = reachable(&self.namespace, &self.resolv.direct().servers);
        let reachable = reachable.context(|| "read the host's routes".to_owned())?;
        let mut stored = self.state().networks.plan(spec, id, skep_os::clock::now(), &reachable)?;
        if stored.is_bridge() {
            let made = driver::ensure_bridge(&self.namespace, &stored)
                .context(|| format!("create bridge {} of network {}", stored.link, stored.name()))?;
            stored.owns_link = made || owns_link;
        } else if stored.has_parent() {
            stored.owns_link = macvlan::ensure_parent(&self.namespace, &stored)?;
        } else if stored.is_of_plugin() {
            plugin::create_network(&stored.network)?;
        }
        let network = stored.network.clone();
        let mut state = self.state();
        state.networks.insert(stored.clone());
        let written = state.sync_firewall(&self.config.tag).and_then(|()| self.save_networks(&state));
        if let Err(error) = written {
            state.networks.remove(&network.id);
            let _ = driver::remove_bridge(&self.namespace, &stored);
            return Err(error);
        }
        drop(state);
        self.join_firewalld();
        self.refresh_zone(&network.id);
        Ok(network)
    }

    /// Blocks.
    pub(crate) fn remove_network(&self, name_or_id: &str) -> Result<NetworkId> {
        let mut state = self.state();
        let stored = state.networks.find(name_or_id)?.clone();
        state.networks.check_removal(&stored)?;
        state.networks.remove(&stored.network.id);
        self.save_networks(&state)?;
        state.sync_firewall(&self.config.tag)?;
        drop(state);
        self.zones.forget(&stored.network.id);
        plugin::delete_network(&stored.network);
        driver::remove_bridge(&self.namespace, &stored).context(|| format!("remove bridge {}", stored.link))?;
        Ok(stored.network.id)
    }

    /// Blocks; the caller holds `network_lock`. Returns the network that connects tasks to the outside, created if
    /// missing.
    pub(crate) fn ensure_gwbridge(&self) -> Result<Stored> {
        let there = self.state().networks.named(GWBRIDGE_NETWORK_NAME).cloned();
        if let Some(stored) = there {
            return Ok(stored);
        }
        let there = self.addresses_of(GWBRIDGE_NETWORK_NAME)?;
        let made = match self.make_network(gwbridge_spec(there.first().copied())) {
            Err(NetError::PoolOverlaps) => self.make_network(gwbridge_spec(None)),
            made => made,
        };
        let id = made?.id;
        self.state().networks.get(&id).cloned().ok_or_else(|| NetError::NoSuchNetwork(GWBRIDGE_NETWORK_NAME.to_owned()))
    }

    /// The caller holds `network_lock`. Creates a node-local swarm network on this host, if the request names one.
    pub(crate) async fn ensure_of_swarm(self: &Arc<Self>, request: &EndpointRequest) -> Result<()> {
        let Some(spec) = &request.made_from else { return Ok(()) };
        let Ok(id) = request.network.parse::<NetworkId>() else { return Ok(()) };
        if self.state().networks.get(&id).is_some() {
            return Ok(());
        }
        let (host, spec) = (Arc::clone(self), LocalNetworkSpec::clone(spec));
        blocking(move || host.make_network_as(id, spec, false)).await.map(drop)
    }

    /// Blocks; the caller holds `network_lock`. Removes the swarm's node-local networks that no container on this host
    /// uses. The next container on one creates it again.
    pub(crate) fn remove_unused(&self) -> Result<()> {
        let unused: Vec<NetworkId> = {
            let state = self.state();
            let unused = state.networks.all().filter(|s| s.is_of_swarm() && s.network.endpoints.is_empty());
            unused.map(|stored| stored.network.id.clone()).collect()
        };
        unused.iter().try_for_each(|id| self.remove_network(id.as_str()).map(drop))
    }

    /// Sets the names that containers of other hosts have on the swarm's node-local networks.
    pub(crate) fn set_swarm_zones(&self, zones: &BTreeMap<NetworkId, Zone>) {
        let before = std::mem::replace(&mut *locked(&self.swarm_zones), zones.clone());
        let changed = before.keys().chain(zones.keys()).filter(|id| before.get(*id) != zones.get(*id));
        changed.collect::<BTreeSet<_>>().into_iter().for_each(|id| self.refresh_zone(id));
    }

    /// Blocks; the caller holds `network_lock`. Restores bridges, their ports and rules that another program has
    /// changed. Returns the number of repairs.
    pub(crate) fn repair(&self) -> Result<usize> {
        let (bridges, ends) = {
            let state = self.state();
            let bridges: Vec<Stored> = state.networks.all().filter(|stored| stored.is_bridge()).cloned().collect();
            let endpoints = state.sandboxes.values().flat_map(|record| record.endpoints.iter());
            let ends =
                endpoints.filter_map(|e| Some((e.info.network_id.clone(), e.host_end()?.to_owned(), e.info.mac)));
            (bridges, ends.collect::<Vec<_>>())
        };
        let mut changes = 0;
        for stored in &bridges {
            let action = || format!("restore bridge {} of network {}", stored.link, stored.name());
            changes += usize::from(driver::ensure_bridge(&self.namespace, stored).context(action)?);
            for (_, host_end, mac) in ends.iter().filter(|(id, ..)| *id == stored.network.id) {
                changes += usize::from(driver::ensure_port(&self.namespace, stored, host_end, *mac).context(action)?);
            }
        }
        changes += usize::from(self.repair_rules()?);
        Ok(changes + self.restore_dns_redirects()?)
    }

    /// Blocks. Restores rules of bridge networks that another program has removed; returns whether there were any.
    pub(crate) fn repair_rules(&self) -> Result<bool> {
        let mut state = self.state();
        let mut lost = state.firewall.recheck()? | state.firewall6.recheck()?;
        if lost {
            state.sync_firewall(&self.config.tag)?;
        }
        lost |= state.host_firewall.ensure();
        drop(state);
        lost |= self.restore_host_redirect()?;
        self.check_host_firewall();
        Ok(lost)
    }

    /// Blocks. Asks firewalld, if it runs, to accept traffic of our bridges.
    fn join_firewalld(&self) {
        let links = self.state().host_firewall.for_firewalld();
        if !links.is_empty()
            && let Err(error) = firewalld::admit(&self.config.system_bus, &links)
        {
            tracing::warn!(%error, "could not add container bridges to firewalld, which may block them");
        }
    }

    /// Blocks. Asks other firewalls to let containers through, where that is possible, and returns what still blocks
    /// them.
    pub(crate) fn check_host_firewall(&self) -> Vec<Finding> {
        self.join_firewalld();
        let mut state = self.state();
        let bridges = state.bridges(&self.config.tag);
        match state.host_firewall.examine(&self.namespace, &bridges, &leg::name(&self.config.tag)) {
            Ok(findings) => findings.to_vec(),
            Err(error) => {
                tracing::debug!(%error, "could not read the host's firewall");
                Vec::new()
            }
        }
    }

    fn save_networks(&self, state: &State) -> Result<()> {
        let path = networks_path(&self.config);
        state.networks.save(&path).context(|| format!("write {}", path.display()))
    }

    /// Rebuilds the names on a bridge network from its endpoints.
    pub(crate) fn refresh_zone(&self, network: &NetworkId) {
        let zone = self.state().networks.get(network).map(zone_of);
        let swarm = locked(&self.swarm_zones);
        match zone {
            Some(mut zone) => {
                if let Some(names) = swarm.get(network) {
                    zone.merge(names);
                }
                self.zones.set(network.clone(), zone);
            }
            None => self.zones.forget(network),
        }
    }
}

/// Subnets that the host reaches without its default route, and its DNS servers.
pub(crate) fn reachable(namespace: &Namespace, servers: &[String]) -> io::Result<Vec<ReachableSubnet>> {
    let links = namespace.links();
    let routes = links.routes()?.into_iter().map(|route| {
        let via = if route.gateway.is_some() { Via::Gateway } else { Via::Link };
        ReachableSubnet { subnet: route.destination, via }
    });
    let addresses = links.addresses()?.into_iter().map(|(_, address)| address.trunc());
    let servers = servers.iter().filter_map(|server| server.parse::<Ipv4Addr>().ok()).map(Ipv4Net::from);
    let own = addresses.chain(servers).map(|subnet| ReachableSubnet { subnet, via: Via::Own });
    Ok(routes.chain(own).filter(|reachable| reachable.subnet.prefix_len() > 0).collect())
}

impl State {
    /// Brings the rules in line with networks and published ports.
    pub(crate) fn sync_firewall(&mut self, tag: &str) -> Result<()> {
        if self.is_adopting {
            return Ok(());
        }
        let bridges = self.bridges(tag);
        let table = rules::table(tag, bridges.iter(), self.ports.published());
        self.firewall.apply(table)?;
        let links = bridges.iter().map(|bridge| bridge.link.clone());
        self.host_firewall.accept(links.chain([leg::name(tag)]).collect());
        // Without an IPv6 network there is no IPv6 table: a kernel without IPv6 would refuse it.
        let bridges: Vec<rules6::Bridge6> = self.networks.all().filter_map(Stored::rules6).collect();
        if bridges.is_empty() && !self.firewall6.there && !self.firewall6.needed {
            return Ok(());
        }
        self.firewall6.apply(rules6::table(tag, bridges.iter(), self.ports.published()))
    }
}

impl Firewall {
    fn open(namespace: &Namespace, family: Family, tag: &str) -> Result<Self> {
        let mut socket = NftSocket::open(namespace.fd()).map_err(failed_to("open the firewall"))?;
        let name = rules::table_name(tag);
        let there = socket.tables(family, &name).map_err(failed_to("open the firewall"))?.contains(&name);
        Ok(Self { socket, current: None, there, needed: false })
    }

    /// Returns true if another program has changed or removed the rules, as `nft flush ruleset` does. `apply` then
    /// makes them anew.
    fn recheck(&mut self) -> Result<bool> {
        let Some(table) = &self.current else { return Ok(self.needed) };
        let whole = self.socket.has(table).map_err(failed_to("read the firewall"))?;
        if !whole {
            let tables = self.socket.tables(table.family, &table.name).map_err(failed_to("read the firewall"))?;
            self.there = tables.contains(&table.name);
            self.current = None;
        }
        Ok(!whole)
    }

    fn apply(&mut self, table: Table) -> Result<()> {
        self.needed = true;
        // `difference` replaces an earlier daemon's table in one transaction, because its shape differs from
        // `stranger`.
        let stranger = Table::new(table.family, table.name.clone(), Ownership::Ours);
        let old = self.current.as_ref().or(self.there.then_some(&stranger));
        if let Err(error) = self.socket.apply(old, &table) {
            if self.current.is_none() || !self.recheck()? {
                return Err(failed_to("change the firewall")(error));
            }
            let old = self.there.then_some(&stranger);
            self.socket.apply(old, &table).map_err(failed_to("change the firewall"))?;
        }
        self.current = Some(table);
        Ok(())
    }
}

pub(crate) fn failed_to(action: &str) -> impl Fn(NftError) -> NetError {
    move |error| NetError::Kernel { action: action.to_owned(), source: io::Error::other(error) }
}

fn predefined(name: &str, driver: &str) -> LocalNetworkSpec {
    LocalNetworkSpec { name: name.to_owned(), driver: driver.to_owned(), ..LocalNetworkSpec::default() }
}

pub(crate) fn networks_path(config: &NetConfig) -> PathBuf {
    config.data_root.join("network").join("local.json")
}
