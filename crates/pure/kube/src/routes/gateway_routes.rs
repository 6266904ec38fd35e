//! The Gateway API's kinds `HTTPRoute` and `TCPRoute`, compiled to routes of skep's proxy.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use skep_kubeapi::Status;
use skep_model::kubernetes::route_set::{Entrance, EntranceProtocol, FOR_ISSUER, HostMatch, HostRoute, RouteSet};
use skep_store::View;

use super::admission::{self, Budget};
use super::attachment::{Attached, Parent, attach};
use super::objects::{GATEWAY_GROUP, Objects, target};
use super::rules::{self, Rules};
use super::status::{self, CONTROLLER, Fault, condition};
use super::values::Field;
use super::{cert_manager, grants};
use crate::fields::{Fields, Use};
use crate::json::Json;
use crate::kind::{Column, Kind};
use crate::write::Write;

const PARENT_FIELDS: Fields = &[
    ("name namespace sectionName port", Use::Done),
    ("group", Use::Only(&[GATEWAY_GROUP], "name a Gateway")),
    ("kind", Use::Only(&["Gateway"], "name a Gateway")),
];

const DEFAULT_GATEWAYS: (&str, Use) = ("spec.useDefaultGateways", Use::Refused("name a Gateway in parentRefs"));

pub(crate) enum GatewayRoutes {
    Http,
    Tcp,
}

impl Kind for GatewayRoutes {
    fn resource(&self) -> &'static str {
        match self {
            Self::Http => "httproutes",
            Self::Tcp => "tcproutes",
        }
    }

    fn fields(&self) -> Fields {
        match self {
            Self::Http => &[
                ("spec.parentRefs", Use::Like(PARENT_FIELDS)),
                DEFAULT_GATEWAYS,
                ("spec.hostnames", Use::Done),
                ("spec.rules", Use::Like(rules::HTTP_FIELDS)),
            ],
            Self::Tcp => &[
                ("spec.parentRefs", Use::Like(PARENT_FIELDS)),
                DEFAULT_GATEWAYS,
                ("spec.rules", Use::Like(rules::TCP_FIELDS)),
            ],
        }
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, old: Option<&Value>) -> Result<(), Status> {
        admission::refuse_annotations(write, object)?;
        admission::guard(write, object, old);
        let (set, warnings) = compile(write, object)?;
        // A change of a Gateway or a grant compiles the routes of other namespaces, which its client may not see.
        if old != Some(&*object) {
            warnings.into_iter().for_each(|warning| write.warn(warning));
        }
        admission::store(write, set);
        Ok(())
    }

    fn remove(&self, write: &mut Write<'_>, _object: &Value) -> Result<(), Status> {
        admission::guard_removal(write);
        Ok(())
    }

    fn add_status(&self, view: &View, object: &mut Value) -> u64 {
        let route = &*object;
        let mut backends = route["spec"]["rules"].items().iter().flat_map(|rule| rule["backendRefs"].items());
        let unresolved = backends.find_map(|reference| backend_fault(view, route, reference));
        let parent_status = |reference: &Value| {
            let refusal = attach(view, &Parent::of(view, view, route, reference).gateway, route, reference).err();
            let conditions =
                [condition(route, "Accepted", refusal), condition(route, "ResolvedRefs", unresolved.clone())];
            json!({"parentRef": reference, "controllerName": CONTROLLER, "conditions": conditions})
        };
        let parents = Value::from_iter(route["spec"]["parentRefs"].items().iter().map(parent_status));
        object["status"] = json!({"parents": parents});
        status::newest(view, &["gateways", "gatewayclasses", "referencegrants", "services"])
    }

    fn columns(&self) -> &'static [Column] {
        match self {
            Self::Http => &[Column {
                name: "Hostnames",
                is_wide: false,
                cell: |route, _| route["spec"].get("hostnames").map_or_else(String::new, Value::to_string).into(),
            }],
            Self::Tcp => &[],
        }
    }
}

fn backend_fault(view: &View, route: &Value, reference: &Value) -> Option<Fault> {
    let service = target("services", reference, route);
    grants::refusal(view, route, "Service", &service)
        .or_else(|| view.document(&service).is_none().then(|| ("BackendNotFound", format!("{service} does not exist"))))
}

/// Returns the routes, and warnings.
fn compile(write: &Write<'_>, route: &Value) -> Result<(RouteSet, Vec<String>), Status> {
    let spec = Field::spec(write, route);
    spec.get("hostnames").items()?.iter().try_for_each(|host| host.host().map(drop))?;
    let mut set = RouteSet::default();
    let mut warnings = Vec::new();
    let mut entrances = BTreeSet::new();
    for reference in spec.get("parentRefs").items()? {
        let Parent { name, gateway, is_defined } = Parent::of(write, write.view, route, reference.reference()?);
        set.defined_parents.extend(is_defined.then(|| name.to_string()));
        match attach(write, &gateway, route, reference.value) {
            Ok(listeners) => {
                warnings.extend(
                    (!is_defined).then(|| format!("there is no {name}, so the proxy serves this route on every host")),
                );
                for attached in &listeners {
                    entrances.extend(entrances_of(attached));
                    add_certificates(write, &gateway, attached, &mut set);
                }
            }
            Err((_, why)) => warnings.push(format!("{name} does not take this route: {why}")),
        }
    }
    let rules = Rules { objects: write, route };
    let mut budget = Budget::default();
    for rule in spec.get("rules").items()? {
        for compiled in rules.compile(&rule)? {
            let compiled = HostRoute { entrances: entrances.clone(), ..compiled };
            budget.admit(&compiled).map_err(|why| rule.invalid(why))?;
            set.routes.extend((!entrances.is_empty()).then_some(compiled));
        }
    }
    Ok((set, warnings))
}

fn entrances_of((listener, hosts): &Attached<'_>) -> Vec<Entrance> {
    let protocol = match listener["protocol"].text() {
        "HTTPS" => EntranceProtocol::Https,
        "TCP" => EntranceProtocol::Tcp,
        _ => EntranceProtocol::Usual,
    };
    hosts
        .iter()
        .map(|host| Entrance { entry_point: listener["port"].to_string(), protocol, host: host.clone() })
        .collect()
}

fn add_certificates(objects: &dyn Objects, gateway: &Value, (listener, hosts): &Attached<'_>, set: &mut RouteSet) {
    for reference in listener["tls"]["certificateRefs"].items() {
        let secret = target("secrets", reference, gateway);
        if grants::refusal(objects, gateway, "Secret", &secret).is_none() {
            set.certificates.entry(secret.to_string()).or_default().extend(hosts.iter().map(HostMatch::to_string));
        }
    }
    if let Some(issuer) = cert_manager::resolver(objects, gateway).filter(|_| listener["protocol"] == "HTTPS") {
        let named = hosts.iter().filter(|host| **host != HostMatch::Any);
        set.orders.extend(named.map(|host| (host.to_string(), format!("{FOR_ISSUER}{issuer}"))));
    }
}
