//! Translates a project's networks, and the aliases and addresses that its services have on them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use skep_compose::Node;
use skep_model::networking::network::{BRIDGE, HOST, HOST_NETWORKS, Ipv6Pool, NetworkSpec};
use skep_model::services::service::{Mode, NetworkAttachmentConfig};

use crate::input::{Input, Result, Service};
use crate::values::{given, int, scalar, string, string_map, strings};
use crate::{host, names};

const BRIDGE_OPTION: &str = "com.docker.network.bridge.";

/// Returns the name of the network that the file defines under `key`.
fn name_of(input: &Input<'_>, key: &str) -> String {
    let network = input.project.root.find(&["networks", key]);
    let name = network.map(|network| string(network, "name")).unwrap_or_default();
    let is_external = network.is_some_and(|network| network.flag("external"));
    let is_default = name.is_empty() || name == format!("{}_{key}", input.stack());
    if is_default && !is_external { names::scoped(input.stack(), key) } else { name }
}

pub(crate) fn attach(input: &Input<'_>, service: &mut Service<'_>) -> Result<()> {
    let (node, task) = (service.node, &mut service.requested.spec.task);
    let extras = task.container.extras.get_or_insert_default();
    let own_names: Vec<String> =
        [service.key, &extras.container_name].into_iter().filter(|name| !name.is_empty()).map(str::to_owned).collect();
    let mode = host::namespace(input, node, "network_mode")?;
    let mut attachments: Vec<(String, &Node)> =
        node.map("networks").map(|(key, options)| (name_of(input, key), options)).collect();
    let no_options = Node::default();
    match mode.as_str() {
        "" => {}
        "default" => attachments = vec![(BRIDGE.to_owned(), &no_options)],
        name => attachments = vec![(name.to_owned(), &no_options)],
    }
    if attachments.iter().any(|(name, _)| name == "none") {
        extras.no_network = true;
        attachments.retain(|(name, _)| name != "none");
    }
    attachments.sort_by_key(|(name, options)| (Reverse(int(options, "priority")), name.clone()));
    let mut mac = given(node, "mac_address");
    for (index, (target, options)) in attachments.iter().enumerate() {
        if let Some(address) = given(options, "mac_address") {
            if index > 0 {
                return Err(input.refuse_key(
                    address,
                    "only the first network takes a mac_address: give this one the highest priority",
                ));
            }
            mac = Some(address);
        }
        let mut aliases = strings(options, "aliases");
        if !HOST_NETWORKS.contains(&target.as_str()) {
            own_names.iter().for_each(|name| add_alias(&mut aliases, name));
        }
        let address = given(options, "ipv4_address").map(|address| {
            scalar(address)
                .parse()
                .map_err(|_| input.refuse(address, format!("{} is not an IPv4 address", address.shown())))
        });
        let driver_options = string_map(options, "driver_opts");
        task.networks.push(NetworkAttachmentConfig {
            target: target.clone(),
            aliases,
            driver_options,
            address: address.transpose()?,
        });
    }
    if let Some(address) = mac {
        let first = attachments.first().map_or(HOST, |(name, _)| name.as_str());
        if first == HOST || is_own_overlay(input, first) {
            let way_out = "remove it, or use `network_mode: bridge` or a macvlan network";
            return Err(input.refuse_key(address, format!("mac_address cannot be chosen on this network: {way_out}")));
        }
        extras.mac_address = scalar(address);
    }
    check_external_links(input, node)
}

fn is_own_overlay(input: &Input<'_>, name: &str) -> bool {
    let is_overlay = |network: &Node| !network.flag("external") && network.text("driver") != Some("macvlan");
    input.project.root.map("networks").any(|(key, network)| name_of(input, key) == name && is_overlay(network))
}

fn add_alias(aliases: &mut Vec<String>, name: &str) {
    if !aliases.iter().any(|alias| alias == name) {
        aliases.push(name.to_owned());
    }
}

fn check_external_links(input: &Input<'_>, node: &Node) -> Result<()> {
    for link in node.list("external_links") {
        if scalar(link).split_once(':').is_some_and(|(name, alias)| name != alias) {
            let way_out = "call it by its own name, or give it the alias on the shared network";
            return Err(
                input.refuse(link, format!("external_links cannot rename a container of another stack: {way_out}"))
            );
        }
        input.warn(link, "external_links has no effect: every name on a shared network is found without it");
    }
    Ok(())
}

/// Gives a service the name of its container under Compose, `PROJECT-SERVICE-1`, if the project has that word. An alias
/// for every service would replace all running tasks.
pub(crate) fn add_container_names(input: &Input<'_>, services: &mut [Service<'_>]) {
    fn collect<'a>(node: &'a Node, words: &mut BTreeSet<&'a str>) {
        let ends_word = |letter: char| !letter.is_ascii_alphanumeric() && !"_-".contains(letter);
        words.extend(node.as_str().unwrap_or_default().split(ends_word).filter(|word| word.ends_with("-1")));
        node.items().iter().chain(node.entries().map(|(_, entry)| entry)).for_each(|inner| collect(inner, words));
    }
    let mut words = BTreeSet::new();
    collect(&input.project.root, &mut words);
    for service in services {
        let Some(name) = words.get(format!("{}-{}-1", input.stack(), service.key).as_str()) else { continue };
        let networks = service.requested.spec.task.networks.iter_mut();
        for network in networks.filter(|network| !HOST_NETWORKS.contains(&network.target.as_str())) {
            add_alias(&mut network.aliases, name);
        }
    }
}

/// Services in the host's network find each other at 127.0.0.1 only on one node.
pub(crate) fn warn_of_split_host(input: &Input<'_>, services: &[Service<'_>]) {
    const WITH: &str = "skep.place.with";
    let mut unplaced = services.iter().filter(|service| {
        let spec = &service.requested.spec;
        let is_placed =
            spec.mode == Mode::Global || spec.labels.contains_key(WITH) || spec.task.constraints().next().is_some();
        !is_placed && spec.networks().iter().any(|network| network.target == HOST)
    });
    let Some(first) = unplaced.next().map(|service| service.key) else { return };
    for Service { key, node, .. } in unplaced {
        let remedy = format!("If they meet at 127.0.0.1, give {key} the label {WITH}={first}");
        input.warn(node, format!("{key} and {first} use the host's network, and may run on different nodes. {remedy}"));
    }
}

/// Gives each linked service its link's alias, on the networks that both share.
pub(crate) fn add_links(input: &Input<'_>, services: &mut [Service<'_>]) -> Result<()> {
    let mut links = Vec::new();
    for service in services.iter() {
        let networks = &service.requested.spec.task.networks;
        links.extend(service.node.list("links").iter().map(|link| (link, networks.clone())));
    }
    for (link, networks) in links {
        let text = scalar(link);
        let (key, alias) = text.split_once(':').unwrap_or((&text, &text));
        let is_shared = |network: &NetworkAttachmentConfig| {
            !HOST_NETWORKS.contains(&network.target.as_str()) && networks.iter().any(|own| own.target == network.target)
        };
        let mut is_reached = false;
        for service in services.iter_mut() {
            for network in service.requested.spec.task.networks.iter_mut().filter(|network| is_shared(network)) {
                if service.key == key {
                    add_alias(&mut network.aliases, alias);
                    is_reached = true;
                } else if key != alias && network.aliases.iter().any(|taken| taken == alias) {
                    let reason = format!("a link's alias holds on the whole network, and {} has this one", service.key);
                    return Err(input.refuse(link, format!("{reason}: choose another alias")));
                }
            }
        }
        if !is_reached {
            return Err(input.refuse(link, "a link needs a network of the stack that both services are on: add one"));
        }
    }
    Ok(())
}

/// Returns the networks that the stack creates.
pub(crate) fn of_stack(input: &Input<'_>, services: &[Service<'_>]) -> Result<Vec<NetworkSpec>> {
    let mut networks: BTreeMap<String, NetworkSpec> = BTreeMap::new();
    for (key, node) in input.project.root.map("networks").filter(|(_, node)| !node.flag("external")) {
        let name = name_of(input, key);
        let is_used =
            services.iter().flat_map(|service| service.requested.spec.networks()).any(|used| used.target == name);
        if !is_used || HOST_NETWORKS.contains(&name.as_str()) {
            continue;
        }
        if skep_model::names::name(&name).is_err() {
            let rule = "the name of a network has at most 63 letters, digits, `-` and `_`: change it";
            return Err(input.refuse(node.get("name").unwrap_or(node), rule));
        }
        let spec = network(input, node, name.clone())?;
        if networks.insert(name, spec.clone()).is_some_and(|other| other != spec) {
            return Err(input.refuse_key(node, "two different networks have the same name: rename one"));
        }
    }
    Ok(networks.into_values().collect())
}

fn network(input: &Input<'_>, node: &Node, name: String) -> Result<NetworkSpec> {
    const DRIVERS: [&str; 4] = ["bridge", "default", "overlay", "macvlan"];
    let driver = input.word(node, "driver", &DRIVERS)?.unwrap_or("bridge");
    let was_bridge = matches!(driver, "bridge" | "default");
    if let Some(flag) = node.get("enable_ipv4").filter(|flag| flag.as_bool() == Some(false)) {
        return Err(input.refuse_key(flag, "every network of a swarm has IPv4: remove enable_ipv4"));
    }
    let mut spec = NetworkSpec {
        name,
        labels: input.labels(node),
        driver: if was_bridge { "overlay" } else { driver }.to_owned(),
        driver_options: string_map(node, "driver_opts"),
        // `docker run --network` works with a network of Compose.
        attachable: was_bridge || node.flag("attachable"),
        internal: node.flag("internal"),
        ipv6: node.flag("enable_ipv6"),
        ..NetworkSpec::default()
    };
    for (key, value) in node.map("driver_opts") {
        let Some(option) = key.strip_prefix(BRIDGE_OPTION) else { continue };
        spec.driver_options.remove(key);
        match (option, scalar(value).as_str()) {
            ("enable_icc" | "enable_ip_masquerade", "true") | ("host_binding_ipv4", "0.0.0.0") => {}
            ("name", _) => input.warn(value, "the name of a bridge has no effect: the network is an overlay"),
            _ => {
                let way_out = "remove it; `internal`, skep.network.allow-from and a port's address restrict traffic";
                return Err(input.refuse_key(value, format!("{key} is not supported on an overlay network: {way_out}")));
            }
        }
    }
    if let Some(ipam) = node.get("ipam") {
        input.word(ipam, "driver", &["default"])?;
        spec.ipam_options = string_map(ipam, "options");
        ipam.list("config").iter().try_for_each(|pool| add_pool(input, pool, &mut spec))?;
    }
    Ok(spec)
}

fn add_pool(input: &Input<'_>, pool: &Node, spec: &mut NetworkSpec) -> Result<()> {
    let subnet = given(pool, "subnet").ok_or_else(|| input.refuse(pool, "a pool of addresses needs a subnet"))?;
    let prefix = |value: &Node| {
        let refusal = |_| input.refuse(value, format!("{} is not a subnet such as 10.1.0.0/24", value.shown()));
        scalar(value).parse::<IpNet>().map(|prefix| prefix.trunc()).map_err(refusal)
    };
    let subnet = prefix(subnet)?;
    let outside = |value: &Node| input.refuse(value, format!("{} is not within the subnet", value.shown()));
    let address = |value: &Node| {
        scalar(value).parse::<IpAddr>().ok().filter(|address| subnet.contains(address)).ok_or_else(|| outside(value))
    };
    match subnet {
        IpNet::V4(subnet) if spec.subnet.is_none() => spec.subnet = Some(subnet),
        IpNet::V6(subnet) if spec.pool6.is_none() => {
            spec.pool6 = Some(Ipv6Pool { subnet, gateway: None, ip_range: None, auxiliary: BTreeMap::new() });
        }
        _ => return Err(input.refuse(pool, "a network has one IPv4 subnet and one IPv6 subnet: remove this one")),
    }
    if let Some(value) = given(pool, "ip_range") {
        match (prefix(value)?, &mut spec.pool6) {
            (range, _) if !subnet.contains(&range) => return Err(outside(value)),
            (IpNet::V4(range), _) => spec.ip_range = Some(range),
            (IpNet::V6(range), pool6) => pool6.iter_mut().for_each(|pool| pool.ip_range = Some(range)),
        }
    }
    match given(pool, "gateway").map(address).transpose()? {
        Some(IpAddr::V4(gateway)) => spec.gateway = Some(gateway),
        Some(IpAddr::V6(gateway)) => spec.pool6.iter_mut().for_each(|pool| pool.gateway = Some(gateway)),
        None => {}
    }
    for (name, value) in pool.map("aux_addresses") {
        match address(value)? {
            IpAddr::V4(reserved) => _ = spec.auxiliary.insert(name.to_owned(), reserved),
            IpAddr::V6(reserved) => {
                spec.pool6.iter_mut().for_each(|pool| _ = pool.auxiliary.insert(name.to_owned(), reserved))
            }
        }
    }
    Ok(())
}
