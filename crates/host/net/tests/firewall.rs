//! Tests of container networking on hosts that also have another program's firewall. Each test simulates such a host in
//! a network namespace. Needs root, `nft` and `iptables-nft`.

#![allow(clippy::unwrap_used, reason = "the lint's exception knows test functions only, not what they call")]

mod firewalld;
mod host;

use std::net::Ipv4Addr;
use std::process::Command;
use std::sync::Arc;

use host::*;
use skep_model::NetworkId;
use skep_model::networking::doctor::ProbeRequest;
use skep_model::services::service::Protocol;
use skep_model::worker::plan::{Backend, HostPlan, IngressPlan, MeshPort, OverlayPlan};
use skep_model::worker::sandbox::LocalNetworkSpec;
use skep_net::Net;
use skep_net::dataplane::ApplyReport;
use skep_net::link::Namespace;

const PUBLISHED: u16 = 8080;
const MESH: u16 = 8090;
/// Virtual address of the task's service.
const VIP: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 9);

/// Rules that ufw loads with its defaults, as far as they concern forwarded packets.
const UFW: &str = "
    iptables-nft-restore -n <<'END'
*filter
:INPUT DROP
:FORWARD DROP
:OUTPUT ACCEPT
:ufw-before-forward -
:ufw-user-forward -
:ufw-after-forward -
:ufw-before-input -
-A INPUT -j ufw-before-input
-A FORWARD -j ufw-before-forward
-A FORWARD -j ufw-after-forward
-A ufw-before-forward -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A ufw-before-forward -p icmp --icmp-type 8 -j ACCEPT
-A ufw-before-forward -j ufw-user-forward
-A ufw-before-input -i lo -j ACCEPT
-A ufw-before-input -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
COMMIT
END";

/// Rules that a stopped dockerd 28 leaves behind, and a port translation as from one that was killed.
const DOCKERD: &str = "
    iptables-nft-restore <<'END'
*filter
:FORWARD DROP
:DOCKER -
:DOCKER-BRIDGE -
:DOCKER-CT -
:DOCKER-FORWARD -
:DOCKER-USER -
-A FORWARD -j DOCKER-USER
-A FORWARD -j DOCKER-FORWARD
-A DOCKER ! -i docker0 -o docker0 -j DROP
-A DOCKER-BRIDGE -o docker0 -j DOCKER
-A DOCKER-CT -o docker0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A DOCKER-FORWARD -j DOCKER-CT
-A DOCKER-FORWARD -j DOCKER-BRIDGE
-A DOCKER-FORWARD -i docker0 -j ACCEPT
COMMIT
*nat
:DOCKER -
-A PREROUTING -m addrtype --dst-type LOCAL -j DOCKER
-A POSTROUTING -s 172.17.0.0/16 ! -o docker0 -j MASQUERADE
-A DOCKER ! -i docker0 -p tcp --dport 8080 -j DNAT --to-destination 172.17.0.99:80
COMMIT
END";

/// Runs a script in this thread's namespaces.
#[track_caller]
fn sh(script: &str) -> String {
    let output = Command::new("sh").args(["-ec", script]).output().unwrap();
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Two containers, a task and a client outside, each with a server.
struct Site {
    host: Host,
    net: Net,
    web: Namespace,
    neighbour: Ipv4Addr,
    task: Namespace,
    _servers: Vec<Server>,
}

impl Site {
    async fn new(host: Host) -> Self {
        let net = host.net().await;
        Self::of(host, net).await
    }

    async fn of(host: Host, net: Net) -> Self {
        let mut web = request(1, "web", &["bridge"]);
        web.publish = vec![port(80, Protocol::Tcp, None, PUBLISHED)];
        let web = netns(&net.setup_sandbox(&web).await.unwrap());
        let neighbour = net.setup_sandbox(&request(2, "neighbour", &["bridge"])).await.unwrap();

        let ingress: NetworkId = "w1miys4j65ljo4zuasmvsww89".parse().unwrap();
        let task = Ipv4Addr::new(10, 0, 0, 3);
        let overlay = OverlayPlan {
            name: "ingress".to_owned(),
            vni: 4096,
            subnet: Some("10.0.0.0/24".parse().unwrap()),
            gateway: Some(Ipv4Addr::new(10, 0, 0, 1)),
            mtu: 1450,
            local: [task].into(),
            balancers: [(VIP, vec![task].into())].into(),
            ..OverlayPlan::default()
        };
        let mesh = MeshPort { ring: vec![Backend { address: task, port: 80 }].into(), ..MeshPort::default() };
        let plan = HostPlan {
            vtep: Some(HOST),
            vxlan_port: 4789,
            overlays: [(ingress.clone(), overlay)].into(),
            ingress: Some(IngressPlan {
                network_id: Some(ingress.clone()),
                address: Some("10.0.0.2/24".parse().unwrap()),
                ports: [((Protocol::Tcp, MESH), mesh)].into(),
                ..IngressPlan::default()
            }),
            ..HostPlan::default()
        };
        assert_eq!(net.apply(&Arc::new(plan)).await.failures, Vec::<String>::new());
        let mut request = request(3, "task", &[ingress.as_str()]);
        request.endpoints[0].address = Some(task);
        let task = netns(&net.setup_sandbox(&request).await.unwrap());
        let (beside, outside) = (netns(&neighbour), host.outside.clone());
        let servers =
            vec![Server::tcp(&web, 80), Server::tcp(&beside, 80), Server::tcp(&task, 80), Server::tcp(&outside, 8000)];
        Self {
            host,
            net,
            web,
            task,
            neighbour: neighbour.endpoints[0].address.expect("IPv4").addr(),
            _servers: servers,
        }
    }

    /// Connections that fail.
    fn closed(&self) -> Vec<&'static str> {
        let ways = [
            ("a published port", tcp_glance(&self.host.outside, HOST, PUBLISHED)),
            ("a port of the mesh", tcp_glance(&self.host.outside, HOST, MESH)),
            ("from container to container", tcp_glance(&self.web, self.neighbour, 80)),
            ("from a container to the outside", tcp_glance(&self.web, OUTSIDE, 8000)),
        ];
        ways.into_iter().filter(|(_, answer)| answer.is_none()).map(|(way, _)| way).collect()
    }

    /// Fails unless a container in the network `app`, and the outside, are kept from the containers' own addresses.
    #[track_caller]
    fn isolates(&self, stranger: &Namespace) {
        for from in [stranger, &self.host.outside] {
            assert!(tcp_glance(from, self.neighbour, 80).is_none());
        }
    }

    #[track_caller]
    fn works(&self, beside: &str) {
        eventually(&format!("all ways are open beside {beside}"), || self.closed().is_empty());
    }
}

#[test]
fn containers_are_reachable_where_iptables_drops_by_default() {
    Host::run("forward-drop", async |host| {
        sh("iptables-nft -P FORWARD DROP; ip6tables-nft -P FORWARD DROP");
        let site = Site::new(host).await;
        site.works("a policy that was there before");
        let listed =
            sh("iptables-nft -S FORWARD; iptables-nft -S SKEP-ab12; iptables-nft-save; ip6tables-nft -S FORWARD");
        let expected = "-P FORWARD DROP\n-A FORWARD -j DOCKER-USER\n-A FORWARD -j SKEP-ab12\n-N SKEP-ab12\n\
                        -A SKEP-ab12 -i docker0 -j ACCEPT\n-A SKEP-ab12 -o docker0 -j ACCEPT\n";
        assert!(listed.starts_with(expected) && !listed.contains("incompatible"), "{listed}");
        assert_eq!(site.net.repair().await, ApplyReport::default());

        sh("iptables-nft -F FORWARD");
        site.works("a chain that was emptied");
        site.net.create_network(LocalNetworkSpec { name: "app".to_owned(), ..Default::default() }).await.unwrap();
        let late = netns(&site.net.setup_sandbox(&request(4, "late", &["app"])).await.unwrap());
        assert!(tcp(&late, OUTSIDE, 8000).is_some(), "a network that was made later");
        site.net.close().await;
    });
}

#[test]
fn containers_are_reachable_beside_ufw() {
    Host::run("ufw", async |host| {
        let site = Site::new(host).await;
        site.works("no firewall");
        sh(UFW);
        site.works("ufw that was enabled later");
        assert_eq!(
            sh("iptables-nft -S FORWARD | head -3"),
            "-P FORWARD DROP\n-A FORWARD -j DOCKER-USER\n-A FORWARD -j SKEP-ab12\n"
        );
        site.net.close().await;
    });
}

#[test]
fn containers_are_reachable_with_rules_left_by_dockerd() {
    Host::run("dockerd", async |host| {
        sh(DOCKERD);
        let site = Site::new(host).await;
        site.works("dockerd's rules");
        site.net.close().await;
    });
}

#[test]
fn flushed_rules_are_restored_at_once() {
    Host::run("flushed", async |host| {
        let site = Site::new(host).await;
        site.works("no firewall");
        site.net.create_network(LocalNetworkSpec { name: "app".to_owned(), ..Default::default() }).await.unwrap();
        let stranger = netns(&site.net.setup_sandbox(&request(4, "stranger", &["app"])).await.unwrap());
        let started = std::time::Instant::now();
        sh("nft flush ruleset");
        site.works("a flushed ruleset");
        site.isolates(&stranger);
        // Without notifications from the kernel, this would take up to a minute.
        eprintln!("mended in {:?}", started.elapsed());
        site.net.close().await;
    });
}

#[test]
fn docker_user_closes_published_ports_and_ports_of_the_mesh() {
    Host::run("docker-user", async |host| {
        let site = Site::new(host).await;
        site.works("no firewall");
        let close = |port: u16| {
            let port = format!("-i wan -p tcp -m conntrack --ctorigdstport {port} --ctdir ORIGINAL -j DROP");
            sh(&format!("iptables-nft -F DOCKER-USER; iptables-nft -I DOCKER-USER {port}"));
        };
        close(PUBLISHED);
        eventually("the published port is closed", || site.closed() == ["a published port"]);
        close(MESH);
        eventually("the port of the mesh is closed", || site.closed() == ["a port of the mesh"]);
        assert_eq!(site.net.repair().await, ApplyReport::default(), "nothing to mend");
        assert_eq!(site.closed(), ["a port of the mesh"], "the user's rules stay");
        site.net.close().await;
    });
}

#[test]
fn containers_reach_the_outside_beside_firewalld() {
    Host::run("firewalld", async |host| {
        let bus = host.path("bus");
        let site = Site::new(host).await;
        site.works("no firewall");
        let firewalld = firewalld::Firewalld::start(&bus);
        site.works("firewalld that was started later");
        assert_eq!(firewalld.zone_of("docker0").as_deref(), Some("trusted"));
        site.net.create_network(LocalNetworkSpec { name: "app".to_owned(), ..Default::default() }).await.unwrap();
        let late = netns(&site.net.setup_sandbox(&request(4, "late", &["app"])).await.unwrap());
        assert!(tcp(&late, OUTSIDE, 8000).is_some(), "a network that was made later");
        firewalld.reload();
        site.works("firewalld that was reloaded");
        site.isolates(&late);
        site.net.close().await;
    });
}

#[test]
fn a_host_that_skep_is_removed_from_has_the_links_and_rules_it_had() {
    Host::run("removal", async |host| {
        let _firewalld = firewalld::Firewalld::start(&host.path("bus"));
        let kernel_state = || sh("ip -brief link | cut -d' ' -f1; nft list ruleset");
        let before = kernel_state();
        let site = Site::new(host).await;
        site.works("firewalld");
        site.net.create_network(LocalNetworkSpec { name: "app".to_owned(), ..Default::default() }).await.unwrap();
        site.net.setup_sandbox(&request(4, "late", &["app"])).await.unwrap();
        site.net.close().await;

        let config = site.host.config();
        for _ in 0..2 {
            skep_net::remove_from_host(&config).unwrap();
            assert_eq!(kernel_state(), before);
            assert_eq!(std::fs::read_dir(config.exec_root.join("netns")).unwrap().count(), 0);
        }

        // The networks themselves are data.
        std::fs::remove_dir_all(&config.exec_root).unwrap();
        let net = site.host.net().await;
        net.setup_sandbox(&request(5, "next", &["app"])).await.unwrap();
        net.close().await;
    });
}

#[test]
fn the_doctor_reports_the_rule_that_blocks_containers() {
    Host::run("own-rules", async |host| {
        let site = Site::new(host).await;
        site.works("no firewall");
        let other = (1, (OUTSIDE, 8000).into());
        let request = ProbeRequest { hosts: vec![HOST, OUTSIDE], tcp: vec![other], ..ProbeRequest::default() };
        assert_eq!(site.net.probe(request.clone()).await.amiss, []);
        sh("nft 'add table inet fw; add chain inet fw passing { type filter hook forward priority 0; policy drop; }'");
        let amiss = site.net.probe(request).await.amiss;
        let says: Vec<&str> = amiss.iter().map(|found| found.says.as_str()).collect();
        let [published, out, tried] = says[..] else { panic!("{says:?}") };
        let chain = "chain passing of nftables' table inet fw drops connections";
        assert!(out.starts_with(&format!("{chain} that containers open")), "{out}");
        assert!(published.starts_with(&format!("{chain} to published ports")), "{published}");
        assert!(tried.starts_with("containers cannot reach 203.0.113.2:8000, although this host can"), "{tried}");
        site.net.close().await;
    });
}

/// Before Linux 6.9, nothing keeps the root user in a container from changing rules there.
#[test]
fn rules_in_a_container_are_restored_where_the_kernel_does_not_protect_them() {
    Host::run("unowned", async |host| {
        let net = host.net_with(|config| config.kernel_without = "nftables-owner".parse().unwrap()).await;
        let site = Site::of(host, net).await;
        assert!(tcp(&site.task, VIP, 80).is_some());
        let flush = "for table in $(nft list tables ip | grep -o 'skep-lb.*'); do nft flush table ip $table; done";
        site.task.run(|| sh(flush)).unwrap();
        assert_eq!(tcp_glance(&site.task, VIP, 80), None);
        assert_ne!(site.net.repair().await.changes, 0);
        assert!(tcp(&site.task, VIP, 80).is_some());
        site.net.close().await;
    });
}
