//! Ingress.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use skep_kubeapi::Status;
use skep_model::Timestamp;
use skep_model::route_set::{
    Entrance, EntranceProtocol, HostMatch, HostRoute, PathMatch, RouteBackend, RouteFilter, RouteSet, RouteShare,
};
use skep_routes::rule::covers;
use skep_store::View;

use super::admission::{self, Budget};
use super::annotations::{self, Annotated, middleware};
use super::public::is_public;
use super::status::{self, CONTROLLER};
use super::values::{Field, MAX_ROUTERS};
use crate::fields::{Fields, Use};
use crate::json::Json;
use crate::kind::{Column, Kind};
use crate::write::Write;

const DEFAULT_CLASS: &str = "ingressclass.kubernetes.io/is-default-class";

pub(crate) struct Ingresses;

impl Kind for Ingresses {
    fn resource(&self) -> &'static str {
        "ingresses"
    }

    fn fields(&self) -> Fields {
        &[
            ("spec.ingressClassName spec.tls spec.rules spec.defaultBackend", Use::Done),
            ("spec.defaultBackend.resource spec.rules.http.paths.backend.resource", Use::Refused("name a Service")),
        ]
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, old: Option<&Value>) -> Result<(), Status> {
        if class_of(object).is_empty() && object["spec"].is_object() {
            let classes = write.documents("ingressclasses", None);
            let default = classes.iter().find(|class| class["metadata"]["annotations"][DEFAULT_CLASS] == "true");
            // An Ingress that is older than the default class stays without one.
            if let Some(class) = default.filter(|class| old.is_none_or(|old| class_of(old) == class.name())) {
                object["spec"]["ingressClassName"] = class.name().into();
            }
        }
        admission::guard(write, object, old);

        let name = class_of(object);
        let class = write.document("ingressclasses", "", name);
        let is_defined =
            class.is_some() || (name != "skep" && admission::was_defined(write.view, &write.name.to_string(), name));
        let mut set = RouteSet::default();
        if class.map_or(!is_defined, |class| class["spec"]["controller"] == CONTROLLER) {
            let annotated = annotations::read(object)
                .map_err(|(key, why)| write.invalid(format!("metadata.annotations[{key}]"), why))?;
            annotated.without_effect.iter().for_each(|key| write.warn(format!("the annotation {key} has no effect")));
            set = compile(&Field::spec(write, object), object, &annotated)?;
        }
        if is_defined {
            set.defined_parents.insert(name.to_owned());
        } else if !is_public(name) {
            // It was still compiled, so that a fault in it cannot make the creation of its class fail.
            set = RouteSet::default();
            write.warn(format!(
                "the Ingress {} is not served, because its class {name} does not exist and may be private: to serve \
                 it on every host, create that IngressClass with the controller {CONTROLLER}",
                object.name()
            ));
        }
        admission::store(write, set);
        Ok(())
    }

    fn remove(&self, write: &mut Write<'_>, _object: &Value) -> Result<(), Status> {
        admission::guard_removal(write);
        Ok(())
    }

    fn add_status(&self, view: &View, object: &mut Value) -> u64 {
        object["status"] = json!({"loadBalancer": {}});
        let Some(set) = view.get::<RouteSet>(&format!("ingresses/{}/{}", object.namespace(), object.name())) else {
            return 0;
        };
        let addresses = status::addresses(view);
        if !set.spec.routes.is_empty() && !addresses.is_empty() {
            object["status"]["loadBalancer"]["ingress"] = addresses.iter().map(|ip| json!({"ip": ip})).collect();
        }
        status::newest(view, &[]).max(set.meta.version)
    }

    fn columns(&self) -> &'static [Column] {
        &[
            Column {
                name: "Class",
                is_wide: false,
                cell: |ingress, _| ingress["spec"]["ingressClassName"].as_str().unwrap_or("<none>").into(),
            },
            Column { name: "Hosts", is_wide: false, cell: hosts_cell },
            Column {
                name: "Address",
                is_wide: false,
                cell: |ingress, _| joined(&ingress["status"]["loadBalancer"]["ingress"], "ip").into(),
            },
            Column {
                name: "Ports",
                is_wide: false,
                cell: |ingress, _| if ingress["spec"]["tls"].items().is_empty() { "80" } else { "80, 443" }.into(),
            },
        ]
    }
}

fn joined(list: &Value, member: &str) -> String {
    Vec::from_iter(list.items().iter().filter_map(|item| item[member].as_str())).join(",")
}

fn hosts_cell(ingress: &Value, _now: Timestamp) -> Value {
    let hosts = joined(&ingress["spec"]["rules"], "host");
    if hosts.is_empty() { "*".into() } else { hosts.into() }
}

fn class_of(ingress: &Value) -> &str {
    ingress["spec"]["ingressClassName"]
        .as_str()
        .unwrap_or(ingress["metadata"]["annotations"][annotations::CLASS].text())
}

fn compile(spec: &Field<'_>, ingress: &Value, annotated: &Annotated) -> Result<RouteSet, Status> {
    let mut paths = Vec::new();
    let mut hosts = BTreeSet::new();
    for rule in spec.get("rules").at_most(MAX_ROUTERS)? {
        let host = rule.get("host").optional(Field::host)?.unwrap_or_else(|| "*".to_owned());
        for path in rule.get("http").get("paths").at_most(MAX_ROUTERS)? {
            paths.push((host.clone(), path_match(&path, annotated)?, path.get("backend").value, path));
        }
        hosts.insert(host);
    }
    // The default backend of an Ingress with rules takes only their hosts, as in ingress-nginx.
    hosts.extend(hosts.is_empty().then(|| "*".to_owned()));
    let fallback = spec.get("defaultBackend");
    if !fallback.value.is_null() {
        paths.extend(hosts.iter().map(|host| (host.clone(), PathMatch::Rest, fallback.value, fallback.clone())));
    }

    let mut set = RouteSet::default();
    let secured = add_certificates(spec, ingress, &hosts, &mut set)?;
    if let Some(resolver) = &annotated.resolver {
        set.orders.extend(hosts.iter().map(|host| (host.clone(), resolver.clone())));
    }
    set.orders.remove("*");
    let redirects = annotated.redirects.unwrap_or(!class_of(ingress).contains("traefik"));
    let mut budget = Budget::default();
    for (host, path, backend, field) in paths {
        let mut route = HostRoute { entrances: entrances(&host, annotated), ..annotated.route.clone() };
        let has_tls = secured.iter().any(|name| covers(name, &host));
        if annotated.always_redirects || (redirects && has_tls && annotated.entry_points.is_empty()) {
            route.filters.insert(0, RouteFilter::RequireTls);
        }
        route.filters.extend(annotated.rewrite_target.as_ref().and_then(|target| rewrite(&path, target)));
        route.path = path;
        route.backends.push(share(ingress.namespace(), &backend["service"]));
        budget.admit(&route).map_err(|why| field.invalid(why))?;
        set.routes.push(route);
    }
    Ok(set)
}

/// Returns the hosts that have TLS.
fn add_certificates(
    spec: &Field<'_>,
    ingress: &Value,
    all_hosts: &BTreeSet<String>,
    set: &mut RouteSet,
) -> Result<BTreeSet<String>, Status> {
    let mut secured = BTreeSet::new();
    for tls in spec.get("tls").items()? {
        let listed =
            tls.get("hosts").at_most(MAX_ROUTERS)?.iter().map(Field::host).collect::<Result<BTreeSet<_>, _>>()?;
        let hosts = if listed.is_empty() { all_hosts } else { &listed };
        if let Some(secret) = tls.get("secretName").optional(Field::name)? {
            set.certificates
                .entry(format!("secrets/{}/{secret}", ingress.namespace()))
                .or_default()
                .extend(hosts.clone());
        }
        if let Some(issuer) = annotations::issuer(ingress) {
            set.orders.extend(hosts.iter().map(|host| (host.clone(), issuer.to_owned())));
        }
        secured.extend(hosts.clone());
    }
    Ok(secured)
}

fn path_match(path: &Field<'_>, annotated: &Annotated) -> Result<PathMatch, Status> {
    let text = path.get("path").optional(Field::url_path)?.unwrap_or_else(|| "/".to_owned());
    Ok(match path.value["pathType"].text() {
        "Exact" => PathMatch::Exact(text),
        _ if annotated.uses_regex || annotated.rewrite_target.is_some() => PathMatch::StartRegex(text),
        "Prefix" => PathMatch::Segments(text.trim_end_matches('/').to_owned()),
        _ => PathMatch::Start(text),
    })
}

/// nginx replaces the whole path, unless the target is the rule's own path.
fn rewrite(path: &PathMatch, target: &str) -> Option<RouteFilter> {
    let regex = match path {
        PathMatch::StartRegex(start) if start != target => format!("(?is)^(?:{start}).*"),
        PathMatch::Exact(_) => "(?s)^.*".to_owned(),
        _ => return None,
    };
    Some(middleware("replacepathregex", &[("regex", &regex), ("replacement", target)]))
}

fn entrances(host: &str, annotated: &Annotated) -> BTreeSet<Entrance> {
    let host = match host.strip_prefix("*.") {
        Some(domain) => HostMatch::ChildOf(domain.to_owned()),
        None if host == "*" => HostMatch::Any,
        None => HostMatch::Exact(host.to_owned()),
    };
    let on = |name: &str, protocol| Entrance { entry_point: name.to_owned(), protocol, host: host.clone() };
    match (&annotated.entry_points[..], annotated.is_tls_only) {
        ([], true) => [on("https", EntranceProtocol::Https)].into(),
        ([], false) => [on("https", EntranceProtocol::Https), on("http", EntranceProtocol::Usual)].into(),
        (names, true) => names.iter().map(|name| on(name, EntranceProtocol::Https)).collect(),
        (names, false) => names.iter().map(|name| on(name, EntranceProtocol::Usual)).collect(),
    }
}

fn share(namespace: &str, service: &Value) -> RouteShare {
    let port = service["port"]["name"].as_str().map_or_else(|| service["port"]["number"].to_string(), str::to_owned);
    RouteShare {
        backend: RouteBackend {
            service: format!("{namespace}/{}", service["name"].text()),
            port,
            ..RouteBackend::default()
        },
        weight: 1,
    }
}
