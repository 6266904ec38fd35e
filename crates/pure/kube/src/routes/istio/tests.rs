//! Tests of Istio's kinds: routing to subsets, Gateways, mutual TLS and authorization.

use std::net::{Ipv4Addr, SocketAddrV4};

use http::request::Parts;
use serde_json::{Value, json};
use skep_control::dispatch::assignments;
use skep_control::routing::Routing;
use skep_kubeapi::Status;
use skep_model::NodeId;
use skep_model::kubernetes::calls::{NOBODY_DOMAIN, PodCall, account_domain};
use skep_model::routing::proxy::Endpoints;
use skep_model::worker::plan::OverlayPlan;
use skep_routes::config::Traffic;
use skep_routes::pod_calls::{self, Arrival};
use skep_routes::rule::Subject;

use crate::json::Json;
use crate::names::find_task;
use crate::testing::Cluster;

const PODS: [(&str, &str); 3] = [("v1", "api"), ("v2", "api"), ("web", "web")];
const TO_API: &str = "route: [{destination: {host: api}}]";
const SUBSETS: &str = "host: api, subsets: [{name: a, labels: {version: v1}}, {name: b, labels: {version: v2}}]";

/// All pods are on the first node, and each application has a Service.
fn application() -> Cluster {
    let mut cluster = Cluster::new();
    for (name, app) in PODS {
        let metadata = json!({"name": name, "labels": {"app": app, "version": name}});
        let spec = json!({"nodeName": "node1", "containers": [{"name": "main", "image": "busybox"}]});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec});
        cluster.apply(&pod.to_string()).unwrap();
        let spec = format!("selector: {{app: {app}}}, ports: [{{name: http, port: 80, targetPort: 81}}]");
        put(&mut cluster, "Service", app, &spec).unwrap();
    }
    for name in ["shop", "istio-system"] {
        cluster.apply(&format!("{{apiVersion: v1, kind: Namespace, metadata: {{name: {name}}}}}")).unwrap();
    }
    cluster
}

fn put(cluster: &mut Cluster, kind: &str, name: &str, spec: &str) -> Result<Value, Status> {
    let version = match kind {
        "Service" => "v1",
        "NetworkPolicy" => "networking.k8s.io/v1",
        "PeerAuthentication" | "AuthorizationPolicy" => "security.istio.io/v1",
        _ => "networking.istio.io/v1",
    };
    let (namespace, name) = name.split_once('/').unwrap_or(("default", name));
    let metadata = format!("metadata: {{name: {name}, namespace: {namespace}}}");
    let stored = cluster.apply(&format!("apiVersion: {version}\nkind: {kind}\n{metadata}\nspec: {{{spec}}}"))?;
    cluster.settle();
    Ok(stored)
}

fn host(cluster: &Cluster) -> (Endpoints, OverlayPlan) {
    let node = NodeId::from_bits(1);
    let set = assignments(cluster.view(), &node);
    let overlays = skep_agent::dataplane::plan(&set, &node, 4789).overlays;
    (skep_agent::proxy::endpoints(&set, &node), overlays[&cluster.view().pod_network().unwrap().id].clone())
}

fn address(cluster: &Cluster, pod: &str) -> Ipv4Addr {
    find_task(cluster.view(), "default", pod).unwrap().networks[0].address.addr()
}

fn service_address(cluster: &Cluster, name: &str) -> Ipv4Addr {
    cluster.get("services", "default", name).unwrap()["spec"]["clusterIP"].text().parse().unwrap()
}

/// Reads `METHOD PATH` and the values of the header `user`. Other text stands for a connection that is not HTTP.
fn request(text: &str) -> Option<Parts> {
    let mut words = text.split(' ');
    let start = http::Request::builder().method(words.next()?).uri(words.next()?);
    Some(words.fold(start, |request, user| request.header("user", user)).body(()).unwrap().into_parts().0)
}

/// The pods that may get a request.
fn reached(cluster: &Cluster, entry_point: &str, text: &str) -> Vec<&'static str> {
    let config = Routing::of(cluster.view()).compile(cluster.view());
    let head = request(text).unwrap();
    let subject = Subject { path: head.uri.path(), request: Some(&head), ..Subject::new("a.test", [0; 4].into()) };
    let Some(router) = config.route(&config.entry_points[entry_point], Traffic::Http, &subject) else { return vec![] };
    let pool = config.services[config.routers[router].service.unwrap()].name.trim_end_matches("@kubernetes");
    let members = host(cluster).0.pools.remove(pool).unwrap_or_default();
    let is_member = |pod: &&str| members.iter().any(|member| member.address == address(cluster, pod));
    PODS.into_iter().map(|(pod, _)| pod).filter(is_member).collect()
}

fn call(cluster: &Cluster, from: &str, to: &str) -> PodCall {
    PodCall { source: address(cluster, from), target: SocketAddrV4::new(address(cluster, to), 81) }
}

fn arrives(cluster: &Cluster, call: PodCall, caller: &str, text: &str) -> bool {
    pod_calls::may_arrive(&host(cluster).0.pods, &Arrival { call, caller, request: request(text).as_ref() })
}

#[test]
fn the_first_matching_rule_chooses_a_subset_and_other_services_stay_in_the_kernel() {
    let mut cluster = application();
    let before = host(&cluster);
    let rules = "hosts: [api], http: [
        {match: [{uri: {prefix: /a}}], route: [{destination: {host: api, subset: a}}]},
        {match: [{uri: {exact: /ab}}, {headers: {user: {prefix: j.}}}], route: [{destination: {host: api, subset: b}}]}]";
    put(&mut cluster, "VirtualService", "api", rules).unwrap();
    let entry = format!("{}:80", service_address(&cluster, "api"));
    assert!(reached(&cluster, &entry, "GET /a").is_empty(), "the subset is not defined yet");
    put(&mut cluster, "DestinationRule", "api", SUBSETS).unwrap();
    assert_eq!(reached(&cluster, &entry, "GET /ab"), ["v1"]);
    assert_eq!(reached(&cluster, &entry, "GET / j.doe"), ["v2"]);
    assert!(reached(&cluster, &entry, "GET / jo").is_empty());

    let plan = host(&cluster).1;
    let is_in_kernel = |name| plan.pods.ports.keys().any(|port| port.address == service_address(&cluster, name));
    assert_eq!(["api", "web"].map(is_in_kernel), [false, true]);
    put(&mut cluster, "VirtualService", "api", &format!("gateways: [absent], {rules}")).unwrap();
    assert_eq!(host(&cluster), before);
}

#[test]
fn a_gateway_serves_only_the_namespaces_and_routes_that_it_names() {
    let mut cluster = application();
    let routes = format!("hosts: ['*'], gateways: [shop/main], http: [{{{TO_API}}}]");
    put(&mut cluster, "VirtualService", "api", &routes).unwrap();
    for (offered, pods) in [("./a.test", 0), ("b.test", 0), ("default/*.test", 2)] {
        let spec = format!("servers: [{{port: {{number: 8080, protocol: HTTP}}, hosts: ['{offered}']}}]");
        put(&mut cluster, "Gateway", "shop/main", &spec).unwrap();
        assert_eq!(reached(&cluster, "web", "GET /").len(), pods, "{offered}");
    }
    assert!(cluster.list("gateways", "shop").is_empty(), "the Gateway API has its own objects");
    put(&mut cluster, "VirtualService", "api", &format!("hosts: [api], http: [{{{TO_API}}}]")).unwrap();
    assert!(reached(&cluster, "web", "GET /").is_empty());
    put(&mut cluster, "VirtualService", "api", &routes).unwrap();
    cluster.delete("istiogateways", "shop", "main").unwrap();
    assert!(reached(&cluster, "web", "GET /").is_empty());
}

#[test]
fn the_narrowest_mode_decides_and_a_strict_pod_hears_only_its_proxy() {
    let mut cluster = application();
    put(&mut cluster, "PeerAuthentication", "istio-system/all", "mtls: {mode: STRICT}").unwrap();
    for (mode, is_open) in [("PERMISSIVE", true), ("UNSET", false)] {
        let spec = format!("selector: {{matchLabels: {{version: v2}}}}, mtls: {{mode: {mode}}}");
        put(&mut cluster, "PeerAuthentication", "one", &spec).unwrap();
        assert_eq!(arrives(&cluster, call(&cluster, "web", "v2"), NOBODY_DOMAIN, "tcp"), is_open);
    }
    assert!(arrives(&cluster, call(&cluster, "web", "v1"), &account_domain("shop", "web"), "tcp"));
    put(&mut cluster, "NetworkPolicy", "open", "podSelector: {}, ingress: [{}]").unwrap();
    let plan = host(&cluster).1;
    let [only] = &plan.pods.firewalls[&address(&cluster, "v1")].ingress.clone().unwrap()[..] else {
        panic!("{plan:?}")
    };
    assert_eq!((&only.addresses, only.ranges.len()), (&[plan.proxy[0]].into(), 0));
}

#[test]
fn a_policy_judges_requests_and_fails_closed_without_one() {
    let mut cluster = application();
    let get = "rules: [{to: [{operation: {methods: [GET], notPaths: ['/admin*']}}]}]";
    let deny_get = &format!("action: DENY, {get}");
    let user = "rules: [{when: [{key: 'request.headers[User]', values: ['*n']}]}]";
    let deny_user = &format!("action: DENY, {user}");
    let cases: [(&str, &[&str], &[&str]); 9] = [
        ("", &[], &["GET /", "tcp"]),
        ("rules: [{}]", &["GET /", "tcp"], &[]),
        (get, &["GET /"], &["PUT /", "GET /%61dmin/x", "tcp"]),
        (deny_get, &["PUT /"], &["GET /", "get /", "tcp"]),
        (user, &["GET / ann"], &["GET /", "GET / ann bob"]),
        (deny_user, &["GET / bob"], &["GET / bob ann"]),
        ("rules: [{from: [{source: {principals: [cluster.local/ns/shop/sa/web]}}]}]", &["tcp"], &[]),
        ("rules: [{from: [{source: {principals: ['*'], notNamespaces: [shop]}}]}]", &[], &["tcp"]),
        ("action: DENY, rules: [{to: [{operation: {ports: ['80'], methods: [GET]}}]}]", &["GET /", "tcp"], &[]),
    ];
    for (spec, allowed, denied) in cases {
        put(&mut cluster, "AuthorizationPolicy", "one", spec).unwrap();
        for text in allowed.iter().chain(denied) {
            let has_arrived = arrives(&cluster, call(&cluster, "web", "v1"), &account_domain("shop", "web"), text);
            assert_eq!(has_arrived, allowed.contains(text), "{spec}: {text}");
        }
    }
}

#[test]
fn network_policies_judge_the_two_pods_of_a_call() {
    let mut cluster = application();
    put(&mut cluster, "DestinationRule", "api", "host: api, trafficPolicy: {tls: {mode: ISTIO_MUTUAL}}").unwrap();
    let v2 = "[{podSelector: {matchLabels: {version: v2}}}]";
    let spec = format!("podSelector: {{}}, ingress: [{{from: {v2}}}], egress: [{{to: {v2}, ports: [{{port: 81}}]}}]");
    put(&mut cluster, "NetworkPolicy", "one", &spec).unwrap();
    let leaves = |to| pod_calls::may_leave(&host(&cluster).0.pods, call(&cluster, "web", to));
    assert_eq!(["v1", "v2"].map(leaves), [false, true]);
    let enters = |from| arrives(&cluster, call(&cluster, from, "v1"), NOBODY_DOMAIN, "GET /");
    assert_eq!(["web", "v2"].map(enters), [false, true]);
}

#[test]
fn only_an_admin_reaches_beyond_a_namespace() {
    let mut cluster = application();
    let other = "api.default.svc.cluster.local";
    for (kind, name, spec) in [
        ("VirtualService", "shop/a", format!("hosts: [{other}], http: [{{{TO_API}}}]")),
        ("VirtualService", "shop/b", format!("hosts: [api], http: [{{{TO_API}, mirror: {{host: {other}}}}}]")),
        ("VirtualService", "shop/c", format!("hosts: [a.test], gateways: [main], http: [{{{TO_API}}}]")),
        ("DestinationRule", "shop/a", format!("host: {other}")),
        ("Gateway", "shop/a", "servers: [{port: {number: 80, protocol: HTTP}, hosts: ['*']}]".to_owned()),
        ("AuthorizationPolicy", "istio-system/a", "rules: [{}]".to_owned()),
    ] {
        let operator = &format!("operator:{}", name.split('/').next().unwrap());
        for (role, refusal) in [(&**operator, Some(403)), ("admin", None), (operator, None)] {
            cluster.act_as(role);
            assert_eq!(put(&mut cluster, kind, name, &spec).err().map(|it| it.code()), refusal, "{role}: {spec}");
        }
    }
    assert_eq!(cluster.delete("authorizationpolicies", "istio-system", "a").unwrap_err().code(), 403);
    cluster.act_as("operator:shop");
    put(&mut cluster, "VirtualService", "shop/own", &format!("hosts: [api], http: [{{{TO_API}}}]")).unwrap();
    put(&mut cluster, "AuthorizationPolicy", "shop/own", "action: DENY, rules: [{}]").unwrap();
    assert!(arrives(&cluster, call(&cluster, "web", "v1"), NOBODY_DOMAIN, "GET /"));
}

#[test]
fn what_is_not_carried_out_is_refused_by_name() {
    let mut cluster = Cluster::new();
    let policy = "AuthorizationPolicy";
    for (kind, spec, named) in [
        (policy, "action: CUSTOM", "spec.action"),
        (policy, "rules: [{from: [{source: {requestPrincipals: ['*']}}]}]", "requestPrincipals"),
        (policy, "rules: [{from: [{source: {namespaces: [a], requestPrincipals: ['']}}]}]", "requestPrincipals"),
        (policy, "rules: [{from: [{source: {principals: []}}]}]", "from[0].source"),
        (policy, "rules: [{when: [{key: 'request.auth.claims[iss]', values: [a]}]}]", "when[0].key"),
        (policy, "rules: [{to: [{operation: {paths: ['/a/{*}/b']}}]}]", "paths[0]"),
        (policy, "selector: {matchLabels: {istio: ingressgateway}}", "spec.selector"),
        ("PeerAuthentication", "portLevelMtls: {'80': {mode: STRICT}}", "portLevelMtls"),
        ("DestinationRule", "host: api, trafficPolicy: {tls: {mode: MUTUAL}}", "tls.mode"),
        ("VirtualService", "hosts: [example.com]", "hosts[0]"),
        ("VirtualService", "hosts: [api], http: [{}]", "http[0]"),
        ("Gateway", "servers: [{port: {number: 443, protocol: HTTPS}, tls: {mode: MUTUAL}}]", "tls.mode"),
        ("Gateway", "selector: {istio: internal-gateway}", "may be private"),
        ("Sidecar", "", "no Envoy"),
    ] {
        let refusal = put(&mut cluster, kind, "one", spec).unwrap_err().to_string();
        assert!(refusal.contains(named), "{refusal}");
    }
}

#[test]
fn the_kinds_for_envoy_and_for_machines_are_refused_by_name() {
    let mut cluster = Cluster::new();
    for (version, kind) in [
        ("telemetry.istio.io/v1", "Telemetry"),
        ("extensions.istio.io/v1alpha1", "WasmPlugin"),
        ("networking.istio.io/v1", "WorkloadEntry"),
        ("networking.istio.io/v1alpha3", "WorkloadGroup"),
        ("networking.istio.io/v1beta1", "ProxyConfig"),
    ] {
        let object = format!("{{apiVersion: {version}, kind: {kind}, metadata: {{name: one}}}}");
        let refusal = cluster.apply(&object).unwrap_err();
        assert!(refusal.message().contains("is forbidden: skep"), "{refusal}");
    }
}
