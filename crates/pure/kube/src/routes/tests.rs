//! Tests of Ingresses and the Gateway API: the precedence of routes, annotations, and who may change a route.

use serde_json::{Value, json};
use skep_control::dispatch::assignments;
use skep_control::routing::Routing;
use skep_kubeapi::Status;
use skep_model::NodeId;
use skep_routes::config::Traffic;
use skep_routes::middleware::Middleware;
use skep_routes::rule::Subject;
use skep_routes::service::Location;

use crate::testing::Cluster;

/// `paths` are like `shop.test Prefix /api`. The backend of each is named after the Ingress and its position.
pub(super) fn ingress(name: &str, annotations: Value, paths: &[&str]) -> String {
    let rule = |(index, text): (usize, &&str)| {
        let [host, path_type, path] = Vec::from_iter(text.splitn(3, ' '))[..] else { panic!("{text}") };
        let backend = json!({"service": {"name": format!("{name}{index}"), "port": {"number": 80}}});
        json!({"host": host, "http": {"paths": [{"path": path, "pathType": path_type, "backend": backend}]}})
    };
    let metadata = json!({"name": name, "annotations": annotations});
    let spec = json!({"rules": Value::from_iter(paths.iter().enumerate().map(rule))});
    json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": metadata, "spec": spec}).to_string()
}

fn nginx(annotations: &[(&str, &str)]) -> Value {
    annotations.iter().map(|(name, value)| (format!("nginx.ingress.kubernetes.io/{name}"), *value)).collect()
}

/// Applies an object of the Gateway API with the name `main`.
fn put(cluster: &mut Cluster, kind: &str, namespace: &str, spec: &str) -> Result<Value, Status> {
    let version = if kind == "ReferenceGrant" { "v1beta1" } else { "v1" };
    let metadata = format!("metadata: {{name: main, namespace: {namespace}}}");
    cluster
        .apply(&format!("apiVersion: gateway.networking.k8s.io/{version}\nkind: {kind}\n{metadata}\nspec: {{{spec}}}"))
}

/// Returns the Service and the path that a GET by plain HTTP reaches, or the redirect, or `none`.
pub(super) fn reach(cluster: &Cluster, url: &str) -> String {
    let config = Routing::of(cluster.view()).compile(cluster.view());
    let (host, target) = url.split_at(url.find('/').unwrap());
    let (mut request, ()) = http::Request::get(target).header("host", host).body(()).unwrap().into_parts();
    let subject =
        Subject { path: request.uri.path(), request: Some(&request), ..Subject::new(host, [192, 0, 2, 9].into()) };
    let router = config.route(&config.entry_points["web"], Traffic::Http, &subject).map(|found| &config.routers[found]);
    for middleware in router.iter().flat_map(|router| &router.middlewares) {
        match &**middleware {
            Middleware::Rewrite(rewrite) => rewrite.apply(&mut request).unwrap(),
            Middleware::Redirect(redirect) if let Some((_, location)) = redirect.apply(&request, false) => {
                return location;
            }
            _ => {}
        }
    }
    let server = router.and_then(|router| config.servers_of(router).pop());
    match server.map(|server| (&server.location, server.port)) {
        Some((Location::Pool(pool), _)) => {
            format!("{}{}", pool.trim_start_matches("default/").split(':').next().unwrap(), request.uri)
        }
        Some((Location::Host(host), port)) => format!("{host}:{port}"),
        None => "none".to_owned(),
    }
}

#[test]
fn the_exact_host_wins_then_the_exact_path_then_the_longest_prefix_then_the_oldest() {
    let mut cluster = Cluster::new();
    let paths = ["a.test Prefix /", "a.test Prefix /x/", "a.test Exact /x", "*.test Prefix /x/y", " Prefix /x/y/z"];
    cluster.apply(&ingress("old", json!({}), &paths)).unwrap();
    cluster.settle();
    cluster.apply(&ingress("new", json!({}), &["a.test Prefix /x", "a.test ImplementationSpecific /q"])).unwrap();
    for (url, wanted) in [
        ("a.test/xy", "old0/xy"),
        ("a.test/x/y/z", "old1/x/y/z"),
        ("a.test/x", "old2/x"),
        ("b.test/x/y/z", "old3/x/y/z"),
        ("c.b.test/x/y/z", "old4/x/y/z"),
        ("a.test/query", "new1/query"),
        ("b.test/", "none"),
    ] {
        assert_eq!(reach(&cluster, url), wanted, "{url}");
    }
}

#[test]
fn a_path_is_never_read_as_a_rule() {
    let mut cluster = Cluster::new();
    cluster.apply(&ingress("a", json!({}), &["a.test Prefix /`) || Host(`bank.test", "a.test Exact /{any}"])).unwrap();
    assert_eq!([reach(&cluster, "bank.test/"), reach(&cluster, "a.test/x")], ["none", "none"]);
    let unbalanced = ingress("a", nginx(&[("use-regex", "true")]), &["a.test ImplementationSpecific /a)|(.*"]);
    assert_eq!(cluster.apply(&unbalanced).unwrap_err().code(), 422);
}

#[test]
fn annotations_rewrite_and_redirect_as_in_nginx() {
    let mut cluster = Cluster::new();
    for (annotation, path, url, wanted) in [
        (("rewrite-target", "/$2x"), "/api(/|$)(.*)", "a.test/API/b?c", "a0/bx?c"),
        (("rewrite-target", "/"), "/api", "a.test/api/b", "a0/"),
        (("rewrite-target", "/"), "/", "a.test/b", "a0/b"),
        (("app-root", "/app"), "/", "a.test/", "http://a.test/app"),
        (("app-root", "/app"), "/", "a.test/b", "a0/b"),
        (("permanent-redirect", "https://b.test$request_uri"), "/", "a.test/b?c", "https://b.test/b?c"),
        (("force-ssl-redirect", "true"), "/", "a.test/b", "https://a.test/b"),
        (("enable-cors", "true"), "/", "a.test/", "a0/"),
        (("affinity", "cookie"), "/", "a.test/", "a0/"),
        (("limit-rps", "5"), "/", "a.test/", "a0/"),
        (("limit-connections", "5"), "/", "a.test/", "a0/"),
        (("upstream-hash-by", "$request_uri"), "/", "a.test/", "a0/"),
        (("server-alias", "b.test, c.test"), "/", "c.test/", "a0/"),
        (("from-to-www-redirect", "true"), "/", "www.a.test/b?c", "http://a.test/b?c"),
    ] {
        cluster
            .apply(&ingress("a", nginx(&[annotation]), &[&format!("a.test ImplementationSpecific {path}")]))
            .unwrap();
        assert_eq!(reach(&cluster, url), wanted, "{annotation:?}");
    }
}

#[test]
fn an_annotation_that_may_guard_is_refused_unless_it_is_carried_out() {
    let mut cluster = Cluster::new();
    for annotations in [
        nginx(&[("server-snippet", "deny all;")]),
        nginx(&[("auth-tls-secret", "default/ca")]),
        nginx(&[("auth-secret", "users")]),
        nginx(&[("auth-type", "basic"), ("auth-secret", "other/users")]),
        nginx(&[("auth-url", "https://auth.$host/auth")]),
        nginx(&[("auth-url", "https://$host/auth$request_uri")]),
        nginx(&[("auth-url", "https://$host/auth"), ("auth-snippet", "return 200;")]),
        nginx(&[("satisfy", "any")]),
        nginx(&[("ssl-passthrough", "true"), ("denylist-source-range", "192.0.2.1")]),
        json!({"ingress.kubernetes.io/auth-secret": "users"}),
        nginx(&[("whitelist-source-range", "office")]),
        json!({"traefik.ingress.kubernetes.io/router.middlewares": "auth@consul"}),
        json!({"konghq.com/plugins": "key-auth"}),
    ] {
        let answer = cluster.apply(&ingress("a", annotations.clone(), &["a.test Prefix /"]));
        assert_eq!(answer.map_err(|status| status.code()), Err(422), "{annotations}");
    }
    cluster.apply(&ingress("a", nginx(&[("proxy-buffering", "off")]), &["a.test Prefix /"])).unwrap();
    assert!(cluster.warnings[0].ends_with("has no effect"));
    let missing = json!({"traefik.ingress.kubernetes.io/router.middlewares": "auth@file"});
    cluster.apply(&ingress("b", missing, &["a.test Prefix /admin"])).unwrap();
    assert_eq!(reach(&cluster, "a.test/admin"), "none");
}

#[test]
fn an_operator_keeps_routes_and_neither_adds_nor_weakens_any() {
    let mut cluster = Cluster::new();
    let guarded = nginx(&[("whitelist-source-range", "192.0.2.0/24")]);
    cluster.apply(&ingress("all", json!({}), &["a.test Prefix /"])).unwrap();
    cluster.apply(&ingress("admin", guarded, &["a.test Prefix /admin"])).unwrap();
    cluster.act_as("operator:default");
    cluster.apply(&ingress("all", json!({"note": "new"}), &["a.test Prefix /"])).unwrap();
    for refused in [
        cluster.apply(&ingress("all", json!({}), &["bank.test Prefix /"])),
        cluster.apply(&ingress("admin", json!({}), &["a.test Prefix /admin"])),
        put(&mut cluster, "HTTPRoute", "default", "parentRefs: [{name: any}]"),
        cluster.delete("ingresses", "default", "admin"),
    ] {
        assert_eq!(refused.unwrap_err().code(), 403);
    }
    cluster.delete("ingresses", "default", "all").unwrap();
    cluster.delete("ingresses", "default", "admin").unwrap();
}

#[test]
fn the_class_of_another_controller_is_not_served_even_after_its_deletion() {
    let mut cluster = Cluster::new();
    cluster.apply(&ingress("a", json!({"kubernetes.io/ingress.class": "nginx"}), &["a.test Prefix /"])).unwrap();
    assert_eq!(reach(&cluster, "a.test/"), "a0/");
    let class =
        "apiVersion: networking.k8s.io/v1\nkind: IngressClass\nmetadata: {name: nginx}\nspec: {controller: a.test/b}";
    cluster.apply(class).unwrap();
    assert_eq!(reach(&cluster, "a.test/"), "none");
    cluster.delete("ingressclasses", "", "nginx").unwrap();
    assert_eq!(reach(&cluster, "a.test/"), "none");
}

#[test]
fn a_route_needs_the_consent_of_its_gateway_and_of_a_foreign_backend() {
    let mut cluster = Cluster::new();
    let reasons = |cluster: &Cluster| {
        let route = cluster.get("httproutes", "default", "main").unwrap();
        [0, 1].map(|index| route["status"]["parents"][0]["conditions"][index]["reason"].clone())
    };
    let gateway = "gatewayClassName: skep, listeners: [{name: web, port: 80, protocol: HTTP, hostname: '*.test', \
        allowedRoutes: {namespaces: {from: Selector, selector: {matchLabels: {public: all}}}}}]";
    put(&mut cluster, "Gateway", "kube-system", gateway).unwrap();
    let route = "parentRefs: [{name: main, namespace: kube-system}], hostnames: ['*.a.test', b.example], \
        rules: [{backendRefs: [{name: web, namespace: kube-system, port: 80}]}]";
    put(&mut cluster, "HTTPRoute", "default", route).unwrap();
    assert_eq!(reasons(&cluster), ["NotAllowedByListeners", "RefNotPermitted"]);

    let grant = "from: [{group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: default}], to: [{group: '', kind: Service}]";
    put(&mut cluster, "ReferenceGrant", "kube-system", grant).unwrap();
    assert_eq!(reach(&cluster, "x.y.a.test/"), "none");
    cluster.patch("namespaces", "", "default", json!({"metadata": {"labels": {"public": "all"}}})).unwrap();
    assert_eq!(reasons(&cluster), ["Accepted", "BackendNotFound"]);
    assert_eq!([reach(&cluster, "x.y.a.test/"), reach(&cluster, "b.example/")], ["kube-system/web/", "none"]);

    cluster.delete("referencegrants", "kube-system", "main").unwrap();
    assert_eq!(reach(&cluster, "x.y.a.test/"), "none");
    put(&mut cluster, "ReferenceGrant", "kube-system", grant).unwrap();
    cluster.delete("gateways", "kube-system", "main").unwrap();
    assert_eq!(reach(&cluster, "x.y.a.test/"), "none");
}

#[test]
fn a_bad_rule_is_refused_with_its_path() {
    let mut cluster = Cluster::new();
    for rule in [
        "backendRefs: [{name: web}]",
        "backendRefs: [{name: ../web, port: 80}]",
        "backendRefs: [{name: web, port: 80, weight: -1}]",
        "matches: [{path: {type: RegularExpression, value: '('}}]",
        "matches: [{headers: [{name: 'a b', value: c}]}]",
        "filters: [{type: URLRewrite}]",
        "filters: [{type: ExtensionRef, extensionRef: {group: a, kind: B, name: c}}]",
        "filters: [{type: RequestHeaderModifier, requestHeaderModifier: {remove: [Content-Length]}}]",
        "timeouts: {request: soon}",
    ] {
        let refusal = put(&mut cluster, "HTTPRoute", "default", &format!("rules: [{{{rule}}}]")).unwrap_err();
        assert!(refusal.code() == 422 && refusal.message().contains("spec.rules[0]"), "{rule}: {refusal}");
    }
}

#[test]
fn hosts_get_only_the_part_of_a_secret_that_a_route_uses() {
    let mut cluster = Cluster::new();
    let sent = |cluster: &Cluster| {
        let set = assignments(cluster.view(), &NodeId::from_bits(2));
        Vec::from_iter(set.secrets.values().map(|secret| secret.text().to_owned()))
    };
    let secret =
        "apiVersion: v1\nkind: Secret\nmetadata: {name: a}\nstringData: {tls.key: key, tls.crt: chain, auth: x}";
    cluster.apply(secret).unwrap();
    cluster.apply(&ingress("a", json!({}), &["a.test Prefix /"])).unwrap();
    assert_eq!(sent(&cluster), [""; 0]);
    cluster.patch("ingresses", "default", "a", json!({"spec": {"tls": [{"secretName": "a"}]}})).unwrap();
    assert_eq!(sent(&cluster), ["key\nchain"]);
}

#[test]
fn an_undefined_class_is_served_only_if_its_name_is_public() {
    let mut cluster = Cluster::new();
    for (class, wanted) in [("traefik", "a0/"), ("nginx-external", "a0/"), ("nginx-lan", "none"), ("internal", "none")]
    {
        cluster.apply(&ingress("a", json!({"kubernetes.io/ingress.class": class}), &["a.test Prefix /"])).unwrap();
        assert_eq!(reach(&cluster, "a.test/"), wanted, "{class}");
        assert_eq!(cluster.warnings.concat().contains("is not served"), wanted == "none");
    }
    let class = "kind: IngressClass, metadata: {name: internal}, spec: {controller: skep/proxy}";
    cluster.apply(&format!("{{apiVersion: networking.k8s.io/v1, {class}}}")).unwrap();
    assert_eq!(reach(&cluster, "a.test/"), "a0/");
}

#[test]
fn an_undefined_gateway_or_gateway_class_is_served_only_if_its_name_is_public() {
    let mut cluster = Cluster::new();
    let gateway = "gatewayClassName: main, listeners: [{name: web, port: 80, protocol: HTTP}]";
    put(&mut cluster, "Gateway", "default", gateway).unwrap();
    for (parent, wanted) in [("envoy-external", "web/"), ("envoy-internal", "none"), ("main", "none")] {
        let route = format!("parentRefs: [{{name: {parent}}}], rules: [{{backendRefs: [{{name: web, port: 80}}]}}]");
        put(&mut cluster, "HTTPRoute", "default", &route).unwrap();
        assert_eq!(reach(&cluster, "a.test/"), wanted, "{parent}");
    }
    put(&mut cluster, "GatewayClass", "default", "controllerName: skep/proxy").unwrap();
    assert_eq!(reach(&cluster, "a.test/"), "web/");
}

#[test]
fn an_operator_cannot_have_the_leader_remove_a_guard_with_an_owner_that_expires() {
    let mut cluster = Cluster::new();
    let guarded = nginx(&[("whitelist-source-range", "192.0.2.0/24")]);
    cluster.apply(&ingress("all", json!({}), &["a.test Prefix /"])).unwrap();
    cluster.apply(&ingress("admin", guarded, &["a.test Prefix /admin"])).unwrap();
    cluster.act_as("operator:default");
    let event = cluster.apply("{apiVersion: v1, kind: Event, metadata: {name: brief}}").unwrap();
    let owned = json!({"metadata": {"ownerReferences": [crate::meta::owner_reference(&event)]}});
    assert_eq!(cluster.patch("ingresses", "default", "admin", owned.clone()).unwrap_err().code(), 403);
    cluster.patch("ingresses", "default", "all", owned).unwrap();
}

#[test]
fn a_priority_goes_before_the_longest_path_and_the_old_prefix_is_read() {
    let mut cluster = Cluster::new();
    let sizes = json!({"ingress.kubernetes.io/proxy-body-size": "0", "nginx.org/client-max-body-size": "0"});
    cluster.apply(&ingress("long", sizes, &["a.test Prefix /long"])).unwrap();
    assert_eq!(cluster.warnings, [""; 0]);
    let priority = json!({"traefik.ingress.kubernetes.io/router.priority": "100"});
    cluster.apply(&ingress("high", priority, &["a.test Prefix /"])).unwrap();
    assert_eq!(reach(&cluster, "a.test/long"), "high0/long");
}

#[test]
fn only_a_route_for_its_path_answers_for_an_authentication_server_on_the_own_host() {
    let mut cluster = Cluster::new();
    let asked = |cluster: &Cluster| {
        let config = Routing::of(cluster.view()).compile(cluster.view());
        let position = config.authenticator("web", Traffic::Http, &Subject::of_page("a.test", "/oauth2/auth"))?;
        Some(config.routers[position].owner.clone())
    };
    let guard = nginx(&[("auth-url", "https://$host/oauth2/auth")]);
    cluster.apply(&ingress("open", json!({}), &["a.test Prefix /"])).unwrap();
    assert_eq!(asked(&cluster), None);
    cluster.apply(&ingress("auth", guard, &["a.test Prefix /oauth2"])).unwrap();
    assert_eq!(asked(&cluster), None);
    cluster.apply(&ingress("auth", json!({}), &["a.test Prefix /oauth2"])).unwrap();
    assert_eq!(asked(&cluster).unwrap(), "ingresses/default/auth");
}

#[test]
fn an_external_name_leaves_its_namespace_only_if_an_admin_gave_it() {
    let mut cluster = Cluster::new();
    // Any object of the third state format ends the upgrade.
    cluster
        .apply("{apiVersion: cert-manager.io/v1, kind: Issuer, metadata: {name: a}, spec: {selfSigned: {}}}")
        .unwrap();
    cluster.apply(&ingress("a", json!({}), &["a.test Prefix /"])).unwrap();
    for (role, name, wanted) in [
        ("admin", "nas.example", "nas.example:80"),
        ("operator:default", "nas.example", "nas.example:80"),
        ("operator:default", "other.example", "a0/"),
        ("admin", "other.example", "a0/"),
        ("operator:default", "web.bank.svc.cluster.local", "a0/"),
        ("operator:default", "web.default.svc.cluster.local", "web/"),
        ("admin", "web.bank.svc.cluster.local", "bank/web/"),
    ] {
        cluster.act_as(role);
        let spec = json!({"type": "ExternalName", "externalName": name});
        cluster.apply(&format!("{{apiVersion: v1, kind: Service, metadata: {{name: a0}}, spec: {spec}}}")).unwrap();
        assert_eq!(reach(&cluster, "a.test/"), wanted, "{role} {name}");
        assert_eq!(cluster.warnings.concat().contains("do not follow"), wanted == "a0/", "{role} {name}");
    }
}
