//! Tests of IPv6 on single-host networks, against the real kernel. Needs root.

#![allow(clippy::unwrap_used, reason = "the lint's exception knows test functions only, not what they call")]

mod host;

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr, UdpSocket};
use std::sync::Arc;

use hickory_proto::rr::RecordType;
use host::*;
use skep_model::ErrorKind;
use skep_model::networking::network::Ipv6Pool;
use skep_model::services::service::Protocol;
use skep_model::worker::plan::{Backend, HostPlan, IngressPlan, MeshPort, OverlayPlan};
use skep_model::worker::sandbox::{LocalNetworkSpec, Sandbox};

fn six(text: &str) -> Ipv6Addr {
    text.parse().unwrap()
}

fn network(name: &str, subnet: Option<&str>) -> LocalNetworkSpec {
    let pool6 = subnet.map(|subnet| Ipv6Pool {
        subnet: subnet.parse().unwrap(),
        gateway: None,
        ip_range: None,
        auxiliary: Default::default(),
    });
    LocalNetworkSpec { name: name.to_owned(), ipv6: true, pool6, ..LocalNetworkSpec::default() }
}

/// Gives the host and its neighbour outside an IPv6 network.
fn dual_stack(host: &Host) {
    for (namespace, name, address) in
        [(&host.namespace, "wan", "2001:db8::1/64"), (&host.outside, "lan", "2001:db8::2/64")]
    {
        let links = namespace.links();
        links.add_address6(links.index(name).unwrap(), address.parse().unwrap()).unwrap();
    }
}

fn address(sandbox: &Sandbox) -> Ipv6Addr {
    sandbox.endpoints[0].address6.unwrap().addr()
}

#[test]
fn a_sealed_container_has_no_way_out_over_ipv6() {
    Host::run("sealed6", async |host| {
        dual_stack(&host);
        let net = host.net().await;
        net.create_network(network("app", Some("fd00:a::/64"))).await.unwrap();
        let mut web = request(1, "web", &["app"]);
        web.is_sealed = true;
        let web = net.setup_sandbox(&web).await.unwrap();
        let db = net.setup_sandbox(&request(2, "db", &["app"])).await.unwrap();
        let (sealed, open) = (netns(&web), netns(&db));
        let _servers = [&sealed, &open, &host.namespace, &host.outside].map(|place| Server::tcp6(place, 80));

        assert!(tcp(&host.namespace, address(&web), 80).is_some(), "a visitor");
        assert!(tcp(&sealed, address(&db), 80).is_some(), "a neighbour");
        for outward in ["2001:db8::2", "2001:db8::1", "fd00:a::1"].map(six) {
            assert!(tcp(&open, outward, 80).is_some());
            assert_eq!(tcp_glance(&sealed, outward, 80), None, "{outward}");
        }
        net.close().await;
    });
}

#[test]
fn containers_with_ipv6_reach_each_other_and_the_world() {
    Host::run("six", async |host| {
        dual_stack(&host);
        let net = host.net().await;
        net.create_network(network("app", Some("fd00:a::/64"))).await.unwrap();
        let overlaps = net.create_network(network("same", Some("fd00:a::/80"))).await.unwrap_err();
        assert!(overlaps.to_string().ends_with("Pool overlaps with other one on this address space"));
        let chosen = net.create_network(network("chosen", None)).await.unwrap().gateway6.unwrap();
        assert!(chosen.addr().segments()[0] >> 8 == 0xfd && chosen.prefix_len() == 64, "{chosen}");

        let web = net.setup_sandbox(&request(1, "web", &["app"])).await.unwrap();
        let mut fixed = request(2, "db", &["app"]);
        fixed.endpoints[0].address6 = Some(six("fd00:a::9"));
        let db = net.setup_sandbox(&fixed).await.unwrap();
        assert_eq!(web.endpoints[0].address6, "fd00:a::2/64".parse().ok());
        assert_eq!(web.endpoints[0].gateway6, Some(six("fd00:a::1")));
        assert_eq!(address(&db), six("fd00:a::9"));
        assert!(db.hosts_file.ends_with("172.18.0.3\th2\nfd00:a::9\th2\n"), "{}", db.hosts_file);
        let (inside_web, inside_db) = (netns(&web), netns(&db));
        assert_eq!(lookup_text(&inside_db, "web", RecordType::AAAA), ["fd00:a::2"]);
        assert_eq!(lookup_text(&inside_db, "web.app", RecordType::A), ["172.18.0.2"]);
        let reverse = format!("2{}.a.0.0.0.0.0.d.f.ip6.arpa", ".0".repeat(23));
        assert_eq!(lookup_text(&inside_db, &reverse, RecordType::PTR), ["web.app."]);

        let (_web, _db) = (Server::tcp6(&inside_web, 80), Server::tcp6(&inside_db, 80));
        assert_eq!(tcp(&inside_db, address(&web), 80).as_deref(), Some("fd00:a::9"));
        assert_eq!(tcp(&inside_web, address(&db), 80).as_deref(), Some("fd00:a::2"));
        assert_eq!(tcp(&host.namespace, address(&web), 80).as_deref(), Some("fd00:a::1"));
        let _host = Server::tcp6(&host.namespace, 8001);
        assert_eq!(tcp(&inside_web, six("fd00:a::1"), 8001).as_deref(), Some("fd00:a::2"), "to the gateway");
        let _world = Server::tcp6(&host.outside, 8000);
        assert_eq!(tcp(&inside_web, six("2001:db8::2"), 8000).as_deref(), Some("2001:db8::1"), "masqueraded");

        let other = net.setup_sandbox(&request(3, "other", &["chosen"])).await.unwrap();
        assert_eq!(tcp(&netns(&other), six("2001:db8::2"), 8000).as_deref(), Some("2001:db8::1"));
        assert_eq!(tcp_glance(&netns(&other), address(&web), 80), None, "networks are apart");
        let plain = net.setup_sandbox(&request(4, "plain", &["bridge"])).await.unwrap();
        assert_eq!(plain.endpoints[0].address6, None);
        let own = netns(&plain).links().addresses6().unwrap();
        assert_eq!(own.len(), 1, "nothing but loopback: {own:?}");

        net.create_network(LocalNetworkSpec { internal: true, ..network("inner", Some("fd00:b::/64")) }).await.unwrap();
        let inner = net.setup_sandbox(&request(5, "inner", &["inner"])).await.unwrap();
        assert_eq!(inner.endpoints[0].gateway6, None);
        assert_eq!(tcp_glance(&netns(&inner), six("2001:db8::2"), 8000), None, "no way out");
        // The container cannot leave through the gateway with a route of its own either.
        let links = netns(&inner).links().index("eth0").unwrap();
        netns(&inner).links().set_default_route6(Some((Some(six("fd00:b::1")), links))).unwrap();
        assert_eq!(tcp_glance(&netns(&inner), six("2001:db8::2"), 8000), None, "no way out by a route of its own");

        let mut taken = request(6, "taken", &["app"]);
        taken.endpoints[0].address6 = Some(six("fd00:a::9"));
        assert_eq!(net.setup_sandbox(&taken).await.unwrap_err().to_string(), "Address already in use");
        taken.endpoints[0].network = "inner".to_owned();
        assert_eq!(net.setup_sandbox(&taken).await.unwrap_err().kind(), ErrorKind::Invalid);
        net.close().await;
    });
}

#[test]
fn ports_are_published_on_ipv6_for_containers_with_and_without_it() {
    Host::run("six-publish", async |host| {
        dual_stack(&host);
        let net = host.net().await;
        net.create_network(network("app", Some("fd00:a::/64"))).await.unwrap();
        let mut sandboxes = Vec::new();
        for (n, network, base) in [(1, "app", 8000), (2, "bridge", 9000)] {
            let mut asked = request(n, network, &[network]);
            asked.publish = vec![
                port(80, Protocol::Tcp, None, base),
                port(80, Protocol::Tcp, Some("::1"), base + 1),
                port(53, Protocol::Udp, None, base + 2),
            ];
            sandboxes.push(net.setup_sandbox(&asked).await.unwrap());
        }
        let hosts: Vec<String> = sandboxes[0].published.iter().map(|port| port.host_ip.to_string()).collect();
        assert_eq!(hosts, ["0.0.0.0", "::", "::1", "0.0.0.0", "::"]);
        let inside: Vec<_> = sandboxes.iter().map(netns).collect();
        let _servers: Vec<_> =
            inside.iter().map(|inside| (Server::tcp6(inside, 80), Server::udp(inside, 53))).collect();
        let public = six("2001:db8::1");
        assert_eq!(tcp(&host.outside, public, 8000).as_deref(), Some("2001:db8::2"), "the client's address is kept");
        assert_eq!(tcp(&host.outside, public, 9000).as_deref(), Some("172.17.0.1"), "carried to a container without");
        for (base, gateway) in [(8000, "172.18.0.1"), (9000, "172.17.0.1")] {
            assert_eq!(tcp(&host.namespace, Ipv6Addr::LOCALHOST, base).as_deref(), Some(gateway));
            assert_eq!(tcp(&host.namespace, public, base).as_deref(), Some(gateway));
            assert_eq!(tcp(&host.namespace, Ipv6Addr::LOCALHOST, base + 1).as_deref(), Some(gateway));
            assert_eq!(tcp_glance(&host.outside, public, base + 1), None, "only for the host itself");
            assert_eq!(tcp(&host.outside, HOST, base).as_deref(), Some("203.0.113.2"));
        }
        assert_eq!(tcp(&inside[0], public, 8000).as_deref(), Some("fd00:a::1"), "from the container itself");
        net.close().await;

        let again = host.net().await;
        assert_eq!(again.sandbox(&id(1)).unwrap().published, sandboxes[0].published);
        assert_eq!(tcp(&host.outside, public, 8000).as_deref(), Some("2001:db8::2"), "after a restart of the daemon");
        assert_eq!(tcp(&host.namespace, Ipv6Addr::LOCALHOST, 9000).as_deref(), Some("172.17.0.1"));
        again.teardown_sandbox(&id(1)).await.unwrap();
        assert_eq!(tcp_glance(&host.outside, public, 8000), None);
        again.close().await;
    });
}

#[test]
fn ipv6_datagrams_are_relayed_and_answered_from_the_address_they_were_sent_to() {
    Host::run("six-udp", async |host| {
        dual_stack(&host);
        let wan = host.namespace.links().index("wan").unwrap();
        host.namespace.links().add_address6(wan, "2001:db8::5/64".parse().unwrap()).unwrap();
        let net = host.net().await;
        let mut asked = request(9, "bridged", &["bridge"]);
        asked.publish = vec![port(53, Protocol::Udp, None, 9053)];
        let bridged = netns(&net.setup_sandbox(&asked).await.unwrap());
        let _bridged = Server::udp(&bridged, 53);

        // A service in the mesh. The host's address on the ingress network ends with 240.
        let id = skep_model::NetworkId::from_bits(7);
        let place = |last| Ipv4Addr::new(10, 0, 1, last);
        let plan = |backends: &[u8]| {
            let overlay = OverlayPlan {
                name: "ingress".to_owned(),
                vni: 4096,
                subnet: "10.0.1.0/24".parse().ok(),
                gateway: Some(place(1)),
                mtu: 1450,
                local: [place(21), place(22)].into(),
                ..OverlayPlan::default()
            };
            let backends: Vec<_> = backends.iter().map(|last| Backend { address: place(*last), port: 53 }).collect();
            let taken = MeshPort { ring: backends.into(), ..MeshPort::default() };
            let ingress = IngressPlan {
                network_id: Some(id.clone()),
                address: "10.0.1.240/24".parse().ok(),
                mesh_index: 0,
                node_macs: [].into(),
                ports: [((Protocol::Udp, 8053), taken)].into(),
            };
            let overlays = [(id.clone(), overlay)].into();
            HostPlan { vtep: Some(HOST), vxlan_port: 4789, overlays, ingress: Some(ingress), ..HostPlan::default() }
        };
        let apply = async |backends: &[u8]| {
            let report = net.apply(&Arc::new(plan(backends))).await;
            assert_eq!(report.failures, Vec::<String>::new());
            report.changes
        };
        apply(&[21, 22]).await;
        let mut tasks = Vec::new();
        for last in [21, 22] {
            let mut task = request(last, &format!("web.{last}"), &[id.as_str()]);
            task.endpoints[0].address = Some(place(last));
            let inside = netns(&net.setup_sandbox(&task).await.unwrap());
            tasks.push((Server::udp_named(&inside, 53, &last.to_string()), inside));
        }
        assert_eq!(apply(&[21, 22]).await, 0, "in place already");
        for (client, address) in
            [(&host.outside, "2001:db8::1"), (&host.outside, "2001:db8::5"), (&host.namespace, "::1")]
        {
            let answers: BTreeSet<_> = (0..4).map(|_| ask_udp(client, six(address), 8053).unwrap()).collect();
            let from_leg = ["21 10.0.1.240", "22 10.0.1.240"].map(str::to_owned);
            assert_eq!(answers, from_leg.into(), "{address}: each client is given to the next");
            assert_eq!(udp(client, six(address), 9053).as_deref(), Some("172.17.0.1"), "{address}");
        }

        // A client keeps its task, and goes to another one once that takes no more datagrams.
        let client = host.outside.run(|| UdpSocket::bind("[::]:0").unwrap()).unwrap();
        client.set_read_timeout(Some(std::time::Duration::from_secs(2))).unwrap();
        client.connect((six("2001:db8::5"), 8053)).unwrap();
        let ask = || {
            let mut buffer = [0; 64];
            client.send(b"?")?;
            client.recv(&mut buffer).map(|length| String::from_utf8_lossy(&buffer[..length]).into_owned())
        };
        let mine = ask().unwrap();
        assert_eq!((ask().unwrap(), ask().unwrap()), (mine.clone(), mine.clone()));
        let other = if mine.starts_with("21") { 22 } else { 21 };
        apply(&[other]).await;
        assert!(ask().unwrap().starts_with(&other.to_string()));
        for _ in 0..2 {
            apply(&[]).await;
            assert_eq!(
                ask().unwrap_err().kind(),
                std::io::ErrorKind::ConnectionRefused,
                "at once, as long as nobody is"
            );
            let stranger = host.namespace.run(|| UdpSocket::bind("[::]:8053")).unwrap();
            assert_eq!(stranger.unwrap_err().kind(), std::io::ErrorKind::AddrInUse, "the port is held");
            apply(&[21]).await;
            assert_eq!(ask().unwrap(), "21 10.0.1.240");
        }
        assert_eq!(udp(&host.outside, HOST, 8053).as_deref(), Some("21 203.0.113.2"), "by IPv4 the kernel does it");

        let _streams = Server::tcp(&tasks[0].1, 53);
        for loopback_only in [true, false, true] {
            let mut plan = plan(&[21]);
            let ports = &mut plan.ingress.as_mut().unwrap().ports;
            let port = MeshPort { loopback_only, ..ports[&(Protocol::Udp, 8053)].clone() };
            ports.extend([Protocol::Tcp, Protocol::Udp].map(|protocol| ((protocol, 8053), port.clone())));
            assert_eq!(net.apply(&Arc::new(plan)).await.failures, Vec::<String>::new());
            let public = six("2001:db8::1");
            for (client, address) in [(&host.namespace, six("::1")), (&host.namespace, public), (&host.outside, public)]
            {
                let answers = [tcp(client, address, 8053).is_some(), ask_udp(client, address, 8053).is_ok()];
                assert_eq!(answers, [!loopback_only || address.is_loopback(); 2], "{address}, {loopback_only}");
            }
        }
        net.close().await;
    });
}

#[test]
fn the_ipv6_default_route_moves_to_another_network() {
    Host::run("six-moves", async |host| {
        dual_stack(&host);
        let net = host.net().await;
        net.create_network(network("one", Some("fd00:1::/64"))).await.unwrap();
        net.create_network(network("two", Some("fd00:2::/64"))).await.unwrap();
        let _world = Server::tcp6(&host.outside, 8000);
        let reach = |sandbox: &Sandbox| tcp(&netns(sandbox), six("2001:db8::2"), 8000);
        let sandbox = net.setup_sandbox(&request(1, "web", &["bridge"])).await.unwrap();
        assert_eq!(tcp_glance(&netns(&sandbox), six("2001:db8::2"), 8000), None);
        net.connect(&id(1), &endpoint("one")).await.unwrap();
        assert!(reach(&sandbox).is_some(), "the only network with IPv6, though not the first");
        net.connect(&id(1), &endpoint("two")).await.unwrap();
        net.disconnect(&id(1), "one", false).await.unwrap();
        assert!(reach(&sandbox).is_some());
        net.disconnect(&id(1), "two", false).await.unwrap();
        assert_eq!(tcp_glance(&netns(&sandbox), six("2001:db8::2"), 8000), None);
        net.close().await;
    });
}

#[test]
fn a_pod_has_no_way_out_by_ipv6_which_its_policies_would_not_see() {
    Host::run("six-pods", async |host| {
        let net = host.net().await;
        net.create_network(network("docker_gwbridge", Some("fd00:b::/64"))).await.unwrap();
        let id = skep_model::NetworkId::from_bits(7);
        for (number, is_pod) in [(2, false), (3, true)] {
            let address = Ipv4Addr::new(10, 0, 1, number);
            let subnet = "10.0.1.0/24".parse().ok();
            let mut overlay = OverlayPlan { vni: 4097, subnet, local: [address].into(), ..OverlayPlan::default() };
            overlay.zone.cluster = is_pod.then(Arc::default);
            let overlays = [(id.clone(), overlay)].into();
            net.apply(&Arc::new(HostPlan { vtep: Some(HOST), vxlan_port: 4789, overlays, ..HostPlan::default() }))
                .await;
            let mut asked = request(number, &format!("task{number}"), &[id.as_str()]);
            asked.endpoints[0].address = Some(address);
            let addresses = netns(&net.setup_sandbox(&asked).await.unwrap()).links().addresses6().unwrap();
            assert_eq!(addresses.iter().all(|(_, address)| address.addr().is_loopback()), is_pod, "{addresses:?}");
        }
    });
}
