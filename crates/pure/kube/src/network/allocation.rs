//! Allocates a Kubernetes Service's cluster IP and node ports. An update that omits these fields keeps their old
//! values.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use serde_json::{Value, json};
use skep_control::pod_network::holders_of_ports;
use skep_kubeapi::Status;
use skep_model::kubernetes::services::{ClusterService, host_addresses, service_addresses};
use skep_model::services::service::{AUTO_PORT_FIRST, AUTO_PORT_LAST};

use super::ports::{number, protocol};
use crate::json::Json;
use crate::write::Write;

/// The addresses that are kept for hosts that join later.
const SPARE_HOST_ADDRESSES: usize = 256;

/// Starts at a random place, so that a freed value is seldom the next to be given.
fn pick<T>(write: &mut Write<'_>, all: impl Iterator<Item = T> + Clone, is_free: impl FnMut(&T) -> bool) -> Option<T> {
    let start = (write.random() as usize).checked_rem(all.clone().count())?;
    all.clone().skip(start).chain(all).find(is_free)
}

/// `old` is the earlier spec, or null.
pub(super) fn address(write: &mut Write<'_>, spec: &mut Value, old: &Value) -> Result<Option<Ipv4Addr>, Status> {
    if spec["type"] == "ExternalName" {
        for key in ["clusterIP", "clusterIPs", "ipFamilies", "ipFamilyPolicy"] {
            spec.remove_member(key);
        }
        return Ok(None);
    }
    let given = [&old["clusterIP"], &spec["clusterIP"], &spec["clusterIPs"][0]]
        .into_iter()
        .map(Json::text)
        .find(|text| !text.is_empty());
    let text = match given {
        Some(kept) if kept == "None" || old["clusterIP"] == kept => kept.to_owned(),
        asked => new_address(write, asked)?.to_string(),
    };
    spec["clusterIP"] = text.as_str().into();
    spec["clusterIPs"] = json!([text]);
    spec["ipFamilies"] = json!(["IPv4"]);
    spec["ipFamilyPolicy"] = spec["ipFamilyPolicy"].as_str().unwrap_or("SingleStack").into();
    Ok(text.parse().ok())
}

fn new_address(write: &mut Write<'_>, asked: Option<&str>) -> Result<Ipv4Addr, Status> {
    let view = write.view;
    let network = view.pod_network().ok_or_else(|| Status::internal("the pods' network does not exist"))?;
    let mut used = BTreeSet::from_iter(
        view.all::<ClusterService>().filter_map(|stored| stored.spec.address).chain(view.api_address()),
    );
    let hosts = view.nodes().filter_map(|node| node.mesh_index).max().map_or(0, |last| usize::from(last) + 1);
    let reserved = if asked.is_some() { hosts } else { hosts + SPARE_HOST_ADDRESSES };
    let of_hosts = Vec::from_iter(host_addresses(&network.spec, &used).take(reserved));
    used.extend(of_hosts);
    let mut all = service_addresses(&network.spec);
    let Some(asked) = asked else {
        return pick(write, all, |address| !used.contains(address))
            .ok_or_else(|| write.forbidden("no address is free: delete a Service"));
    };
    let free = asked.parse().ok().filter(|asked| !used.contains(asked) && all.any(|address| address == *asked));
    free.ok_or_else(|| {
        write.invalid("spec.clusterIP", format!("{asked} is not a free address of the Services' range: leave it out"))
    })
}

pub(super) fn node_ports(write: &mut Write<'_>, spec: &mut Value, old: &Value) -> Result<(), Status> {
    let is_published = matches!(spec["type"].text(), "NodePort" | "LoadBalancer");
    let allocates = spec["type"] == "NodePort" || (is_published && spec["allocateLoadBalancerNodePorts"] != false);
    let in_spec = |spec: &Value| {
        BTreeSet::from_iter(
            spec["ports"].items().iter().filter_map(|port| Some((protocol(port), number(&port["nodePort"])?))),
        )
    };
    let (held, asked) = (in_spec(old), in_spec(spec));
    let all_taken = holders_of_ports(write.view).into_keys().chain(write.view.ports_of_cluster_services().into_keys());
    let mut taken = &BTreeSet::from_iter(all_taken) - &held;
    let range = AUTO_PORT_FIRST..=AUTO_PORT_LAST;

    for (index, port) in spec.get_mut("ports").and_then(Value::as_array_mut).into_iter().flatten().enumerate() {
        let (field, protocol) = (format!("spec.ports[{index}].nodePort"), protocol(port));
        let is_free = |number: &u16| !taken.contains(&(protocol, *number)) && !asked.contains(&(protocol, *number));
        let earlier = old["ports"].items().iter().find(|earlier| earlier["name"] == port["name"]);
        let kept = earlier.and_then(|earlier| number(&earlier["nodePort"])).filter(is_free);
        let chosen = match number(&port["nodePort"]) {
            Some(given) if is_published => given,
            Some(given) if !held.contains(&(protocol, given)) => {
                return Err(write.invalid(field, "may not be used when `type` is 'ClusterIP'"));
            }
            None if allocates => {
                let is_new = |number: &u16| is_free(number) && !held.contains(&(protocol, *number));
                kept.or_else(|| pick(write, range.clone(), is_new))
                    .ok_or_else(|| write.invalid(&field, "no node port is free"))?
            }
            Some(_) | None => {
                port.remove_member("nodePort");
                continue;
            }
        };
        if !range.contains(&chosen) {
            return Err(write
                .invalid(field, format!("{chosen}: the range of valid ports is {AUTO_PORT_FIRST}-{AUTO_PORT_LAST}")));
        }
        if !taken.insert((protocol, chosen)) {
            return Err(write.invalid(field, format!("{chosen}: provided port is already allocated")));
        }
        port["nodePort"] = chosen.into();
    }
    Ok(())
}
