//! Tests of a host whose LAN has the same addresses as the ingress network. Both networks must stay reachable.

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use skep_model::services::service::Protocol;
use skep_model::worker::plan::{Backend, HostPlan, MeshPort};

use super::world::*;
use crate::ingress::rules::SourceMode;
use crate::ingress::{alias, leg};
use crate::link::{Namespace, Route};
use crate::overlay::Endpoint;

/// Subnet of the host's network; it contains the ingress network of [`on_overlay`].
fn lan(address: Ipv4Addr) -> Ipv4Net {
    Ipv4Net::new(address, 16).unwrap()
}

fn give(namespace: &Namespace, address: Ipv4Addr) {
    let links = namespace.links();
    links.add_address(links.index("eth0").unwrap(), lan(address)).unwrap();
}

/// Both hosts publish port 8080 of a task on the second.
fn plans(hosts: &[&Host; 2]) -> [HostPlan; 2] {
    [0, 1].map(|me| {
        let mut plan = plan(hosts, me, true);
        if me == 0 {
            overlay_of(&mut plan).remote.insert(on_overlay(21), hosts[1].underlay);
        }
        let ring = vec![Backend { address: on_overlay(21), port: 80 }].into();
        let port = MeshPort { ring, ..MeshPort::default() };
        let ports = [Protocol::Tcp, Protocol::Udp].map(|protocol| ((protocol, 8080), port.clone()));
        plan.ingress.as_mut().unwrap().ports = ports.into();
        plan
    })
}

const ON_LAN: Ipv4Addr = Ipv4Addr::new(10, 0, 9, 1);

fn check(mode: SourceMode) {
    let world = World::new();
    let hosts = [world.host(1, mode), world.host(2, mode)];
    let hosts = [&hosts[0], &hosts[1]];
    for (host, last) in hosts.iter().zip(1..) {
        // One of the host's own addresses is also the task's.
        [Ipv4Addr::new(10, 0, 9, last), on_overlay(21)][..if last == 1 { 2 } else { 1 }]
            .iter()
            .for_each(|address| give(&host.namespace, *address));
        let strict = ["all", "default", "eth0"].map(|link| format!("ipv4/conf/{link}/rp_filter"));
        host.namespace.write_sysctls(&strict.each_ref().map(|key| (key.as_str(), "1"))).unwrap();
    }
    // Neighbours that have the address of the overlay's gateway, one that nobody else has, and those of both hosts'
    // legs.
    let neighbours = [(101, 1), (102, 77), (103, 240), (104, 241)].map(|(number, last)| {
        let namespace = world.outside(number);
        give(&namespace, on_overlay(last));
        let server = Server::start(&namespace, 7000, "neighbour");
        (last, namespace, server)
    });
    let routes = |host: &Host| host.namespace.links().routes().unwrap();
    let before = hosts.map(routes);
    for (host, plan) in hosts.iter().zip(plans(&hosts)) {
        world.apply(host, &plan);
    }
    let task = world.task(hosts[1], 21);
    let _server = Server::start(&task.namespace, 80, "task");
    for (host, before) in hosts.iter().zip(before) {
        let added: Vec<Route> = routes(host).into_iter().filter(|route| !before.contains(route)).collect();
        let alias = |route: &Route| route.destination == "250.0.1.0/24".parse().unwrap();
        let way_out = |route: &Route| route.destination.addr().octets()[0] == 172;
        assert!(added.iter().all(|route| alias(route) || way_out(route)), "{added:?}");
    }
    for (last, neighbour, _) in &neighbours {
        let is_reached = ask(&hosts[0].namespace, on_overlay(*last), 7000);
        assert!(is_reached.unwrap().starts_with("neighbour "), "{last}");
        // A client with the address of the first host's leg could not be answered, so the task sees the leg instead.
        let seen = if mode == SourceMode::Masquerade || *last == 240 { 240 } else { *last };
        let expected = format!("task {}", on_overlay(seen));
        assert_eq!(ask(neighbour, ON_LAN, 8080).unwrap(), expected);
        assert_eq!(ask_udp(neighbour, ON_LAN, 8080).unwrap(), expected);
    }
    for address in [Ipv4Addr::LOCALHOST, ON_LAN, on_overlay(21)] {
        assert_eq!(ask(&hosts[0].namespace, address, 8080).unwrap(), format!("task {}", on_overlay(240)));
    }
}

#[test]
fn a_host_reaches_its_own_network_where_the_ingress_network_has_the_same_addresses() {
    check(SourceMode::Preserve);
}

#[test]
fn a_host_that_masquerades_reaches_its_own_network_too() {
    check(SourceMode::Masquerade);
}

#[test]
fn icmp_errors_of_a_task_reach_the_meshs_client() {
    let world = World::new();
    let hosts = [world.host(1, SourceMode::Preserve), world.host(2, SourceMode::Preserve)];
    let hosts = [&hosts[0], &hosts[1]];
    let outside = world.outside(9);
    for (host, plan) in hosts.iter().zip(plans(&hosts)) {
        world.apply(host, &plan);
    }
    // Nobody listens in the task, so it answers with an ICMP error that quotes the datagram.
    let _task = world.task(hosts[1], 21);
    for from in [&outside, &hosts[0].namespace] {
        let refused = ask_udp(from, hosts[0].underlay, 8080).unwrap_err();
        assert_eq!(refused.kind(), std::io::ErrorKind::ConnectionRefused);
    }
}

#[test]
fn the_mesh_interface_of_an_earlier_release_is_replaced_with_its_route() {
    let world = World::new();
    let hosts = [world.host(1, SourceMode::Preserve), world.host(2, SourceMode::Preserve)];
    let hosts = [&hosts[0], &hosts[1]];
    let outside = world.outside(9);
    let plans = plans(&hosts);
    // The overlay without the mesh, and the host connected to it as in release a661f51.
    let mut network_only = plans[0].clone();
    network_only.ingress = None;
    world.apply(hosts[0], &network_only);
    let overlay = crate::dataplane::overlay_path(&hosts[0].config.exec_root, &network());
    let underlay = crate::overlay::Underlay { vtep: plans[0].vtep, port: plans[0].vxlan_port };
    let planned = &plans[0].overlays[&network()];
    let tag = &hosts[0].config.tag;
    let (made, _) = crate::overlay::Overlay::ensure(&hosts[0].namespace, &overlay, tag, planned, underlay).unwrap();
    let name = leg::name(tag);
    let endpoint = Endpoint { key: "host", namespace: &hosts[0].namespace, ifname: &name, address: on_overlay(240) };
    made.attach(&endpoint).unwrap();
    drop(made);
    let hides = |route: &Route| route.destination.contains(&on_overlay(1));
    assert!(hosts[0].namespace.links().routes().unwrap().iter().any(hides));

    for (host, plan) in hosts.iter().zip(&plans) {
        world.apply(host, plan);
    }
    assert!(!hosts[0].namespace.links().routes().unwrap().iter().any(hides));
    let addresses = hosts[0].namespace.links().addresses().unwrap();
    let of_leg: Vec<_> = addresses.iter().filter(|(_, net)| net.addr() == alias::of(on_overlay(240))).collect();
    assert_eq!(of_leg.len(), 1);
    let task = world.task(hosts[1], 21);
    let _server = Server::start(&task.namespace, 80, "task");
    assert_eq!(ask(&outside, hosts[0].underlay, 8080).unwrap(), "task 192.168.50.9");
}
