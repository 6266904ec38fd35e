//! Tests of the network plan that a host computes from its assignments: backends, DNS names and published ports.

use std::sync::Arc;

use skep_model::containers::secret::SecretBytes;
use skep_model::networking::network::{
    Attachment, ENCRYPTED_OVERLAY_MTU, MTU_OPTION, Network, NetworkAllocation, NetworkKeys, NetworkSpec, OVERLAY_MTU,
};
use skep_model::networking::traffic::Traffic;
use skep_model::services::service::{PortConfig, Protocol};
use skep_model::worker::assignment::{EndpointRecord, NodeRecord, ServiceRecord};
use skep_model::{ServiceId, Timestamp};

use super::*;

fn network(id: &str, name: &str, subnet: &str) -> (NetworkId, Network) {
    let subnet: Ipv4Net = subnet.parse().unwrap();
    let allocation = NetworkAllocation { vni: 4096, subnet, gateway: subnet.hosts().next().unwrap(), gateway6: None };
    let spec = NetworkSpec { name: name.into(), ingress: name == "ingress", ..NetworkSpec::default() };
    let network = Network { allocation: Some(allocation), ..Network::new(id.parse().unwrap(), spec) };
    (network.id.clone(), network)
}

fn address(text: &str) -> Ipv4Addr {
    text.parse().unwrap()
}

fn node(number: u8) -> (NodeId, NodeRecord) {
    let record = NodeRecord {
        proxy_addresses: BTreeMap::new(),
        vtep: Ipv4Addr::new(192, 168, 0, number),
        ingress_address: Some(Ipv4Addr::new(10, 0, 0, number)),
        mesh_index: Some(u16::from(number) - 1),
        weight: 1,
        link_mtu: None,
    };
    (format!("n{number}").parse().unwrap(), record)
}

/// `web` (VIP, published) on `back` and the mesh, `dns` (round robin) on `back`; each has a task on two nodes.
fn set() -> AssignmentSet {
    let mut set = AssignmentSet {
        networks: [network("ing", "ingress", "10.0.0.0/24"), network("back", "back", "10.0.1.0/24")].into(),
        nodes: [node(1), node(2)].into(),
        ..AssignmentSet::default()
    };
    let ports = vec![PortConfig { target_port: 80, published_port: 8080, ..PortConfig::default() }];
    let vips = [("ing", "10.0.0.10"), ("back", "10.0.1.10")].map(|(n, a)| (n.parse().unwrap(), address(a)));
    set.services.insert(
        "web".parse().unwrap(),
        Arc::new(ServiceRecord { name: "Web".into(), virtual_ips: vips.into(), ports, traffic: Traffic::default() }),
    );
    set.services.insert(
        "dns".parse().unwrap(),
        Arc::new(ServiceRecord {
            name: "dns".into(),
            virtual_ips: BTreeMap::new(),
            ports: Vec::new(),
            traffic: Traffic::default(),
        }),
    );
    for (service, task, node, on, text, serving) in [
        ("web", "w1", "n1", "back", "10.0.1.21", true),
        ("web", "w2", "n2", "back", "10.0.1.22", true),
        ("web", "w3", "n2", "back", "10.0.1.23", false),
        ("web", "w1", "n1", "ing", "10.0.0.21", true),
        ("web", "w2", "n2", "ing", "10.0.0.22", true),
        ("dns", "d1", "n1", "back", "10.0.1.31", true),
        ("dns", "d2", "n2", "back", "10.0.1.32", true),
    ] {
        let record = EndpointRecord {
            is_becoming_healthy: false,
            is_abandoned: false,
            release: 0,
            hostname: String::new(),
            service_id: service.parse().unwrap(),
            node_id: node.parse().unwrap(),
            address: address(text),
            task_name: format!("{service}.1.{task}"),
            aliases: if service == "web" { vec!["front".into()] } else { Vec::new() },
            serving,
        };
        set.endpoints.insert((on.parse().unwrap(), task.parse().unwrap()), Arc::new(record));
    }
    set
}

fn of(node: &str) -> HostPlan {
    plan(&set(), &node.parse().unwrap(), 4789)
}

#[test]
fn attached_containers_are_reached_by_name_on_their_hosts() {
    let mut set = set();
    let id: NetworkId = "back".parse().unwrap();
    let attachment = Attachment {
        node_id: "n2".parse().unwrap(),
        address: Some(address("10.0.1.41")),
        names: vec!["Box".into(), "db".into()],
    };
    set.networks.get_mut(&id).unwrap().attachments.insert("aa".parse().unwrap(), attachment);
    let [one, two] = ["n1", "n2"].map(|node| plan(&set, &node.parse().unwrap(), 4789).overlays.remove(&id).unwrap());
    assert_eq!(one.remote[&address("10.0.1.41")], Ipv4Addr::new(192, 168, 0, 2));
    assert!(!one.local.contains(&address("10.0.1.41")) && two.local.contains(&address("10.0.1.41")));
    assert!(two.local.contains(&address("10.0.1.22")), "a task of its own");
    for zone in [&one.zone, &two.zone] {
        assert_eq!([&zone.names["box"], &zone.names["db"]], [&[address("10.0.1.41")], &[address("10.0.1.41")]]);
        assert_eq!(zone.addresses[&address("10.0.1.41")], ["Box"]);
    }
}

#[test]
fn only_serving_tasks_are_backends_and_all_hosts_have_the_same_ring() {
    let id: NetworkId = "back".parse().unwrap();
    for node in ["n1", "n2"] {
        let mut backends = of(node).overlays[&id].balancers[&address("10.0.1.10")].backends.clone();
        backends.sort_unstable();
        assert_eq!(backends, [address("10.0.1.21"), address("10.0.1.22")], "{node}");
    }
}

#[test]
fn remote_endpoints_are_reached_through_their_hosts() {
    let plan = of("n1");
    let back = &plan.overlays[&"back".parse().unwrap()];
    let there = Ipv4Addr::new(192, 168, 0, 2);
    let remote: Vec<_> = back.remote.iter().map(|(a, v)| (a.to_string(), *v)).collect();
    assert_eq!(
        remote,
        [("10.0.1.22".to_owned(), there), ("10.0.1.23".to_owned(), there), ("10.0.1.32".to_owned(), there)]
    );
    let ingress = &plan.overlays[&"ing".parse().unwrap()];
    assert_eq!(ingress.remote.keys().map(ToString::to_string).collect::<Vec<_>>(), ["10.0.0.2", "10.0.0.22"]);
    assert_eq!((plan.vtep, plan.members.clone()), (Some(Ipv4Addr::new(192, 168, 0, 1)), vec![there]));
}

#[test]
fn names_resolve_to_vips_or_tasks() {
    let plan = of("n1");
    let zone = &plan.overlays[&"back".parse().unwrap()].zone;
    let name = |name: &str| zone.names[name].iter().map(ToString::to_string).collect::<Vec<_>>();
    assert_eq!(name("web"), ["10.0.1.10"]);
    assert_eq!(name("front"), ["10.0.1.10"]);
    assert_eq!(name("tasks.web"), ["10.0.1.21", "10.0.1.22"]);
    assert_eq!(name("tasks.front"), ["10.0.1.21", "10.0.1.22"]);
    assert_eq!(name("dns"), ["10.0.1.31", "10.0.1.32"]);
    assert_eq!(name("web.1.w3"), ["10.0.1.23"], "a task is found by its own name even while it stops");
    assert_eq!(zone.addresses[&address("10.0.1.10")], ["Web"]);
    assert_eq!(zone.addresses[&address("10.0.1.21")], ["web.1.w1"]);
    assert!(plan.overlays[&"ing".parse().unwrap()].zone.names.is_empty());
}

#[test]
fn a_published_port_is_reserved_on_every_host_even_without_backends() {
    let mut set = set();
    let ingress = plan(&set, &"n2".parse().unwrap(), 4789).ingress.unwrap();
    let mut backends = ingress.ports[&(Protocol::Tcp, 8080)].ring.backends.clone();
    backends.sort();
    assert_eq!(
        backends.iter().map(|b| (b.address.to_string(), b.port)).collect::<Vec<_>>(),
        [("10.0.0.21".to_owned(), 80), ("10.0.0.22".to_owned(), 80)]
    );
    assert_eq!(ingress.mesh_index, 1);
    assert_eq!(ingress.address.unwrap().to_string(), "10.0.0.2/24");
    assert_eq!(ingress.node_macs[&0], [2, 0x42, 10, 0, 0, 1]);
    set.endpoints.clear();
    let ingress = plan(&set, &"n2".parse().unwrap(), 4789).ingress.unwrap();
    assert_eq!(ingress.ports[&(Protocol::Tcp, 8080)].ring.backends, []);
}

/// Rule for port 8080 on a host, after a change to the settings of `web`.
fn port_at(node: &str, ask: impl Fn(&mut Traffic)) -> MeshPort {
    let mut set = set();
    ask(&mut Arc::make_mut(set.services.get_mut(&"web".parse::<ServiceId>().unwrap()).unwrap()).traffic);
    plan(&set, &node.parse().unwrap(), 4789).ingress.unwrap().ports.remove(&(Protocol::Tcp, 8080)).unwrap()
}

#[test]
fn a_port_with_an_address_is_only_on_the_loopback() {
    assert!(!port_at("n1", |_| ()).loopback_only);
    let mut set = set();
    Arc::make_mut(set.services.get_mut(&"web".parse::<ServiceId>().unwrap()).unwrap()).ports[0].host_ip =
        Some([127, 0, 0, 1].into());
    let ingress = plan(&set, &"n1".parse().unwrap(), 4789).ingress.unwrap();
    assert!(ingress.ports[&(Protocol::Tcp, 8080)].loopback_only);
}

#[test]
fn labels_choose_backends_and_what_they_see_of_the_client() {
    assert!(port_at("n1", |traffic| traffic.masquerade = true).masquerade);
    let takes = |port: &MeshPort| port.ring.backends.iter().map(|b| b.address.to_string()).collect::<Vec<_>>();
    assert_eq!(takes(&port_at("n1", |traffic| traffic.local = true)), ["10.0.0.21"]);
    assert_eq!(takes(&port_at("n2", |traffic| traffic.local = true)), ["10.0.0.22"]);
    let [one, other] = ["n1", "n2"].map(|node| port_at(node, |traffic| traffic.by_client = true));
    assert!(one.ring.by_client && one == other, "the same on every host");

    let mut set = set();
    set.nodes.get_mut(&"n2".parse::<NodeId>().unwrap()).unwrap().weight = 3;
    let back: NetworkId = "back".parse().unwrap();
    let plan = plan(&set, &"n1".parse().unwrap(), 4789);
    let ring = &plan.overlays[&back].balancers[&address("10.0.1.10")].backends;
    let times = |backend: &str| ring.iter().filter(|one| **one == address(backend)).count();
    assert_eq!((times("10.0.1.21"), times("10.0.1.22")), (1, 3));
}

#[test]
fn a_service_that_names_its_clients_is_protected_on_every_network() {
    let mut set = set();
    let allow = |names: &[&str]| Some(names.iter().map(ToString::to_string).collect());
    let guards = |set: &AssignmentSet, network: &str| {
        let plan = plan(set, &"n1".parse().unwrap(), 4789);
        plan.overlays[&network.parse::<NetworkId>().unwrap()].guards.clone()
    };
    assert_eq!(guards(&set, "back"), []);
    let web = Arc::make_mut(set.services.get_mut(&"web".parse::<ServiceId>().unwrap()).unwrap());
    web.traffic.allow_from = allow(&["dns", "nobody-yet"]);
    let addresses = |list: &[&str]| list.iter().map(|text| address(text)).collect();
    let tasks = ["10.0.1.21", "10.0.1.22", "10.0.1.23"];
    let expected = Guard { tasks: addresses(&tasks), clients: addresses(&["10.0.1.31", "10.0.1.32"]), outside: false };
    assert_eq!(
        guards(&set, "back").as_slice(),
        std::slice::from_ref(&expected),
        "also of a task that does not serve yet"
    );
    let mesh = Guard {
        tasks: addresses(&["10.0.0.21", "10.0.0.22"]),
        clients: addresses(&["10.0.0.1", "10.0.0.2"]),
        outside: true,
    };
    assert_eq!(guards(&set, "ing"), [mesh]);

    set.endpoints.remove(&("back".parse().unwrap(), "d2".parse().unwrap()));
    assert_eq!(guards(&set, "back"), [Guard { clients: addresses(&["10.0.1.31"]), ..expected }]);
    Arc::make_mut(set.services.get_mut(&"web".parse::<ServiceId>().unwrap()).unwrap()).traffic.allow_from = allow(&[]);
    assert_eq!(guards(&set, "back"), [Guard { tasks: addresses(&tasks), ..Guard::default() }]);
}

#[test]
fn no_task_reaches_a_private_port_by_the_ingress_network() {
    let mut set = set();
    let web = Arc::make_mut(set.services.get_mut(&"web".parse::<ServiceId>().unwrap()).unwrap());
    web.ports[0].host_ip = Some(address("127.0.0.1").into());
    let plan = plan(&set, &"n1".parse().unwrap(), 4789);
    let guards = |network: &str| &plan.overlays[&network.parse::<NetworkId>().unwrap()].guards;
    let hosts = [address("10.0.0.1"), address("10.0.0.2")].into();
    assert_eq!(Vec::from_iter(guards("ing").iter().map(|guard| &guard.clients)), [&hosts]);
    assert_eq!(*guards("back"), []);
}

#[test]
fn the_same_set_gives_the_same_plan() {
    assert_eq!(of("n1"), of("n1"));
}

#[test]
fn a_network_is_encrypted_with_and_without_its_keys() {
    let mut set = set();
    let back: NetworkId = "back".parse().unwrap();
    let told = |set: &AssignmentSet| {
        let plan = plan(set, &"n1".parse().unwrap(), 4789);
        (plan.overlays[&back].keys.clone(), plan.overlays[&back].mtu)
    };
    assert_eq!(told(&set), (None, OVERLAY_MTU));
    // The MTU fits the narrowest host's link. A wide link does not raise it, because the path is unknown.
    for (link, mtu) in [(1400, 1350), (9000, OVERLAY_MTU)] {
        set.nodes.values_mut().next_back().unwrap().link_mtu = Some(link);
        assert_eq!(told(&set), (None, mtu));
    }
    let network = set.networks.get_mut(&back).unwrap();
    // Docker checks whether the option is present, not its value.
    network.spec.driver_options.insert("encrypted".into(), "false".into());
    assert_eq!(told(&set), (Some(NetworkKeys::default()), ENCRYPTED_OVERLAY_MTU));
    let network = set.networks.get_mut(&back).unwrap();
    let secret = SecretBytes(vec![1; 32]);
    network.keys = Some(NetworkKeys::new(secret.clone(), secret, Timestamp::ZERO));
    network.spec.driver_options.insert(MTU_OPTION.into(), "8000".into());
    let keys = network.keys.clone();
    assert_eq!(told(&set), (keys, 8000));
}

#[test]
fn on_a_network_with_ipv6_every_ipv4_address_has_an_ipv6_address() {
    let mut set = set();
    let back = set.networks.get_mut(&"back".parse().unwrap()).unwrap();
    back.allocation.as_mut().unwrap().gateway6 = Some("fd00:b::1/64".parse().unwrap());
    let plan = plan(&set, &"n1".parse().unwrap(), 4789);
    let overlay = &plan.overlays[&"back".parse().unwrap()];
    assert_eq!(overlay.dual_stack.unwrap().ipv6(address("10.0.1.21")).to_string(), "fd00:b::15");
    let ipv6 = |text: &str| overlay.zone.ipv6.get(&address(text)).map(ToString::to_string);
    assert_eq!(ipv6("10.0.1.10").as_deref(), Some("fd00:b::a"), "the service's");
    assert_eq!(ipv6("10.0.1.22").as_deref(), Some("fd00:b::16"), "a task's");
    let mesh = &plan.overlays[&"ing".parse().unwrap()];
    assert!(mesh.dual_stack.is_none() && mesh.zone.ipv6.is_empty());
}

/// Makes the change that this number stands for. Names collide, and addresses pass from one holder to the next.
fn change(set: &mut AssignmentSet, mut number: u64) {
    let mut pick = |choices: u8| {
        let picked = number % u64::from(choices);
        number /= u64::from(choices);
        picked as u8
    };
    let [name, alias] = [pick(4), pick(4)].map(|picked| ["Web", "web", "dns", "db"][usize::from(picked)].to_owned());
    let on: NetworkId = ["back", "ing"][usize::from(pick(2))].parse().unwrap();
    let service_id: ServiceId = format!("s{}", pick(4)).parse().unwrap();
    let (node_id, task) = (node(1 + pick(2)).0, format!("t{}", pick(60)));
    let address = Ipv4Addr::new(10, 0, 1, 100 + pick(50));
    let containers = &mut set.networks.get_mut(&on).unwrap().attachments;
    match pick(16) {
        0 => _ = set.services.remove(&service_id),
        1 | 2 => {
            let vip = Ipv4Addr::new(10, 0, 1, 200 + pick(3));
            set.services = set
                .services
                .clone()
                .into_iter()
                .filter(|(_, other)| other.virtual_ips.get(&on) != Some(&vip))
                .collect();
            let virtual_ips = (pick(3) > 0).then_some((on, vip)).into_iter().collect();
            let record = ServiceRecord { name, virtual_ips, ports: Vec::new(), traffic: Traffic::default() };
            set.services.insert(service_id, Arc::new(record));
        }
        3 => {
            _ = containers
                .insert(task.parse().unwrap(), Attachment { node_id, address: Some(address), names: vec![name] })
        }
        4 => _ = containers.pop_first(),
        5 if pick(8) == 0 => set.nodes.get_mut(&node_id).unwrap().weight = 1 + pick(2),
        5..=8 => _ = set.endpoints.remove(&(on, task.parse().unwrap())),
        _ => {
            let holder = set.endpoints.iter().find(|(_, other)| other.address == address).map(|(key, _)| key.clone());
            holder.iter().for_each(|key| _ = set.endpoints.remove(key));
            let (aliases, serving) = (Vec::from_iter((pick(9) == 0).then_some(alias)), pick(3) > 0);
            let task_name = format!("{service_id}.{task}");
            let record = EndpointRecord {
                is_becoming_healthy: false,
                is_abandoned: false,
                release: 0,
                service_id,
                node_id,
                address,
                task_name,
                hostname: name,
                aliases,
                serving,
            };
            set.endpoints.insert((on, task.parse().unwrap()), Arc::new(record));
        }
    }
}

#[test]
fn a_plan_made_from_the_last_one_equals_one_made_anew() {
    let (mut sent, mut received, mut cache) = (set(), set(), PlanCache::default());
    let allocation = sent.networks.values_mut().next().unwrap().allocation.as_mut().unwrap();
    allocation.gateway6 = Some("fd00::1/64".parse().unwrap());
    let own = node(1).0;
    for round in 0..1500_u32 {
        for step in 0..=round % 3 {
            change(&mut sent, ring::fnv(format!("{round}.{step}.change").bytes()) >> 16);
        }
        received.apply(received.diff(&sent));
        assert_eq!(next_plan(&received, &own, 4789, &mut cache), plan(&sent, &own, 4789), "round {round}");
    }
}

#[test]
fn a_task_that_ends_leaves_the_names_of_other_services_untouched() {
    let (mut set, mut cache, back) = (set(), PlanCache::default(), "back".parse::<NetworkId>().unwrap());
    let mut names = |set: &AssignmentSet| {
        let plan = next_plan(set, &node(1).0, 4789, &mut cache);
        let names = &plan.overlays[&back].zone.names;
        (names["tasks.web"].as_ptr(), names["tasks.dns"].len())
    };
    let (memory, tasks) = names(&set);
    set.endpoints.remove(&(back.clone(), "d2".parse().unwrap()));
    assert_eq!(names(&set), (memory, tasks - 1));
}

#[test]
fn a_service_name_wins_over_a_hostname_while_the_service_exists() {
    let (mut set, mut cache, back) = (set(), PlanCache::default(), "back".parse::<NetworkId>().unwrap());
    let mut web =
        |set: &AssignmentSet| next_plan(set, &node(1).0, 4789, &mut cache).overlays[&back].zone.names["web"].clone();
    Arc::make_mut(set.endpoints.get_mut(&(back.clone(), "d1".parse().unwrap())).unwrap()).hostname = "WEB".into();
    assert_eq!(web(&set), [address("10.0.1.10")]);
    set.services.remove(&"web".parse::<ServiceId>().unwrap());
    assert_eq!(web(&set), [address("10.0.1.31")]);
}
