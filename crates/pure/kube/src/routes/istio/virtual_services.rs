//! Istio's kind `VirtualService`. It routes the requests that pods send to a Service, and the requests that enter the
//! swarm through an Istio Gateway.

use std::collections::BTreeSet;

use serde_json::Value;
use skep_kubeapi::Status;
use skep_model::kubernetes::calls::{CallRoutes, CallRule, PortRoute};
use skep_model::kubernetes::route_set::{HostRoute, RouteFilter, RouteSet};

use super::gateways::{self, Server, outer_port};
use super::{reach, rules};
use crate::fields::{Fields, Use};
use crate::json::Json;
use crate::kind::{Column, Kind};
use crate::routes::admission::{self, Budget};
use crate::routes::values::Field;
use crate::write::Write;

/// Among the gateways, this name stands for all pods.
const PODS: &str = "mesh";
/// Limit of the hosts, and of the gateways.
const MAX_NAMES: usize = 16;

pub(crate) struct VirtualServices;

impl Kind for VirtualServices {
    fn resource(&self) -> &'static str {
        "virtualservices"
    }

    fn fields(&self) -> Fields {
        &[
            ("spec.hosts spec.gateways", Use::Done),
            ("spec.http", Use::Like(rules::HTTP_FIELDS)),
            ("spec.tcp", Use::Like(rules::TCP_FIELDS)),
            ("spec.tls", Use::Refused("route by the port, with spec.tcp")),
            ("spec.exportTo", reach::EXPORTED_TO_ALL),
        ]
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, old: Option<&Value>) -> Result<(), Status> {
        let routes = compile(&Field::spec(write, object), object)?;
        let names = gateways_of(object);
        if !names.is_empty() || old.is_some_and(|old| !gateways_of(old).is_empty()) {
            admission::guard(write, object, old);
        }
        if !names.is_empty() {
            let servers = Vec::from_iter(names.iter().flat_map(|name| servers_of(write, name, object)));
            let set = from_outside(&routes, &servers).map_err(|why| write.invalid("spec", why))?;
            admission::store(write, set);
        } else if let Some(removal) = write.view.delete::<RouteSet>(&write.name.to_string()) {
            write.change(removal);
        }
        reach::store(write, (!routes.services.is_empty()).then_some(CallRule::Routes(routes)))
    }

    fn remove(&self, write: &mut Write<'_>, _object: &Value) -> Result<(), Status> {
        admission::guard_removal(write);
        reach::store(write, None)
    }

    fn columns(&self) -> &'static [Column] {
        &[
            Column { name: "Gateways", is_wide: false, cell: |object, _| list_cell(&object["spec"]["gateways"]) },
            Column { name: "Hosts", is_wide: false, cell: |object, _| list_cell(&object["spec"]["hosts"]) },
        ]
    }
}

fn list_cell(list: &Value) -> Value {
    if list.is_null() { "".into() } else { list.to_string().into() }
}

fn gateways_of(object: &Value) -> BTreeSet<&str> {
    object["spec"]["gateways"].items().iter().map(Json::text).filter(|name| *name != PODS).collect()
}

fn compile(spec: &Field<'_>, object: &Value) -> Result<CallRoutes, Status> {
    let has_gateway = !gateways_of(object).is_empty();
    let is_for_pods = spec.get("gateways").at_most(MAX_NAMES)?.iter().any(|name| name.value == PODS) || !has_gateway;
    let hosts = spec.get("hosts").at_most(MAX_NAMES)?;
    let mut services = BTreeSet::new();
    for host in &hosts {
        match reach::service(host, object.namespace()) {
            Ok(service) => services.extend(is_for_pods.then_some(service)),
            Err(refusal) if !has_gateway => return Err(refusal),
            Err(_) if host.value == "*" => {}
            Err(_) => drop(host.host()?),
        }
    }
    let http = rules::compile(&spec.get("http"), object.namespace())?;
    let tcp = rules::compile(&spec.get("tcp"), object.namespace())?;
    if hosts.is_empty() || (http.is_empty() && tcp.is_empty()) {
        return Err(spec.invalid("must have a host, and a rule in http or tcp"));
    }
    Ok(CallRoutes { services, http, tcp })
}

fn servers_of(write: &mut Write<'_>, reference: &str, object: &Value) -> Vec<Server> {
    let name = gateways::named(reference, object);
    let gateway = write.document(&name.resource, &name.namespace, &name.name);
    let servers = gateways::servers(&gateway.unwrap_or_default(), object);
    if servers.is_empty() {
        write.warn(format!("the Gateway {reference} is missing, or takes no host of {}", object.name()));
    }
    servers
}

fn from_outside(routes: &CallRoutes, servers: &[Server]) -> Result<RouteSet, String> {
    let mut set = RouteSet { is_ordered: true, ..RouteSet::default() };
    let mut budget = Budget::default();
    for server in servers {
        let applies = |one: &&PortRoute| one.port.is_none_or(|port| outer_port(port) == server.port);
        let of_protocol = if server.is_tcp { &routes.tcp } else { &routes.http };
        for one in of_protocol.iter().filter(applies) {
            let mut route = HostRoute { entrances: server.entrances.clone(), ..one.route.clone() };
            if server.requires_tls {
                route.filters.insert(0, RouteFilter::RequireTls);
            }
            budget.admit(&route)?;
            set.routes.push(route);
        }
        for secret in &server.secrets {
            let hosts = server.entrances.iter().map(|entrance| entrance.host.to_string());
            set.certificates.entry(secret.to_string()).or_default().extend(hosts);
        }
    }
    Ok(set)
}
