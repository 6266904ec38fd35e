//! Tests that containers on two hosts reach each other over an overlay, both directly and through a service's virtual
//! address.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read};
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt;

use skep_model::worker::plan::Guard;

use super::world::*;
use crate::dataplane::abandoned::GRACE;
use crate::dataplane::overlay_path;
use crate::ingress::rules::SourceMode;

/// Tasks 11 and 13 are on the first host, 12 on the second; VIP 2 has the given backends.
fn plans(a: &Host, b: &Host, backends: &[u8]) -> [skep_model::worker::plan::HostPlan; 2] {
    let mut plans = [plan(&[a, b], 0, false), plan(&[a, b], 1, false)];
    overlay_of(&mut plans[0]).remote = [(on_overlay(12), b.underlay)].into();
    overlay_of(&mut plans[1]).remote = [11, 13].map(|last| (on_overlay(last), a.underlay)).into();
    for plan in &mut plans {
        let backends: Vec<_> = backends.iter().map(|last| on_overlay(*last)).collect();
        overlay_of(plan).balancers = [(on_overlay(2), backends.into())].into();
    }
    plans
}

#[test]
fn containers_reach_each_other_and_services_across_hosts() {
    let world = World::new();
    let (a, b) = (world.host(1, SourceMode::Preserve), world.host(2, SourceMode::Preserve));
    let [plan_a, plan_b] = plans(&a, &b, &[11, 12, 13]);
    assert!(world.apply(&a, &plan_a).changes > 0);
    world.apply(&b, &plan_b);
    let tasks = [world.task(&a, 11), world.task(&b, 12), world.task(&a, 13)];
    let _servers: Vec<_> =
        tasks.iter().map(|task| Server::start(&task.namespace, 80, &task.address.to_string())).collect();
    for from in &tasks {
        for to in &tasks {
            let expected = format!("{} {}", to.address, from.address);
            assert_eq!(ask(&from.namespace, to.address, 80).unwrap(), expected);
        }
    }

    // Each new connection goes to the next task, which sees its client's address, even its own.
    for client in &tasks {
        let mut count = BTreeMap::new();
        for _ in 0..9 {
            let answer = ask(&client.namespace, on_overlay(2), 80).unwrap();
            let (server, seen) = answer.split_once(' ').unwrap();
            assert_eq!(seen, client.address.to_string());
            *count.entry(server.to_owned()).or_insert(0) += 1;
        }
        assert_eq!(count.into_values().collect::<Vec<_>>(), [3, 3, 3]);
        assert!(ask_udp(&client.namespace, on_overlay(2), 80).unwrap().ends_with(&client.address.to_string()));
    }

    // Balanced by client, each client keeps its task.
    let [mut plan_a, _] = plans(&a, &b, &[11, 12, 13]);
    overlay_of(&mut plan_a).balancers.values_mut().for_each(|ring| ring.by_client = true);
    world.apply(&a, &plan_a);
    let answers: std::collections::BTreeSet<_> =
        (0..6).map(|_| ask(&tasks[0].namespace, on_overlay(2), 80).unwrap()).collect();
    assert_eq!(answers.len(), 1, "{answers:?}");

    // A connection to a VIP without a backend is refused at once.
    let [plan_a, plan_b] = plans(&a, &b, &[]);
    world.apply(&a, &plan_a);
    world.apply(&b, &plan_b);
    for client in &tasks {
        assert_eq!(ask(&client.namespace, on_overlay(2), 80).unwrap_err().kind(), ErrorKind::ConnectionRefused);
        // A datagram that is refused on its way out fails in `send` itself.
        assert_eq!(ask_udp(&client.namespace, on_overlay(2), 80).unwrap_err().kind(), ErrorKind::PermissionDenied);
    }
}

#[test]
fn only_allowed_clients_connect_and_either_end_refuses_others() {
    let world = World::new();
    let (a, b) = (world.host(1, SourceMode::Preserve), world.host(2, SourceMode::Preserve));
    // 12 accepts connections only from 11; 13 is on the same host as 11.
    let guard = |clients: &[u8]| Guard {
        tasks: [on_overlay(12)].into(),
        clients: clients.iter().map(|last| on_overlay(*last)).collect(),
        outside: false,
    };
    let tell = |at_clients: &[Guard], at_task: &[Guard]| {
        let [mut plan_a, mut plan_b] = plans(&a, &b, &[12]);
        overlay_of(&mut plan_a).guards = at_clients.to_vec();
        overlay_of(&mut plan_b).guards = at_task.to_vec();
        world.apply(&a, &plan_a);
        world.apply(&b, &plan_b);
        assert_eq!(world.apply(&a, &plan_a).changes, 0);
    };
    tell(&[guard(&[11])], &[guard(&[11])]);
    let [friend, stranger] = [11, 13].map(|last| world.task(&a, last));
    let task = world.task(&b, 12);
    let _servers: Vec<_> =
        [&friend, &stranger, &task].map(|task| Server::start(&task.namespace, 80, &task.address.to_string())).into();
    let refused = |from: &Task| {
        for address in [on_overlay(12), on_overlay(2)] {
            assert_eq!(
                ask(&from.namespace, address, 80).unwrap_err().kind(),
                ErrorKind::ConnectionRefused,
                "{address}"
            );
            assert!(ask_udp(&from.namespace, address, 80).is_err(), "{address}");
        }
    };
    let admitted = |from: &Task| {
        for address in [on_overlay(12), on_overlay(2)] {
            assert!(ask(&from.namespace, address, 80).is_ok() && ask_udp(&from.namespace, address, 80).is_ok());
        }
    };
    admitted(&friend);
    refused(&stranger);
    assert!(ask(&task.namespace, task.address, 80).is_ok(), "itself");
    assert!(ask(&task.namespace, stranger.address, 80).is_ok(), "who may not be asked may ask");

    // Each end refuses by itself.
    tell(&[guard(&[11])], &[]);
    refused(&stranger);
    tell(&[], &[guard(&[11])]);
    refused(&stranger);
    admitted(&friend);

    // A newly allowed client can connect; one that is no longer allowed loses its open connections.
    tell(&[guard(&[13])], &[guard(&[13])]);
    admitted(&stranger);
    refused(&friend);
    let mut stream = open(&stranger.namespace, task.address, 80).unwrap();
    read_line(&mut stream).unwrap();
    tell(&[guard(&[])], &[guard(&[])]);
    refused(&stranger);
    std::io::Write::write_all(&mut stream, b"x").unwrap();
    assert_eq!(stream.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
    tell(&[], &[]);
    admitted(&friend);
}

#[test]
fn connections_to_a_removed_backend_are_reset() {
    let world = World::new();
    let (a, b) = (world.host(1, SourceMode::Preserve), world.host(2, SourceMode::Preserve));
    let [plan_a, plan_b] = plans(&a, &b, &[12]);
    world.apply(&a, &plan_a);
    world.apply(&b, &plan_b);
    let tasks = [world.task(&a, 11), world.task(&b, 12), world.task(&a, 13)];
    let _servers = [Server::start(&tasks[1].namespace, 80, "second"), Server::start(&tasks[2].namespace, 80, "third")];
    let client = &tasks[0].namespace;
    let mut stream = open(client, on_overlay(2), 80).unwrap();
    assert!(read_line(&mut stream).unwrap().starts_with("second"));
    let socket = udp_socket(client);
    assert!(ask_udp_with(&socket, on_overlay(2), 80).unwrap().starts_with("second"));

    // Draining: the backend is off the balancer but exists. The connection stays; the next datagram goes elsewhere.
    let [plan_a, _] = plans(&a, &b, &[13]);
    world.apply(&a, &plan_a);
    assert!(ask_udp_with(&socket, on_overlay(2), 80).unwrap().starts_with("third"));
    let probe = std::io::Write::write(&mut stream, b"x");
    assert!(probe.is_ok());
    stream.set_read_timeout(Some(std::time::Duration::from_millis(100))).unwrap();
    assert_eq!(stream.read(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);

    // Gone: the client learns it without sending anything.
    let [mut plan_a, _] = plans(&a, &b, &[13]);
    overlay_of(&mut plan_a).remote.clear();
    world.apply(&a, &plan_a);
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    assert_eq!(stream.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionAborted);
}

#[test]
fn connections_to_an_abandoned_task_are_cut_unless_its_host_returns_in_time() {
    let world = World::new();
    let (a, b) = (world.host(1, SourceMode::Preserve), world.host(2, SourceMode::Preserve));
    let [mut plan_a, plan_b] = plans(&a, &b, &[12]);
    world.apply(&a, &plan_a);
    world.apply(&b, &plan_b);
    let [client, dead, late] = [world.task(&a, 11), world.task(&b, 12), world.task(&a, 13)];
    let _servers = [&dead, &late].map(|task| Server::start(&task.namespace, 80, "task"));
    let connect = |address: IpAddr| {
        let mut stream = open(&client.namespace, address, 80).unwrap();
        read_line(&mut stream).unwrap();
        stream
    };
    let vip = on_overlay(2);
    let to_dead = [vip.into(), vip.to_ipv6_mapped().into(), dead.address.into()].map(connect);
    let mut to_late = connect(late.address.into());

    for abandoned in [[dead.address, late.address].into(), [dead.address].into()] {
        overlay_of(&mut plan_a).abandoned = abandoned;
        world.apply(&a, &plan_a);
    }
    for mut stream in to_dead {
        stream.set_read_timeout(Some(GRACE * 6)).unwrap();
        assert_eq!(stream.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionAborted);
    }
    // This waits for the end of the cut.
    world.apply(&a, &plan_a);
    to_late.set_nonblocking(true).unwrap();
    assert_eq!(to_late.read(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
}

#[test]
fn direct_connections_of_containers_and_of_the_proxy_end_with_a_removed_node() {
    let world = World::new();
    let (a, b) = (world.host(1, SourceMode::Preserve), world.host(2, SourceMode::Preserve));
    let [mut plan_a, plan_b] = plans(&a, &b, &[12]);
    overlay_of(&mut plan_a).proxy = vec![on_overlay(13)];
    world.apply(&a, &plan_a);
    world.apply(&b, &plan_b);
    let [client, dead] = [world.task(&a, 11), world.task(&b, 12)];
    let _server = Server::start(&dead.namespace, 80, "task");
    let proxy = crate::link::Namespace::open(&overlay_path(&a.config.exec_root, &network())).unwrap();
    let mut streams = [&client.namespace, &proxy].map(|from| open(from, dead.address, 80).unwrap());
    streams.iter_mut().for_each(|stream| _ = read_line(stream).unwrap());

    let mut alone = plan(&[&a], 0, false);
    overlay_of(&mut alone).proxy = vec![on_overlay(13)];
    world.apply(&a, &alone);
    for mut stream in streams {
        assert_eq!(stream.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionAborted);
    }
}

#[test]
fn a_task_that_moves_to_another_host_is_found_there() {
    let world = World::new();
    let (a, b) = (world.host(1, SourceMode::Preserve), world.host(2, SourceMode::Preserve));
    let [plan_a, plan_b] = plans(&a, &b, &[12]);
    world.apply(&a, &plan_a);
    world.apply(&b, &plan_b);
    let client = world.task(&a, 11);
    let there = world.task(&b, 12);
    {
        let _server = Server::start(&there.namespace, 80, "there");
        assert!(ask(&client.namespace, on_overlay(12), 80).unwrap().starts_with("there"));
    }
    world.block_on(b.dataplane.forget(&there.id));
    let mut moved = plan_a;
    overlay_of(&mut moved).remote.clear();
    world.apply(&a, &moved);
    let here = world.task(&a, 12);
    let _server = Server::start(&here.namespace, 80, "here");
    assert!(ask(&client.namespace, on_overlay(12), 80).unwrap().starts_with("here"));
}

#[test]
fn applying_again_does_nothing_and_a_new_daemon_adopts_without_breaking_traffic() {
    let world = World::new();
    let (a, b) = (world.host(1, SourceMode::Preserve), world.host(2, SourceMode::Preserve));
    let [plan_a, plan_b] = plans(&a, &b, &[12]);
    world.apply(&a, &plan_a);
    world.apply(&b, &plan_b);
    let (client, task) = (world.task(&a, 11), world.task(&b, 12));
    let _server = Server::start(&task.namespace, 80, "task");
    assert_eq!(world.apply(&a, &plan_a).changes, 0);
    let mut stream = open(&client.namespace, on_overlay(2), 80).unwrap();
    read_line(&mut stream).unwrap();

    let stale = a.config.exec_root.join("netns/ov-stale");
    drop(crate::link::Namespace::create(&stale).unwrap());
    let file = overlay_path(&a.config.exec_root, &network());
    let inode = std::fs::metadata(&file).unwrap().ino();
    let restarted = a.restarted();
    // Only the stale namespace is removed.
    assert_eq!(world.apply(&restarted, &plan_a).changes, ADOPTED + 1);
    world.connect(&restarted, &client);
    assert_eq!(world.apply(&restarted, &plan_a).changes, 0);
    assert_eq!(std::fs::metadata(&file).unwrap().ino(), inode);
    assert!(!stale.exists());
    std::io::Write::write(&mut stream, b"x").unwrap();
    stream.set_read_timeout(Some(std::time::Duration::from_millis(100))).unwrap();
    assert_eq!(stream.read(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
    assert_eq!(ask(&client.namespace, on_overlay(2), 80).unwrap(), "task 10.0.1.11");

    world.block_on(restarted.dataplane.disconnect(&client.id, &network())).unwrap();
    assert!(client.namespace.links().find("eth0").unwrap().is_none());
    world.apply(&restarted, &skep_model::worker::plan::HostPlan::default());
    assert!(!file.exists());
    assert!(world.path().exists());
}

#[test]
fn the_error_names_the_vxlan_link_of_another_daemon_that_is_in_the_way() {
    let world = World::new();
    let host = world.host(1, SourceMode::Preserve);
    let mut plan = plan(&[&host], 0, false);
    let vni = overlay_of(&mut plan).vni;
    let other =
        crate::link::Vxlan { name: "other", vni, port: 4789, local: None, mtu: 1450, proxy: true, namespace: None };
    host.namespace.links().add_vxlan(&other).unwrap();
    let report = world.block_on(host.dataplane.apply(&std::sync::Arc::new(plan.clone())));
    let expected = format!("another VXLAN link has the id {vni} on UDP port 4789");
    assert!(format!("{report:?}").contains(&expected), "{report:?}");
    host.namespace.links().delete("other").unwrap();
    world.apply(&host, &plan);
}
