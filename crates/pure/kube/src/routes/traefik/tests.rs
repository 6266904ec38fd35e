//! Tests of Traefik's kinds: typical objects compile, unsupported options are refused, and a route lets no request
//! through while its middleware is missing.

use serde_json::{Value, json};
use skep_control::routing::Routing;
use skep_kubeapi::Status;
use skep_model::kubernetes::route_set::RouteSet;

use crate::routes::tests::{ingress, reach};
use crate::testing::Cluster;

const ADMIN_ROUTE: &str = "routes: [{match: 'Host(`a.test`) && PathPrefix(`/admin`)', middlewares: [{name: all}], \
    services: [{name: admin, port: 80}]}]";

fn put(cluster: &mut Cluster, kind: &str, name: &str, spec: &str) -> Result<Value, Status> {
    cluster.apply(&format!(
        "{{apiVersion: traefik.io/v1alpha1, kind: {kind}, metadata: {{name: {name}}}, spec: {{{spec}}}}}"
    ))
}

#[test]
fn a_route_is_closed_while_any_part_of_its_guard_is_missing() {
    let mut cluster = Cluster::new();
    let both = |cluster: &Cluster| [reach(cluster, "a.test/admin/x"), reach(cluster, "b.test/admin/x")];
    cluster.apply(&ingress("open", json!({}), &["a.test Prefix /", "b.test Prefix /"])).unwrap();
    let named = json!({"traefik.ingress.kubernetes.io/router.middlewares": "default-all@kubernetescrd"});
    cluster.apply(&ingress("b", named, &["b.test Prefix /admin"])).unwrap();
    put(&mut cluster, "IngressRoute", "admin", ADMIN_ROUTE).unwrap();
    assert!(cluster.warnings[0].contains("no Middleware default-all"));
    for (name, spec) in [
        ("all", "chain: {middlewares: [{name: auth.v1}, {name: strip}]}"),
        ("strip", "stripPrefix: {prefixes: [/admin]}"),
        ("auth.v1", "basicAuth: {secret: users}"),
    ] {
        put(&mut cluster, "Middleware", name, spec).unwrap();
        assert_eq!(both(&cluster), ["none", "none"], "{name}");
    }
    cluster.apply("{apiVersion: v1, kind: Secret, metadata: {name: users}, stringData: {any: 'a:{SHA}b'}}").unwrap();
    assert_eq!(both(&cluster), ["admin/x", "b0/x"]);

    cluster.act_as("operator:default");
    put(&mut cluster, "IngressRoute", "admin", ADMIN_ROUTE).unwrap();
    assert_eq!(
        put(&mut cluster, "Middleware", "all", "chain: {middlewares: [{name: strip}]}").unwrap_err().code(),
        403
    );
    assert_eq!(cluster.delete("ingressroutes", "default", "admin").unwrap_err().code(), 403);
    cluster.delete("middlewares", "default", "auth.v1").unwrap();
    assert_eq!(both(&cluster), ["none", "none"]);
}

#[test]
fn usual_objects_compile_without_a_problem() {
    let mut cluster = Cluster::new();
    cluster.apply("{apiVersion: v1, kind: Secret, metadata: {name: ca}, stringData: {ca.crt: x}}").unwrap();
    for (kind, name, spec) in [
        ("Middleware", "a", "headers: {stsSeconds: 9, customResponseHeaders: {Server: ''}, sslProxyHeaders: {}}"),
        ("Middleware", "b", "forwardAuth: {address: 'http://auth.kube-system:9091/x', authResponseHeaders: [A, B]}"),
        ("Middleware", "c", "errors: {status: ['500-599', '404'], service: {name: pages, port: 80}}"),
        ("Middleware", "d", "compress: {}"),
        ("MiddlewareTCP", "a", "ipAllowList: {sourceRange: [192.0.2.0/24]}"),
        ("ServersTransport", "a", "rootCAsSecrets: [ca], forwardingTimeouts: {dialTimeout: 3s, idleConnTimeout: 9s}"),
        ("TLSOption", "a", "clientAuth: {secretNames: [ca], clientAuthType: RequireAndVerifyClientCert}"),
        ("TLSOption", "default", "minVersion: VersionTLS13"),
        ("TLSStore", "default", "defaultCertificate: {secretName: any}"),
        ("TraefikService", "a", "weighted: {services: [{name: web, port: https, serversTransport: a, weight: 3}]}"),
        ("TraefikService", "b", "mirroring: {name: a, kind: TraefikService, mirrors: [{name: x, percent: 5}]}"),
        ("IngressRoute", "a", "routes: [{match: 'Host(`a.test`)', services: [{name: b, kind: TraefikService}]}]"),
        ("IngressRoute", "b", "tls: {options: {name: a}}, routes: [{match: 'Host(`b.test`)'}]"),
        ("IngressRouteTCP", "a", "tls: {}, routes: [{match: 'HostSNI(`c.test`)', services: [{name: x}, {name: z}]}]"),
    ] {
        put(&mut cluster, kind, name, spec).unwrap_or_else(|status| panic!("{spec}: {status}"));
    }
    let config = Routing::of(cluster.view()).compile(cluster.view());
    assert_eq!(Vec::from_iter(config.problems), []);
    assert!(config.settings.tls_options["default"].only_tls13);
    assert_eq!(reach(&cluster, "a.test/"), "web/");
}

#[test]
fn what_the_proxy_would_not_carry_out_is_refused() {
    let mut cluster = Cluster::new();
    for (kind, spec) in [
        ("Middleware", ""),
        ("Middleware", "plugin: {bouncer: {}}"),
        ("Middleware", "ipAllowList: false"),
        ("Middleware", "ipAllowList: {'': false}"),
        ("Middleware", "ipAllowList: {sourceRanges: [192.0.2.1]}"),
        ("Middleware", "chain: {middlewares: {name: a}}"),
        ("IngressRoute", "routes: [{match: 'Hots(`a.test`)'}]"),
        ("IngressRoute", "routes: [{match: 'Host(`a.test`)', middlewares: {name: a}}]"),
        ("IngressRoute", "routes: [{match: 'Host(`a.test`)', middleware: [{name: a}]}]"),
        ("IngressRoute", "routes: [{match: 'Host(`a.test`)', services: [{name: api@internal}]}]"),
        ("IngressRoute", "tls: {options: [{name: a}]}"),
        ("TLSOption", "clientAuth: {clientAuthType: RequireAndVerifyClientCert}"),
    ] {
        assert_eq!(put(&mut cluster, kind, "a", spec).map_err(|status| status.code()), Err(422), "{spec}");
    }
    put(&mut cluster, "Middleware", "a-b", "compress: {}").unwrap();
    assert_eq!(put(&mut cluster, "Middleware", "a.b", "compress: {}").unwrap_err().code(), 422);
}

#[test]
fn a_route_keeps_tls_when_an_apply_drops_its_last_option() {
    let mut cluster = Cluster::new();
    for tls in ["{secretName: a}", "{}"] {
        let spec = format!("tls: {tls}, routes: [{{match: 'Host(`a.test`)', services: [{{name: web}}]}}]");
        put(&mut cluster, "IngressRoute", "a", &spec).unwrap();
        assert_eq!(reach(&cluster, "a.test/"), "none", "{tls}");
    }
}

#[test]
fn passthrough_stays_on_the_named_entry_points() {
    let mut cluster = Cluster::new();
    let annotations = json!({
        "nginx.ingress.kubernetes.io/ssl-passthrough": "true",
        "traefik.ingress.kubernetes.io/router.entrypoints": "internal",
    });
    cluster.apply(&ingress("a", annotations, &["a.test Prefix /"])).unwrap();
    let set = cluster.view().get::<RouteSet>("ingresses/default/a").unwrap().spec;
    assert_eq!(set.definitions["tcp.routers.default_a_a~test.entrypoints"], "internal");
}

#[test]
fn aliases_and_keys_are_limited_before_they_are_copied() {
    let mut cluster = Cluster::new();
    let aliases = Vec::from_iter((0..1001).map(|number| format!("a{number}.test"))).join(",");
    let annotations = json!({"nginx.ingress.kubernetes.io/server-alias": aliases});
    let refusal = cluster.apply(&ingress("a", annotations, &["a.test Prefix /", "a.test Prefix /b"])).unwrap_err();
    assert!(refusal.message().contains("server-alias makes"), "{refusal}");
    let spec = format!("headers: {{customRequestHeaders: {{{}: [a]}}}}", "k".repeat(600));
    assert!(put(&mut cluster, "Middleware", "a", &spec).unwrap_err().message().contains("at most 512 bytes"));
}

#[test]
fn only_an_admin_changes_what_the_tls_of_all_routes_depends_on() {
    let mut cluster = Cluster::new();
    let secret = "{apiVersion: v1, kind: Secret, metadata: {name: ca, namespace: edge}, data: {ca.crt: eA==}}";
    cluster.apply("{apiVersion: v1, kind: Namespace, metadata: {name: edge}}").unwrap();
    cluster.apply(secret).unwrap();
    let spec = "clientAuth: {secretNames: [ca], clientAuthType: RequireAndVerifyClientCert}";
    put(&mut cluster, "TLSOption", "default, namespace: edge", spec).unwrap();
    cluster.act_as("operator:edge");
    cluster.apply(secret).unwrap();
    let owner = json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "gone", "uid": "1"});
    for answer in [
        cluster.apply(&secret.replace("eA==", "eQ==")),
        cluster.patch("tlsoptions", "edge", "default", json!({"metadata": {"ownerReferences": [owner]}})),
        cluster.delete("secrets", "edge", "ca"),
        cluster.delete("namespaces", "", "edge"),
    ] {
        assert_eq!(answer.map_err(|status| status.code()), Err(403));
    }
}

#[test]
fn forward_auth_finds_a_namespace_that_comes_later() {
    let mut cluster = Cluster::new();
    put(&mut cluster, "Middleware", "a", "forwardAuth: {address: 'http://sso.test/'}").unwrap();
    assert!(cluster.warnings.concat().contains("no namespace test"));
    cluster.apply("{apiVersion: v1, kind: Namespace, metadata: {name: test}}").unwrap();
    let set = cluster.view().get::<RouteSet>("middlewares/default/a").unwrap().spec;
    assert_eq!(set.called["sso.test"].service, "test/sso");
}

#[test]
fn only_an_admin_changes_what_issues_a_shared_certificate() {
    let mut cluster = Cluster::new();
    let objects = "
{apiVersion: cert-manager.io/v1, kind: Issuer, metadata: {name: own}, spec: {ca: {secretName: ca}}}
---
{apiVersion: cert-manager.io/v1, kind: Certificate, metadata: {name: all},
  spec: {secretName: all, dnsNames: [a.test], issuerRef: {name: own}}}";
    cluster.apply(objects).unwrap();
    let owner = cluster.apply("{apiVersion: v1, kind: ConfigMap, metadata: {name: owner}}").unwrap();
    let owned = json!({"metadata": {"ownerReferences": [crate::meta::owner_reference(&owner)]}});
    cluster.patch("certificates", "default", "all", owned).unwrap();
    put(&mut cluster, "TLSStore", "default", "defaultCertificate: {secretName: all}").unwrap();
    cluster.act_as("operator:default");
    cluster.apply(objects).unwrap();
    cluster.apply(&objects.replace("own", "other").replace("all", "one")).unwrap();
    for answer in [
        cluster.apply(&objects.replace("secretName: ca", "secretName: mine")),
        cluster.apply(&objects.replace("secretName: all", "secretName: mine")),
        cluster.apply("{apiVersion: v1, kind: Secret, metadata: {name: ca}, stringData: {tls.crt: x}}"),
        cluster.delete("issuers", "default", "own"),
        cluster.delete("certificates", "default", "all"),
        cluster.delete("configmaps", "default", "owner"),
    ] {
        assert_eq!(answer.map_err(|status| status.code()), Err(403));
    }
}

#[test]
fn a_missing_part_has_an_event_until_it_comes() {
    let mut cluster = Cluster::new();
    let events = |cluster: &Cluster| Value::from(cluster.list("events", "default")).to_string();
    put(&mut cluster, "IngressRoute", "admin", ADMIN_ROUTE).unwrap();
    assert!(events(&cluster).contains("no Middleware default-all"));
    put(&mut cluster, "Middleware", "all", "basicAuth: {secret: users}").unwrap();
    assert!(events(&cluster).contains("no Secret users"));
    cluster.apply("{apiVersion: v1, kind: Secret, metadata: {name: users}, stringData: {any: 'a:{SHA}b'}}").unwrap();
    assert_eq!(events(&cluster), "[]");
}
