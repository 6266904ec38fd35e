//! Compiles how a Kubernetes Service is exposed: the addresses at which it is published, and the clients that may
//! connect to it.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;
use serde_json::Value;
use skep_kubeapi::Status;
use skep_model::kubernetes::policies::AddressRange;
use skep_model::kubernetes::services::ClusterService;

use super::ports::key_of;
use crate::json::Json;
use crate::write::Write;

pub(super) const ON_EVERY_HOST: &str = "a LoadBalancer has its ports on the addresses of every host";
pub(super) const NO_HEALTH_PORT: &str = "a host without a pod refuses connections, so check the port itself";
const USE_RANGES: &str = "name its clients in spec.loadBalancerSourceRanges";
const RANGES_ANNOTATION: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
/// Limit of the source ranges, and of the external addresses. Each is a rule for every port.
const MAX_ENTRIES: usize = 100;

/// A class names another implementation, which may keep the Service private.
pub(super) fn is_own_balancer(spec: &Value) -> bool {
    spec["type"] == "LoadBalancer" && spec["loadBalancerClass"].text().is_empty()
}

pub(super) fn compile(write: &mut Write<'_>, object: &Value, service: &mut ClusterService) -> Result<(), Status> {
    let spec = &object["spec"];
    if !is_own_balancer(spec) && service.address.is_some() {
        service.external_addresses = external_addresses(write, spec)?;
    }
    service.is_load_balancer = is_own_balancer(spec) || !service.external_addresses.is_empty();
    if service.is_published() {
        service.source_ranges = source_ranges(write, object)?;
    }
    // Charts write 0.0.0.0/0 by default, which replaces no other guard.
    let is_open = service.source_ranges.as_ref().is_none_or(|ranges| ranges.contains(&AddressRange::ALL));
    if spec["type"] == "LoadBalancer" && is_open {
        check_annotations(write, object)?;
    }
    if is_own_balancer(spec) {
        check_asked_address(write, spec, is_open)?;
    } else if spec["type"] == "LoadBalancer" {
        write.warn("a Service with a loadBalancerClass stays pending: remove the class to publish it on every host");
    }
    if spec["healthCheckNodePort"].as_u64().is_some_and(|port| port != 0) {
        write.warn(format!("spec.healthCheckNodePort has no effect: {NO_HEALTH_PORT}"));
    }
    let view = write.view;
    if let Some(old) = view.get::<ClusterService>(&key_of(object)).map(|stored| stored.spec) {
        let has_other_clients = service.is_published() && old.source_ranges != service.source_ranges;
        if has_other_clients || (service.is_load_balancer && old.external_addresses != service.external_addresses) {
            write.needs_right_to_publish("a change to who reaches a published port");
        }
    }
    Ok(())
}

fn external_addresses(write: &mut Write<'_>, spec: &Value) -> Result<Vec<Ipv4Addr>, Status> {
    let texts = spec["externalIPs"].texts();
    if texts.len() > MAX_ENTRIES {
        return Err(write.invalid("spec.externalIPs", format!("a Service has at most {MAX_ENTRIES}")));
    }
    let addresses = Vec::from_iter(texts.iter().filter_map(|text| text.parse::<Ipv4Addr>().ok()));
    if addresses.len() < texts.len() {
        write.warn("Services have only IPv4, so the IPv6 addresses in spec.externalIPs get no connections");
    }
    Ok(addresses)
}

/// Returns `None` if all clients may connect.
fn source_ranges(write: &mut Write<'_>, object: &Value) -> Result<Option<Vec<AddressRange>>, Status> {
    let mut field = "spec.loadBalancerSourceRanges".to_owned();
    let mut texts = object["spec"]["loadBalancerSourceRanges"].texts();
    if texts.is_empty() && object["spec"]["type"] == "LoadBalancer" {
        field = format!("metadata.annotations[{RANGES_ANNOTATION}]");
        let listed = object["metadata"]["annotations"][RANGES_ANNOTATION].text();
        texts = listed.trim().split_terminator(',').map(str::to_owned).collect();
    }
    let subnets: Option<Vec<IpNet>> = texts.iter().map(|text| text.trim().parse().ok()).collect();
    let Some(subnets) = subnets.filter(|subnets| subnets.len() <= MAX_ENTRIES) else {
        return Err(write.invalid(field, format!("must be at most {MAX_ENTRIES} ranges such as 192.0.2.0/24")));
    };
    let has_all = |any: IpNet| subnets.contains(&any);
    if subnets.is_empty() || (has_all(IpNet::V4(Default::default())) && has_all(IpNet::V6(Default::default()))) {
        return Ok(None);
    }
    let mut ranges = Vec::new();
    for subnet in subnets {
        match subnet {
            IpNet::V4(subnet) => ranges.push(AddressRange { first: subnet.network(), last: subnet.broadcast() }),
            IpNet::V6(_) => write.warn("source ranges refuse all IPv6 clients, except on a hostNetwork pod's own port"),
        }
    }
    Ok(Some(ranges))
}

/// A private address keeps a Service off the internet, which the hosts' addresses may not do.
fn check_asked_address(write: &mut Write<'_>, spec: &Value, is_open: bool) -> Result<(), Status> {
    let asked = spec["loadBalancerIP"].text();
    if asked.is_empty() {
        return Ok(());
    }
    let public_host = write.view.nodes().filter_map(|node| node.status.vtep()).find(|own| !is_private((*own).into()));
    if let Some(public) = public_host
        && asked.parse().is_ok_and(is_private)
        && is_open
    {
        let why = format!("{asked} is private, but {ON_EVERY_HOST}, such as {public}: {USE_RANGES}");
        return Err(write.invalid("spec.loadBalancerIP", why));
    }
    write.warn(format!("skep gives no host the loadBalancerIP {asked}: {ON_EVERY_HOST}"));
    Ok(())
}

fn is_private(address: IpAddr) -> bool {
    match address {
        // VPNs use 100.64.0.0/10.
        IpAddr::V4(own) => own.is_private() || own.is_loopback() || matches!(own.octets(), [100, 64..128, ..]),
        IpAddr::V6(own) => own.is_unique_local(),
    }
}

/// Clouds keep a load balancer private by annotations. Here it would be open to all.
fn check_annotations(write: &Write<'_>, object: &Value) -> Result<(), Status> {
    let guards = |(key, value): &(String, String)| {
        let text = format!("{key}={value}").to_lowercase();
        // Only the key tells, because kubectl keeps the whole manifest in the value of an annotation.
        let is_of_balancer =
            ["load-balancer", "loadbalancer", "address-pool"].iter().any(|word| key.to_lowercase().contains(word));
        is_of_balancer
            && key != RANGES_ANNOTATION
            && value != "false"
            && ["internal", "private", "source-ranges", "allow", "firewall", "disable-public"]
                .iter()
                .any(|word| text.contains(word))
    };
    match object["metadata"]["annotations"].text_map().into_iter().find(guards) {
        Some((key, _)) => Err(write.invalid(
            format!("metadata.annotations[{key}]"),
            format!("skep does not carry out this annotation: {USE_RANGES}"),
        )),
        None => Ok(()),
    }
}
