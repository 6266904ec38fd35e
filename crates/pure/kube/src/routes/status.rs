//! Builds the parts of a status that routes, Gateways and their classes have in common, such as conditions and
//! addresses.

use serde_json::{Value, json};
use skep_control::routing::Routing;
use skep_model::kubernetes::route_set::RouteSet;
use skep_model::nodes::node::NodeState;
use skep_store::View;

/// The controller's name in an IngressClass or a GatewayClass.
pub(super) const CONTROLLER: &str = "skep/proxy";
/// The Gateway API's limit.
const MAX_ADDRESSES: usize = 16;

/// The reason and the message of a condition that is false.
pub(super) type Fault = (&'static str, String);

pub(super) fn condition(object: &Value, name: &'static str, fault: Option<Fault>) -> Value {
    let status = if fault.is_none() { "True" } else { "False" };
    let (reason, message) = fault.unwrap_or((name, String::new()));
    json!({
        "type": name,
        "status": status,
        "reason": reason,
        "message": message,
        "observedGeneration": object["metadata"]["generation"],
        "lastTransitionTime": object["metadata"]["creationTimestamp"],
    })
}

/// The hosts on which the proxy answers. There are none while it is off, or another proxy has its ports.
pub(super) fn addresses(view: &View) -> Vec<String> {
    let routing = Routing::of(view);
    // The proxy starts with the first route, which may wait for its Gateway's address.
    let is_unused = view.all::<RouteSet>().all(|stored| !stored.spec.has_routers());
    let nodes = view.nodes().filter(|node| (routing.is_public() || is_unused) && node.status.state == NodeState::Ready);
    let mut addresses: Vec<_> = nodes.filter_map(|node| node.status.address).collect();
    addresses.sort();
    addresses.iter().take(MAX_ADDRESSES).map(ToString::to_string).collect()
}

/// The newest log index of the nodes and of the objects of these kinds.
pub(super) fn newest(view: &View, plurals: &[&str]) -> u64 {
    let documents = plurals.iter().flat_map(|plural| view.documents(plural, None)).map(|stored| stored.meta.version);
    documents.chain(view.nodes().map(|node| node.meta.version)).max().unwrap_or(0)
}
