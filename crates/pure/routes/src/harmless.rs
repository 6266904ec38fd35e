//! The list of Traefik options that skep does not support but can safely ignore.
//!
//! A router with such an option is served, with a warning. A router with any other unknown option serves no requests,
//! because that option might be meant to restrict access.

use crate::options::Options;

struct Harmless {
    /// The option's key, or the section that has it. `*` stands for the name of a router, middleware or service.
    key: &'static str,
    /// The value that asks for what the proxy does anyway, and so needs no warning.
    usual: Option<&'static str>,
    instead: &'static str,
}

const fn harmless(key: &'static str, instead: &'static str) -> Harmless {
    Harmless { key, usual: None, instead }
}

const fn unless(usual: &'static str, key: &'static str, instead: &'static str) -> Harmless {
    Harmless { key, usual: Some(usual), instead }
}

const REPEATS: &str = "the proxy repeats requests by its own rules";
const AVOIDS: &str = "the proxy avoids servers that take no connections";

static OPTIONS: [Harmless; 25] = [
    unless("true", "http.routers.*.observability.accesslogs", "the access log has the requests of all routers"),
    unless("true", "http.routers.*.observability.metrics", "the requests of all routers are counted"),
    unless("false", "http.routers.*.observability.tracing", "the proxy exports no traces"),
    harmless("http.routers.*.observability", "all routers are logged and counted alike"),
    harmless("http.middlewares.*.buffering.retryexpression", REPEATS),
    harmless("http.middlewares.*.retry.timeout", REPEATS),
    harmless("http.middlewares.*.retry.status", REPEATS),
    harmless("http.middlewares.*.retry.maxrequestbodybytes", REPEATS),
    unless("false", "http.middlewares.*.retry.disableretryonnetworkerror", REPEATS),
    unless("false", "http.middlewares.*.retry.retrynonidempotentmethod", REPEATS),
    unless("false", "http.middlewares.*.contenttype", "a response without Content-Type stays without"),
    harmless("http.middlewares.*.grpcweb", "gRPC-Web reaches the application untranslated"),
    unless("false", "http.middlewares.*.headers.isdevelopment", "the other options apply as in production"),
    harmless("http.middlewares.*.compress.defaultencoding", "only encodings that the client asks for are used"),
    harmless("http.middlewares.*.errors.statusrewrites", "an error page keeps the application's status"),
    unless("wrr", "http.services.*.loadbalancer.strategy", "servers are taken in turn"),
    unless("false", "http.services.*.loadbalancer.healthcheck.followredirects", "a redirect counts as healthy"),
    harmless("http.services.*.loadbalancer.healthcheck.unhealthyinterval", "a failed check is repeated each second"),
    harmless("http.services.*.loadbalancer.passivehealthcheck", AVOIDS),
    unless("true", "http.services.*.weighted.healthcheck", AVOIDS),
    unless("true", "http.services.*.mirroring.healthcheck", AVOIDS),
    harmless("tcp.services.*.loadbalancer.healthcheck", AVOIDS),
    harmless("tcp.services.*.weighted.healthcheck", AVOIDS),
    harmless("tcp.services.*.loadbalancer.terminationdelay", "a half-closed connection stays until both sides close"),
    harmless("tcp.routers.*.observability", "TCP routers are neither logged nor counted"),
];

/// Removes the harmless options from the labels below `traefik.`, and returns the warnings.
pub(crate) fn take(labels: &mut Options) -> Vec<String> {
    let mut warnings = take_health_checks(labels);
    let found: Vec<_> = labels.keys().filter_map(|key| Some((key.clone(), find(key)?))).collect();
    for (key, option) in found {
        let value = labels.text(&key);
        if value.is_some_and(|value| option.usual.is_none_or(|usual| !usual.eq_ignore_ascii_case(value.trim()))) {
            warnings.push(labels.invalid(&key, format!("is not carried out: {}", option.instead)));
        }
        // A middleware must exist even if this was its only option.
        if key.starts_with("http.middlewares.") {
            let middleware = key.split('.').take(4).collect::<Vec<_>>().join(".");
            if !labels.contains(&middleware) {
                labels.set(&middleware, true);
            }
        }
    }
    warnings
}

/// Removes the health checks that need gRPC or another scheme than the server's. A plain request in their place would
/// fail, and leave the service without servers.
fn take_health_checks(labels: &mut Options) -> Vec<String> {
    let mut warnings = Vec::new();
    let keys = labels.keys().filter(|key| key.starts_with("http.services."));
    let checks = keys.filter_map(|key| key.rsplit_once(".healthcheck."));
    let options = checks.filter(|(_, option)| ["mode", "scheme"].contains(option));
    for (balancer, option) in Vec::from_iter(options.map(|(balancer, option)| (balancer.to_owned(), option.to_owned())))
    {
        let key = format!("{balancer}.healthcheck.{option}");
        let own_scheme = labels.peek(&format!("{balancer}.server.scheme")).filter(|_| option == "scheme");
        let usual = own_scheme.unwrap_or("http").to_owned();
        if labels.text(&key).is_some_and(|value| !value.eq_ignore_ascii_case(&usual)) {
            labels.section(&format!("{balancer}.healthcheck"));
            warnings.push(labels.invalid(&key, format!("the check is not carried out: {AVOIDS}")));
        }
    }
    warnings
}

fn find(key: &str) -> Option<&'static Harmless> {
    OPTIONS.iter().find(|option| {
        let mut parts = key.split('.');
        option.key.split('.').all(|wanted| parts.next().is_some_and(|part| wanted == "*" || wanted == part))
    })
}
