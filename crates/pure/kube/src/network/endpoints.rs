//! The kinds Endpoints and `EndpointSlice`. skep computes them to show the backends of a Service, and users can write
//! them to set the backends by hand.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use skep_control::pod_network::{Listed, Services};
use skep_kubeapi::Status;
use skep_model::kubernetes::ObjectName;
use skep_model::kubernetes::services::{ClusterService, ResolvedService, ServiceBackend};
use skep_store::View;

use super::listed::{self, SERVICE_LABEL};
use super::service_status::or_none;
use crate::fields::{Fields, Use};
use crate::json::Json;
use crate::kind::{Column, Kind, Scope};
use crate::write::Write;
use crate::{meta, names, namespaces};

const MAX_IN_CELL: usize = 3;

pub(crate) struct Endpoints;
pub(crate) struct EndpointSlices;

/// The backends that have the same port numbers, with those ports. Those of users' own slices are left out.
fn subsets<'a>(view: &View, owner: &ObjectName, service: &'a ResolvedService) -> Vec<(Value, Vec<&'a ServiceBackend>)> {
    let listed = Listed::of(view);
    let in_slices = listed.in_slices(&format!("{}/{}", owner.namespace, owner.name));
    let in_slices = BTreeSet::from_iter(in_slices.iter().map(|backend| backend.address));
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for backend in service.backends.iter().filter(|backend| !in_slices.contains(&backend.address)) {
        groups.entry(&backend.ports).or_default().push(backend);
    }
    let show = |numbers: &BTreeMap<String, u16>| {
        Value::from_iter(service.spec.ports.iter().filter_map(|port| {
            Some(json!({"name": port.name, "port": numbers.get(&port.name)?, "protocol": port.protocol.as_str().to_uppercase()}))
        }))
    };
    groups.into_iter().map(|(numbers, backends)| (show(numbers), backends)).collect()
}

/// Adds the members that both kinds have for a backend.
fn with_origin(view: &View, backend: &ServiceBackend, mut shown: Value) -> Value {
    if !backend.hostname.is_empty() {
        shown["hostname"] = backend.hostname.as_str().into();
    }
    if let Some(node) = backend.node.as_ref().and_then(|id| view.node(id)) {
        shown["nodeName"] = node.kubernetes_name().into();
    }
    if let Some(task) = backend.task.as_ref().and_then(|id| view.task(id))
        && let Some((namespace, name)) = names::pod_of(view, task)
    {
        shown["targetRef"] =
            json!({"kind": "Pod", "namespace": namespace, "name": name, "uid": names::pod_uid(view, task)});
    }
    shown
}

/// Begins an object with the labels of its Service, and a name that adds `suffix` to that one's.
fn begin(view: &View, plural: &str, owner: &ObjectName, suffix: &str, service: &ResolvedService) -> Value {
    let stored = view.document(owner);
    let (created, index) = stored.as_ref().map_or_else(
        || namespaces::origin(view, &owner.namespace),
        |stored| (stored.meta.created_at, stored.meta.version),
    );
    let tasks = service.backends.iter().filter_map(|backend| view.task(backend.task.as_ref()?));
    let index = tasks.map(|task| task.meta.version).fold(index, u64::max);
    let name = format!("{}{suffix}", owner.name);
    let mut object =
        meta::derived(plural, &owner.namespace, &name, &format!("{plural} {owner} {suffix}"), created, index);
    object["metadata"]["labels"] = stored.map_or_else(|| json!({}), |stored| json!(stored.spec.labels));
    object
}

fn in_scope<'a>(services: &'a Services, scope: Scope<'_>) -> Vec<(ObjectName, &'a ResolvedService)> {
    let named = services
        .0
        .iter()
        .filter_map(|(key, service)| Some((ObjectName::parse(&format!("services/{key}"))?, &**service)));
    // The name of a slice begins with that of its Service.
    named
        .filter(|(name, _)| scope.name.is_none_or(|wanted| wanted.starts_with(&name.name)))
        .filter(|(name, service)| scope.has_namespace(&name.namespace) && service.spec.external_name.is_none())
        .collect()
}

fn cell(texts: impl Iterator<Item = String>) -> Value {
    let mut shown = Vec::from_iter(texts);
    let more = shown.split_off(shown.len().min(MAX_IN_CELL)).len();
    or_none(if more == 0 { shown.join(",") } else { format!("{} + {more} more...", shown.join(",")) })
}

fn ready_addresses(subset: &Value) -> Vec<String> {
    let addresses = || subset["addresses"].items().iter().map(|entry| entry["ip"].text());
    match subset["ports"].items() {
        [] => addresses().map(str::to_owned).collect(),
        ports => ports
            .iter()
            .flat_map(|port| addresses().map(move |address| format!("{address}:{}", port["port"])))
            .collect(),
    }
}

impl Kind for Endpoints {
    fn resource(&self) -> &'static str {
        "endpoints"
    }

    fn fields(&self) -> Fields {
        &[
            ("subsets", Use::Done),
            (
                "subsets.addresses.nodeName subsets.addresses.targetRef subsets.notReadyAddresses subsets.ports.appProtocol",
                Use::NoEffect("only the ready addresses and their ports count"),
            ),
        ]
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, _old: Option<&Value>) -> Result<(), Status> {
        listed::write_endpoints(write, object)
    }

    fn derived(&self, view: &View, scope: Scope<'_>) -> Vec<Value> {
        let is_left_to_user = |owner: &ObjectName| {
            view.get::<ClusterService>(&format!("{}/{}", owner.namespace, owner.name))
                .is_some_and(|stored| stored.spec.selector.is_empty())
        };
        let show_subset = |(ports, backends): (Value, Vec<&ServiceBackend>)| {
            let [ready, unready] = [true, false].map(|is_ready| {
                let backends = backends.iter().filter(|backend| backend.is_ready == is_ready);
                Value::from_iter(backends.map(|backend| with_origin(view, backend, json!({"ip": backend.address}))))
            });
            let members = [("addresses", ready), ("notReadyAddresses", unready), ("ports", ports)];
            Value::from_iter(members.into_iter().filter(|(_, list)| !list.items().is_empty()))
        };
        let mut objects = Vec::new();
        for (owner, service) in
            in_scope(&Services::of(view), scope).into_iter().filter(|(owner, _)| !is_left_to_user(owner))
        {
            let mut object = begin(view, self.resource(), &owner, "", service);
            object["subsets"] = subsets(view, &owner, service).into_iter().map(show_subset).collect();
            objects.push(object);
        }
        objects
    }

    fn comes_back(&self, _object: &Value) -> bool {
        true
    }

    fn columns(&self) -> &'static [Column] {
        &[Column {
            name: "Endpoints",
            is_wide: false,
            cell: |object, _| cell(object["subsets"].items().iter().flat_map(ready_addresses)),
        }]
    }
}

impl Kind for EndpointSlices {
    fn resource(&self) -> &'static str {
        "endpointslices"
    }

    fn fields(&self) -> Fields {
        &[
            ("addressType endpoints ports", Use::Done),
            (
                "endpoints.conditions.serving endpoints.conditions.terminating endpoints.deprecatedTopology \
                 endpoints.hints endpoints.nodeName endpoints.targetRef endpoints.zone ports.appProtocol",
                Use::NoEffect("only the ready addresses and their ports count"),
            ),
        ]
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, old: Option<&Value>) -> Result<(), Status> {
        listed::write_slice(write, object, old)
    }

    fn derived(&self, view: &View, scope: Scope<'_>) -> Vec<Value> {
        let show = |backend: &ServiceBackend| {
            let is_ending = backend.task.as_ref().and_then(|id| view.task(id)).is_some_and(|task| !task.is_wanted());
            let conditions = json!({"ready": backend.is_ready, "serving": backend.is_ready, "terminating": is_ending});
            with_origin(view, backend, json!({"addresses": [backend.address], "conditions": conditions}))
        };
        let mut objects = Vec::new();
        for (owner, service) in in_scope(&Services::of(view), scope) {
            for (ports, backends) in subsets(view, &owner, service) {
                let suffix = format!("-{:.5}", names::short_hash(&ports.to_string()));
                let mut object = begin(view, self.resource(), &owner, &suffix, service);
                object["metadata"]["labels"][SERVICE_LABEL] = owner.name.as_str().into();
                object["addressType"] = "IPv4".into();
                object["endpoints"] = backends.into_iter().map(show).collect();
                object["ports"] = ports;
                objects.push(object);
            }
        }
        objects
    }

    fn comes_back(&self, _object: &Value) -> bool {
        true
    }

    fn columns(&self) -> &'static [Column] {
        &[
            Column { name: "AddressType", is_wide: false, cell: |object, _| object["addressType"].clone() },
            Column {
                name: "Ports",
                is_wide: false,
                cell: |object, _| cell(object["ports"].items().iter().map(|port| port["port"].to_string())),
            },
            Column {
                name: "Endpoints",
                is_wide: false,
                cell: |object, _| {
                    cell(object["endpoints"].items().iter().flat_map(|endpoint| endpoint["addresses"].texts()))
                },
            },
        ]
    }
}
