//! The Gateway API's kind Gateway. skep starts no process for a Gateway. The Gateway's listeners select ports of skep's
//! built-in proxy, and say which routes may use those ports.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use skep_control::routing::Routing;
use skep_kubeapi::Status;
use skep_model::kubernetes::ObjectName;
use skep_routes::Files;
use skep_routes::settings::Settings;
use skep_store::View;

use super::attachment::{attach, foreign_class, route_kind};
use super::objects::{GATEWAY_GROUP, Objects, ROUTE_PLURALS, recompile_all, target};
use super::status::{self, Fault, condition};
use super::values::Field;
use super::{admission, cert_manager, grants};
use crate::fields::{Fields, Use};
use crate::json::Json;
use crate::kind::{Column, Kind};
use crate::write::Write;

pub(crate) struct Gateways;

impl Kind for Gateways {
    fn resource(&self) -> &'static str {
        "gateways"
    }

    fn fields(&self) -> Fields {
        &[
            ("spec.gatewayClassName spec.listeners.name spec.listeners.hostname spec.listeners.port", Use::Done),
            ("spec.listeners.allowedRoutes spec.listeners.tls.certificateRefs", Use::Done),
            (
                "spec.listeners.allowedRoutes.namespaces.from",
                Use::Only(&["Same", "All", "Selector"], "use Same, All or Selector"),
            ),
            ("spec.listeners.protocol", Use::Only(&["HTTP", "HTTPS", "TCP"], "use a Service of the type LoadBalancer")),
            ("spec.listeners.tls.mode", Use::Only(&["Terminate"], "use a TCP listener")),
            ("spec.listeners.tls.certificateRefs.kind", Use::Only(&["Secret"], "name a Secret")),
            ("spec.listeners.tls.certificateRefs.group", Use::Only(&["core"], "name a Secret")),
            ("spec.listeners.tls.options", Use::Refused("use `skep settings set proxy.tls.options.default…`")),
            ("spec.addresses", Use::Refused("the proxy listens on every host; an entry point can have an address")),
            ("spec.tls", Use::Refused("use `skep settings set proxy.tls.options.default…`")),
            ("spec.allowedListeners", Use::Refused("list all listeners in the Gateway")),
            ("spec.defaultScope", Use::Refused("name the Gateway in the parentRefs of its routes")),
            ("spec.infrastructure", Use::Refused("configure the proxy with `skep settings set`")),
        ]
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, old: Option<&Value>) -> Result<(), Status> {
        check(&Field::spec(write, object))?;
        admission::refuse_annotations(write, object)?;
        admission::guard(write, object, old);
        cert_manager::keep_certificates(write, object);
        if let Some((_, why)) = foreign_class(&*write, object) {
            write.warn(why);
        }
        let settings = proxy_settings(write.view);
        for (_, advice) in
            object["spec"]["listeners"].items().iter().filter_map(|listener| port_fault(&settings, listener))
        {
            write.warn(advice);
        }
        recompile_all(write, &ROUTE_PLURALS);
        Ok(())
    }

    fn remove(&self, write: &mut Write<'_>, object: &Value) -> Result<(), Status> {
        if attached_routes(write.view, object).iter().any(|(route, _)| route.namespace != object.namespace()) {
            write.needs_admin("a change to the routes of other namespaces");
        }
        recompile_all(write, &ROUTE_PLURALS);
        Ok(())
    }

    fn add_status(&self, view: &View, object: &mut Value) -> u64 {
        object["status"] = status_of(view, object);
        status::newest(view, &["httproutes", "tcproutes", "gatewayclasses", "referencegrants"])
    }

    fn columns(&self) -> &'static [Column] {
        &[
            Column { name: "Class", is_wide: false, cell: |gateway, _| gateway["spec"]["gatewayClassName"].clone() },
            Column {
                name: "Address",
                is_wide: false,
                cell: |gateway, _| gateway["status"]["addresses"][0]["value"].text().into(),
            },
            Column {
                name: "Programmed",
                is_wide: false,
                cell: |gateway, _| gateway["status"]["conditions"][1]["status"].clone(),
            },
        ]
    }
}

fn check(spec: &Field<'_>) -> Result<(), Status> {
    spec.get("gatewayClassName").name()?;
    let mut names = BTreeSet::new();
    for listener in spec.get("listeners").items()? {
        if !names.insert(listener.get("name").name()?) {
            return Err(listener.get("name").invalid("another listener has this name"));
        }
        listener.get("port").port()?;
        listener.get("hostname").optional(Field::host)?;
        let tls = listener.get("tls");
        match listener.value["protocol"].text() {
            "" => return Err(listener.get("protocol").invalid("must be HTTP, HTTPS or TCP")),
            "HTTP" | "TCP" if !tls.value.is_null() => return Err(tls.invalid("needs the protocol HTTPS")),
            _ => tls.get("certificateRefs").items()?.iter().try_for_each(|secret| secret.reference().map(drop))?,
        }
    }
    if names.is_empty() { Err(spec.get("listeners").invalid("must have a listener")) } else { Ok(()) }
}

pub(super) fn proxy_settings(view: &View) -> Settings {
    Settings::parse(&Routing::of(view).settings, &Files::new())
}

fn port_fault(settings: &Settings, listener: &Value) -> Option<Fault> {
    settings.entry_point_at(&listener["port"].to_string()).err().map(|advice| ("PortUnavailable", advice))
}

fn certificate_fault(view: &View, gateway: &Value, reference: &Value) -> Option<Fault> {
    let secret = target("secrets", reference, gateway);
    let is_missing = view.document(&secret).is_none() && cert_manager::resolver(view, gateway).is_none();
    grants::refusal(view, gateway, "Secret", &secret)
        .or_else(|| is_missing.then(|| ("InvalidCertificateRef", format!("{secret} does not exist"))))
}

/// Each route with the name of a listener that takes it.
fn attached_routes<'a>(view: &View, gateway: &'a Value) -> BTreeSet<(ObjectName, &'a str)> {
    let own_name = ObjectName::new("gateways", gateway.namespace(), gateway.name());
    let mut found = BTreeSet::new();
    for plural in ROUTE_PLURALS {
        for route in view.objects(plural, None) {
            let name = ObjectName::new(plural, route.namespace(), route.name());
            let references = route["spec"]["parentRefs"].items().iter();
            let own = references.filter(|reference| target("gateways", reference, &route) == own_name);
            let listeners = own.filter_map(|reference| attach(view, gateway, &route, reference).ok()).flatten();
            found.extend(listeners.map(|(listener, _)| (name.clone(), listener["name"].text())));
        }
    }
    found
}

fn status_of(view: &View, gateway: &Value) -> Value {
    let settings = proxy_settings(view);
    let attached = attached_routes(view, gateway);
    let foreign = foreign_class(view, gateway);
    let addresses = if foreign.is_none() { status::addresses(view) } else { Vec::new() };
    let is_off =
        || addresses.is_empty().then(|| ("AddressNotAssigned", "the proxy is off: see `skep proxy`".to_owned()));
    let idle = foreign.clone().or_else(is_off);
    let listener_status = |listener: &Value| {
        let mut secrets = listener["tls"]["certificateRefs"].items().iter();
        json!({
            "name": listener["name"],
            "supportedKinds": [{"group": GATEWAY_GROUP, "kind": route_kind(listener)}],
            "attachedRoutes": attached.iter().filter(|(_, name)| listener["name"] == *name).count(),
            "conditions": [
                condition(gateway, "Accepted", port_fault(&settings, listener)),
                condition(gateway, "Programmed", port_fault(&settings, listener).or(idle.clone())),
                condition(gateway, "ResolvedRefs", secrets.find_map(|secret| certificate_fault(view, gateway, secret))),
            ],
        })
    };
    json!({
        "addresses": Value::from_iter(addresses.iter().map(|ip| json!({"type": "IPAddress", "value": ip}))),
        "conditions": [condition(gateway, "Accepted", foreign), condition(gateway, "Programmed", idle.clone())],
        "listeners": Value::from_iter(gateway["spec"]["listeners"].items().iter().map(listener_status)),
    })
}
