//! Converts responses to the API version that the client asked for.
//!
//! Request handlers always answer in the format of version 1.51, and the conversion is a separate step. So a manager
//! can also convert a response that it relays from a node with an older release of skep.

use serde_json::{Value, json};

use crate::version::ApiVersion;

/// First version of Docker 29, which dropped deprecated members.
pub const TRIMMED: ApiVersion = ApiVersion::new(1, 52);

/// Changes a response in place.
pub type Conversion = fn(&mut Value);

/// Returns the conversion of an inspected container.
pub fn container(version: ApiVersion) -> Option<Conversion> {
    match version.minor {
        52.. => Some(trim_container),
        ..45 => Some(add_short_id_to_aliases),
        _ => Some(drop_unreadable),
    }
}

/// Returns the conversion of `/info`. Docker has two more members before 1.50, which are always false.
pub fn info(version: ApiVersion) -> Option<Conversion> {
    match version.minor {
        50.. => None,
        _ => Some(|info| {
            info["BridgeNfIptables"] = json!(false);
            info["BridgeNfIp6tables"] = json!(false);
        }),
    }
}

/// Returns the conversion of an inspected image.
pub fn image(version: ApiVersion) -> Option<Conversion> {
    match version.minor {
        52.. => Some(trim_image),
        // Docker has it before 1.45 only, and docker-compose 1 fails without it.
        _ => Some(|image| image["ContainerConfig"] = json!({})),
    }
}

fn retain(object: &mut Value, keep: impl Fn(&str, &Value) -> bool) {
    if let Some(members) = object.as_object_mut() {
        members.retain(|name, value| keep(name, value));
    }
}

/// Docker names the default network, and omits unset health timings, which a node of an older release sends.
fn show_defaults(container: &mut Value) {
    if container["HostConfig"]["NetworkMode"] == "default" {
        container["HostConfig"]["NetworkMode"] = json!("bridge");
    }
    if let Some(health) = container.pointer_mut("/Config/Healthcheck") {
        retain(health, |_, value| value != 0);
    }
}

/// Drops the ports and addresses that Docker's client since 29 cannot parse, and for which it would reject the whole
/// response. An image can expose any text, and releases before 0.4.0 stored any in the other members.
fn drop_unreadable(container: &mut Value) {
    let is_port = |text: &str| text.split('/').next().is_some_and(|number| number.parse::<u16>().is_ok());
    let has_address = |binding: &Value| {
        binding["HostIp"].as_str().is_none_or(|text| text.is_empty() || text.parse::<std::net::IpAddr>().is_ok())
    };
    for pointer in ["/Config/ExposedPorts", "/HostConfig/PortBindings", "/NetworkSettings/Ports"] {
        if let Some(ports) = container.pointer_mut(pointer) {
            retain(ports, |port, bindings| is_port(port) && bindings.as_array().into_iter().flatten().all(has_address));
        }
    }
    if let Some(servers) = container.pointer_mut("/HostConfig/Dns").and_then(Value::as_array_mut) {
        servers.retain(|server| server.as_str().is_some_and(skep_model::networking::dns::is_name_server));
    }
}

fn trim_container(container: &mut Value) {
    drop_unreadable(container);
    show_defaults(container);
    retain(&mut container["NetworkSettings"], |name, _| {
        matches!(name, "SandboxID" | "SandboxKey" | "Ports" | "Networks")
    });
    retain(&mut container["Config"], |name, _| name != "MacAddress");
}

fn trim_image(image: &mut Value) {
    let empty = [json!(null), json!(""), json!(false), json!([]), json!({})];
    retain(&mut image["Config"], |name, value| !empty.contains(value) && !matches!(name, "Hostname" | "Image"));
    retain(image, |name, value| value != "" || !matches!(name, "Parent" | "Comment" | "DockerVersion" | "Author"));
}

/// docker-compose 1 reconnects a container whose aliases lack its short id.
fn add_short_id_to_aliases(container: &mut Value) {
    drop_unreadable(container);
    let short = json!(container["Id"].as_str().and_then(|id| id.get(..12)));
    for endpoint in
        container["NetworkSettings"]["Networks"].as_object_mut().into_iter().flat_map(|all| all.values_mut())
    {
        let mut aliases = endpoint["Aliases"].as_array().cloned().unwrap_or_default();
        if endpoint["DNSNames"].as_array().is_some_and(|names| names.contains(&short)) && !aliases.contains(&short) {
            aliases.push(short.clone());
            endpoint["Aliases"] = json!(aliases);
        }
    }
}

/// Response to `GET /system/df`: lists before 1.52, totals by type after it, and both in 1.52 itself.
pub fn disk_usage(usage: &crate::info::DiskUsage, version: ApiVersion, verbose: bool) -> Value {
    let lists = json!(usage);
    if version < TRIMMED {
        return lists;
    }
    let mut shown = if version == TRIMMED && !verbose { lists.clone() } else { json!({}) };
    let bytes = |size: i64| u64::try_from(size).unwrap_or(0);
    let images =
        usage.images.iter().map(|image| (image.containers > 0, image.size.saturating_sub(bytes(image.shared_size))));
    let containers = usage
        .containers
        .iter()
        .map(|c| (matches!(c.state.as_str(), "running" | "paused" | "restarting"), c.size_rw.unwrap_or(0)));
    let volumes = usage
        .volumes
        .iter()
        .filter_map(|volume| volume.usage_data.as_ref())
        .map(|data| (data.ref_count > 0, bytes(data.size)));
    let cached = |entry: &Value| entry["Size"].as_u64().unwrap_or(0);
    let builds = usage
        .build_cache
        .iter()
        .map(|entry| (entry["InUse"] == true, if entry["Shared"] == true { 0 } else { cached(entry) }));
    // Each item says whether it is in use, and its size.
    for (name, list, items, total) in [
        ("ImageUsage", "Images", images.collect::<Vec<_>>(), Some(usage.layers_size)),
        ("ContainerUsage", "Containers", containers.collect(), None),
        ("VolumeUsage", "Volumes", volumes.collect(), None),
        ("BuildCacheUsage", "BuildCache", builds.collect(), Some(usage.build_cache.iter().map(cached).sum())),
    ] {
        let size = |used: bool| items.iter().filter(|item| item.0 == used).map(|item| item.1).sum::<u64>();
        let total = total.unwrap_or(size(true) + size(false));
        shown[name] = json!({
            "ActiveCount": items.iter().filter(|item| item.0).count(),
            "TotalCount": items.len(),
            "Reclaimable": size(false).min(total),
            "TotalSize": total,
        });
        if verbose {
            shown[name]["Items"] = lists[list].clone();
        }
    }
    shown
}

/// `Status` of a network: used and free addresses of each subnet, of which containers have `endpoints`.
pub fn network_status(ipam: &crate::network::Ipam, endpoints: usize) -> Value {
    let mut subnets = json!({});
    for config in &ipam.config {
        let Ok(subnet) = config.subnet.parse::<ipnet::IpNet>() else { continue };
        let range = config.ip_range.parse().unwrap_or(subnet);
        let named = config.auxiliary_addresses.values().chain([&config.gateway]).filter_map(|text| text.parse().ok());
        let broadcast = Some(subnet.broadcast()).filter(std::net::IpAddr::is_ipv4);
        let reserved: Vec<_> = named.chain([subnet.network()]).chain(broadcast).collect();
        let taken = reserved.iter().filter(|address| range.contains(*address)).count() + endpoints;
        let size = 1_u64.checked_shl((range.max_prefix_len() - range.prefix_len()).into()).unwrap_or(u64::MAX);
        subnets[&config.subnet] =
            json!({ "IPsInUse": reserved.len() + endpoints, "DynamicIPsAvailable": size.saturating_sub(taken as u64) });
    }
    json!({ "IPAM": { "Subnets": subnets } })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_inspected_container_has_only_ports_and_addresses_that_parse() {
        let good = json!([{ "HostIp": "::1", "HostPort": "80" }]);
        for minor in [41, 51, 55] {
            let mut container = json!({
                "Config": { "ExposedPorts": { "80/tcp": {}, "http": {}, "70000/tcp": {}, "9-1/udp": {} } },
                "HostConfig": {
                    "Dns": ["127.0.0.1:53", "10.0.0.53"],
                    "PortBindings": { "80/tcp": good, "81/tcp": [{ "HostIp": "localhost" }] },
                },
                "NetworkSettings": { "Ports": { "80/tcp": good, "http/tcp": null }, "Networks": {} },
            });
            super::container(ApiVersion::new(1, minor)).unwrap()(&mut container);
            let expected = json!({
                "Config": { "ExposedPorts": { "80/tcp": {} } },
                "HostConfig": { "Dns": ["10.0.0.53"], "PortBindings": { "80/tcp": good } },
                "NetworkSettings": { "Ports": { "80/tcp": good }, "Networks": {} },
            });
            assert_eq!(container, expected, "1.{minor}");
        }
    }
}
