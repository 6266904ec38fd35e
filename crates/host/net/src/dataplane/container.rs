//! The swarm networking inside one container's namespace: its interfaces on overlay networks, its load-balancing rules,
//! and the route by which replies return to the routing mesh.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use skep_model::networking::network::mac_of;
use skep_model::worker::plan::{HostPlan, IngressPlan, OverlayPlan};
use skep_model::{ContainerId, NetworkId};

use super::first_use::Hold;
use super::ipv6::Ipv6Rules;
use super::large_networks::LargeNetworks;
use super::pod_rules::PodRules;
use super::tracked::forget_connections;
use super::{Connection, LinkRole, TABLE_PREFIX};
use crate::balance::{Balancers, Changed, maps};
use crate::guard::Policy;
use crate::ingress::rules::SourceMode;
use crate::ingress::task::{self, NodeMacs};
use crate::link::Namespace;
use crate::nft::{Family, NftError, NftSocket, Ownership, Table, fresh_name, remove_others};
use crate::pod_gateway::host_id;
use crate::sorted::entries;

const EGRESS_PREFIX: &str = "skep-mesh-";

/// A container that is on at least one overlay.
#[derive(Debug)]
pub(super) struct Container {
    pub(super) namespace: Namespace,
    pub(super) connections: BTreeMap<NetworkId, Connection>,
    /// An earlier daemon has left rules, so the container may be using its services.
    pub(super) is_adopted: bool,
    pub(super) hold: Option<Hold>,
    /// The host gets no maps of a large network: `nft` could not load them from an admin's saved ruleset.
    is_host: bool,
    nft: NftSocket,
    /// Begins the name of the table with its IPv4 balancers.
    prefix: String,
    balancers: Balancers<Ipv4Addr>,
    policy: Policy<Ipv4Addr>,
    pod_rules: PodRules,
    /// `Some` once the container has been on a network with IPv6.
    ipv6: Option<Ipv6Rules>,
    seed: usize,
    wanted: Table,
    applied: Option<Table>,
    egress: Option<Table>,
    /// The mesh that the return route was last made for.
    mesh: Option<Mesh>,
    /// Source address of answers to the mesh's datagrams. `None` until the container has a default route.
    default_address: Option<Ipv4Addr>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Mesh {
    ifname: String,
    gateway: Ipv4Addr,
    subnet: Ipv4Net,
    nodes: NodeMacs,
    /// True with [`SourceMode::PreserveByRoutes`].
    by_routes: bool,
}

/// Result of an update: changes made, failures, and backends removed from a VIP.
#[derive(Debug, Default)]
pub(super) struct ContainerUpdate {
    pub(super) changes: usize,
    pub(super) failures: Vec<String>,
    /// The balancers' rules could not be applied.
    pub(super) misdirected: bool,
    pub(super) balancers: Changed<Ipv4Addr>,
}

impl Container {
    /// `owns`: the root user in the container cannot change the tables, if the kernel can prevent it.
    pub(super) fn open(id: &ContainerId, namespace: Namespace, prefix: String, owns: bool) -> Result<Self, NftError> {
        let mut nft = NftSocket::open(namespace.fd())?;
        if !owns {
            nft.without_ownership();
        }
        let mut wanted = Table::new(Family::Ip, fresh_name(&mut nft, Family::Ip, &prefix)?, Ownership::Ours);
        Balancers::<Ipv4Addr>::prepare(&mut wanted);
        let seed = id.as_str().bytes().fold(0_usize, |sum, byte| sum.wrapping_mul(31).wrapping_add(usize::from(byte)));
        let mut balancers = Balancers::new(seed);
        let earlier_tables = nft.tables(Family::Ip, &prefix)?;
        for earlier in &earlier_tables {
            balancers.learn_used(&mut nft, earlier)?;
        }
        Ok(Self {
            namespace,
            connections: BTreeMap::new(),
            is_adopted: !earlier_tables.is_empty(),
            hold: None,
            is_host: *id == host_id(),
            nft,
            prefix,
            balancers,
            policy: Policy::default(),
            pod_rules: PodRules::default(),
            ipv6: None,
            seed,
            wanted,
            applied: None,
            egress: None,
            mesh: None,
            default_address: None,
        })
    }

    /// Brings the rules in the container's namespace in line with the plan.
    pub(super) fn update(&mut self, plan: &HostPlan, large: &LargeNetworks, mode: SourceMode) -> ContainerUpdate {
        let mut outcome =
            ContainerUpdate { balancers: self.update_balancers(plan, large), ..ContainerUpdate::default() };
        let policy = self.policy_of(plan);
        if policy != self.policy {
            policy.write_to(&mut self.wanted);
            self.policy = policy;
        }
        if self.applied.is_none() {
            // The container has not tried these addresses before, or an earlier daemon has dealt with it.
            outcome.balancers.added.clear();
        }
        let mesh = self.mesh_of(plan, mode);
        if mesh != self.mesh {
            match self.update_mesh(mesh.clone()) {
                Ok(changes) => {
                    outcome.changes += changes;
                    self.mesh = mesh;
                }
                Err(failure) => outcome.failures.push(failure),
            }
        }
        match self.only_address() {
            Some(own) => self.receive_mesh_at(plan, own),
            None => outcome.failures.extend(self.update_default_address()),
        }
        match self.commit() {
            Ok(changes) => outcome.changes += changes,
            Err(error) => {
                outcome.misdirected = true;
                outcome.failures.push(skep_model::error::sentence(&error));
            }
        }
        match self.update_ipv6(plan, large) {
            Ok(changes) => outcome.changes += changes,
            Err(error) => {
                outcome.misdirected = true;
                outcome.failures.push(skep_model::error::sentence(&error));
            }
        }
        outcome
    }

    fn update_balancers(&mut self, plan: &HostPlan, large: &LargeNetworks) -> Changed<Ipv4Addr> {
        let used = self.balancers.known_used();
        let mut changed = Changed::default();
        let mut chained = BTreeMap::new();
        let mut parts = Vec::new();
        for (id, connection) in &self.connections {
            let Some(overlay) = plan.overlays.get(id) else { continue };
            let network = if self.is_host { None } else { large.get(id) };
            if let Some(network) = network {
                chained.extend(used.iter().filter_map(|vip| Some((*vip, overlay.balancers.get(vip)?))));
                changed.include(&network.ipv4.changed);
                parts.push(network.ipv4.part(connection.maps));
            } else {
                chained.extend(entries(&overlay.balancers));
            }
            if overlay.zone.cluster.is_some() {
                let only = network.map(|_| &used);
                let dropped = self.pod_rules.update(&mut self.wanted, overlay, only, connection.address, self.seed);
                changed.dropped.extend(dropped);
            }
        }
        maps::write(&mut self.wanted, parts.into_iter());
        self.balancers.remember(&changed.dropped);
        changed.include(&self.balancers.update(&mut self.wanted, &chained));
        changed
    }

    /// Reads which services the container has used. The next update gives them chains, also on a large network.
    pub(super) fn learn_used(&mut self) -> Result<(), NftError> {
        if let Some(ipv6) = &mut self.ipv6 {
            ipv6.learn_used(&mut self.nft)?;
        }
        self.balancers.learn_used(&mut self.nft, &self.wanted.name)
    }

    fn update_ipv6(&mut self, plan: &HostPlan, large: &LargeNetworks) -> Result<usize, NftError> {
        if self.ipv6.is_none() {
            if !Ipv6Rules::is_needed(plan, &self.connections) {
                return Ok(0);
            }
            self.ipv6 = Some(Ipv6Rules::open(&mut self.nft, self.seed)?);
        }
        let Some(ipv6) = &mut self.ipv6 else { return Ok(0) };
        ipv6.update(&mut self.nft, plan, large, &self.connections)
    }

    /// Lets clients of backends that take no more connections send their next datagrams elsewhere, and forgets all
    /// connections to endpoints that are `gone`.
    pub(super) fn forget_connections(
        &mut self,
        changed: &Changed<Ipv4Addr>,
        gone: &BTreeSet<Ipv4Addr>,
    ) -> Option<String> {
        let ipv6 = self.ipv6.as_mut().and_then(|ipv6| ipv6.forget_connections(&mut self.nft, &self.namespace, gone));
        self.forget_ipv4_connections(changed, gone).or(ipv6)
    }

    fn forget_ipv4_connections(&mut self, changed: &Changed<Ipv4Addr>, gone: &BTreeSet<Ipv4Addr>) -> Option<String> {
        if !self.balancers.may_affect_connections(changed, gone) {
            return None;
        }
        let forget = match Balancers::used(&mut self.nft, &self.wanted.name) {
            Ok(used) => self.balancers.forget(changed, gone, used),
            Err(error) => return Some(skep_model::error::sentence(&error)),
        };
        forget_connections(&self.namespace, &forget)
    }

    /// Returns the network of Kubernetes' pods with the container's address, if it is on that.
    pub(super) fn pod_network<'p>(&self, plan: &'p HostPlan) -> Option<(&'p OverlayPlan, Ipv4Addr)> {
        let mut joined =
            self.connections.iter().filter_map(|(id, connection)| Some((plan.overlays.get(id)?, connection.address)));
        joined.find(|(overlay, _)| overlay.zone.cluster.is_some())
    }

    /// Returns the address of a pod whose gateway is the host. Its programs see no other.
    pub(super) fn only_address(&self) -> Option<Ipv4Addr> {
        let way_out = self.connections.values().find(|connection| matches!(connection.role, LinkRole::WayOut(_)));
        way_out.map(|connection| connection.address)
    }

    fn receive_mesh_at(&mut self, plan: &HostPlan, own: Ipv4Addr) {
        let network = plan.ingress.as_ref().and_then(|ingress| ingress.network_id.as_ref());
        if let Some(mesh) = network.and_then(|id| self.connections.get(id)) {
            task::receive_all_at(&mut self.wanted, &mesh.ifname, mesh.address, own);
        }
    }

    fn policy_of(&self, plan: &HostPlan) -> Policy<Ipv4Addr> {
        let mut policy = Policy::default();
        for (network, connection) in &self.connections {
            if let Some(overlay) = plan.overlays.get(network) {
                policy.add(overlay, &connection.ifname, connection.address, |address| address);
            }
        }
        policy
    }

    fn mesh_of(&self, plan: &HostPlan, mode: SourceMode) -> Option<Mesh> {
        let ingress = plan.ingress.as_ref().filter(|_| mode != SourceMode::Masquerade)?;
        let network = ingress.network_id.as_ref()?;
        let connection = self.connections.get(network)?;
        let overlay = plan.overlays.get(network)?;
        let (gateway, subnet) = (overlay.gateway?, overlay.subnet?);
        let nodes = node_macs(ingress);
        let by_routes = mode == SourceMode::PreserveByRoutes;
        Some(Mesh { ifname: connection.ifname.clone(), gateway, subnet, nodes, by_routes })
    }

    pub(super) fn forget_default_address(&mut self) {
        self.default_address = None;
    }

    fn update_default_address(&mut self) -> Option<String> {
        let mesh = self.mesh.as_ref().filter(|_| self.default_address.is_none())?;
        match task::default_address(&self.namespace) {
            Ok(default_address) => {
                self.default_address = default_address;
                task::receive_datagrams_at(&mut self.wanted, &mesh.ifname, mesh.subnet, default_address);
                None
            }
            Err(error) => Some(format!("failed to find a container's default route: {error}")),
        }
    }

    fn update_mesh(&mut self, mesh: Option<Mesh>) -> Result<usize, String> {
        let Some(mesh) = mesh else {
            // The interface is gone, and its routes with it. The marks do no harm without their routing rule.
            task::unmark_connections(&mut self.wanted);
            self.egress = None;
            self.default_address = None;
            return Ok(0);
        };
        let Mesh { ifname, gateway, nodes, by_routes, .. } = mesh;
        self.default_address = None;
        task::mark_connections(&mut self.wanted, &ifname, &nodes);
        let mut changes = 0;
        let failed = |error| format!("failed to set the return route of mesh connections: {error}");
        let before = self.mesh.as_ref().filter(|old| old.ifname == ifname && old.gateway == gateway);
        if before.is_none() {
            self.egress = None;
            task::accept_clients(&self.namespace, &ifname).map_err(failed)?;
            changes += 3;
        }
        if by_routes {
            let nobody = NodeMacs::new();
            let before = before.map_or(&nobody, |before| &before.nodes);
            let routed = task::add_return_route_per_host(&self.namespace, &ifname, before, &nodes).map_err(failed)?;
            return Ok(changes + routed);
        }
        if before.is_none() {
            task::add_return_route(&self.namespace, &ifname, gateway).map_err(failed)?;
        }
        let name = match &self.egress {
            Some(table) => table.name.clone(),
            None => fresh_name(&mut self.nft, Family::Netdev, EGRESS_PREFIX)
                .map_err(|error| skep_model::error::sentence(&error))?,
        };
        let egress = task::egress_table(&name, &ifname, gateway, &nodes);
        let apply = |nft: &mut NftSocket, old: Option<&Table>| -> Result<usize, NftError> {
            let mut changes = nft.apply(old, &egress)?;
            if old.is_none() {
                changes += remove_others(nft, Family::Netdev, EGRESS_PREFIX, &name)?;
            }
            Ok(changes)
        };
        changes += apply(&mut self.nft, self.egress.as_ref()).map_err(|error| skep_model::error::sentence(&error))?;
        self.egress = Some(egress);
        Ok(changes)
    }

    /// Forgets rules that are missing in the kernel, so that the next update adds them again.
    pub(super) fn recheck(&mut self) -> Result<(), NftError> {
        if let Some(ipv6) = &mut self.ipv6 {
            ipv6.recheck(&mut self.nft)?;
        }
        if let Some(applied) = &self.applied
            && !self.nft.has(applied)?
        {
            self.wanted.name = fresh_name(&mut self.nft, Family::Ip, &self.prefix)?;
            self.applied = None;
        }
        if let Some(egress) = &self.egress
            && !self.nft.has(egress)?
        {
            self.forget_return_route();
        }
        Ok(())
    }

    /// Forgets the return route after the interface was replaced: routes and neighbours went with the old one.
    pub(super) fn forget_return_route(&mut self) {
        (self.egress, self.mesh) = (None, None);
    }

    fn commit(&mut self) -> Result<usize, NftError> {
        let mut changes = self.nft.apply(self.applied.as_ref(), &self.wanted)?;
        if changes > 0 && self.applied.replace(self.wanted.clone()).is_none() {
            changes += remove_others(&mut self.nft, Family::Ip, &self.prefix, &self.wanted.name)?;
        }
        Ok(changes)
    }

    /// Removes all rules from the container's namespace.
    pub(super) fn clear(&mut self) -> Result<(), NftError> {
        remove_others(&mut self.nft, Family::Netdev, EGRESS_PREFIX, "")?;
        remove_others(&mut self.nft, Family::Ip6, TABLE_PREFIX, "")?;
        self.clear_balancers()
    }

    pub(super) fn clear_balancers(&mut self) -> Result<(), NftError> {
        remove_others(&mut self.nft, Family::Ip, &self.prefix, "").map(drop)
    }
}

/// MACs of all hosts on the ingress network, including this one's.
fn node_macs(ingress: &IngressPlan) -> NodeMacs {
    let mut macs = ingress.node_macs.clone();
    if let Some(address) = ingress.address {
        macs.entry(ingress.mesh_index).or_insert(mac_of(address.addr()));
    }
    macs
}
