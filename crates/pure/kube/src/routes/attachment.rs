//! Decides which listeners of a Gateway accept a Gateway API route, and for which host names.

use serde_json::{Value, json};
use skep_model::kubernetes::ObjectName;
use skep_model::kubernetes::route_set::HostMatch;
use skep_store::View;

use super::admission;
use super::objects::{Objects, target};
use super::public::is_public;
use super::status::{CONTROLLER, Fault};
use crate::json::Json;
use crate::selectors;

/// The Gateway that an entry of a route's `parentRefs` names.
pub(super) struct Parent {
    pub(super) name: ObjectName,
    /// Null if it is missing, and the proxy does not stand in for it.
    pub(super) gateway: Value,
    /// False if the Gateway has never existed.
    pub(super) is_defined: bool,
}

/// A listener, with the hosts that it and the route have in common.
pub(super) type Attached<'a> = (&'a Value, Vec<HostMatch>);

impl Parent {
    pub(super) fn of(objects: &dyn Objects, view: &View, route: &Value, reference: &Value) -> Self {
        let name = target("gateways", reference, route);
        let stored = objects.object("gateways", &name.namespace, &name.name);
        let set = format!("{}s/{}/{}", route["kind"].text().to_lowercase(), route.namespace(), route.name());
        let is_defined = stored.is_some() || admission::was_defined(view, &set, &name.to_string());
        let has_stand_in = !is_defined && is_public(&name.name) && is_public(reference["sectionName"].text());
        let gateway = if has_stand_in { stand_in(reference) } else { stored.unwrap_or_default() };
        Self { name, gateway, is_defined }
    }
}

/// A Gateway with the proxy's usual ports. A listener that is not clearly meant for plain HTTP has TLS.
fn stand_in(reference: &Value) -> Value {
    let section = reference["sectionName"].text();
    let listener = |protocol: &str, port: u16| json!({"name": section, "protocol": protocol, "port": port, "allowedRoutes": {"namespaces": {"from": "All"}}});
    let listeners = match section {
        "" => vec![listener("HTTP", 80), listener("HTTPS", 443)],
        "http" | "web" => vec![listener("HTTP", 80)],
        _ => vec![listener("HTTPS", 443)],
    };
    json!({"spec": {"listeners": listeners}})
}

/// The reason why the proxy does not serve the Gateway's class.
pub(super) fn foreign_class(objects: &dyn Objects, gateway: &Value) -> Option<Fault> {
    let name = gateway["spec"]["gatewayClassName"].text();
    let Some(class) = objects.object("gatewayclasses", "", name) else {
        let advice = format!("to serve it on every host, create it with the controller {CONTROLLER}");
        let why = format!("the GatewayClass {name} does not exist and may be private: {advice}");
        return (!is_public(name)).then_some(("Pending", why));
    };
    let controller = class["spec"]["controllerName"].text();
    (controller != CONTROLLER).then(|| ("Pending", format!("the class {} belongs to {controller}", class.name())))
}

/// The kind of routes that a listener takes.
pub(super) fn route_kind(listener: &Value) -> &'static str {
    if listener["protocol"] == "TCP" { "TCPRoute" } else { "HTTPRoute" }
}

pub(super) fn attach<'a>(
    objects: &dyn Objects,
    gateway: &'a Value,
    route: &Value,
    reference: &Value,
) -> Result<Vec<Attached<'a>>, Fault> {
    if let Some(fault) = foreign_class(objects, gateway) {
        return Err(fault);
    }
    let is_named = |listener: &&Value| {
        reference.get("sectionName").is_none_or(|name| *name == listener["name"])
            && reference.get("port").is_none_or(|port| *port == listener["port"])
    };
    let mut listeners: Vec<_> = gateway["spec"]["listeners"].items().iter().filter(is_named).collect();
    if listeners.is_empty() {
        return Err(("NoMatchingParent", "the Gateway does not exist, or has no such listener".to_owned()));
    }
    listeners.retain(|listener| allows(objects, gateway, listener, route));
    if listeners.is_empty() {
        return Err(("NotAllowedByListeners", "no listener allows routes of this kind and namespace".to_owned()));
    }
    let mut attached: Vec<_> =
        listeners.into_iter().map(|listener| (listener, common_hosts(listener, route))).collect();
    attached.retain(|(_, hosts)| !hosts.is_empty());
    if attached.is_empty() {
        return Err(("NoMatchingListenerHostname", "no listener has one of the route's host names".to_owned()));
    }
    Ok(attached)
}

fn allows(objects: &dyn Objects, gateway: &Value, listener: &Value, route: &Value) -> bool {
    let kinds = listener["allowedRoutes"]["kinds"].items();
    let namespaces = &listener["allowedRoutes"]["namespaces"];
    let allows_namespace = match namespaces["from"].text() {
        "All" => true,
        "Selector" => {
            let namespace = objects.object("namespaces", "", route.namespace()).unwrap_or_default();
            let mut labels = namespace["metadata"]["labels"].text_map();
            labels.insert("kubernetes.io/metadata.name".to_owned(), route.namespace().to_owned());
            namespaces["selector"].is_object() && selectors::from_json(&namespaces["selector"]).matches(&labels)
        }
        _ => gateway.namespace() == route.namespace(),
    };
    allows_namespace
        && route["kind"] == route_kind(listener)
        && (kinds.is_empty() || kinds.iter().any(|allowed| allowed["kind"] == route["kind"]))
}

fn common_hosts(listener: &Value, route: &Value) -> Vec<HostMatch> {
    let offered = listener["hostname"].as_str().filter(|_| listener["protocol"] != "TCP").unwrap_or("*");
    let mut asked: Vec<_> = route["spec"]["hostnames"].items().iter().map(Json::text).collect();
    if asked.is_empty() {
        asked.push("*");
    }
    asked.into_iter().filter_map(|asked| common_host(offered, asked)).collect()
}

/// The narrower of two hosts, if one includes the other.
pub(super) fn common_host(offered: &str, asked: &str) -> Option<HostMatch> {
    let includes =
        |wide: &str, narrow: &str| wide == narrow || wide.strip_prefix('*').is_some_and(|end| narrow.ends_with(end));
    let narrower = if includes(offered, asked) { Some(asked) } else { includes(asked, offered).then_some(offered) };
    let host = |name: &str| match name.strip_prefix("*.") {
        Some(domain) => HostMatch::Below(domain.to_owned()),
        None if name == "*" => HostMatch::Any,
        None => HostMatch::Exact(name.to_owned()),
    };
    narrower.map(host)
}
