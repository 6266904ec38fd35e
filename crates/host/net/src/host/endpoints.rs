//! Connects a container's network namespace (its sandbox) to networks, and chooses its default route.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use ipnet::Ipv4Net;
use skep_model::kubernetes::services::pod_gateway;
use skep_model::networking::network::{GWBRIDGE_NETWORK_NAME, mac_of};
use skep_model::services::service::Protocol;
use skep_model::worker::sandbox::{EndpointInfo, EndpointRequest, PublishRequest, SandboxRequest};
use skep_model::{EndpointId, NetworkId};
use skep_os::blocking;

use crate::bridge::{INTERFACE_PREFIX, Stored, driver, macvlan, plugin};
use crate::conntrack::Conntrack;
use crate::dataplane::{Attachment, LinkRole};
use crate::error::{Context, NetError, Result};
use crate::host::{Host, OverlayInfo};
use crate::link::{Namespace, Route};
use crate::publish::Target;
use crate::sandbox::{Endpoint, EndpointKind, Record};

/// Time to wait for the plan with a task's network. The task may be started a moment before the plan arrives.
const PLAN_TIMEOUT: Duration = Duration::from_secs(10);

/// Network that an endpoint request names.
pub(super) enum FoundNetwork {
    Local(Box<Stored>),
    Overlay(NetworkId, OverlayInfo),
}

impl Host {
    /// Finds the network of an endpoint. If the request has an address, waits for a plan with such an overlay.
    pub(super) async fn locate(&self, sandbox: &SandboxRequest, request: &EndpointRequest) -> Result<FoundNetwork> {
        let found = self.state().networks.find(&request.network).cloned();
        let missing = match found {
            Ok(stored) => return Ok(FoundNetwork::Local(Box::new(stored))),
            Err(error) => error,
        };
        let expects = |info: &OverlayInfo, address: Ipv4Addr| {
            let names = info.names.get(&address).filter(|_| sandbox.is_task);
            info.local.contains(&address) && names.is_none_or(|names| names.contains(&sandbox.container_name))
        };
        let in_plan = |overlays: &BTreeMap<NetworkId, OverlayInfo>| {
            overlays
                .iter()
                .filter(|(_, info)| request.address.is_none_or(|address| expects(info, address)))
                .find(|(id, info)| id.as_str() == request.network || info.name == request.network)
                .map(|(id, info)| (id.clone(), info.clone()))
        };
        let present = in_plan(&self.overlays.borrow());
        if let Some((id, info)) = present {
            return Ok(FoundNetwork::Overlay(id, info));
        }
        if request.address.is_none() {
            return Err(missing);
        }
        let mut overlays = self.overlays.subscribe();
        let waited =
            tokio::time::timeout(PLAN_TIMEOUT, overlays.wait_for(|overlays| in_plan(overlays).is_some())).await;
        let found = waited.ok().and_then(std::result::Result::ok).and_then(|overlays| in_plan(&overlays));
        found.map(|(id, info)| FoundNetwork::Overlay(id, info)).ok_or(missing)
    }

    /// Connects the sandbox to one network. The record gets the endpoint before anything else, so that a failure can be
    /// undone.
    pub(super) async fn attach(
        self: &Arc<Self>,
        record: &mut Record,
        namespace: &Namespace,
        request: &EndpointRequest,
    ) -> Result<()> {
        if let Ok(Some(name)) = request.interface_name()
            && record.endpoints.iter().any(|endpoint| endpoint.name == name)
        {
            return Err(NetError::Invalid(format!("the container already has an interface {name}")));
        }
        // Keeps the network from being removed as unused before it has the endpoint.
        let is_way_out = record.request.is_task && request.network == GWBRIDGE_NETWORK_NAME;
        let lock = if is_way_out || request.made_from.is_some() { Some(self.network_lock.lock().await) } else { None };
        self.ensure_of_swarm(request).await?;
        if is_way_out {
            let host = Arc::clone(self);
            blocking(move || host.ensure_gwbridge()).await?;
        }
        match self.locate(&record.request, request).await? {
            FoundNetwork::Local(stored) => {
                let endpoint = self.reserve(record, &stored, request, false)?;
                drop(lock);
                if stored.is_of_plugin() {
                    self.attach_plugin(record, request, endpoint).await?;
                } else {
                    self.attach_bridge(record, namespace, *stored, endpoint).await?;
                }
            }
            FoundNetwork::Overlay(id, info) => self.attach_overlay(record, namespace, request, id, &info).await?,
        }
        if request.driver_options.is_empty() && request.link_local.is_empty() {
            return Ok(());
        }
        let name = record.endpoints.last().map(|endpoint| endpoint.name.clone()).unwrap_or_default();
        let (inside, request) = (namespace.clone(), request.clone());
        blocking(move || driver::customize(&inside, &name, &request).context(|| format!("configure interface {name}")))
            .await
    }

    /// `endpoint` is the record's last one.
    async fn attach_plugin(
        self: &Arc<Self>,
        record: &mut Record,
        request: &EndpointRequest,
        endpoint: Endpoint,
    ) -> Result<()> {
        let host = Arc::clone(self);
        let request = request.clone();
        let path = self.netns_path(record.container());
        let mut info = endpoint.info.clone();
        let info = blocking(move || {
            plugin::connect(&host.namespace, &path, &endpoint.port(), &request, &mut info).map(|()| info)
        })
        .await?;
        self.refresh_zone(&info.network_id);
        if let Some(last) = record.endpoints.last_mut() {
            last.kind = EndpointKind::Macvlan {
                internal: !last.is_way_out() || info.gateway.is_none() && info.gateway6.is_none(),
            };
            last.info = info;
        }
        Ok(())
    }

    /// Connects a container that has no other way out to `docker_gwbridge`.
    pub(super) async fn attach_way_out(self: &Arc<Self>, record: &mut Record, namespace: &Namespace) -> Result<()> {
        let lock = self.network_lock.lock().await;
        let host = Arc::clone(self);
        let stored = blocking(move || host.ensure_gwbridge()).await?;
        drop(lock);
        let request = EndpointRequest { network: stored.network.id.to_string(), ..EndpointRequest::default() };
        let endpoint = self.reserve(record, &stored, &request, true)?;
        self.attach_bridge(record, namespace, stored, endpoint).await
    }

    /// Reserves an address for the container on a network of this host, and a name for its interface.
    fn reserve(
        &self,
        record: &mut Record,
        stored: &Stored,
        request: &EndpointRequest,
        way_out: bool,
    ) -> Result<Endpoint> {
        if stored.network.spec.config_only {
            let text = "cannot create endpoint on configuration-only network";
            return Err(NetError::Forbidden(text.to_owned()));
        }
        if !stored.is_bridge() && !stored.has_parent() && !stored.is_of_plugin() {
            let text = format!("container cannot be connected to {} network with other networks", stored.name());
            return Err(NetError::Invalid(text));
        }
        if (request.address.is_some() || request.address6.is_some()) && stored.is_default_bridge() {
            let text = "user specified IP address is supported on user defined networks only";
            return Err(NetError::Invalid(text.to_owned()));
        }
        if request.mac.is_some() && stored.network.spec.driver == "ipvlan" {
            return Err(NetError::Invalid("ipvlan interfaces do not support custom mac address assignment".to_owned()));
        }
        let endpoint_id = EndpointId::from_bits([rand::random(), rand::random()]);
        let host_end = format!("v{}{}", self.config.tag, &endpoint_id.as_str()[..8]);
        // Network policies see only IPv4, and an admin may have given `docker_gwbridge` IPv6.
        let has_pods = |id: &NetworkId| self.overlays.borrow().get(id).is_some_and(|overlay| overlay.has_pods);
        let is_ipv4_only = way_out && record.endpoints.iter().any(|endpoint| has_pods(&endpoint.info.network_id));
        let mut state = self.state();
        // Checked again under the lock: the network may have been removed, or its last address taken.
        let network = &state.networks.find(stored.network.id.as_str())?.network;
        let id = network.id.clone();
        if network.endpoints.contains_key(record.container()) {
            let (container, network) = (record.request.container_name.clone(), network.spec.name.clone());
            return Err(NetError::AlreadyConnected { container, network });
        }
        let wants_ipv4 = !stored.network.spec.without_ipv4 || request.address.is_some();
        let address = wants_ipv4.then(|| state.networks.assign(&id, request.address)).transpose()?;
        let address6 = if is_ipv4_only { None } else { state.networks.assign6(&id, request.address6)? };
        let leads_out = !stored.network.spec.internal && !stored.has_no_gateway();
        let named = !stored.is_default_bridge() && !way_out;
        let info = EndpointInfo {
            network_id: id,
            network_name: stored.name().to_owned(),
            driver: stored.network.spec.driver.clone(),
            endpoint_id,
            address,
            gateway: stored.network.gateway.filter(|_| leads_out),
            address6,
            gateway6: stored.network.gateway6.filter(|_| leads_out).map(|gateway| gateway.addr()),
            mac: request.mac.unwrap_or_else(|| driver::mac_for(address)),
            aliases: request.aliases.clone(),
            dns_names: if named {
                record.request.dns_names(request)
            } else {
                vec![record.request.container_name.clone()]
            },
        };
        state.networks.connect(record.container(), info.clone());
        drop(state);
        let internal = stored.network.spec.internal;
        let kind = match way_out {
            true => EndpointKind::WayOut { host_end },
            false if !stored.is_bridge() => EndpointKind::Macvlan { internal },
            false => EndpointKind::Bridge { host_end, internal },
        };
        let endpoint = Endpoint {
            info,
            name: record.next_interface_name(stored.interface_prefix(), request),
            kind,
            gateway_priority: request.gateway_priority,
        };
        record.endpoints.push(endpoint.clone());
        Ok(endpoint)
    }

    async fn attach_bridge(
        self: &Arc<Self>,
        record: &Record,
        namespace: &Namespace,
        stored: Stored,
        endpoint: Endpoint,
    ) -> Result<()> {
        let host = Arc::clone(self);
        let inside = namespace.clone();
        let name = record.request.container_name.clone();
        blocking(move || {
            let connect = if stored.has_parent() { macvlan::connect } else { driver::connect };
            connect(&host.namespace, &stored, &inside, &endpoint.port())
                .context(|| format!("connect container {name} to network {}", stored.name()))?;
            host.refresh_zone(&stored.network.id);
            Ok(())
        })
        .await
    }

    async fn attach_overlay(
        &self,
        record: &mut Record,
        namespace: &Namespace,
        request: &EndpointRequest,
        id: NetworkId,
        info: &OverlayInfo,
    ) -> Result<()> {
        let Some(address) = request.address else {
            return Err(NetError::Invalid(format!("no address was given for the container on network {}", info.name)));
        };
        if request.mac.is_some_and(|mac| mac != mac_of(address)) {
            let text = format!(
                "a MAC address of a container's own on overlay network {} is not implemented yet: there it follows from the \
                 IPv4 address",
                info.name
            );
            return Err(NetError::NotImplemented(text));
        }
        if record.endpoints.iter().any(|endpoint| endpoint.info.network_id == id) {
            let container = record.request.container_name.clone();
            let network = info.name.clone();
            return Err(NetError::AlreadyConnected { container, network });
        }
        let gateway = self.state().pod_subnet().filter(|_| record.request.is_pod && info.has_pods).map(pod_gateway);
        let endpoint = EndpointInfo {
            network_id: id.clone(),
            network_name: info.name.clone(),
            driver: "overlay".to_owned(),
            endpoint_id: EndpointId::from_bits([rand::random(), rand::random()]),
            address: Some(Ipv4Net::new_assert(address, 32)),
            gateway,
            address6: None,
            gateway6: None,
            mac: mac_of(address),
            aliases: request.aliases.clone(),
            dns_names: record.request.dns_names(request),
        };
        let name = record.next_interface_name(INTERFACE_PREFIX, request);
        let kind = EndpointKind::Overlay { internal: info.internal };
        record.endpoints.push(Endpoint {
            info: endpoint,
            name: name.clone(),
            kind,
            gateway_priority: request.gateway_priority,
        });
        let attached = self
            .dataplane
            .connect(&Attachment {
                container_id: record.container().clone(),
                network_id: id.clone(),
                namespace: namespace.clone(),
                address,
                ifname: name,
                role: gateway.map_or(LinkRole::Plain, LinkRole::WayOut),
            })
            .await?;
        if let Some(endpoint) = record.endpoints.iter_mut().find(|endpoint| endpoint.info.network_id == id) {
            endpoint.info.address = Some(attached.address);
            endpoint.info.address6 = attached.address6;
            endpoint.info.mac = attached.mac;
        }
        // A leader of an earlier release ignores the request for an IPv6 address.
        match request.address6 {
            Some(asked) if attached.address6.is_none_or(|six| six.addr() != asked) => Err(NetError::Invalid(format!(
                "IPv6 address {asked} on network {} does not belong to the address that the swarm assigned, {address}",
                info.name
            ))),
            _ => Ok(()),
        }
    }

    /// Removes an endpoint from the kernel and from its network.
    pub(super) async fn detach(self: &Arc<Self>, record: &mut Record, network: &NetworkId) -> Result<()> {
        let Some(place) = record.endpoints.iter().position(|endpoint| endpoint.info.network_id == *network) else {
            return Ok(());
        };
        let endpoint = record.endpoints.remove(place);
        let container = record.container().clone();
        if endpoint.is_overlay() {
            return Ok(self.dataplane.disconnect(&container, network).await?);
        }
        let host = Arc::clone(self);
        blocking(move || {
            let result = match endpoint.host_end() {
                Some(host_end) => driver::disconnect(&host.namespace, host_end),
                None => Namespace::open(&host.netns_path(&container))
                    .and_then(|inside| inside.links().delete(&endpoint.name).map(drop)),
            }
            .context(|| format!("disconnect container {container} from {}", endpoint.info.network_name));
            plugin::disconnect(&endpoint.info);
            host.state().networks.disconnect(&container, &endpoint.info.network_id);
            host.refresh_zone(&endpoint.info.network_id);
            result
        })
        .await
    }

    /// Makes the default routes and the published ports use the right endpoint.
    pub(super) async fn route(self: &Arc<Self>, record: &mut Record, namespace: &Namespace) -> Result<()> {
        if record.needs_way_out() {
            self.attach_way_out(record, namespace).await?;
        }
        self.route6(record, namespace).await?;
        let wanted = record.choose_gateway().cloned();
        let network = wanted.as_ref().map(|endpoint| endpoint.info.network_id.clone());
        if network == record.gateway {
            return Ok(());
        }
        record.gateway = network;
        let gateway = wanted.as_ref().filter(|e| e.info.address.is_some()).map(|e| (e.name.clone(), e.info.gateway));
        let inside = namespace.clone();
        blocking(move || match gateway {
            Some((name, via)) => driver::set_default_route(&inside, &name, via),
            None => {
                let route = Route { destination: Ipv4Net::default(), gateway: None, link: None, table: None };
                inside.links().delete_route(&route)
            }
        })
        .await
        .context(|| format!("set the default route of container {}", record.request.container_name))?;
        self.dataplane.routed(record.container()).await;
        self.publish(record, wanted.as_ref())
    }

    async fn route6(self: &Arc<Self>, record: &mut Record, namespace: &Namespace) -> Result<()> {
        let wanted = record.choose_gateway6().map(|endpoint| (endpoint.info.clone(), endpoint.name.clone()));
        let network = wanted.as_ref().map(|(info, _)| info.network_id.clone());
        if network == record.gateway6 {
            return Ok(());
        }
        record.gateway6 = network;
        let inside = namespace.clone();
        blocking(move || {
            let via = wanted.as_ref().map(|(info, name)| (name.as_str(), info.gateway6));
            driver::set_default_route6(&inside, via)
        })
        .await
        .context(|| format!("set the IPv6 default route of container {}", record.request.container_name))
    }

    /// Publishes the container's ports at `endpoint` instead of the earlier one. Random ports keep their numbers.
    fn publish(&self, record: &mut Record, endpoint: Option<&Endpoint>) -> Result<()> {
        if record.request.publish.is_empty() {
            return Ok(());
        }
        let requests: Vec<PublishRequest> = if record.published.is_empty() {
            record.request.publish.clone()
        } else {
            record.published.iter().map(as_request).collect()
        };
        let mut state = self.state();
        state.ports.release(record.container());
        if let Some(endpoint) = endpoint.filter(|endpoint| endpoint.takes_ports()) {
            let options = if endpoint.is_overlay() {
                state.networks.named(GWBRIDGE_NETWORK_NAME)
            } else {
                state.networks.get(&endpoint.info.network_id)
            };
            let binding = options.map_or(Ipv4Addr::UNSPECIFIED, Stored::host_binding);
            let target = Target {
                container: record.container(),
                name: &record.request.container_name,
                endpoint_id: &endpoint.info.endpoint_id,
                address: endpoint.info.ipv4(),
                address6: endpoint.info.address6.map(|address| address.addr()),
                binding,
            };
            let published = state.ports.publish(&target, &requests)?;
            record.published = published;
        }
        state.sync_firewall(&self.config.tag)?;
        drop(state);
        if record.published.iter().any(|port| port.protocol == Protocol::Udp) {
            self.forget_refused();
        }
        Ok(())
    }

    /// Forgets tracked UDP connections to this host. The kernel remembers a client that kept sending while the port was
    /// not published as one of the host itself, and would never send it to the container.
    pub(super) fn forget_refused(&self) {
        let udp = Protocol::Udp.number();
        let forgotten = self.namespace.links().addresses().and_then(|addresses| {
            let own = addresses.into_iter().map(|(_, address)| address.addr()).collect();
            Conntrack::open(self.namespace.fd())?.forget(&own, |c| c.protocol == udp)
        });
        if let Err(error) = forgotten {
            tracing::warn!(%error, "could not delete tracked UDP connections to this host");
        }
    }

    /// Publishes the ports of an adopted sandbox again.
    pub(super) fn republish(&self, record: &mut Record) -> Result<()> {
        let endpoint = record.choose_gateway().cloned();
        self.publish(record, endpoint.as_ref())
    }

    /// Addresses that `host-gateway` stands for.
    pub(crate) fn host_gateways(&self) -> Vec<IpAddr> {
        if !self.config.host_gateways.is_empty() {
            return self.config.host_gateways.clone();
        }
        let state = self.state();
        let network = state.networks.named(crate::bridge::DEFAULT_NETWORK).map(|stored| &stored.network);
        network.and_then(|network| network.gateway).into_iter().map(IpAddr::V4).collect()
    }
}

fn as_request(port: &skep_model::worker::sandbox::PublishedPort) -> PublishRequest {
    PublishRequest {
        container_port: port.container_port,
        protocol: port.protocol,
        host_ip: Some(port.host_ip),
        host_ports: (port.host_port, port.host_port),
    }
}
