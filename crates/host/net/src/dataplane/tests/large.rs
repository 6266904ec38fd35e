//! Tests of load balancing on networks with many services, where shared nftables maps replace the chain of each
//! service.

use std::collections::BTreeSet;
use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, Ipv4Addr, TcpListener};
use std::sync::Arc;
use std::time::{Duration, Instant};

use skep_model::networking::network::DualStack;
use skep_model::services::service::Protocol;
use skep_model::worker::plan::{Backend, HostPlan, Ring, ServicePort};

use super::hammer::hammer;
use super::world::*;
use crate::ingress::rules::SourceMode;

const VIP: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 2);
/// A Service whose port 8080 leads to port 80.
const SERVICE: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 3);

fn dual_stack() -> DualStack {
    DualStack { subnet: "10.0.0.0/16".parse().unwrap(), subnet6: "fd00:a::/64".parse().unwrap() }
}

fn service_port(protocol: Protocol) -> ServicePort {
    ServicePort { address: SERVICE, protocol, port: 8080 }
}

/// [`VIP`] and [`SERVICE`] have these backends, beside `others` services with two.
fn plan_with(host: &Host, others: u32, backends: &[u8]) -> HostPlan {
    let mut plan = plan(&[host], 0, false);
    let overlay = overlay_of(&mut plan);
    overlay.dual_stack = Some(dual_stack());
    overlay.zone.cluster = Some(Arc::default());
    let vips = (0..others).map(|number| Ipv4Addr::from_bits(Ipv4Addr::new(10, 0, 8, 0).to_bits() + number));
    overlay.balancers = vips.map(|vip| (vip, vec![on_overlay(98), on_overlay(99)].into())).collect();
    let addresses = Vec::from_iter(backends.iter().copied().map(on_overlay));
    let pods = Vec::from_iter(addresses.iter().map(|address| Backend { address: *address, port: 80 }));
    for protocol in [Protocol::Tcp, Protocol::Udp] {
        overlay.pods.ports.insert(service_port(protocol), pods.clone().into());
    }
    overlay.balancers.extend([(VIP, addresses.into()), (SERVICE, Ring::default())]);
    plan
}

/// Starts the tasks 11 and 12, which answer with their numbers by both IP versions.
fn serve(world: &World, host: &Host) -> [Server; 2] {
    [11, 12].map(|last| Server::start6(&world.task(host, last).namespace, 80, &last.to_string()))
}

fn destinations() -> [(IpAddr, u16); 3] {
    [(VIP.into(), 80), (dual_stack().ipv6(VIP).into(), 80), (SERVICE.into(), 8080)]
}

fn answers(client: &Task, (address, port): (IpAddr, u16)) -> Vec<u8> {
    (0..40).map(|_| ask(&client.namespace, address, port).unwrap()[..2].parse().unwrap()).collect()
}

fn ruleset(task: &Task) -> String {
    let list = || std::process::Command::new("nft").args(["list", "ruleset"]).output();
    let listed = task.namespace.run(list).unwrap().expect("nft is installed");
    assert!(listed.status.success(), "{listed:?}");
    String::from_utf8_lossy(&listed.stdout).into_owned()
}

/// A host whose two servers have their maps, and whose next containers start without.
fn among_a_thousand_services(world: &World) -> (Host, HostPlan, [Server; 2]) {
    let host = world.host(1, SourceMode::Preserve);
    world.apply(&host, &plan_with(&host, 0, &[]));
    let servers = serve(world, &host);
    let plan = plan_with(&host, 1000, &[11, 12]);
    world.apply(&host, &plan);
    (host, plan, servers)
}

#[test]
fn a_container_starts_without_large_maps_and_gets_them_even_if_it_is_silent() {
    let world = World::new();
    let (a, _, _servers) = among_a_thousand_services(&world);
    let client = world.task(&a, 20);
    let backend = on_overlay(99).to_string();
    let busy = a.dataplane.state.lock().unwrap();
    assert!(!ruleset(&client).contains(&backend));
    drop(busy);
    let deadline = Instant::now() + Duration::from_mins(1);
    while a.dataplane.state.lock().unwrap().containers[&client.id].hold.is_some() {
        assert!(Instant::now() < deadline, "the maps were not written");
        std::thread::sleep(Duration::from_millis(20));
    }
    let rules = ruleset(&client);
    assert!(rules.contains(&backend) && !rules.contains("-hold"));
}

#[test]
fn the_first_packets_wait_for_the_maps_and_none_is_lost() {
    const BURST: usize = 20;
    let world = World::new();
    let (a, _, _servers) = among_a_thousand_services(&world);
    for (last, (address, port)) in (20..).zip(destinations()) {
        ask(&world.task(&a, last + 10).namespace, address, port).unwrap();
        let client = world.task(&a, last).namespace;
        let socket = if address.is_ipv6() { udp_socket6(&client) } else { udp_socket(&client) };
        socket.connect((address, port)).unwrap();
        let busy = a.dataplane.state.lock().unwrap();
        (0..BURST).for_each(|_| _ = socket.send(b"?").unwrap());
        drop(busy);
        let mut backends = [[0; 2]; BURST];
        for backend in &mut backends {
            socket.recv(backend).unwrap();
        }
        assert_eq!(BTreeSet::from(backends).len(), 1, "{address}");
    }
}

#[test]
fn deferred_maps_are_written_by_a_daemon_that_stops_or_else_by_the_next() {
    let world = World::new();
    let (a, plan, _servers) = among_a_thousand_services(&world);
    let early = world.task(&a, 20);
    let _server = Server::start(&early.namespace, 80, "early");
    let a = a.restarted();
    let socket = udp_socket(&early.namespace);
    // It is lost, and must not leave a tracked connection that leads nowhere.
    let _ = socket.send_to(b"?", (VIP, 80));
    world.apply(&a, &plan);
    ask(&world.task(&a, 21).namespace, early.address, 80).unwrap();
    world.connect(&a, &early);
    assert!(!ruleset(&early).contains("-hold"));
    ask_udp_with(&socket, VIP, 80).unwrap();

    let last = world.task(&a, 22);
    world.block_on(a.dataplane.close());
    let _a = a.restarted();
    ask(&last.namespace, VIP, 80).unwrap();
}

#[test]
fn a_container_has_as_many_rules_with_a_thousand_services_as_with_a_hundred() {
    let world = World::new();
    let a = world.host(1, SourceMode::Preserve);
    let rules = [(11, 100), (12, 1000)].map(|(last, others)| {
        let mut plan = plan_with(&a, others, &[11]);
        overlay_of(&mut plan).balancers.values_mut().last().unwrap().by_client = true;
        world.apply(&a, &plan);
        let task = world.task(&a, last);
        world.block_on(a.dataplane.close());
        ruleset(&task).matches("dnat ").count()
    });
    assert!(rules[0] > 0);
    assert_eq!(rules[0], rules[1]);
}

#[test]
fn a_large_network_balances_without_a_daemon_and_takes_turns_once_a_service_is_used() {
    for without in ["", "all"] {
        let world = World::new();
        let a = world.host_without(1, SourceMode::Preserve, without);
        let plan = plan_with(&a, 70, &[11, 12]);
        world.apply(&a, &plan);
        let _servers = serve(&world, &a);
        let [client, other] = [20, 21].map(|last| world.task(&a, last));
        let reaches_both = |client| {
            for to in destinations() {
                assert_eq!(BTreeSet::from_iter(answers(client, to)), [11, 12].into(), "{to:?}");
            }
        };
        let takes_turns = |client| {
            for to in destinations() {
                assert!(answers(client, to).windows(2).all(|pair| pair[0] != pair[1]), "{to:?}");
            }
        };
        reaches_both(&client);
        assert_eq!(world.repair(&a), crate::dataplane::ApplyReport::default());
        takes_turns(&client);
        assert_eq!(world.apply(&a, &plan).changes, 0);

        let a = a.restarted();
        reaches_both(&other);
        world.apply(&a, &plan);
        world.connect(&a, &other);
        takes_turns(&other);
        world.block_on(a.dataplane.disconnect(&other.id, &network())).unwrap();
    }
}

#[test]
fn a_client_with_affinity_keeps_its_backend_when_it_gets_a_chain() {
    let world = World::new();
    let a = world.host(1, SourceMode::Preserve);
    let mut plan = plan_with(&a, 70, &[11, 12, 12, 11, 12]);
    overlay_of(&mut plan).balancers.values_mut().for_each(|ring| ring.by_client = true);
    overlay_of(&mut plan).pods.ports.values_mut().for_each(|ring| ring.by_client = true);
    world.apply(&a, &plan);
    let _servers = serve(&world, &a);
    for client in (20..24).map(|last| world.task(&a, last)) {
        let backends = || destinations().map(|to| BTreeSet::from_iter(answers(&client, to)));
        let before = backends();
        assert!(before.iter().all(|backends| backends.len() == 1), "{before:?}");
        world.repair(&a);
        assert_eq!(backends(), before);
    }
}

#[test]
fn on_a_large_network_datagrams_leave_a_removed_backend_and_an_empty_service_refuses() {
    let world = World::new();
    let a = world.host(1, SourceMode::Preserve);
    world.apply(&a, &plan_with(&a, 70, &[]));
    let _servers = serve(&world, &a);
    for (last, (address, port)) in (20..).zip(destinations()) {
        let client = world.task(&a, last).namespace;
        let socket = if address.is_ipv6() { udp_socket6(&client) } else { udp_socket(&client) };
        for backend in [11, 12] {
            world.apply(&a, &plan_with(&a, 70, &[backend]));
            assert_eq!(ask_udp_with(&socket, address, port).unwrap()[..2], backend.to_string(), "{address}");
        }
        assert_eq!(ask(&client, SERVICE, 80).unwrap_err().kind(), ErrorKind::ConnectionRefused);
        world.apply(&a, &plan_with(&a, 70, &[]));
        assert_eq!(ask(&client, address, port).unwrap_err().kind(), ErrorKind::ConnectionRefused);
    }
}

#[test]
fn no_connection_fails_while_the_maps_of_a_large_network_change() {
    let world = World::new();
    let a = world.host(1, SourceMode::Preserve);
    let layouts: [&[u8]; 5] = [&[11, 12], &[12, 11], &[12], &[11], &[11, 12, 11]];
    world.apply(&a, &plan_with(&a, 0, layouts[0]));
    let _servers = serve(&world, &a);
    // Under the first client the network becomes large and fills a map. Under the second that map is replaced.
    for (last, others, to) in [(20, 127, (VIP, 80)), (21, 130, (VIP, 80)), (22, 0, (SERVICE, 8080))] {
        let plans = layouts.map(|backends| Arc::new(plan_with(&a, others, backends)));
        hammer(&world.task(&a, last).namespace, to, |round| {
            assert_eq!(world.block_on(a.dataplane.apply(&plans[round % plans.len()])).failures, [""; 0]);
        });
    }
}

#[test]
fn a_backend_on_the_hosts_network_finishes_its_connections_unless_it_is_a_lost_manager() {
    let world = World::new();
    let a = world.host(1, SourceMode::Preserve);
    let listener = a.namespace.run(|| TcpListener::bind((a.underlay, 80))).unwrap().unwrap();
    for (last, api) in [(20, None), (21, Some(SERVICE))] {
        let mut plan = plan_with(&a, 0, &[]);
        let pods = &mut overlay_of(&mut plan).pods;
        pods.api = api;
        pods.ports.insert(service_port(Protocol::Tcp), vec![Backend { address: a.underlay, port: 80 }].into());
        world.apply(&a, &plan);
        let mut client = open(&world.task(&a, last).namespace, SERVICE, 8080).unwrap();
        let (mut server, _) = listener.accept().unwrap();
        world.apply(&a, &plan_with(&a, 0, &[]));
        server.write_all(b"x").unwrap();
        let finished = client.write_all(b"x").and_then(|()| client.read_exact(&mut [0]));
        assert_eq!(finished.is_ok(), api.is_none(), "{finished:?}");
    }
}
