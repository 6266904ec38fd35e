//! Compiles Services.

use std::collections::BTreeSet;

use serde_json::Value;
use skep_kubeapi::Status;
use skep_model::kubernetes::services::{API_SERVICE, ClusterPort, ClusterService};
use skep_model::service::Protocol;
use skep_store::View;

use super::ports::{key_of, number, protocol, target};
use super::{allocation, service_status};
use crate::fields::{Fields, Use};
use crate::json::Json;
use crate::kind::{Column, Kind, Scope};
use crate::write::Write;

/// Each port is a chain of rules in every pod.
const MAX_PORTS: usize = 200;
const SSH: (Protocol, u16) = (Protocol::Tcp, 22);
const ON_EVERY_HOST: &str = "a LoadBalancer has its ports on the addresses of every host";
const USE_A_POLICY: &str = "pods see their clients' addresses, so limit them by a NetworkPolicy with an ipBlock";

pub(crate) struct Services;

impl Kind for Services {
    fn resource(&self) -> &'static str {
        "services"
    }

    fn fields(&self) -> Fields {
        &[
            (
                "spec.type spec.selector spec.ports spec.clusterIP spec.clusterIPs spec.externalName spec.sessionAffinity",
                Use::Done,
            ),
            ("spec.externalTrafficPolicy spec.internalTrafficPolicy spec.publishNotReadyAddresses", Use::Done),
            ("spec.allocateLoadBalancerNodePorts", Use::Done),
            ("spec.ipFamilies", Use::Only(&["IPv4"], "pods have IPv4 addresses")),
            ("spec.ipFamilyPolicy", Use::Only(&["SingleStack", "PreferDualStack"], "pods have IPv4 addresses")),
            (
                "spec.sessionAffinityConfig",
                Use::NoEffect("a client keeps its pod for as long as the pods stay the same"),
            ),
            ("spec.trafficDistribution", Use::NoEffect("all ready pods get connections")),
            (
                "spec.healthCheckNodePort",
                Use::Refused("a host without a pod refuses connections, so check the port itself"),
            ),
            ("spec.externalIPs spec.loadBalancerIP spec.loadBalancerClass", Use::Refused(ON_EVERY_HOST)),
            ("spec.loadBalancerSourceRanges", Use::Refused(USE_A_POLICY)),
        ]
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, old: Option<&Value>) -> Result<(), Status> {
        let key = key_of(object);
        check_annotations(write, object)?;
        let (spec, old) = (&mut object["spec"], &old.unwrap_or(&Value::Null)["spec"]);
        if spec["ports"].items().len() > MAX_PORTS {
            return Err(write.invalid("spec.ports", format!("a Service has at most {MAX_PORTS} ports")));
        }
        let address = allocation::address(write, spec, old)?;
        allocation::node_ports(write, spec, old)?;
        let ports = spec["ports"].items().iter().filter_map(|port| {
            Some(ClusterPort {
                name: port["name"].text().to_owned(),
                protocol: protocol(port),
                port: number(&port["port"])?,
                target: target(&port["targetPort"]),
                node_port: number(&port["nodePort"]),
                app_protocol: port["appProtocol"].as_str().map(str::to_owned),
            })
        });
        let service = ClusterService {
            address,
            external_name: (spec["type"] == "ExternalName")
                .then(|| spec["externalName"].text().trim_end_matches('.').to_owned()),
            selector: spec["selector"].text_map(),
            ports: ports.collect(),
            is_load_balancer: spec["type"] == "LoadBalancer",
            by_client: spec["sessionAffinity"] == "ClientIP",
            is_local_inside: spec["internalTrafficPolicy"] == "Local",
            is_local_outside: spec["externalTrafficPolicy"] == "Local",
            includes_unready: spec["publishNotReadyAddresses"].is_true(),
            ..ClusterService::default()
        };
        check_new_ports(write, &key, &service)?;
        write.put(&key, service);
        Ok(())
    }

    fn add_status(&self, view: &View, object: &mut Value) -> u64 {
        service_status::add(view, object);
        0
    }

    fn derived(&self, view: &View, scope: Scope<'_>) -> Vec<Value> {
        service_status::derived(view, scope)
    }

    fn comes_back(&self, object: &Value) -> bool {
        key_of(object) == API_SERVICE
    }

    fn columns(&self) -> &'static [Column] {
        service_status::COLUMNS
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
            && value != "false"
            && ["internal", "private", "source-ranges", "allow", "firewall", "disable-public"]
                .iter()
                .any(|word| text.contains(word))
    };
    match object["metadata"]["annotations"].text_map().into_iter().find(guards) {
        Some((key, _)) if object["spec"]["type"] == "LoadBalancer" => Err(write.invalid(
            format!("metadata.annotations[{key}]"),
            format!("skep does not carry out this annotation: {USE_A_POLICY}"),
        )),
        _ => Ok(()),
    }
}

fn check_new_ports(write: &mut Write<'_>, key: &str, service: &ClusterService) -> Result<(), Status> {
    let published = |service: &ClusterService| {
        BTreeSet::from_iter(service.node_ports().chain(service.balancer_ports()).map(|(port, _)| port))
    };
    let view = write.view;
    let held = view.get::<ClusterService>(key).map(|stored| published(stored.spec));
    for port @ (protocol, number) in
        published(service).into_iter().filter(|port| held.as_ref().is_none_or(|held| !held.contains(port)))
    {
        // A new load balancer on this port stays pending. An existing one would lose its other ports.
        if port == SSH && held.is_some() {
            return Err(write.invalid(
                "spec.ports",
                format!("{ON_EVERY_HOST}, so port 22 would cut off their SSH servers: choose another"),
            ));
        }
        // The older of two load balancers has the port, so this one could take it away.
        if let Some(other) = view.ports_of_cluster_services().get(&port).filter(|_| held.is_some()) {
            return Err(write.invalid(
                "spec.ports",
                format!("the Service {other} publishes port {number}/{protocol}: choose another"),
            ));
        }
        write.needs_admin(format!("the published port {number}"));
    }
    Ok(())
}
