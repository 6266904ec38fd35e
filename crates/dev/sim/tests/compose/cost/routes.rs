//! Tests that memory allocations grow only linearly with the size of Gateway API and Istio objects, from the API
//! request until the proxy's configuration is built.

use serde_json::{Value, json};
use skep_control::routing::Routing;

use super::kubernetes::{apply, deployment, swarm};
use super::{assert_linear, list};

const MAX_ITEMS: usize = 64;
const MAX_ROUTERS: usize = 2000;

fn object(version: &str, kind: &str, spec: &Value) -> Value {
    json!({"apiVersion": version, "kind": kind, "metadata": {"name": "web"}, "spec": spec})
}

/// Applies the objects to a swarm that has the Service `web` and its pod. They must make at least `routers(size)`.
#[track_caller]
fn assert_routing_is_linear(limit: usize, routers: fn(usize) -> usize, objects: impl Fn(usize) -> Vec<Value>) {
    let mut swarm = swarm();
    apply(&mut swarm, &deployment(&json!({"containers": [{"name": "main", "image": "app"}]})));
    let service = json!({"selector": {"app": "web"}, "ports": [{"name": "http", "port": 80}]});
    apply(&mut swarm, &object("v1", "Service", &service));
    let input = |size| (swarm.clone(), objects(size), routers(size));
    assert_linear(limit, input, |(mut swarm, objects, wanted)| {
        for object in &objects {
            apply(&mut swarm, object);
        }
        let made = Routing::of(swarm.view()).compile(swarm.view()).routers.len();
        assert!(made >= wanted, "{made} of {wanted} routers");
    });
}

fn host(number: usize) -> Value {
    json!(format!("h{number}.test"))
}

/// Returns a Gateway and its HTTPRoute.
fn gateway_with(listeners: &Value, mut route: Value) -> Vec<Value> {
    let version = "gateway.networking.k8s.io/v1";
    route["parentRefs"] = json!([{"name": "web"}]);
    let gateway = json!({"gatewayClassName": "skep", "listeners": listeners});
    vec![object(version, "Gateway", &gateway), object(version, "HTTPRoute", &route)]
}

fn http_route(hosts: usize, rules: usize, matches: usize, backends: usize) -> Vec<Value> {
    let rule = |rule| {
        let matches = list(matches, |number| json!({"path": {"value": format!("/{rule}/{number}")}}));
        json!({"matches": matches, "backendRefs": list(backends, |_| json!({"name": "web", "port": 80}))})
    };
    let listeners = json!([{"name": "http", "protocol": "HTTP", "port": 80}]);
    gateway_with(&listeners, json!({"hostnames": list(hosts, host), "rules": list(rules, rule)}))
}

#[test]
fn lists_of_an_http_route() {
    assert_routing_is_linear(MAX_ITEMS, |count| count, |hosts| http_route(hosts, 1, 1, 1));
    assert_routing_is_linear(MAX_ITEMS, |count| count, |rules| http_route(1, rules, 1, 1));
    assert_routing_is_linear(MAX_ITEMS, |count| count, |matches| http_route(1, 1, matches, 1));
    assert_routing_is_linear(MAX_ITEMS, |_| 1, |backends| http_route(1, 1, 1, backends));
}

#[test]
fn routers_of_an_http_route() {
    assert_routing_is_linear(MAX_ROUTERS, |count| count, |count| http_route(4, count / 40, 10, 1));
}

#[test]
fn listeners_of_a_gateway() {
    let listener =
        |number| json!({"name": format!("l{number}"), "protocol": "HTTP", "port": 80, "hostname": host(number)});
    let route = json!({"rules": [{"backendRefs": [{"name": "web", "port": 80}]}]});
    assert_routing_is_linear(MAX_ITEMS, |count| count, |count| gateway_with(&list(count, listener), route.clone()));
}

fn istio(kind: &str, spec: &Value) -> Value {
    object("networking.istio.io/v1", kind, spec)
}

#[test]
fn rules_of_a_virtual_service_with_a_subset_each() {
    let subset = |number| json!({"name": format!("s{number}"), "labels": {"app": "web"}});
    let rule = |number| {
        let destination = json!({"host": "web", "subset": format!("s{number}")});
        json!({"match": [{"uri": {"prefix": format!("/{number}/")}}], "route": [{"destination": destination}]})
    };
    let objects = |count| {
        vec![
            istio("DestinationRule", &json!({"host": "web", "subsets": list(count, subset)})),
            istio("VirtualService", &json!({"hosts": ["web"], "http": list(count, rule)})),
        ]
    };
    assert_routing_is_linear(MAX_ITEMS, |count| count, objects);
}

#[test]
fn servers_of_an_istio_gateway() {
    let server = |number| {
        let port = json!({"name": format!("p{number}"), "number": 80, "protocol": "HTTP"});
        json!({"port": port, "hosts": [host(number)]})
    };
    let route = json!({"hosts": ["*"], "gateways": ["web"], "http": [{"route": [{"destination": {"host": "web"}}]}]});
    let objects =
        |count| vec![istio("Gateway", &json!({"servers": list(count, server)})), istio("VirtualService", &route)];
    assert_routing_is_linear(MAX_ITEMS, |count| count, objects);
}

#[test]
fn rules_of_an_authorization_policy() {
    let rule = |number| {
        let source = json!({"namespaces": [format!("n{number}")]});
        json!({"from": [{"source": source}], "to": [{"operation": {"paths": [format!("/{number}")]}}]})
    };
    let objects =
        |count| vec![object("security.istio.io/v1", "AuthorizationPolicy", &json!({"rules": list(count, rule)}))];
    assert_routing_is_linear(MAX_ITEMS, |_| 0, objects);
}
