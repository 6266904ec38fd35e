//! Tests of the network diagnosis: which findings follow from the hosts' probe results.

use skep_model::networking::anywhere::{PathKind, PeerPath};
use skep_model::networking::doctor::{Diagnosis, Feature, Finding, ProbeReport};
use skep_model::services::service::{EndpointSpec, PortConfig};

use super::{ProbedHost, diagnose, requests};
use crate::anywhere::tests::{spread_out, turn_on};
use crate::tests::{World, node_id};

/// Diagnosis of three hosts that reach each other, after `amiss` has changed their reports. Its arguments are the
/// host's position, report and clock.
fn told(world: &World, amiss: impl Fn(usize, &mut ProbeReport, &mut i64)) -> Diagnosis {
    let requests = requests(world.view(), 7);
    let asked: Vec<ProbedHost> = requests
        .iter()
        .enumerate()
        .map(|(place, (host, request))| {
            let mut report = ProbeReport { kernel: "6.1".into(), ..ProbeReport::default() };
            for from in (0..request.hosts.len()).filter(|from| *from != place) {
                let from = u16::try_from(from).unwrap();
                report.heard.extend(request.udp.iter().map(|port| (from, *port, 100)));
                report.heard.extend(request.sizes.iter().filter_map(|size| Some((from, *request.udp.first()?, *size))));
            }
            let mut clock_ms = 3;
            amiss(place, &mut report, &mut clock_ms);
            ProbedHost { answer: Ok((report, clock_ms)), ..host.clone() }
        })
        .collect();
    diagnose(world.view(), &asked)
}

fn says(diagnosis: &Diagnosis) -> Vec<&str> {
    diagnosis.findings.iter().map(|finding| finding.says.as_str()).collect()
}

#[test]
fn a_healthy_network_has_no_findings() {
    let world = World::new(3);
    let told = told(&world, |_, _, _| {});
    assert_eq!((says(&told), told.healthy, told.pairs.len()), (vec![], true, 6));
}

#[test]
fn a_closed_port_is_one_finding_that_names_all_hosts_without_access() {
    let world = World::new(3);
    let told = told(&world, |place, report, _| {
        if place == 1 {
            report.heard.retain(|(_, port, _)| *port != 4789);
        }
    });
    let expected = "Port 4789/udp of n2 cannot be reached from n1 and n3 (no packet arrives): containers on overlay networks \
                    cannot reach each other between these hosts.";
    assert_eq!((says(&told), told.healthy), (vec![expected], false));
    assert!(told.findings[0].advice.starts_with("Open 4789/udp for the other hosts in the firewall of n2"));
}

#[test]
fn a_closed_published_port_is_reported() {
    let mut world = World::new(2);
    world.create("web", |spec| {
        let port = PortConfig { target_port: 80, published_port: 8080, ..PortConfig::default() };
        // Other hosts are not meant to reach this one.
        let private = PortConfig { published_port: 8000, host_ip: Some([127, 0, 0, 1].into()), ..port.clone() };
        spec.endpoint = Some(EndpointSpec { ports: vec![port, private], ..EndpointSpec::default() });
    });
    world.settle();
    let tried = requests(world.view(), 7).into_iter().flat_map(|(_, request)| request.tcp);
    assert_eq!(tried.filter(|(_, address)| address.port() == 8080).count(), 2);
    let told = told(&world, |place, report, _| {
        if place == 0 {
            report.refused.insert("192.168.0.2:8080".parse().unwrap(), "no answer".into());
        }
    });
    assert_eq!(says(&told), ["Published port 8080/tcp of n2 cannot be reached from n1 (no answer)."]);
}

#[test]
fn an_unreachable_host_is_one_finding() {
    let world = World::new(3);
    let told = told(&world, |place, report, _| match place {
        2 => report.heard.clear(),
        _ => report.refused.extend([("192.168.0.3:7946".parse().unwrap(), "no answer".into())]),
    });
    assert_eq!(says(&told), ["No packet from n1 and n2 reaches n3 (192.168.0.3) on any port."]);
}

#[test]
fn a_path_that_is_too_narrow_is_reported_with_the_mtu_that_fits() {
    let world = World::new(2);
    let told = told(&world, |place, report, _| {
        if place == 0 {
            report.heard.retain(|(_, _, size)| *size <= 1400);
        }
    });
    assert_eq!((says(&told).len(), told.healthy), (1, false));
    let expected =
        "From n2 to n1, packets of up to 1400 bytes arrive and larger ones do not. Networks with an MTU of 1450 ";
    assert!(told.findings[0].says.starts_with(expected), "{:?}", told.findings);
    assert!(told.findings[0].advice.ends_with("=1350."), "{:?}", told.findings);
}

#[test]
fn clocks_and_kernels_are_reported_and_notes_are_not_errors() {
    let world = World::new(2);
    let lacking = told(&world, |place, report, clock_ms| match place {
        0 => report.lacks = [Feature::Vxlan].into(),
        _ => *clock_ms = -3200,
    });
    assert_eq!(
        says(&lacking),
        [
            "The kernel of n1 (6.1) cannot create VXLAN links: overlay networks do not work on it.",
            "The clock of n2 is 3.2 s behind this manager's: certificates may be refused, and times in logs are wrong.",
        ]
    );
    let old = told(&world, |_, report, _| report.lacks = [Feature::WayBack].into());
    assert_eq!((old.findings.len(), old.healthy), (2, true));
}

#[test]
fn a_hosts_firewall_problem_is_reported_with_its_name() {
    let world = World::new(2);
    let drops = Finding { wrong: true, says: "a chain drops".into(), advice: "Add a rule.".into() };
    let told = told(&world, |place, report, _| report.amiss.extend((place == 1).then(|| drops.clone())));
    assert_eq!((says(&told), told.healthy), (vec!["On n2 a chain drops."], false));
    assert_eq!(told.findings[0].advice, "Add a rule.");
}

#[test]
fn down_and_silent_hosts_are_reported() {
    let mut world = World::new(3);
    world.kill("n3");
    let mut asked: Vec<ProbedHost> = requests(world.view(), 7).into_iter().map(|(host, _)| host).collect();
    asked[0].answer = Ok(Default::default());
    let told = diagnose(world.view(), &asked);
    assert_eq!(
        says(&told),
        [
            "Host n3 is down and was not checked: heartbeat failure.",
            "Host n2 could not be checked: no request was sent.",
        ]
    );
    assert_eq!((told.hosts.len(), told.healthy), (2, false));
}

#[test]
fn a_relayed_path_is_worth_knowing_and_a_missing_one_is_wrong() {
    let mut world = spread_out();
    turn_on(&mut world);
    let cases =
        [(PathKind::Relayed, true, "A manager relays from n2 to n3"), (PathKind::None, false, "n2 has no path to n3")];
    for (kind, healthy, text) in cases {
        let told = told(&world, |place, report, _| {
            for peer in ["n1", "n2", "n3"] {
                let kind = if (place, peer) == (1, "n3") { kind } else { PathKind::Direct };
                report.paths.peers.insert(node_id(peer).to_string(), PeerPath { kind, ..PeerPath::default() });
            }
        });
        assert!(told.healthy == healthy && says(&told)[0].contains(text), "{told:?}");
        assert!(says(&told)[1].ends_with("10 s of silence: n2 and n3."));
    }
}
