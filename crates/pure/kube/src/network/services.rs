//! The kind Service: checks a Kubernetes Service, and compiles it to a `ClusterService`, the typed form from which the
//! swarm's leader sets up load balancing.

use std::collections::BTreeSet;

use serde_json::Value;
use skep_kubeapi::Status;
use skep_model::kubernetes::services::{API_SERVICE, ClusterPort, ClusterService, DNS_SERVICE};
use skep_model::networking::network::HOST;
use skep_model::services::service::Protocol;
use skep_store::Format;
use skep_store::View;

use super::exposure::{self, NO_HEALTH_PORT, ON_EVERY_HOST};
use super::ports::{key_of, number, protocol, target};
use super::{allocation, listed, service_status};
use crate::fields::{Fields, Use};
use crate::json::Json;
use crate::kind::{Column, Kind, Scope};
use crate::write::Write;

/// Each port is a chain of rules in every pod.
const MAX_PORTS: usize = 200;
const SSH: (Protocol, u16) = (Protocol::Tcp, 22);
/// Kubernetes' default. From this timeout on, a hash keeps a client with its pod, on all hosts alike.
const LASTING_AFFINITY_SECONDS: u32 = 10_800;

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
            ("spec.allocateLoadBalancerNodePorts spec.sessionAffinityConfig", Use::Done),
            ("spec.ipFamilies", Use::Only(&["IPv4"], "pods have IPv4 addresses")),
            ("spec.ipFamilyPolicy", Use::Only(&["SingleStack", "PreferDualStack"], "pods have IPv4 addresses")),
            ("spec.trafficDistribution", Use::NoEffect("all ready pods get connections")),
            ("spec.healthCheckNodePort", Use::NoEffect(NO_HEALTH_PORT)),
            ("spec.loadBalancerIP", Use::NoEffect(ON_EVERY_HOST)),
            ("spec.externalIPs spec.loadBalancerClass spec.loadBalancerSourceRanges", Use::Done),
        ]
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, old: Option<&Value>) -> Result<(), Status> {
        let key = key_of(object);
        for name in object["metadata"]["annotations"]
            .text_map()
            .keys()
            .filter(|name| name.starts_with("traefik.ingress.kubernetes.io/service."))
        {
            write.warn(format!("skep's proxy does not read {name}: set this on the service in an IngressRoute"));
        }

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
        let mut service = ClusterService {
            address,
            external_name: (spec["type"] == "ExternalName")
                .then(|| spec["externalName"].text().trim_end_matches('.').to_owned()),
            selector: spec["selector"].text_map(),
            ports: ports.collect(),
            affinity_seconds: affinity_seconds(spec),
            by_client: spec["sessionAffinity"] == "ClientIP",
            is_local_inside: spec["internalTrafficPolicy"] == "Local",
            is_local_outside: spec["externalTrafficPolicy"] == "Local",
            includes_unready: spec["publishNotReadyAddresses"].is_true(),
            ..ClusterService::default()
        };
        if write.view.format() < Format::THIRD && service.affinity_seconds.take().is_some() {
            write.warn("the timeout of the affinity has no effect yet: upgrade all managers, and apply it again");
        }
        exposure::compile(write, object, &mut service)?;
        check_new_ports(write, &key, &service)?;
        crate::routes::note_external_name(write, &key, &service);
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
        [API_SERVICE, DNS_SERVICE].contains(&key_of(object).as_str())
    }

    fn columns(&self) -> &'static [Column] {
        service_status::COLUMNS
    }
}

fn affinity_seconds(spec: &Value) -> Option<u32> {
    let seconds = u32::try_from(spec["sessionAffinityConfig"]["clientIP"]["timeoutSeconds"].as_u64()?).ok()?;
    (spec["sessionAffinity"] == "ClientIP" && (1..LASTING_AFFINITY_SECONDS).contains(&seconds)).then_some(seconds)
}

fn check_new_ports(write: &mut Write<'_>, key: &str, service: &ClusterService) -> Result<(), Status> {
    let published = |service: &ClusterService| {
        BTreeSet::from_iter(service.node_ports().chain(service.balancer_ports()).map(|(port, _)| port))
    };
    let view = write.view;
    // Through a pod on the host's network, a published port can lead to any port of that host.
    let is_redirected = view
        .get::<ClusterService>(key)
        .is_some_and(|old| old.spec.selector != service.selector || old.spec.ports != service.ports);
    let has_host_pods = || {
        view.services_of(&write.name.namespace)
            .flat_map(|workload| &workload.spec.task.networks)
            .any(|network| network.target == HOST)
    };
    if is_redirected && service.is_published() && has_host_pods() {
        write.needs_right_to_publish("new targets of a published port, beside pods on the host's network");
    }
    let is_widened =
        view.get::<ClusterService>(key).is_some_and(|old| old.spec.is_local_outside && !service.is_local_outside);
    if (is_redirected || is_widened) && service.is_published() && listed::has_foreign_backend(view, key) {
        write.needs_right_to_publish("new targets of a published port, beside backends that an admin has listed");
    }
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
        write.needs_right_to_publish(format!("the published port {number}"));
    }
    Ok(())
}
