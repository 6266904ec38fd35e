//! Tests of translating networks, aliases and published ports.

use skep_model::services::service::PublishMode;

use super::*;

fn ports(list: &str) -> Vec<String> {
    let ports = web(&format!("ports: [{list}]")).endpoint.unwrap().ports;
    let mode = |mode| if mode == PublishMode::Host { " host" } else { "" };
    ports
        .iter()
        .map(|port| format!("{}:{}:{}{}", port.host_text(), port.published_port, port.target_port, mode(port.mode)))
        .collect()
}

#[test]
fn a_port_answers_at_no_more_addresses_than_the_file_gives_it() {
    assert_eq!(ports("'127.0.0.1:5432:5432'"), ["127.0.0.1:5432:5432"]);
    assert_eq!(ports("'[::1]:81:81', '127.0.0.1:81:81'"), ["127.0.0.1:81:81"]);
    assert_eq!(ports("'0.0.0.0:80:80', '[::]:80:80', '127.0.0.1::82'"), ["127.0.0.1:0:82", "*:80:80"]);
    assert_eq!(ports("'192.0.2.7:53:53', '127.0.0.1:53:53'"), ["127.0.0.1:53:53 host", "192.0.2.7:53:53 host"]);
    assert_web_refused("ports: ['80:80', '127.0.0.1:80:81']", "publishes this port already");
}

#[test]
fn a_range_gives_the_first_port_that_the_stack_leaves_free() {
    assert_eq!(ports("'100-102:80', '100:81'"), ["*:100:81", "*:101:80"]);
}

#[test]
fn two_services_cannot_publish_one_port() {
    let compose = format!("{}  api: {{ image: api, ports: ['80:81'] }}", web_file("ports: ['80:80']"));
    assert_refused(&folder(&compose, &[]), "api publishes this port already");
}

#[test]
fn a_network_mode_replaces_the_networks_and_the_hosts_has_no_ports() {
    let translation = stack(&web_file("network_mode: host, ports: ['80:80']"));
    let on_host = spec(&translation, "web");
    assert_eq!((&*on_host.networks()[0].target, on_host.networks()[0].aliases.len()), ("host", 0));
    assert!(on_host.endpoint.as_ref().unwrap().ports.is_empty() && translation.requested.networks.is_empty());
    assert_warns(&translation, "the ports of web have no effect");
    let alone = web("network_mode: none");
    assert!(alone.networks().is_empty() && alone.task.container.extras.unwrap().no_network);
}

fn with_network(definition: &str) -> MemoryFiles {
    folder(&format!("{}networks: {{ back: {definition} }}", web_file("networks: [back]")), &[])
}

#[test]
fn a_bridge_becomes_an_attachable_overlay_with_its_addresses() {
    let pools = "[{ subnet: 10.1.0.0/24, gateway: 10.1.0.9, ip_range: 10.1.0.128/25 }, { subnet: 'fd00::/64' }]";
    let files = with_network(&format!("{{ driver: bridge, enable_ipv6: true, ipam: {{ config: {pools} }} }}"));
    let [network] = &of_files(&files).requested.networks[..] else { panic!("one network") };
    assert_eq!(
        (&*network.name, &*network.driver, network.attachable, network.ipv6),
        ("shop_back", "overlay", true, true)
    );
    assert_eq!(network.gateway.unwrap().to_string(), "10.1.0.9");
    assert_eq!(network.pool6.as_ref().unwrap().subnet.to_string(), "fd00::/64");
    assert_refused(&with_network("{ ipam: { config: [{ subnet: 10.1.0.0/24, gateway: 10.2.0.1 }] } }"), "not within");
    assert_refused(&with_network("{ driver: ipvlan }"), "use bridge");
}

#[test]
fn an_option_of_a_bridge_that_restricts_traffic_is_refused() {
    for option in ["enable_icc: 'false'", "host_binding_ipv4: 127.0.0.1"] {
        let files = with_network(&format!("{{ driver_opts: {{ com.docker.network.bridge.{option} }} }}"));
        assert_refused(&files, "is not supported on an overlay network");
    }
}

#[test]
fn a_container_name_and_a_link_are_aliases_on_the_shared_networks() {
    let compose = "services:
  web: { image: web, links: ['db:sql'], networks: [back] }
  db: { image: db, container_name: pg, networks: [back, admin] }
networks: { back: {}, admin: {} }";
    let translation = stack(compose);
    let aliases = Vec::from_iter(spec(&translation, "db").networks().iter().map(|network| network.aliases.join(" ")));
    assert_eq!(aliases, ["db pg", "db pg sql"]);
    assert_refused(&folder(&compose.replace("db:sql", "db:web"), &[]), "choose another alias");
    assert_refused(&folder(&compose.replace("[back, admin]", "[admin]"), &[]), "a link needs a network");
}

#[test]
fn settings_of_one_container_are_refused_for_several_replicas() {
    assert_web_refused("scale: 2, networks: { default: { ipv4_address: 10.1.0.2 } }", "only one task");
    assert_web_refused("mac_address: '02:42:ac:11:00:02'", "cannot be chosen on this network");
}

#[test]
fn a_name_server_must_be_an_address() {
    assert_eq!(web("dns: [10.0.0.53, '']").task.container.dns.unwrap().nameservers, ["10.0.0.53"]);
    assert_web_refused("dns: ['127.0.0.1:53']", "is not an IP address");
}
