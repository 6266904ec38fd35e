//! Translates the Compose key `ports`. If the Compose file limits a port to certain addresses, the port is open only on
//! those. Admission control decides whether one without an address is open or private.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use skep_compose::Node;
use skep_model::networking::network::HOST;
use skep_model::services::service::{EndpointSpec, PortConfig, Protocol, PublishMode, ResolutionMode};

use crate::input::{Input, Result, Service};
use crate::values::{given, int, scalar, string};

const ENDPOINT_MODES: [(&str, ResolutionMode); 2] =
    [("vip", ResolutionMode::Vip), ("dnsrr", ResolutionMode::DnsRoundRobin)];

pub(crate) fn publish(input: &Input<'_>, services: &mut [Service<'_>]) -> Result<()> {
    let all = services.iter().flat_map(|service| service.node.list("ports"));
    let mut taken: BTreeSet<u16> = all.filter_map(|port| string(port, "published").parse().ok()).collect();
    let mut on_mesh: BTreeMap<(u16, Protocol), &str> = BTreeMap::new();
    for service in services {
        let (node, spec) = (service.node, &mut service.requested.spec);
        let mode = input
            .choice(node.get("deploy").unwrap_or(node), "endpoint_mode", &ENDPOINT_MODES)?
            .unwrap_or(ResolutionMode::Vip);
        let has_no_network = spec.task.container.extras.as_ref().is_some_and(|extras| extras.no_network);
        let has_own_network = !has_no_network && spec.networks().iter().all(|network| network.target != HOST);
        let mut ports = Vec::new();
        match given(node, "ports") {
            Some(list) if has_own_network => {
                for item in list.items() {
                    ports.push((port(input, item, &mut taken)?, item));
                }
            }
            Some(list) => {
                input.warn(list, format!("the ports of {} have no effect with its network_mode", service.key))
            }
            None => {}
        }
        for (port, _) in &mut ports {
            if port.host_ip.take_if(|address| address.is_unspecified()).is_some() {
                service.requested.open_ports.insert(port.target_port);
            }
        }
        let ports = merge(ports);
        for (port, item) in
            ports.iter().filter(|(port, _)| port.mode == PublishMode::Ingress && port.published_port != 0)
        {
            if let Some(other) = on_mesh.insert((port.published_port, port.protocol), service.key) {
                return Err(input.refuse(item, format!("{other} publishes this port already: choose another one")));
            }
        }
        spec.endpoint = Some(EndpointSpec { mode, ports: ports.into_iter().map(|(port, _)| port).collect() });
    }
    Ok(())
}

fn port(input: &Input<'_>, item: &Node, taken: &mut BTreeSet<u16>) -> Result<PortConfig> {
    const MODES: [(&str, PublishMode); 2] = [("ingress", PublishMode::Ingress), ("host", PublishMode::Host)];
    const PROTOCOLS: [(&str, Protocol); 3] = [("tcp", Protocol::Tcp), ("udp", Protocol::Udp), ("sctp", Protocol::Sctp)];
    let host_ip = given(item, "host_ip").map(|value| {
        let address = scalar(value).trim_matches(['[', ']']).parse::<IpAddr>();
        address.map_err(|_| input.refuse(value, format!("{} is not an IP address", value.shown())))
    });
    let host_ip = host_ip.transpose()?.map(|address| address.to_canonical());
    let is_on_one_node = host_ip.is_some_and(|address| !address.is_loopback() && !address.is_unspecified());
    let is_host_mode = input.choice(item, "mode", &MODES)? == Some(PublishMode::Host) || is_on_one_node;
    let target = u16::try_from(int(item, "target")).ok().filter(|target| *target != 0);
    Ok(PortConfig {
        name: string(item, "name"),
        protocol: input.choice(item, "protocol", &PROTOCOLS)?.unwrap_or(Protocol::Tcp),
        target_port: target.ok_or_else(|| input.refuse(item, "the container's port must be from 1 to 65535"))?,
        published_port: given(item, "published").map_or(Ok(0), |value| published(input, value, taken))?,
        mode: if is_host_mode { PublishMode::Host } else { PublishMode::Ingress },
        host_ip,
    })
}

/// Returns the first port of a range that the stack does not publish otherwise.
fn published(input: &Input<'_>, value: &Node, taken: &mut BTreeSet<u16>) -> Result<u16> {
    let text = scalar(value);
    let number =
        |text: &str| text.parse::<u16>().map_err(|_| input.refuse(value, "a published port is from 1 to 65535"));
    let Some((first, last)) = text.split_once('-') else { return number(&text) };
    let free = (number(first)?..=number(last)?).find(|port| taken.insert(*port));
    free.ok_or_else(|| input.refuse(value, "the stack publishes every port of this range already: widen it"))
}

/// Joins the entries that publish one port at several addresses, and sorts the ports as the stock CLI does.
fn merge(mut ports: Vec<(PortConfig, &Node)>) -> Vec<(PortConfig, &Node)> {
    let place = |port: &PortConfig| (port.published_port, port.protocol);
    let with_address =
        ports.iter().map(|(port, _)| port).filter(|port| port.host_ip.is_some() && !port.is_on_loopback());
    let on_one_node: BTreeSet<_> = with_address.map(place).collect();
    for (port, _) in ports.iter_mut().filter(|(port, _)| port.published_port != 0 && on_one_node.contains(&place(port)))
    {
        port.mode = PublishMode::Host;
    }
    // An entry without an address comes first, and covers the others.
    ports.sort_by_key(|(port, _)| (port.published_port, port.target_port, port.protocol, port.host_ip));
    ports.dedup_by(|(port, _), (kept, _)| {
        let is_same = place(port) == place(kept) && port.target_port == kept.target_port && port.mode == kept.mode;
        // The mesh serves every loopback address for one.
        is_same && (kept.host_ip.is_none() || kept.host_ip == port.host_ip || kept.mode == PublishMode::Ingress)
    });
    ports
}
