//! Tests of published ports on every host, from outside and from the hosts themselves.

use std::collections::BTreeSet;
use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::sync::Arc;

use skep_model::services::service::Protocol;
use skep_model::worker::plan::{Backend, HostPlan, MeshPort, Ring};

use super::world::*;
use crate::conntrack::Conntrack;
use crate::ingress::rules::SourceMode;
use crate::nft::{Family, NftSocket, removal};

/// Three hosts publish port 8080. Task 21 is on the second, 31 on the third.
fn plans(hosts: &[&Host], backends: &[u8]) -> Vec<HostPlan> {
    let places = [(21, 1), (31, 2)];
    (0..hosts.len())
        .map(|me| {
            let mut plan = plan(hosts, me, true);
            for (last, place) in places {
                if place != me {
                    overlay_of(&mut plan).remote.insert(on_overlay(last), hosts[place].underlay);
                }
            }
            let backends: Vec<Backend> =
                backends.iter().map(|last| Backend { address: on_overlay(*last), port: 80 }).collect();
            let port = MeshPort { ring: backends.into(), ..MeshPort::default() };
            plan.ingress.as_mut().unwrap().ports =
                [((Protocol::Tcp, 8080), port.clone()), ((Protocol::Udp, 8080), port)].into();
            plan
        })
        .collect()
}

/// Three hosts with plans for a task on the third, which the test has to create.
fn with_a_task_on_the_third(world: &World) -> Vec<Host> {
    let hosts: Vec<Host> = (1..=3).map(|last| world.host(last, SourceMode::Preserve)).collect();
    for (host, plan) in hosts.iter().zip(plans(&hosts.iter().collect::<Vec<_>>(), &[31])) {
        world.apply(host, &plan);
    }
    hosts
}

/// Tasks must see the client address that `mode` promises.
fn check(mode: SourceMode, host: impl Fn(&World, u8) -> Host) {
    let world = World::new();
    let hosts: Vec<Host> = (1..=3).map(|last| host(&world, last)).collect();
    let hosts: Vec<&Host> = hosts.iter().collect();
    let outside = world.outside(9);
    for (host, plan) in hosts.iter().zip(plans(&hosts, &[21, 31])) {
        world.apply(host, &plan);
    }
    let tasks = [world.task(hosts[1], 21), world.task(hosts[2], 31)];
    let _servers: Vec<_> =
        tasks.iter().map(|task| Server::start(&task.namespace, 80, &task.address.to_string())).collect();
    let everybody: BTreeSet<String> = tasks.iter().map(|task| task.address.to_string()).collect();

    for (index, host) in hosts.iter().enumerate() {
        let leg = on_overlay(240 + u8::try_from(index).unwrap()).to_string();
        let client = if mode == SourceMode::Preserve { "192.168.50.9" } else { &leg };
        let mut answered = BTreeSet::new();
        for _ in 0..4 {
            for answer in [ask(&outside, host.underlay, 8080), ask_udp(&outside, host.underlay, 8080)] {
                let answer = answer.unwrap_or_else(|error| panic!("outside to {}: {error}", host.underlay));
                let (server, seen) = answer.split_once(' ').unwrap();
                assert_eq!(seen, client);
                answered.insert(server.to_owned());
            }
        }
        assert_eq!(answered, everybody);
        for address in [Ipv4Addr::LOCALHOST, host.underlay] {
            for _ in 0..2 {
                assert!(ask(&host.namespace, address, 8080).unwrap().ends_with(&leg));
                assert!(ask_udp(&host.namespace, address, 8080).unwrap().ends_with(&leg));
            }
        }
    }

    for (host, plan) in hosts.iter().zip(plans(&hosts, &[])) {
        world.apply(host, &plan);
        assert_eq!(world.apply(host, &plan).changes, 0);
        for (from, address) in
            [(&outside, host.underlay), (&host.namespace, host.underlay), (&host.namespace, Ipv4Addr::LOCALHOST)]
        {
            assert_eq!(ask(from, address, 8080).unwrap_err().kind(), ErrorKind::ConnectionRefused);
            assert_eq!(ask_udp(from, address, 8080).unwrap_err().kind(), ErrorKind::ConnectionRefused);
        }
    }
}

#[test]
fn the_mesh_keeps_the_clients_address() {
    check(SourceMode::Preserve, |world, last| world.host(last, SourceMode::Preserve));
}

#[test]
fn the_mesh_works_without_optional_kernel_features() {
    check(SourceMode::Preserve, |world, last| world.host_without(last, SourceMode::Preserve, "all"));
}

#[test]
fn the_mesh_works_without_policy_routing() {
    check(SourceMode::Masquerade, |world, last| world.host(last, SourceMode::Masquerade));
}

#[test]
fn hosts_with_and_without_the_egress_hook_serve_each_other() {
    check(SourceMode::Preserve, |world, last| {
        world.host_without(last, SourceMode::Preserve, if last == 2 { "netfilter-egress" } else { "" })
    });
}

#[test]
fn a_loopback_port_answers_on_every_hosts_loopback_and_nowhere_else() {
    let world = World::new();
    let hosts = with_a_task_on_the_third(&world);
    let task = world.task(&hosts[2], 31);
    let _server = Server::start(&task.namespace, 80, "served");
    let outside = world.outside(9);
    for loopback_only in [true, false, true] {
        for (host, mut plan) in hosts.iter().zip(plans(&hosts.iter().collect::<Vec<_>>(), &[31])) {
            plan.ingress.as_mut().unwrap().ports.values_mut().for_each(|port| port.loopback_only = loopback_only);
            world.apply(host, &plan);
        }
        for host in &hosts {
            assert!(ask(&host.namespace, Ipv4Addr::LOCALHOST, 8080).unwrap().starts_with("served"));
            assert!(ask_udp(&host.namespace, Ipv4Addr::LOCALHOST, 8080).unwrap().starts_with("served"));
        }
        let refused = loopback_only.then_some(ErrorKind::ConnectionRefused);
        for from in [&outside, &hosts[0].namespace] {
            let answers = [ask(from, hosts[0].underlay, 8080), ask_udp(from, hosts[0].underlay, 8080)];
            assert_eq!(answers.map(|answer| answer.err().map(|error| error.kind())), [refused; 2]);
        }
    }
}

#[test]
fn balancer_rules_that_a_container_deletes_are_restored() {
    let world = World::new();
    let host = world.host_without(1, SourceMode::Preserve, "nftables-owner");
    let mut plan = plan(&[&host], 0, false);
    overlay_of(&mut plan).balancers = [(on_overlay(2), vec![on_overlay(21)].into())].into();
    world.apply(&host, &plan);
    let tasks = [world.task(&host, 11), world.task(&host, 21)];
    let _server = Server::start(&tasks[1].namespace, 80, "served");
    let mut root = NftSocket::open(tasks[0].namespace.fd()).unwrap();
    for table in root.tables(Family::Ip, "skep-lb-").unwrap() {
        root.send(&removal(Family::Ip, &table)).unwrap();
    }
    assert!(ask(&tasks[0].namespace, on_overlay(2), 80).is_err());
    assert!(world.repair(&host).changes > 0);
    assert_eq!(ask(&tasks[0].namespace, on_overlay(2), 80).unwrap(), "served 10.0.1.11");
}

#[test]
fn a_port_can_hide_the_clients_address_from_its_tasks() {
    let world = World::new();
    let hosts = [world.host(1, SourceMode::Preserve), world.host(2, SourceMode::Preserve)];
    let hosts: Vec<&Host> = hosts.iter().collect();
    let outside = world.outside(9);
    let mut plans: Vec<HostPlan> = (0..2).map(|me| plan(&hosts, me, true)).collect();
    overlay_of(&mut plans[0]).remote.insert(on_overlay(21), hosts[1].underlay);
    let task = |port| Ring::from(vec![Backend { address: on_overlay(21), port }]);
    let told = |plans: &mut [HostPlan], masquerade| {
        for (host, plan) in hosts.iter().zip(plans) {
            let port = |masquerade| MeshPort { ring: task(80), masquerade, ..MeshPort::default() };
            plan.ingress.as_mut().unwrap().ports = [
                ((Protocol::Tcp, 8080), port(masquerade)),
                ((Protocol::Udp, 8080), port(masquerade)),
                ((Protocol::Tcp, 8081), port(false)),
            ]
            .into();
            world.apply(host, plan);
        }
    };
    told(&mut plans, true);
    let task = world.task(hosts[1], 21);
    let _server = Server::start(&task.namespace, 80, "task");
    for (host, leg) in hosts.iter().zip([240, 241]) {
        let leg = format!("task {}", on_overlay(leg));
        assert_eq!(ask(&outside, host.underlay, 8080).unwrap(), leg);
        assert_eq!(ask_udp(&outside, host.underlay, 8080).unwrap(), leg);
        assert_eq!(ask(&outside, host.underlay, 8081).unwrap(), "task 192.168.50.9");
    }
    told(&mut plans, false);
    assert_eq!(ask(&outside, hosts[0].underlay, 8080).unwrap(), "task 192.168.50.9");
}

#[test]
fn every_host_balances_a_client_to_the_same_task() {
    let world = World::new();
    let hosts: Vec<Host> = (1..=3).map(|last| world.host(last, SourceMode::Preserve)).collect();
    let hosts: Vec<&Host> = hosts.iter().collect();
    let slots: Vec<u8> = (0..64).map(|slot| if slot % 2 == 0 { 21 } else { 31 }).collect();
    for (host, mut plan) in hosts.iter().zip(plans(&hosts, &slots)) {
        plan.ingress.as_mut().unwrap().ports.values_mut().for_each(|port| port.ring.by_client = true);
        world.apply(host, &plan);
    }
    let tasks = [world.task(hosts[1], 21), world.task(hosts[2], 31)];
    let _servers: Vec<_> =
        tasks.iter().map(|task| Server::start(&task.namespace, 80, &task.address.to_string())).collect();
    let answered: BTreeSet<String> = (9..=20)
        .map(|last| {
            let client = world.outside(last);
            let mut answers = BTreeSet::new();
            for host in &hosts {
                for _ in 0..2 {
                    let answer = ask(&client, host.underlay, 8080).unwrap();
                    answers.insert(answer.split_once(' ').unwrap().0.to_owned());
                }
            }
            assert_eq!(answers.len(), 1, "client {last}: {answers:?}");
            answers.into_iter().next().unwrap()
        })
        .collect();
    assert_eq!(answered.len(), 2, "of twelve clients some get either");
}

#[test]
fn a_client_can_use_one_source_port_with_several_hosts() {
    let world = World::new();
    let hosts = with_a_task_on_the_third(&world);
    let (outside, task) = (world.outside(9), world.task(&hosts[2], 31));
    let server = Server::start(&task.namespace, 80, "task");
    let socket = udp_socket(&outside);
    for _ in 0..3 {
        for host in &hosts {
            assert_eq!(ask_udp_with(&socket, host.underlay, 8080).unwrap(), "task 192.168.50.9");
        }
    }
    drop(server);

    // All connections are open at the same time. The first keeps its source port; the task sees the others with another
    // one.
    let listener = task.namespace.run(|| TcpListener::bind("0.0.0.0:80")).unwrap().unwrap();
    let mut pairs = Vec::new();
    for host in &hosts {
        let client = open_from(&outside, 40_000, host.underlay, 8080);
        pairs.push((client, listener.accept().unwrap()));
    }
    let seen: Vec<SocketAddr> = pairs.iter().map(|(_, (_, peer))| *peer).collect();
    assert!(seen.iter().all(|peer| peer.ip() == Ipv4Addr::new(192, 168, 50, 9)), "{seen:?}");
    assert_eq!(seen[0].port(), 40_000);
    assert_eq!(seen.iter().collect::<BTreeSet<_>>().len(), 3, "{seen:?}");
    for (number, (client, (server, _))) in (b'0'..).zip(&mut pairs) {
        let mut byte = [0];
        client.write_all(&[number]).unwrap();
        server.read_exact(&mut byte).unwrap();
        server.write_all(&byte).unwrap();
        client.read_exact(&mut byte).unwrap();
        assert_eq!(byte, [number]);
    }
}

#[test]
fn datagrams_of_a_client_follow_the_backends() {
    let world = World::new();
    let hosts: Vec<Host> = (1..=3).map(|last| world.host(last, SourceMode::Preserve)).collect();
    let hosts: Vec<&Host> = hosts.iter().collect();
    let outside = world.outside(9);
    let tell = |backends: &[u8]| {
        for (host, plan) in hosts.iter().zip(plans(&hosts, backends)) {
            world.apply(host, &plan);
        }
    };
    tell(&[21]);
    let tasks = [world.task(hosts[1], 21), world.task(hosts[2], 31)];
    let _servers: Vec<_> =
        tasks.iter().map(|task| Server::start(&task.namespace, 80, &task.address.to_string())).collect();
    let socket = udp_socket(&outside);
    for (backends, answers) in [([21], 21), ([31], 31), ([21], 21)] {
        tell(&backends);
        let expected = format!("{} 192.168.50.9", on_overlay(answers));
        assert_eq!(ask_udp_with(&socket, hosts[0].underlay, 8080).unwrap(), expected);
    }
}

#[test]
fn a_task_cannot_reach_the_hosts_loopback_through_the_leg() {
    let world = World::new();
    let host = world.host(1, SourceMode::Preserve);
    let plan = plan(&[&host], 0, true);
    world.apply(&host, &plan);
    let task = world.task(&host, 21);
    let _secret = Server::start(&host.namespace, 7000, "secret");
    assert!(ask(&host.namespace, Ipv4Addr::LOCALHOST, 7000).is_ok());
    let socket = udp_socket(&task.namespace);
    socket.set_read_timeout(Some(std::time::Duration::from_millis(200))).unwrap();
    assert!(ask_udp_with(&socket, on_overlay(240), 7000).is_err());
}

#[test]
fn published_ports_are_reserved_and_a_taken_one_is_reported() {
    let world = World::new();
    let host = world.host(1, SourceMode::Preserve);
    let port_taken =
        |port: u16| host.namespace.run(|| std::net::TcpListener::bind(("0.0.0.0", port)).is_err()).unwrap();
    let other = host.namespace.run(|| std::net::TcpListener::bind("0.0.0.0:8081").unwrap()).unwrap();
    let mut plan = plan(&[&host], 0, true);
    plan.ingress.as_mut().unwrap().ports = [8080, 8081].map(|port| ((Protocol::Tcp, port), MeshPort::default())).into();
    let report = world.block_on(host.dataplane.apply(&Arc::new(plan.clone())));
    assert_eq!(report.failures.len(), 1);
    assert!(report.failures[0].starts_with("published port 8081/tcp could not be reserved"), "{:?}", report.failures);
    assert!(port_taken(8080));
    drop(other);
    assert_eq!(world.apply(&host, &plan).changes, 1);
    assert!(port_taken(8081));
    plan.ingress.as_mut().unwrap().ports.clear();
    world.apply(&host, &plan);
    assert!(!port_taken(8080));
}

#[test]
fn a_new_daemon_adopts_the_mesh_or_removes_it() {
    let world = World::new();
    let host = world.host(1, SourceMode::Preserve);
    let outside = world.outside(9);
    let mut plan = plan(&[&host], 0, true);
    let backend = Backend { address: on_overlay(21), port: 80 };
    let port = MeshPort { ring: vec![backend].into(), ..MeshPort::default() };
    plan.ingress.as_mut().unwrap().ports = [((Protocol::Tcp, 8080), port)].into();
    world.apply(&host, &plan);
    let task = world.task(&host, 21);
    let _server = Server::start(&task.namespace, 80, "task");
    let mut stream = open(&outside, host.underlay, 8080).unwrap();
    assert_eq!(read_line(&mut stream).unwrap(), "task 192.168.50.9");

    let host = host.restarted();
    world.apply(&host, &plan);
    world.connect(&host, &task);
    assert_eq!(world.apply(&host, &plan).changes, 0);
    std::io::Write::write(&mut stream, b"x").unwrap();
    stream.set_read_timeout(Some(std::time::Duration::from_millis(100))).unwrap();
    assert_eq!(std::io::Read::read(&mut stream, &mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
    assert_eq!(ask(&outside, host.underlay, 8080).unwrap(), "task 192.168.50.9");

    let host = host.restarted();
    world.apply(&host, &HostPlan::default());
    assert!(host.namespace.links().find("ing-ab12").unwrap().is_none());
    assert_eq!(ask(&outside, host.underlay, 8080).unwrap_err().kind(), ErrorKind::ConnectionRefused);
}

#[test]
fn no_packet_leaves_with_an_alias_as_source_after_its_connection_was_forgotten() {
    use rustix::net::{AddressFamily, RecvFlags, SocketType, ipproto, recv, socket};
    let world = World::new();
    let hosts = with_a_task_on_the_third(&world);
    let (outside, task) = (world.outside(9), world.task(&hosts[2], 31));
    outside.write_sysctls(&[("ipv4/conf/all/rp_filter", "0"), ("ipv4/conf/eth0/rp_filter", "0")]).unwrap();
    let capture = outside.run(|| socket(AddressFamily::INET, SocketType::RAW, Some(ipproto::TCP))).unwrap().unwrap();
    let listener = task.namespace.run(|| TcpListener::bind("0.0.0.0:80")).unwrap().unwrap();
    let _client = open(&outside, hosts[2].underlay, 8080).unwrap();
    let accepted = listener.accept().unwrap();
    let alias = crate::ingress::alias::of(task.address);
    let conntrack = Conntrack::open(hosts[2].namespace.fd()).unwrap();
    assert_eq!(conntrack.forget(&[alias].into(), |_| true).unwrap(), 1);
    drop(accepted);
    // The answer to this connection takes the same path as the FIN, after it.
    open(&outside, hosts[2].underlay, 8080).unwrap();
    let mut sources = BTreeSet::new();
    let mut header = [0; 20];
    while recv(&capture, &mut header[..], RecvFlags::DONTWAIT).is_ok() {
        sources.insert(Ipv4Addr::new(header[12], header[13], header[14], header[15]));
    }
    assert_eq!(sources, [hosts[2].underlay].into());
}

#[test]
fn vxlan_frames_are_not_tracked_as_connections() {
    let world = World::new();
    let hosts = with_a_task_on_the_third(&world);
    let (outside, task) = (world.outside(9), world.task(&hosts[2], 31));
    let _server = Server::start(&task.namespace, 80, "31");
    ask(&outside, hosts[0].underlay, 8080).unwrap();
    let tracked = |host: usize| {
        let conntrack = Conntrack::open(hosts[host].namespace.fd()).unwrap();
        let between = [hosts[0].underlay, hosts[2].underlay].into();
        conntrack.forget(&between, |connection| connection.protocol == 17).unwrap()
    };
    assert_eq!([0, 2].map(tracked), [0, 0]);
    // Other datagrams are tracked.
    udp_socket(&hosts[0].namespace).send_to(b"tracked", (hosts[2].underlay, 4790)).unwrap();
    assert_eq!([0, 2].map(tracked), [1, 1]);
}

#[test]
fn a_udp_client_follows_its_port_from_a_task_to_an_outside_machine_and_back() {
    let world = World::new();
    let hosts = Vec::from_iter((1..=3).map(|last| world.host(last, SourceMode::Preserve)));
    let plans = plans(&Vec::from_iter(&hosts), &[31]);
    world.apply(&hosts[2], &plans[2]);
    // Without a port, the relay does not start yet.
    let mut without_ports = plans[0].clone();
    without_ports.ingress.as_mut().unwrap().ports.clear();
    world.apply(&hosts[0], &without_ports);
    let (task, machine, client) = (world.task(&hosts[2], 31), world.outside(8), world.outside(9));
    let _servers = [Server::start(&task.namespace, 80, "task"), Server::start(&machine, 80, "machine")];
    let to_task = plans[0].clone();
    let mut to_machine = to_task.clone();
    let outside = vec![Backend { address: Ipv4Addr::new(192, 168, 50, 8), port: 80 }];
    to_machine
        .ingress
        .as_mut()
        .unwrap()
        .ports
        .insert((Protocol::Udp, 8080), MeshPort { outside, ..MeshPort::default() });
    let socket = udp_socket(&client);
    for (plan, answer) in [(&to_task, "task 192.168.50.9"), (&to_machine, "machine 192.168.50.1")].repeat(2) {
        // The relay's threads inherit the namespace of the thread that starts them.
        let dataplane = &hosts[0].dataplane;
        let report = hosts[0].namespace.run(|| {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build().unwrap();
            runtime.block_on(dataplane.apply(&Arc::new(plan.clone())))
        });
        assert_eq!(report.unwrap().failures, Vec::<String>::new());
        assert_eq!(ask_udp_with(&socket, hosts[0].underlay, 8080).unwrap(), answer);
    }
}
