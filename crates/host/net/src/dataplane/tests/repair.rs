//! Tests that skep restores its network configuration after another program has changed it, and that this repair
//! changes nothing else.

use skep_model::services::service::Protocol;
use skep_model::worker::plan::{Backend, HostPlan, MeshPort};

use super::world::*;
use crate::dataplane::overlay_path;
use crate::ingress::rules::SourceMode;
use crate::link::{Entry, Links, Namespace};
use crate::nft::{Family, NftSocket, removal};

fn overlay(host: &Host) -> Namespace {
    Namespace::open(&overlay_path(&host.config.exec_root, &network())).unwrap()
}

fn delete(links: &Links, prefix: &str) {
    let found = links.list_prefix(prefix).unwrap();
    assert!(!found.is_empty(), "there is no {prefix}");
    for link in found {
        links.delete(&link.name).unwrap();
    }
}

fn flush(namespace: &Namespace, family: Family, prefix: &str) {
    let mut nft = NftSocket::open(namespace.fd()).unwrap();
    let tables = nft.tables(family, prefix).unwrap();
    assert!(!tables.is_empty());
    for table in tables {
        nft.send(&removal(family, &table)).unwrap();
    }
}

fn forget(host: &Host, wanted: fn(&Entry) -> bool) {
    let overlay = overlay(host);
    let link = overlay.links().list_prefix("vx-").unwrap()[0].index;
    let entries: Vec<Entry> = overlay.links().entries(link).unwrap().into_iter().filter(wanted).collect();
    assert!(!entries.is_empty());
    for answer in overlay.links().delete_entries(&entries).unwrap() {
        answer.unwrap();
    }
}

/// Task 11 is on the first host, 21 on the second. VIP 2 and port 8080 of both hosts lead to 21.
fn plans(hosts: &[&Host; 2]) -> [HostPlan; 2] {
    [(0, 21), (1, 11)].map(|(me, other)| {
        let mut plan = plan(hosts, me, true);
        overlay_of(&mut plan).remote.insert(on_overlay(other), hosts[1 - me].underlay);
        overlay_of(&mut plan).balancers = [(on_overlay(2), vec![on_overlay(21)].into())].into();
        let ring = vec![Backend { address: on_overlay(21), port: 80 }].into();
        let port = MeshPort { ring, ..MeshPort::default() };
        plan.ingress.as_mut().unwrap().ports = [((Protocol::Tcp, 8080), port)].into();
        plan
    })
}

#[test]
fn changes_by_other_programs_are_undone() {
    let world = World::new();
    let (a, b) = (world.host(1, SourceMode::Preserve), world.host(2, SourceMode::Preserve));
    let outside = world.outside(9);
    for (host, plan) in [&a, &b].iter().zip(plans(&[&a, &b])) {
        world.apply(host, &plan);
    }
    let tasks = [world.task(&a, 11), world.task(&b, 21)];
    let _server = Server::start(&tasks[1].namespace, 80, "served");
    let works = |what: &str| {
        let within = ask(&tasks[0].namespace, on_overlay(2), 80).unwrap_or_else(|error| panic!("{what}: {error}"));
        assert_eq!(within, "served 10.0.1.11", "{what}");
        for host in [&a, &b] {
            let without = ask(&outside, host.underlay, 8080).unwrap_or_else(|error| panic!("{what}: {error}"));
            assert_eq!(without, "served 192.168.50.9", "{what}");
        }
    };
    let settled = |what: &str| {
        for host in [&a, &b] {
            let report = world.repair(host);
            assert_eq!((report.changes, report.failures), (0, Vec::new()), "{what}");
        }
    };
    works("as it was made");
    settled("as it was made");

    type Deed = fn(&Host);
    let deeds: [(&str, Deed); 10] = [
        ("the host's rules are flushed", |host| flush(&host.namespace, Family::Ip, "skep-mesh-")),
        ("those against strangers are flushed", |host| flush(&host.namespace, Family::Ip, "skep-members-")),
        ("the aliases are flushed on the host's side", |host| flush(&host.namespace, Family::Netdev, "skep-leg-")),
        ("the aliases are flushed on the other side", |host| flush(&overlay(host), Family::Netdev, "skep-leg-")),
        ("the VXLAN link is deleted", |host| delete(overlay(host).links(), "vx-")),
        ("where MACs are is forgotten", |host| forget(host, |entry| matches!(entry, Entry::Forward { .. }))),
        ("whose addresses are which is forgotten", |host| {
            forget(host, |entry| matches!(entry, Entry::Neighbour { .. }));
        }),
        ("the host's leg is deleted", |host| delete(host.namespace.links(), "ing-")),
        ("all ports of the bridge are deleted", |host| delete(overlay(host).links(), "ep-")),
        ("the bridge is deleted", |host| delete(overlay(host).links(), "br0")),
    ];
    for (what, deed) in deeds {
        for host in [&a, &b] {
            deed(host);
            let report = world.repair(host);
            assert_eq!(report.failures, Vec::<String>::new(), "{what}");
            assert!(report.changes > 0, "{what}");
        }
        works(what);
        settled(what);
    }
}
