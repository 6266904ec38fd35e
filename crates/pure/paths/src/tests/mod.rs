//! Tests of how hosts choose their paths to each other, in a simulated internet with NAT.

mod internet;

use std::net::SocketAddrV4;
use std::time::Duration;

use skep_model::networking::anywhere::PathKind;

use self::internet::Place::{self, Home, Manager, NoUdp, Public, Random};
use self::internet::{Internet, PORT, number};
use crate::Message;
use crate::peer::MAX_LEARNED;

const EVERY_PLACE: [Place; 7] = [Manager, Public, Home, Home, Random, Random, NoUdp];

fn settled(places: &[Place]) -> Internet {
    let mut internet = Internet::new(places, 1);
    internet.run(70);
    internet
}

#[track_caller]
fn assert_best_paths(internet: &Internet, seed: u64) {
    for (from, to) in internet.pairs() {
        let places = (internet.hosts[from].place, internet.hosts[to].place);
        let best = match places {
            (NoUdp, Manager) | (Manager, NoUdp) => PathKind::Tls,
            (NoUdp, _) | (_, NoUdp) | (Random, Home | Random) | (Home, Random) => PathKind::Relayed,
            _ => PathKind::Direct,
        };
        assert_eq!(internet.path(from, to).kind, best, "seed {seed}: {from} to {to}, {places:?}");
    }
}

fn changes(internet: &Internet) -> u64 {
    internet.pairs().into_iter().map(|(from, to)| internet.path(from, to).changes).sum()
}

#[test]
fn every_pair_has_its_best_path_within_three_seconds() {
    let mut internet = Internet::new(&EVERY_PLACE, 1);
    internet.run(3);
    assert_eq!(internet.cut_off(), []);
    assert_best_paths(&internet, 1);
    assert_eq!(internet.path(4, 5).to_string(), "relayed by n0, 80.0 ms");
    assert_eq!(internet.path(2, 3).to_string(), "direct to 192.0.2.4:10003, 40.0 ms");
}

#[test]
fn hosts_behind_one_router_use_their_private_network() {
    let mut internet = Internet::new(&[Manager, Home, Home], 1);
    internet.hosts[2].public = internet.hosts[1].public;
    internet.run(3);
    assert_eq!([internet.path(1, 2).kind, internet.path(2, 1).kind], [PathKind::Private; 2]);
}

#[test]
fn idle_paths_stay_open_with_few_packets() {
    let mut internet = settled(&EVERY_PLACE);
    let changes_before = changes(&internet);
    internet.is_busy = false;
    internet.packets = 0;
    internet.run(600);
    assert_eq!(changes(&internet), changes_before);
    let per_pair_and_second = internet.packets as f64 / 600.0 / internet.pairs().len() as f64;
    assert!(per_pair_and_second < 1.0, "{per_pair_and_second}");
}

#[test]
fn a_slow_link_that_loses_packets_keeps_its_paths() {
    let mut internet = Internet::new(&[Manager, Home, Home, Random], 1);
    internet.delay = Duration::from_millis(200);
    internet.loss_percent = 5;
    internet.run(30);
    let changes_before = changes(&internet);
    internet.run(600);
    assert_eq!(changes(&internet), changes_before);
}

#[test]
fn packets_shrink_on_a_narrow_path_and_grow_again() {
    let mut internet = settled(&[Manager, Home]);
    for (mtu, packet_bytes) in [(1492, 1280), (1500, 1500)] {
        internet.mtu = mtu;
        internet.run(10);
        assert_eq!((internet.path(1, 0).packet_bytes, internet.cut_off()), (packet_bytes, vec![]));
    }
}

#[test]
fn direct_paths_need_no_manager() {
    let mut internet = settled(&[Manager, Home, Home]);
    internet.hosts[0].is_up = false;
    internet.run(300);
    assert_eq!((internet.path(1, 0).kind, internet.cut_off()), (PathKind::None, vec![]));
}

#[test]
fn traffic_goes_on_within_ten_seconds_of_any_fault_and_finds_the_best_path_again() {
    const ROUTERS: [Place; 3] = [Home, Random, NoUdp];
    for seed in 0..12 {
        let mut internet = Internet::new(&[Manager, Manager, Public, Home, Home, Random], seed);
        internet.delay = Duration::from_millis(10 + internet.draw(90));
        internet.run(5);
        for _ in 0..6 {
            let worker = 3 + internet.draw(3) as usize;
            let fault = internet.draw(4);
            match fault {
                0 => internet.readdress(worker),
                1 => {
                    internet.hosts[worker].place = ROUTERS[internet.draw(3) as usize];
                    internet.readdress(worker);
                }
                2 => internet.hosts[worker % 2].is_up = false,
                _ => {
                    let host = internet.draw(6) as usize;
                    internet.restart(host);
                }
            }
            internet.is_busy = true;
            internet.run(10);
            assert_eq!(internet.cut_off(), [], "seed {seed}, fault {fault}, worker {worker}");
            internet.hosts.iter_mut().for_each(|host| host.is_up = true);
            internet.is_busy = internet.draw(2) == 0;
            let calm = 70 + internet.draw(30);
            internet.run(calm);
            assert_best_paths(&internet, seed);
        }
    }
}

#[test]
fn only_a_manager_relays_and_only_between_members() {
    let mut internet = settled(&[Manager, Public, Public, Public]);
    let member = SocketAddrV4::new(internet.hosts[1].public, PORT);
    let mut relays = |host: usize, from, source, to| {
        internet.hosts[host].paths.relay(number(from), source, number(to), 100).is_some()
    };
    assert!(relays(0, 1, member, 2));
    assert!(!relays(3, 1, member, 2), "a worker");
    assert!(!relays(0, 1, "198.51.100.1:4790".parse().unwrap(), 2), "a stranger's address");
    assert!(!relays(0, 3, member, 2), "another member's number");
    assert!(!relays(0, 1, member, 9), "an unknown receiver");
    let mut plan = internet.plan(0);
    plan.peers.retain(|_, host| host.number != number(1));
    internet.hosts[0].paths.follow(&plan, internet.now);
    assert_eq!(internet.hosts[0].paths.relay(number(1), member, number(2), 100), None, "a removed node");
}

#[test]
fn recorded_messages_move_no_path_and_fill_no_memory() {
    let mut internet = settled(&[Manager, Home]);
    let before = internet.path(0, 1);
    for port in 1..1000 {
        let source = SocketAddrV4::new([198, 51, 100, 1].into(), port);
        let public = vec!["224.0.0.1:80".parse().unwrap()];
        let ping = Message::Ping { number: 7, relay: None, invites: true, public };
        for message in [ping, Message::Pong { number: 7, seen: None }] {
            internet.hosts[0].paths.receive(number(1), source, message, internet.now);
        }
    }
    internet.run(5);
    let after = internet.path(0, 1);
    assert_eq!((after.via, after.changes), (before.via, before.changes));
    assert!(after.silent.len() <= before.silent.len() + MAX_LEARNED);
    assert!(!after.silent.contains(&"224.0.0.1:80".to_owned()));
}

#[test]
fn a_padded_message_is_read_and_a_cut_one_is_not() {
    let public = vec!["192.0.2.1:7".parse().unwrap(); 2];
    let ping = Message::Ping { number: 7, relay: Some(number(300)), invites: true, public };
    let mut bytes = ping.to_bytes();
    assert!((0..bytes.len()).all(|length| Message::read(&bytes[..length]).is_none()));
    bytes.resize(1400, 0);
    assert_eq!(Message::read(&bytes), Some(ping));
    assert_eq!(Message::read(&[0xff; 2000]), None, "too many addresses");
}
