//! Reads the addresses that users write by hand in Endpoints and `EndpointSlices`, and stores them as backends of a
//! Service.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use serde_json::Value;
use skep_control::pod_network::pod_at;
use skep_kubeapi::Status;
use skep_model::kubernetes::services::{FixedBackends, ServiceBackend};
use skep_store::{Format, View};

use super::ports::{key_of, number};
use crate::json::Json;
use crate::write::Write;

pub(super) const SERVICE_LABEL: &str = "kubernetes.io/service-name";
const MAX_BACKENDS: usize = 1000;
const MAX_PORTS: usize = 200;

/// A ready address, as either kind lists it.
struct Entry<'a> {
    address: &'a Value,
    hostname: &'a Value,
    ports: &'a Value,
}

pub(super) fn write_endpoints(write: &mut Write<'_>, object: &Value) -> Result<(), Status> {
    let mut entries = Vec::new();
    for subset in object["subsets"].items() {
        for entry in subset["addresses"].items() {
            entries.push(Entry { address: &entry["ip"], hostname: &entry["hostname"], ports: &subset["ports"] });
        }
    }
    put(write, &key_of(object), "subsets", &entries)
}

pub(super) fn write_slice(write: &mut Write<'_>, object: &Value, old: Option<&Value>) -> Result<(), Status> {
    let key = slice_key(object);
    let former = old.and_then(slice_key).filter(|former| Some(former) != key.as_ref());
    if let Some(removal) = former.and_then(|former| write.view.delete::<FixedBackends>(&former)) {
        write.change(removal);
    }
    let Some(key) = key else { return Ok(()) };
    if object["addressType"] != "IPv4" {
        write.warn("Services have only IPv4, so this EndpointSlice gets no connections");
        return Ok(());
    }
    let ready = object["endpoints"].items().iter().filter(|endpoint| endpoint["conditions"]["ready"] != false);
    // Kubernetes gives no meaning to an endpoint's further addresses.
    let entries = ready.map(|endpoint| Entry {
        address: &endpoint["addresses"][0],
        hostname: &endpoint["hostname"],
        ports: &object["ports"],
    });
    put(write, &key, "endpoints", &Vec::from_iter(entries))
}

/// Returns `None` for a slice that belongs to no Service.
fn slice_key(slice: &Value) -> Option<String> {
    let service = slice["metadata"]["labels"][SERVICE_LABEL].as_str()?;
    Some(format!("{}/{service}/{}", slice.namespace(), slice.name()))
}

fn put(write: &mut Write<'_>, key: &str, field: &str, entries: &[Entry<'_>]) -> Result<(), Status> {
    if entries.len() > MAX_BACKENDS || entries.iter().any(|entry| entry.ports.items().len() > MAX_PORTS) {
        return Err(write.invalid(field, format!("list at most {MAX_BACKENDS} addresses, each with {MAX_PORTS} ports")));
    }
    let view = write.view;
    let before = view.get::<FixedBackends>(key).map_or(&[][..], |stored| &stored.spec.0);
    let mut backends = Vec::new();
    for entry in entries {
        let address = entry.address.text().parse().ok().filter(is_usable).ok_or_else(|| {
            write.invalid(field, "must have IPv4 addresses of machines, and not loopback or link-local")
        })?;
        let named = |port: &Value| Some((port["name"].text().to_owned(), number(&port["port"])?));
        let ports = BTreeMap::from_iter(entry.ports.items().iter().filter_map(named));
        let earlier = || before.iter().filter(|backend| backend.address == address);
        // The address of a pod that has ended stays tied to that pod, and so leads nowhere.
        let task = pod_at(view, &write.name.namespace, address).or_else(|| earlier().find_map(|old| old.task.clone()));
        // Any other address could lead a route to another namespace, or to a host. So could a pod's under a leader of
        // an earlier release, which keeps it after the pod's end.
        let is_own = task.is_some() && view.format() >= Format::THIRD;
        if !is_own && !earlier().any(|old| old.ports == ports) {
            let why =
                if task.is_some() { "until all managers are upgraded" } else { "which is no pod of this namespace" };
            write.needs_admin(format!("the backend {address}, {why}"));
        }
        let hostname = entry.hostname.text().to_lowercase();
        backends.push(ServiceBackend { address, task, node: None, hostname, is_ready: true, ports });
    }
    write.put(key, FixedBackends(backends));
    Ok(())
}

/// Whether an admin has listed a backend for the Service `key` that is no pod of its namespace.
pub(super) fn has_foreign_backend(view: &View, key: &str) -> bool {
    let of_slice = format!("{key}/");
    let lists = view.all::<FixedBackends>().filter(|listed| listed.name == key || listed.name.starts_with(&of_slice));
    lists.flat_map(|listed| &listed.spec.0).any(|backend| backend.task.is_none())
}

fn is_usable(address: &Ipv4Addr) -> bool {
    !(address.is_loopback() || address.is_link_local() || address.is_unspecified() || address.is_multicast())
}
