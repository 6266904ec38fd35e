//! Tests on hosts that already had networks, routes and name servers before skep came. They use the real kernel and
//! need root.

#![allow(clippy::unwrap_used, reason = "the lint's exception knows test functions only, not what they call")]

mod host;

use hickory_proto::op::ResponseCode;
use host::*;
use skep_model::worker::sandbox::{LocalNetworkSpec, NetworkMode};
use skep_net::Net;
use skep_net::link::{Namespace, Route};

fn addresses(namespace: &Namespace, link: &str) -> Vec<String> {
    let Some(link) = namespace.links().find(link).unwrap() else { return Vec::new() };
    let all = namespace.links().addresses().unwrap().into_iter();
    all.filter(|(index, _)| *index == link.index).map(|(_, address)| address.to_string()).collect()
}

fn subnet(net: &Net, network: &str) -> String {
    net.network(network).unwrap().subnet.unwrap().to_string()
}

fn named(name: &str) -> LocalNetworkSpec {
    LocalNetworkSpec { name: name.to_owned(), ..LocalNetworkSpec::default() }
}

#[test]
fn gateway_routes_rule_out_a_subnet_only_if_they_are_as_specific() {
    Host::run("routes", async |host| {
        let links = host.namespace.links();
        let wide = ["0.0.0.0/1", "128.0.0.0/1", "10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "172.18.0.0/16"];
        for destination in wide {
            let route =
                Route { destination: destination.parse().unwrap(), gateway: Some(OUTSIDE), link: None, table: None };
            links.add_route(&route).unwrap();
        }
        let net = host.net().await;
        assert_eq!(subnet(&net, "bridge"), "172.17.0.0/16");
        net.create_network(named("web")).await.unwrap();
        assert_eq!(subnet(&net, "web"), "172.19.0.0/16");
        net.close().await;
    });
}

#[test]
fn an_existing_docker0_keeps_its_subnet_until_bip_changes_it() {
    Host::run("docker0", async |host| {
        let links = host.namespace.links();
        let index = links.add_bridge("docker0", [2, 0x42, 1, 2, 3, 4], None).unwrap();
        links.add_address(index, "172.25.0.1/16".parse().unwrap()).unwrap();
        for _ in 0..2 {
            let net = host.net().await;
            assert_eq!(subnet(&net, "bridge"), "172.25.0.0/16");
            assert_eq!(addresses(&host.namespace, "docker0"), ["172.25.0.1/16"]);
            net.close().await;
            std::fs::remove_dir_all(host.path("data")).unwrap();
        }
        let bip = |text: &str| Some(text.parse().unwrap());
        let net = host.net_with(|config| config.bip = bip("10.9.8.1/24")).await;
        assert_eq!(addresses(&host.namespace, "docker0"), ["10.9.8.1/24"]);
        let network = net.network("bridge").unwrap().id;
        net.close().await;

        let net = host.net_with(|config| (config.bip, config.mtu) = (bip("10.9.7.1/24"), Some(1400))).await;
        assert_eq!(addresses(&host.namespace, "docker0"), ["10.9.7.1/24"]);
        assert_eq!(net.network("bridge").unwrap().id, network);
        let container = net.setup_sandbox(&request(1, "web", &["bridge"])).await.unwrap();
        assert_eq!(container.endpoints[0].address.expect("IPv4").to_string(), "10.9.7.2/24");
        assert_eq!(netns(&container).links().find("eth0").unwrap().unwrap().mtu, 1400);
        net.close().await;

        // `docker0` keeps its address, because a change would cut its containers off.
        let net = host.net_with(|config| config.bip = bip("10.9.6.1/24")).await;
        assert_eq!(addresses(&host.namespace, "docker0"), ["10.9.7.1/24"]);
        net.teardown_sandbox(&id(1)).await.unwrap();
        net.close().await;
        let net = host.net().await;
        assert_eq!(subnet(&net, "bridge"), "10.9.7.0/24", "what was chosen once stays");
        assert_eq!(net.network("bridge").unwrap().spec.options["com.docker.network.driver.mtu"], "1500");
        net.close().await;
    });
}

#[test]
fn containers_get_the_name_servers_behind_systemd_resolved() {
    Host::run("resolved", async |host| {
        std::fs::write(host.path("resolv.conf"), "nameserver 127.0.0.53\nsearch corp.example\n").unwrap();
        std::fs::write(host.path("resolved.conf"), format!("nameserver {OUTSIDE}\nsearch corp.example\n")).unwrap();
        let net = host.net().await;
        let plain = net.setup_sandbox(&request(1, "plain", &["bridge"])).await.unwrap();
        assert!(
            plain.resolv_conf.ends_with("\n\nnameserver 203.0.113.2\nsearch corp.example\n"),
            "{}",
            plain.resolv_conf
        );
        let shared =
            skep_model::worker::sandbox::SandboxRequest { mode: NetworkMode::Host, ..request(2, "shared", &[]) };
        let shared = net.setup_sandbox(&shared).await.unwrap();
        assert_eq!(shared.resolv_conf, "nameserver 127.0.0.53\nsearch corp.example\n");
        net.close().await;

        let options = |config: &mut skep_net::NetConfig| {
            config.dns = vec!["192.0.2.1".to_owned()];
            config.dns_search = vec!["other.example".to_owned()];
            config.dns_options = vec!["timeout:1".to_owned()];
        };
        let net = host.net_with(options).await;
        let plain = net.setup_sandbox(&request(3, "third", &["bridge"])).await.unwrap();
        assert!(plain.resolv_conf.ends_with("nameserver 192.0.2.1\nsearch other.example\noptions timeout:1\n"));
        let mut asks = request(4, "fourth", &["bridge"]);
        asks.dns = vec!["192.0.2.4".to_owned()];
        let asked = net.setup_sandbox(&asks).await.unwrap();
        assert!(asked.resolv_conf.ends_with("nameserver 192.0.2.4\nsearch other.example\noptions timeout:1\n"));
        net.close().await;
    });
}

#[test]
fn running_containers_follow_the_hosts_new_name_servers() {
    Host::run("roams", async |host| {
        std::fs::write(host.path("resolv.conf"), "").unwrap();
        let _dns = Server::dns(&host.outside);
        let net = host.net().await;
        net.create_network(named("app")).await.unwrap();
        let web = net.setup_sandbox(&request(1, "web", &["app"])).await.unwrap();
        assert_eq!(lookup(&netns(&web), "example.com").0, ResponseCode::ServFail);
        std::fs::write(host.path("resolv.conf"), format!("nameserver {OUTSIDE}\n")).unwrap();
        eventually("the new server is asked", || lookup(&netns(&web), "example.com").0 == ResponseCode::NoError);
        net.close().await;
    });
}
