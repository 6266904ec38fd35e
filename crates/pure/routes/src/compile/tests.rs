//! Tests of the compiler of proxy routes: label formats other than Traefik v3's, reported problems, certificates and
//! limits. An end-to-end test compares all other behaviour with Traefik.

use std::time::Duration;

use proptest::prelude::*;
use skep_model::routing::proxy::RoutedService;
use skep_model::{Labels, Timestamp};

use crate::certificates::{Issuer, Validity, due_at, wanted};
use crate::config::{Config, Traffic};
use crate::middleware::Middleware;
use crate::middleware::breaker::Sample;
use crate::rule::{Rule, Scope, Subject};
use crate::service::ServiceKind;
use crate::{Files, path};

/// `R.`, `M.` and `S.` stand for the beginnings of Traefik's labels.
pub(super) fn labels(text: &str) -> Labels {
    let text = text
        .replace("R.", "traefik.http.routers.")
        .replace("M.", "traefik.http.middlewares.")
        .replace("S.", "traefik.http.services.");
    text.split_whitespace()
        .filter_map(|pair| pair.split_once('='))
        .map(|(key, value)| (key.into(), value.into()))
        .collect()
}

/// The services are called `s0`, `s1` and so on, and publish their port 8000.
fn compile(settings: &str, services: &[&str]) -> Config {
    let service = |(text, number): (&&str, u8)| RoutedService {
        name: format!("s{number}"),
        labels: labels(text),
        network: "net".parse().ok(),
        port: Some(8000),
        ..RoutedService::default()
    };
    super::compile(&labels(settings), &Vec::from_iter(services.iter().zip(0..).map(service)), &Files::new())
}

/// Returns the owner, port and path that a request gets to, or a redirect's location, or a status.
pub(super) fn follow(config: &Config, url: &str) -> String {
    let url: http::Uri = url.parse().unwrap();
    let (host, is_tls) = (url.host().unwrap(), url.scheme_str() == Some("https"));
    let (mut head, ()) = http::Request::get(url.path()).header("host", host).body(()).unwrap().into_parts();
    let (entry, traffic) = if is_tls { ("websecure", Traffic::Https) } else { ("web", Traffic::Http) };
    let subject = Subject { path: url.path(), request: Some(&head), ..Subject::new(host, [192, 0, 2, 1].into()) };
    let router = config.route(&config.entry_points[entry], traffic, &subject).map(|position| &config.routers[position]);
    let Some((router, service)) = router.and_then(|router| Some((router, router.service?))) else {
        return "404".into();
    };
    for middleware in &router.middlewares {
        match &**middleware {
            Middleware::Rewrite(rewrite) if rewrite.apply(&mut head).is_none() => return "400".into(),
            Middleware::Redirect(redirect) => return redirect.apply(&head, is_tls).unwrap().1,
            Middleware::BasicAuth(_) => return "401".into(),
            Middleware::AllowList { .. } => return "403".into(),
            _ => {}
        }
    }
    let ServiceKind::Balancer(balancer) = &config.services[service].kind else { panic!("no balancer") };
    format!("{}:{}{}", router.owner, balancer.servers[0].port, head.uri)
}

#[test]
fn dialects_route_as_their_proxies_do() {
    let v1 = "traefik.port=81 traefik.backend=x traefik.frontend.rule=Host:a,b;PathPrefixStrip:/api";
    let segments = "traefik.port=81 traefik.frontend.auth.basic=a:{SHA}x traefik.x.frontend.rule=Host:x \
        traefik.y.frontend.rule=Host:y traefik.y.port=82 traefik.y.frontend.auth.basic=";
    let multiports =
        r#"VIRTUAL_HOST=old VIRTUAL_PORT=9 VIRTUAL_HOST_MULTIPORTS={"a":{},"b":{"/api":{"port":81,"dest":"/"}}}"#;
    for (labels, url, expected) in [
        ("skep.http=a,b/x", "https://b/x/y", "s0:8000/x/y"),
        ("skep.http=a,b/x", "http://b/", "404"),
        ("skep.http=b/app", "http://b/app", "s0:8000/app"),
        ("skep.http=b/app", "http://b/apple-touch-icon.png", "404"),
        ("skep.http=b/app/", "http://b/app/x", "s0:8000/app/x"),
        ("skep.http=b/", "http://b/x", "s0:8000/x"),
        ("skep.http=https://a", "http://a/x", "https://a/x"),
        ("skep.http=http://a", "https://a/", "404"),
        ("skep.http=*.a skep.http.port=81", "http://x.a/", "s0:81/"),
        (v1, "https://b/api/x", "s0:81/x"),
        (v1, "http://a/other", "404"),
        (v1, "http://a/api../admin", "400"),
        (segments, "http://x/", "401"),
        (segments, "http://y/", "s0:82/"),
        ("traefik.frontend.rule=HostRegexp:{x:.+}.a;AddPrefix:/p", "http://x.y.a/q", "s0:8000/p/q"),
        ("traefik.frontend.rule=Host:a traefik.frontend.redirect.entryPoint=https", "http://a/", "https://a/"),
        ("traefik.frontend.rule=Host:a traefik.frontend.entryPoints=https", "http://a/", "404"),
        ("traefik.frontend.rule=Host:a traefik.basic.port=81", "http://a/", "s0:81/"),
        ("traefik.frontend.rule=Host:old skep.http=a", "http://old/", "404"),
        ("R.x.rule=Host(`b`) S.x.loadbalancer.server.port=81 skep.http=a", "http://b/", "s0:81/"),
        ("VIRTUAL_HOST=a,b VIRTUAL_PORT=81", "http://b/", "s0:81/"),
        ("VIRTUAL_HOST=a LETSENCRYPT_HOST=a", "http://a/", "https://a/"),
        ("VIRTUAL_HOST=a LETSENCRYPT_HOST=a HTTPS_METHOD=noredirect", "http://a/", "s0:8000/"),
        ("VIRTUAL_HOST=~^a[0-9]$ VIRTUAL_PATH=/x/ VIRTUAL_DEST=/", "http://a1/x/y", "s0:8000/y"),
        ("VIRTUAL_HOST=a VIRTUAL_PATH=/shop/api VIRTUAL_DEST=/api", "http://a/shop/api/x", "s0:8000/api/x"),
        ("VIRTUAL_HOST=a VIRTUAL_PATH=/x VIRTUAL_DEST=/", "http://a/x/y", "s0:8000/y"),
        ("VIRTUAL_HOST=a VIRTUAL_PATH=~^/(x|y)/", "http://a/y/z", "s0:8000/y/z"),
        ("VIRTUAL_HOST=a VIRTUAL_PATH=~^/(x|y)/", "http://a/Y/z", "404"),
        ("VIRTUAL_HOST=a VIRTUAL_PATH=~*^/(x|y)/", "http://a/Y/z", "s0:8000/Y/z"),
        ("VIRTUAL_HOST=a VIRTUAL_PATH==/x", "http://a/x/y", "404"),
        (multiports, "http://a/x", "s0:8000/x"),
        (multiports, "http://b/api/x", "s0:81/x"),
        (multiports, "http://old/", "404"),
        ("traefik.frontend.rule=Host:a traefik.protocol=ws", "http://a/", "s0:8000/"),
        (r"R.x.rule=PathRegexp(`^/[\w-.]+$`)", "http://a/b-c.d", "s0:8000/b-c.d"),
        ("VIRTUAL_HOST=a NETWORK_ACCESS=internal", "http://a/", "403"),
        ("SERVICE_PORTS=81", "http://any/", "s0:81/"),
        ("SERVICE_PORTS=81 VIRTUAL_HOST=*/api/*", "http://any/api/x", "s0:81/api/x"),
        ("SERVICE_PORTS=81 VIRTUAL_HOST=https://a FORCE_SSL=yes", "http://a/", "https://a/"),
        (
            "R.A.Rule=Host(`a`) R.A.entryPoints=http R.A.middlewares=X@docker M.X.addPrefix.prefix=/x",
            "http://a/",
            "s0:8000/x/",
        ),
    ] {
        let config = compile("", &[labels]);
        assert_eq!((&*follow(&config, url), config.problems.first()), (expected, None), "{labels} {url}");
    }
    assert_eq!(follow(&compile("", &["VIRTUAL_HOST=*.a", "VIRTUAL_HOST=x.a"]), "http://x.a/"), "s1:8000/");
}

#[test]
fn a_problem_is_named_and_closes_its_route_only() {
    let router = "R.x.rule=Host(`a`)&&Path(`/admin`)";
    for (more, problem) in [
        ("R.x.midlewares=m", "traefik.http.routers.x.midlewares: unknown"),
        ("R.x.middlewares=m@file", "there is no middleware m@file"),
        ("R.x.middlewares=m M.m.plugin.crowdsec.enabled=true", "unknown or unsupported middleware"),
        ("R.x.middlewares=m M.m.basicauth.users=ann:plain", "write $$ for $"),
        ("R.x.middlewares=m M.m.chain.middlewares=m,m,m", "refers to itself"),
        ("R.x.middlewares=m M.m.compress=true M.m.retry.attempts=1", "has one type"),
        ("R.x.service=api@internal", "api@internal is not supported"),
        ("traefik.http.router.x.middlewares=m", "traefik.http.router.x.middlewares: unknown"),
        ("R.x.middlewares=m M.m.forwardauth.address=http://b M.m.forwardauth.forwardbody=true", "forwardbody"),
        ("R.x.priority=high", "priority: invalid digit"),
        ("S.x.loadbalancer.server.port=70000", "port: number too large"),
        ("S.x.weighted.services[0].name=x", "refers to itself"),
    ] {
        let config = compile("", &["skep.http=a", &format!("{router} {more}")]);
        assert!(
            config.problems.iter().any(|it| it.owner == "s1" && it.text.contains(problem)),
            "{more}: {:?}",
            config.problems
        );
        assert_eq!([follow(&config, "http://a/"), follow(&config, "http://a/admin")], ["s0:8000/", "404"], "{more}");
    }
    for (services, problem) in [
        (&["R.x.rule=Host('a')"][..], "expected a value in backticks at 'a')"),
        (&["R.x.rule=Host(`a`) R.x.entrypoints=internal"], "there is no entry point internal"),
        (&["R.x.rule=Host(`a`)", "R.x.rule=Host(`b`)"], "the services s0 and s1 define x@swarm differently"),
        (&["traefik.udp.routers.x.service=x"], "traefik.udp.routers.x.service: unknown"),
        (&["traefik.frontend.rule=Host:a traefik.frontend.auth.basic.usersFile=/x"], "usersfile: unknown"),
        (&["VIRTUAL_HOST=a VIRTUAL_PROTO=fastcgi"], "virtual_proto: must be one of"),
    ] {
        let config = compile("", services);
        assert!(config.problems.iter().any(|it| it.text.contains(problem)), "{:?}", config.problems);
        assert_eq!(follow(&config, "http://a/"), "404");
    }
}

#[test]
fn an_option_that_protects_nothing_is_named_and_its_router_is_served() {
    let balancer = "S.x.loadbalancer";
    let check = "S.x.loadbalancer.healthcheck";
    let with_middleware = |options: &str| format!("R.x.middlewares=m M.m.{options}");
    for (more, warning, answer) in [
        ("R.x.observability.accessLogs=false".to_owned(), "observability.accesslogs", "s0:8000/"),
        ("R.x.observability.accessLogs=true R.x.observability.tracing=false".to_owned(), "", "s0:8000/"),
        (format!("{balancer}.server.port=8000 {balancer}.strategy=p2c"), "strategy", "s0:8000/"),
        (format!("{check}.port=81 {check}.mode=grpc {balancer}.server.scheme=h2c"), "healthcheck.mode", "s0:8000/"),
        (format!("{check}.path=/ {check}.scheme=https {balancer}.server.scheme=https"), "", "s0:8000/"),
        (with_middleware("buffering.retryExpression=IsNetworkError()"), "retryexpression", "s0:8000/"),
        (with_middleware("contentType=true"), "contenttype", "s0:8000/"),
        (with_middleware("contentType.autoDetect=false"), "", "s0:8000/"),
        (with_middleware("grpcWeb.allowOrigins=*"), "grpcweb", "s0:8000/"),
        (with_middleware("compress.encodings=br"), "encodings", "s0:8000/"),
        (with_middleware("forwardAuth.address=http://b M.m.forwardAuth.maxBodySize=9"), "", "s0:8000/"),
        (with_middleware("basicAuth.users=ann:{SHA}x,bob:plain"), "user number 2", "401"),
    ] {
        let config = compile("", &[&format!("R.x.rule=Host(`a`) {more}")]);
        let warnings = Vec::from_iter(config.problems.iter().map(|problem| problem.text.contains(warning)));
        assert_eq!(warnings, vec![true; usize::from(!warning.is_empty())], "{more}: {:?}", config.problems);
        assert_eq!(follow(&config, "http://a/"), answer, "{more}");
    }
}

#[test]
fn private_names_and_broken_resolvers_never_go_to_the_public_authority() {
    let issuers = |settings| {
        let config = compile(settings, &["skep.http=a.localhost,x.b.org,*.b.org,http://c.org"]);
        Vec::from_iter(wanted(&config).iter().map(|(name, issuer)| format!("{name} {:.12}", issuer.name())))
    };
    assert_eq!(
        issuers("tls.options.x.clientauth.cafiles=gone"),
        ["*.b.org https://acme", "a.localhost local", "x.b.org https://acme"]
    );
    let own = "certificatesresolvers.default.acme.caserver=own certificatesresolvers.default.acme.dnschallenge.hook=x";
    assert_eq!(issuers(own), ["*.b.org own", "a.localhost own"]);
    assert_eq!(issuers("certificatesresolvers.default.acme.cacertificates=gone"), [""; 0]);
}

#[test]
fn certificates_are_due_by_their_issuer_and_lifetime() {
    let day = |number: i64| Timestamp::from_secs(number * 86_400);
    for (name, issuer, due) in
        [("x.a", Some("local"), 80), ("x.a", None, 89), ("x.a", Some("staging"), 0), ("x.y.a", None, 0)]
    {
        let held = Validity {
            names: vec!["*.a".into()],
            issuer: issuer.map(Into::into),
            not_before: day(0),
            not_after: day(90),
        };
        assert_eq!(due_at(name, &Issuer::Local, [&held]), day(due));
    }
}

#[test]
fn buckets_refill_and_circuits_close_again() {
    let config = compile(
        "",
        &["R.x.middlewares=r,b M.r.ratelimit.average=10 M.r.ratelimit.burst=2 \
        M.b.circuitbreaker.expression=NetworkErrorRatio()>=0.5&&LatencyAtQuantileMS(50.0)>5"],
    );
    let (chain, ms) = (&config.routers[0].middlewares, Duration::from_millis);
    let (Middleware::RateLimit(rate, _), Middleware::CircuitBreaker(breaker)) = (&*chain[0], &*chain[1]) else {
        panic!("other middlewares")
    };
    let (mut buckets, mut circuit) = Default::default();
    let delays = [0, 0, 0, 60, 999].map(|now| rate.admit(&mut buckets, 1, ms(now)));
    assert_eq!(delays, [Ok(ms(0)), Ok(ms(0)), Err(ms(100)), Ok(ms(40)), Ok(ms(0))]);
    for (at, status) in [(0, 500), (1000, 502)] {
        assert!(breaker.admits(&circuit, ms(at), 1.0));
        breaker.record(&mut circuit, Sample { at: ms(at), status, latency: ms(9) });
    }
    let admitted = [(10_999, 0.0), (16_000, 0.4), (16_000, 0.6), (21_000, 1.0)]
        .map(|(now, chance)| breaker.admits(&circuit, ms(now), chance));
    assert_eq!(admitted, [false, true, false, true]);
}

#[test]
fn escapes_hide_no_part_of_a_path_from_rules() {
    for disguised in ["/public/..%2fadmin", "/public%2F%2e%2e%2Fadmin", "/public/..;/admin", r"/public\..\admin"] {
        assert_eq!(path::normalize(disguised), None);
    }
    assert_eq!(path::normalize("/compare/a..b%2Fc").unwrap(), "/compare/a..b%2Fc");
    assert_eq!(path::decode("/caf%C3%A9/%FF"), "/café/%FF");
}

#[test]
fn dialects_share_pools_and_keep_the_client_check_of_their_entry_point() {
    for labels in ["VIRTUAL_HOST=a.b", "traefik.backend=x traefik.frontend.rule=Host:a"] {
        let config =
            compile("entrypoints.websecure.http.tls.options=x tls.options.x.snistrict=true", &[labels, labels]);
        assert!(matches!(&config.services[0].kind, ServiceKind::Balancer(it) if it.servers.len() == 2));
        assert_eq!(config.routers.iter().filter(|router| router.tls_options == "x").count(), 2);
    }
}

proptest! {
    #[test]
    fn the_index_finds_what_a_search_finds(rules in prop::collection::vec(r"(!?(Host\(`[ab]`\)|Path\(`/[xy]`\))(&&|\|\|)){0,3}!?Host\(`[ab]`\)", 1..6), host in "[abc]") {
        let labels = Vec::from_iter(rules.iter().zip(0..).map(|(rule, number)| format!("R.{number}.rule={rule}")));
        let config = compile("entrypoints.web.asdefault=true", &[&labels.join(" ")]);
        let subject = Subject { path: "/x", ..Subject::new(&host, [0; 4].into()) };
        prop_assert_eq!(config.routers.len(), rules.len());
        let searched = config.routers.iter().position(|router| router.rule.matches(&subject));
        prop_assert_eq!(config.route(&config.entry_points["web"], Traffic::Http, &subject), searched);
    }

    #[test]
    fn no_rule_panics(text in r"[(!]{0,40}(Path|HostRegexp|Query)\(`[/{}:aé\\=]{0,9}`?[),>é1 ]{0,4}") {
        let _ = Rule::parse(&text, Scope::Http);
    }

    #[test]
    fn normalized_paths_stay_as_they_are(text in r"/(/|\.|%2[eEfF5]|2e|%|a|é){0,12}") {
        if let Some(once) = path::normalize(&text) {
            prop_assert!(!path::decode(&once).split('/').any(|segment| segment == ".."));
            prop_assert_eq!(path::normalize(&once), Some(once.clone()));
        }
    }
}

#[test]
fn a_url_finds_an_alias_of_its_own_stack_or_of_an_admin_and_any_full_name() {
    let called = |host: &str, stack_of_alias: &str| {
        let network = "net".parse().ok();
        let labels = labels(&format!("S.auth.loadbalancer.server.url=http://{host}"));
        let calling = RoutedService { name: "bank_web".into(), stack: "bank".into(), labels, ..Default::default() };
        let (name, stack, aliases) = ("full".into(), stack_of_alias.into(), ["short".into()].into());
        let private_aliases = (!stack_of_alias.is_empty()).then(|| "short".to_owned()).into_iter().collect();
        let aliased = RoutedService { name, stack, aliases, private_aliases, network, ..Default::default() };
        let config = super::compile(&Labels::new(), [&calling, &aliased], &Files::new());
        let ServiceKind::Balancer(balancer) = &config.services[0].kind else { panic!("the service has one URL") };
        matches!(balancer.servers[0].location, crate::service::Location::Pool(_))
    };
    assert!(called("short", "bank") && called("short", "") && called("full", "shop"));
    assert!(!called("short", "shop"));
}
