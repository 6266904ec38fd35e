//! Tests of what `skep setup` tells the user after it has checked the hosts' web ports and DNS lookups.

use std::net::Ipv4Addr;

use serde_json::json;

use super::*;

const LAPTOP: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 7);

fn heard_from(sender: Ipv4Addr) -> Heard {
    Heard { ports: WEB_PORTS.map(|port| (sender, Port::Tcp(port))).into(), ..Heard::default() }
}

fn rule() -> Vec<Finding> {
    vec![Finding { wrong: false, says: "ufw closes them".into(), advice: "Open them.".into() }]
}

/// The conclusion for one server at Oracle, after `change` has spoiled a trial in which all was well.
fn concluded(change: impl FnOnce(&mut Trial)) -> String {
    let host = Facts { destination: "a".into(), firmware: "OracleCloud.com".into(), ..Facts::default() };
    let mut trial = Trial {
        address: Some([203, 0, 113, 1].into()),
        connected: WEB_PORTS.into(),
        heard: heard_from(LAPTOP),
        holders: Some(BTreeMap::new()),
        rules: Vec::new(),
        lookup: Some(("hub".into(), Lookup::Found)),
    };
    change(&mut trial);
    Readiness::of(&[&host], &[trial]).conclusion("x")
}

#[track_caller]
fn assert_faults(change: impl FnOnce(&mut Trial), parts: &[&str]) {
    let conclusion = concluded(change);
    let faults = Vec::from_iter(conclusion.lines().filter(|line| line.starts_with("  a: ")));
    assert!(!conclusion.contains("ready") && faults.len() == parts.len(), "{conclusion}");
    assert!(faults.iter().zip(parts).all(|(fault, part)| fault.contains(part)), "{conclusion}");
}

#[test]
fn a_swarm_that_visitors_reach_is_ready_also_on_a_private_network() {
    assert!(concluded(|_| {}).starts_with("The swarm x is ready"));
    let private = |trial: &mut Trial| (trial.address, trial.rules) = (Some([10, 0, 0, 1].into()), rule());
    assert!(concluded(private).starts_with("The swarm x is ready"));
}

#[test]
fn the_firewall_in_the_way_is_named_and_so_are_both() {
    let of_host = |trial: &mut Trial| (trial.connected, trial.rules) = ([].into(), rule());
    let of_provider = |trial: &mut Trial| (trial.connected, trial.heard) = ([].into(), Heard::default());
    assert_faults(of_host, &["ufw closes them. Open them."]);
    assert_faults(of_provider, &["port 80 and 443 of 203.0.113.1 do not reach the host"]);
    assert_faults(|trial| [of_host, of_provider].iter().for_each(|close| close(trial)), &["ufw", "Oracle Cloud's"]);
    assert_faults(|trial| trial.connected = [80].into(), &["port 443 reach the host, and get no answer"]);
}

#[test]
fn a_connection_proves_nothing_if_another_has_answered_or_only_the_owner_gets_in() {
    assert_faults(|trial| trial.heard = Heard::default(), &["do not reach the host"]);
    assert_faults(|trial| trial.holders = Some([(80, Holder::Program("nginx".into()))].into()), &["nginx has port 80"]);
    assert_faults(|trial| trial.rules = rule(), &["ufw"]);
}

#[test]
fn a_containers_own_connections_are_not_taken_for_the_laptops() {
    let change = |trial: &mut Trial| (trial.connected, trial.heard) = ([].into(), heard_from([172, 18, 0, 2].into()));
    assert_faults(change, &["Oracle Cloud's"]);
}

#[test]
fn a_name_must_be_found_by_the_daemon_and_by_a_container() {
    assert_faults(|trial| trial.lookup = Some(("hub".into(), Lookup::NoNameServer)), &["has no name server"]);
    assert_faults(|trial| trial.lookup = Some(("hub".into(), Lookup::DaemonFails)), &["does not find the name hub"]);
    assert_faults(|trial| trial.lookup = Some(("hub".into(), Lookup::ContainerFails("no".into()))), &["a container"]);
}

#[test]
fn ports_that_could_not_be_tried_are_neither_open_nor_closed() {
    assert!(concluded(|trial| trial.address = None).contains("unknown whether visitors"));
    assert!(concluded(|trial| (trial.holders, trial.connected) = (None, [].into())).contains("unknown whether"));
    assert_faults(|trial| (trial.address, trial.rules) = (None, rule()), &["ufw"]);
}

#[test]
fn the_address_of_visitors_is_tried_whichever_way_ssh_takes() {
    for (own, named, is_direct, tried) in [
        ("203.0.113.1", "203.0.113.1", true, "203.0.113.1"),
        // A provider's NAT, a private network, and IPv6.
        ("10.0.0.4", "203.0.113.1", true, "203.0.113.1"),
        ("10.0.0.4", "10.0.0.4", true, "10.0.0.4"),
        ("10.0.0.4", "2001:db8::1", true, "2001:db8::1"),
        // A VPN, a jump host, and a port that is forwarded from the laptop.
        ("100.64.0.1 203.0.113.1", "100.64.0.1", true, "203.0.113.1"),
        ("10.0.0.4 203.0.113.1", "10.0.0.4", false, "203.0.113.1"),
        ("10.0.0.4", "10.0.0.4", false, ""),
        ("10.0.2.15", "127.0.0.1", true, ""),
    ] {
        let addresses: Vec<Ipv4Addr> = own.split(' ').flat_map(str::parse).collect();
        let host = Facts { reached: Some(addresses[0].into()), addresses, ..Facts::default() };
        assert_eq!(visitors_address(&host, named.parse().ok(), is_direct), tried.parse().ok(), "{own} as {named}");
    }
}

#[test]
fn the_name_is_that_of_the_proxy_or_the_mirror_or_docker_hub() {
    let info = |json| crate::docker::parse::<Info>("/info", &json).unwrap();
    let mirror = |url: &str| info(json!({ "HttpsProxy": "", "RegistryConfig": { "Mirrors": [url] } }));
    assert_eq!(name_to_look_up(&info(json!({}))), Some(DOCKER_HUB));
    assert_eq!(
        name_to_look_up(&info(json!({ "HttpsProxy": "http://xxxxx:xxxxx@proxy.test:3128" }))),
        Some("proxy.test")
    );
    assert_eq!(name_to_look_up(&mirror("https://mirror.test/")), Some("mirror.test"));
    assert_eq!(name_to_look_up(&mirror("http://10.0.0.9:5000")), None);
    assert_eq!(name_to_look_up(&mirror("http://[fd00::9]:5000")), None);
}
