//! Compiles NetworkPolicies.

use ipnet::Ipv4Net;
use serde_json::Value;
use skep_kubeapi::Status;
use skep_model::kubernetes::policies::{AddressRange, NetworkPolicy, PeerPods, PolicyPort, PolicyRule};
use skep_model::kubernetes::services::PortTarget;

use super::ports::{key_of, number, protocol, target};
use super::service_status::or_none;
use crate::fields::{Fields, Use};
use crate::json::Json;
use crate::kind::{Column, Kind};
use crate::selectors;
use crate::write::Write;

/// Limit of a policy's rules, peers, exceptions and ports together. Each is a rule in the kernel of every selected pod.
const MAX_ENTRIES: usize = 1000;

pub(crate) struct Policies;

impl Kind for Policies {
    fn resource(&self) -> &'static str {
        "networkpolicies"
    }

    fn fields(&self) -> Fields {
        &[("spec", Use::Done)]
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, _old: Option<&Value>) -> Result<(), Status> {
        let spec = &object["spec"];
        if entries(spec) > MAX_ENTRIES {
            return Err(write.invalid("spec", format!("a policy's lists have at most {MAX_ENTRIES} entries together")));
        }
        let direction = |policy_type: &str, rules: &str, peers: &str| {
            let is_restricted = spec["policyTypes"].items().iter().any(|listed| listed == policy_type);
            is_restricted.then(|| {
                spec[rules].items().iter().map(|entry| rule(entry[peers].items(), entry["ports"].items())).collect()
            })
        };
        let policy = NetworkPolicy {
            namespace: object.namespace().to_owned(),
            pods: selectors::from_json(&spec["podSelector"]),
            ingress: direction("Ingress", "ingress", "from"),
            egress: direction("Egress", "egress", "to"),
        };
        write.put(&key_of(object), policy);
        Ok(())
    }

    fn columns(&self) -> &'static [Column] {
        &[Column {
            name: "Pod-Selector",
            is_wide: false,
            cell: |object, _| or_none(selectors::to_text(&selectors::from_json(&object["spec"]["podSelector"]))),
        }]
    }
}

fn entries(value: &Value) -> usize {
    match value {
        Value::Array(items) => items.iter().map(|item| 1 + entries(item)).sum(),
        Value::Object(members) => members.values().map(entries).sum(),
        _ => 0,
    }
}

fn rule(peers: &[Value], ports: &[Value]) -> PolicyRule {
    let mut rule = PolicyRule { ports: ports.iter().map(port).collect(), ..PolicyRule::default() };
    rule.ranges.extend(peers.is_empty().then_some(AddressRange::ALL));
    for peer in peers {
        match peer.get("ipBlock") {
            Some(block) => rule.ranges.extend(ranges(block)),
            None => rule.pods.push(PeerPods {
                namespaces: peer.get("namespaceSelector").map(selectors::from_json),
                pods: selectors::from_json(&peer["podSelector"]),
            }),
        }
    }
    rule
}

/// A block of IPv6 addresses allows nothing, because pods have none.
fn ranges(block: &Value) -> Vec<AddressRange> {
    let range = |cidr: &Value| {
        cidr.text()
            .parse::<Ipv4Net>()
            .ok()
            .map(|subnet| AddressRange { first: subnet.network(), last: subnet.broadcast() })
    };
    let holes = block["except"].items().iter().filter_map(range);
    holes.fold(Vec::from_iter(range(&block["cidr"])), |parts, hole| {
        parts.into_iter().flat_map(|part| part.without(hole)).collect()
    })
}

fn port(port: &Value) -> PolicyPort {
    let (first, last) = match port.get("port") {
        Some(first) => (target(first), number(&port["endPort"])),
        None => (PortTarget::Number(0), Some(u16::MAX)),
    };
    PolicyPort { protocol: protocol(port), first, last }
}
