//! The kind `NetworkPolicy`: checks a policy, and compiles it to the rules from which the leader builds the pods'
//! firewalls.

use ipnet::Ipv4Net;
use serde_json::Value;
use skep_kubeapi::Status;
use skep_model::kubernetes::policies::{AddressRange, NetworkPolicy, PeerPods, PolicyPort, PolicyRule};
use skep_model::kubernetes::services::PortTarget;
use skep_model::services::task::{ContainerSpec, Task};

use super::ports::{key_of, number, protocol, target};
use super::service_status::or_none;
use crate::fields::{Fields, Use};
use crate::json::Json;
use crate::kind::{Column, Kind};
use crate::selectors;
use crate::write::Write;

/// Limit of a policy's rules, peers, exceptions and ports together. Each is a rule in the kernel of every selected pod.
const MAX_ENTRIES: usize = 1000;
const MAX_NAMED_PODS: usize = 10;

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
        if policy.egress.is_some() {
            warn_of_raw_sockets(write, &policy);
        }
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

/// Containers start without `NET_RAW` once their namespace has an egress policy, but those that run keep it.
fn warn_of_raw_sockets(write: &mut Write<'_>, policy: &NetworkPolicy) {
    let view = write.view;
    if view.has_egress_policy(&policy.namespace) {
        return;
    }
    let drops = |container: &ContainerSpec| {
        container.capability_drop.iter().any(|name| ["ALL", "NET_RAW", "CAP_NET_RAW"].contains(&&*name.to_uppercase()))
    };
    let may_run = |task: &Task| task.node_id.is_some() && !task.networks.is_empty() && !task.status.state.is_terminal();
    let pods = view.tasks().filter(|task| task.identity().is_some_and(|pod| pod.namespace == policy.namespace));
    let exposed = pods.filter(|task| may_run(task) && !task.spec.containers().all(drops));
    let mut names = Vec::from_iter(exposed.filter_map(|task| task.pod_name()));
    names.sort();
    if names.len() > MAX_NAMED_PODS {
        let others = names.split_off(MAX_NAMED_PODS);
        names.push(format!("and {} more", others.len()));
    }
    if !names.is_empty() {
        let names = names.join(", ");
        write.warn(format!("these pods have NET_RAW, and can get round egress rules until you restart them: {names}"));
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
