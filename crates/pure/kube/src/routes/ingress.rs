//! The kind Ingress, compiled to routes and certificates of skep's proxy.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use skep_kubeapi::Status;
use skep_model::Timestamp;
use skep_model::kubernetes::route_set::{
    Entrance, EntranceProtocol, FOR_ISSUER, HostMatch, HostRoute, PathMatch, RouteBackend, RouteFilter, RouteSet,
    RouteShare, UrlEdit,
};
use skep_routes::rule::covers;
use skep_store::View;

use super::admission::{self, Budget};
use super::annotations::{self, Annotated, middleware};
use super::classes::{class_of, store_if_served};
use super::status;
use super::values::{Field, MAX_ROUTERS};
use super::{cert_manager, traefik};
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

        let used = cert_manager::keep_certificates(write, object);
        store_if_served(write, object, &|write| {
            let annotated = annotations::read(object)
                .map_err(|(key, why)| write.invalid(format!("metadata.annotations[{key}]"), why))?;
            for key in annotated.without_effect.iter().filter(|key| !used.contains(key)) {
                write.warn(format!("the annotation {key} has no effect"));
            }
            let set =
                compile(&Field::spec(write, object), object, &annotated, cert_manager::resolver(&*write, object))?;
            traefik::warn_of_missing(write, &set);
            Ok(set)
        })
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

/// `resolver` orders the certificates of `spec.tls`.
fn compile(
    spec: &Field<'_>,
    ingress: &Value,
    annotated: &Annotated,
    resolver: Option<&str>,
) -> Result<RouteSet, Status> {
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

    let first_host = paths.first().map(|(host, ..)| host.clone());
    let of_first_host = Vec::from_iter(paths.iter().filter(|(host, ..)| Some(host) == first_host.as_ref()).cloned());
    let aliases = BTreeSet::from_iter(annotated.aliases.iter().filter(|alias| !hosts.contains(*alias)));
    if aliases.len().saturating_mul(of_first_host.len()) > MAX_ROUTERS {
        return Err(spec.invalid(format!("server-alias makes more than {MAX_ROUTERS} routers: split the object")));
    }
    for alias in aliases {
        paths.extend(
            of_first_host.iter().cloned().map(|(_, path, backend, field)| (alias.clone(), path, backend, field)),
        );
    }
    let mut set = RouteSet::default();
    let secured = add_certificates(spec, ingress, &hosts, &mut set)?;
    if let Some(resolver) = resolver {
        set.orders.extend(secured.iter().map(|host| (host.clone(), format!("{FOR_ISSUER}{resolver}"))));
    }
    if let Some(resolver) = &annotated.resolver {
        let names = if annotated.domains.is_empty() { &hosts } else { &annotated.domains };
        set.orders.extend(names.iter().map(|host| (host.clone(), resolver.clone())));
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
        if annotated.passes_tls {
            pass_tls(ingress, &host, annotated, &mut route, &mut set).map_err(|why| field.invalid(why))?;
        }
        budget.admit(&route).map_err(|why| field.invalid(why))?;
        set.routes.push(route);
    }
    if annotated.redirects_www {
        for route in hosts.iter().filter_map(|host| www_redirect(host, &hosts, annotated)) {
            budget.admit(&route).map_err(|why| spec.invalid(why))?;
            set.routes.push(route);
        }
    }
    Ok(set)
}

/// Returns the route that leads to a host from its name with `www.`, or without it.
fn www_redirect(host: &str, all_hosts: &BTreeSet<String>, annotated: &Annotated) -> Option<HostRoute> {
    let other = host.strip_prefix("www.").map_or_else(|| format!("www.{host}"), str::to_owned);
    if host.starts_with('*') || all_hosts.contains(&other) {
        return None;
    }
    let redirect = RouteFilter::Redirect(UrlEdit { status: 308, host: Some(host.to_owned()), ..UrlEdit::default() });
    Some(HostRoute { entrances: entrances(&other, annotated), filters: vec![redirect], ..HostRoute::default() })
}

/// Hands the host's TLS connections to the route's backend, and leaves the route only plain HTTP.
fn pass_tls(
    ingress: &Value,
    host: &str,
    annotated: &Annotated,
    route: &mut HostRoute,
    set: &mut RouteSet,
) -> Result<(), &'static str> {
    let backend = &route.backends[0].backend;
    if host == "*" || set.called.insert(host.to_owned(), backend.clone()).is_some_and(|other| other != *backend) {
        return Err("ssl-passthrough needs a host with one backend, because the proxy sees no path");
    }
    let name = format!("{}_{}_{host}", ingress.namespace(), ingress.name()).replace('.', "~");
    let rule = format!("HostSNI(`{host}`)");
    let entry_points =
        if annotated.entry_points.is_empty() { "https".to_owned() } else { annotated.entry_points.join(",") };
    for (option, value) in
        [("rule", &*rule), ("entrypoints", &entry_points), ("tls.passthrough", "true"), ("service", &name)]
    {
        set.definitions.insert(format!("tcp.routers.{name}.{option}"), value.to_owned());
    }
    set.definitions.insert(format!("tcp.services.{name}.loadbalancer.server.backend"), host.to_owned());
    route.entrances.retain(|entrance| entrance.protocol != EntranceProtocol::Https);
    Ok(())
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
        _ => (annotated.path_matcher)(text),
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
