//! Compiles the network settings of a `PodSpec` to those of a swarm service: which network the pod joins, its host
//! ports, and the contents of its `resolv.conf` and `/etc/hosts`.

use std::net::IpAddr;

use serde_json::Value;
use skep_kubeapi::Status;
use skep_model::kubernetes::POD_NETWORK;
use skep_model::kubernetes::pod_identity::NamedPort;
use skep_model::networking::network::HOST;
use skep_model::services::service::{
    EndpointSpec, NetworkAttachmentConfig, PortConfig, PublishMode, ResolutionMode, ServiceSpec,
};
use skep_model::services::task::DnsConfig;

use super::values::{containers, number};
use crate::json::Json;
use crate::names;
use crate::network::protocol;
use crate::write::Write;

pub(super) fn compile(write: &mut Write<'_>, pod: &Value, place: &str, spec: &mut ServiceSpec) -> Result<(), Status> {
    let is_on_host = pod["hostNetwork"].is_true();
    let target = if is_on_host { HOST } else { POD_NETWORK }.to_owned();
    spec.task.networks = vec![NetworkAttachmentConfig { target, ..NetworkAttachmentConfig::default() }];
    let published = ports(pod).filter_map(|port| host_port(port, is_on_host).transpose()).collect::<Result<_, _>>();
    let ports = published.map_err(|why: String| write.invalid(format!("{place}.containers"), why))?;
    // Services have the virtual addresses, so a workload needs none.
    spec.endpoint = Some(EndpointSpec { mode: ResolutionMode::DnsRoundRobin, ports });

    let line = |alias: &Value| format!("{} {}", alias["ip"].text(), alias["hostnames"].texts().join(" "));
    spec.task.container.hosts = pod["hostAliases"].items().iter().map(line).collect();
    spec.task.container.dns = present_dns(write, spec).or_else(|| Some(dns(&write.name.namespace, pod)));
    Ok(())
}

/// Release 0.2.0 gave pods on the host's network other settings, and an unchanged template must replace no pod.
fn present_dns(write: &Write<'_>, spec: &ServiceSpec) -> Option<DnsConfig> {
    let present = &names::service_of(write.view, &write.name)?.spec.task;
    let is_unchanged = present.pod.as_ref()?.identity == spec.task.pod.as_ref()?.identity;
    // A user's own pod cannot change its DNS.
    if is_unchanged || write.name.resource == "pods" { present.container.dns.clone() } else { None }
}

fn ports(pod: &Value) -> impl Iterator<Item = &Value> {
    containers(pod).flat_map(|container| container["ports"].items())
}

pub(super) fn named_ports(pod: &Value) -> Vec<NamedPort> {
    let named = |port: &Value| {
        Some(NamedPort {
            name: port["name"].as_str()?.to_owned(),
            protocol: protocol(port),
            port: number(&port["containerPort"])?,
        })
    };
    ports(pod).filter_map(named).collect()
}

/// On the host's network every port is the host's, which the scheduler must know.
fn host_port(port: &Value, is_on_host: bool) -> Result<Option<PortConfig>, String> {
    let target = number::<u16>(&port["containerPort"]);
    let published = if is_on_host { target } else { number(&port["hostPort"]) };
    let Some((target_port, published_port @ 1..)) = target.zip(published) else { return Ok(None) };
    let host_ip = match port["hostIP"].text() {
        "" | "0.0.0.0" => None,
        text => Some(text.parse::<IpAddr>().map_err(|_| format!("the hostIP {text} is no address"))?),
    };
    Ok(Some(PortConfig {
        name: String::new(),
        protocol: protocol(port),
        target_port,
        published_port,
        mode: PublishMode::Host,
        host_ip,
    }))
}

fn dns(namespace: &str, pod: &Value) -> DnsConfig {
    let given = &pod["dnsConfig"];
    let option = |entry: &Value| match (entry["name"].text(), entry["value"].text()) {
        (name, "") => name.to_owned(),
        (name, value) => format!("{name}:{value}"),
    };
    let mut dns = DnsConfig {
        nameservers: given["nameservers"].texts(),
        search: given["searches"].texts(),
        options: given["options"].items().iter().map(option).collect(),
    };
    match pod["dnsPolicy"].text() {
        // An empty list would mean the host's domains.
        "None" if dns.search.is_empty() => dns.search.push(".".to_owned()),
        "None" | "Default" => {}
        policy if pod["hostNetwork"].is_true() && policy != "ClusterFirstWithHostNet" => {}
        _ => {
            let domains =
                [format!("{namespace}.svc.cluster.local"), "svc.cluster.local".into(), "cluster.local".into()];
            dns.search.retain(|domain| !domains.contains(domain));
            dns.search.splice(..0, domains);
            if !dns.options.iter().any(|option| option.starts_with("ndots")) {
                dns.options.push("ndots:5".to_owned());
            }
        }
    }
    dns
}
