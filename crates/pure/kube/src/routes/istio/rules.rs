//! Compiles the routing rules of an Istio `VirtualService`, for HTTP and for TCP.

use skep_kubeapi::Status;
use skep_model::kubernetes::calls::PortRoute;
use skep_model::kubernetes::route_set::{
    BackendProtocol, HeaderEdits, HostRoute, MILLION, PathEdit, PathMatch, RouteAttempts, RouteBackend, RouteFilter,
    RouteRetries, RouteShare, UrlEdit, ValueMatch,
};

use super::reach;
use crate::fields::{Fields, Use};
use crate::json::Json;
use crate::routes::admission::Budget;
use crate::routes::rules::millis;
use crate::routes::values::Field;

const FOR_ALL_CALLERS: Use = Use::Refused("a rule applies to all callers and gateways of its VirtualService");

pub(super) const TCP_FIELDS: Fields = &[
    ("match.port route", Use::Done),
    ("match.gateways match.sourceLabels match.sourceNamespace match.sourceSubnet", FOR_ALL_CALLERS),
    ("match.destinationSubnets", Use::Refused("name Services in spec.hosts")),
];

pub(super) const HTTP_FIELDS: Fields = &[
    ("match.uri match.headers match.queryParams match.authority match.method.exact match.port", Use::Done),
    ("route.destination route.weight mirror mirrorPercentage headers rewrite.uri rewrite.authority", Use::Done),
    ("redirect.uri redirect.authority redirect.scheme redirect.port redirect.redirectCode", Use::Done),
    ("timeout retries.attempts retries.perTryTimeout retries.retryOn", Use::Done),
    ("fault.delay.fixedDelay fault.delay.percentage fault.abort.httpStatus fault.abort.percentage", Use::Done),
    ("name match.name match.statPrefix", Use::NoEffect("routers are numbered")),
    (
        "retries.backoff retries.retryIgnorePreviousHosts retries.retryRemoteLocalities",
        Use::NoEffect("a retry prefers another pod, and waits 25 ms longer than the one before"),
    ),
    ("match.gateways match.sourceLabels match.sourceNamespace", FOR_ALL_CALLERS),
    ("match.ignoreUriCase", Use::Only(&["false"], "use a regex that begins with (?i)")),
    ("match.method.prefix match.method.regex", Use::Refused("write one match for each method")),
    ("match.scheme", Use::Refused("match the port")),
    ("match.withoutHeaders", Use::Refused("take the requests with the header in an earlier rule")),
    ("route.headers", Use::Refused("use the headers of the whole rule")),
    ("mirrors mirrorPercent mirror_percent", Use::Refused("use mirror and mirrorPercentage")),
    ("rewrite.uriRegexRewrite", Use::Refused("use rewrite.uri")),
    ("redirect.derivePort redirect.prefixRewrite", Use::Refused("use redirect.port and redirect.uri")),
    ("fault.delay.percent fault.delay.exponentialDelay", Use::Refused("use fixedDelay and percentage")),
    ("fault.abort.grpcStatus fault.abort.http2Error directResponse", Use::Refused("use fault.abort.httpStatus")),
    ("corsPolicy", Use::Refused("use the annotation enable-cors of an Ingress")),
    ("delegate", Use::Refused("write the rules into this object")),
];

const MAX_RETRIES: u32 = 10;
const USUAL_RETRIES: &str = "connect-failure,refused-stream,unavailable,cancelled";
const GRPC_CODES: [(&str, u8); 5] =
    [("cancelled", 1), ("deadline-exceeded", 4), ("resource-exhausted", 8), ("internal", 13), ("unavailable", 14)];

/// Makes one route of each match.
pub(super) fn compile(rules: &Field<'_>, namespace: &str) -> Result<Vec<PortRoute>, Status> {
    let mut routes = Vec::new();
    let mut budget = Budget::default();
    for rule in rules.items()? {
        let mut matches = rule.get("match").items()?.iter().map(conditions).collect::<Result<Vec<_>, _>>()?;
        if matches.is_empty() {
            matches.push(PortRoute { port: None, route: HostRoute::default() });
        }
        for mut one in matches {
            add_backends(&rule, namespace, &mut one.route)?;
            one.route.filters = filters(&rule, &one.route.path)?;
            budget.admit(&one.route).map_err(|why| rule.invalid(why))?;
            routes.push(one);
        }
    }
    Ok(routes)
}

fn conditions(wanted: &Field<'_>) -> Result<PortRoute, Status> {
    let path = match comparison(&wanted.get("uri"))? {
        ("exact", path) => PathMatch::Exact(path),
        ("regex", text) => PathMatch::Regex(text),
        (_, start) if start.is_empty() => PathMatch::Rest,
        (_, start) => PathMatch::Start(start),
    };
    let values = |map: &str| -> Result<Vec<_>, Status> {
        wanted.get(map).members()?.iter().map(|(name, value)| value_match(name, value)).collect()
    };
    let mut headers = values("headers")?;
    headers.extend(wanted.get("authority").optional(|value| value_match("host", value))?);
    let method = wanted.value["method"]["exact"].as_str().map(str::to_owned);
    let route = HostRoute { path, method, headers, query: values("queryParams")?, ..HostRoute::default() };
    Ok(PortRoute { port: wanted.get("port").optional(Field::port)?, route })
}

/// Returns `exact`, `prefix` or `regex` with its text. Without any of them, all values match.
fn comparison<'a>(field: &Field<'a>) -> Result<(&'a str, String), Status> {
    match &field.members()?[..] {
        [] => Ok(("prefix", String::new())),
        [(kind, text)] => Ok((kind, text.value.text().to_owned())),
        _ => Err(field.invalid("must have only one of exact, prefix and regex")),
    }
}

fn value_match(name: &str, field: &Field<'_>) -> Result<ValueMatch, Status> {
    let (kind, mut value) = comparison(field)?;
    if kind == "prefix" {
        let escaped = |letter: char| r"\.+*?()|[]{}^$".contains(letter).then_some('\\').into_iter().chain([letter]);
        value = value.chars().flat_map(escaped).chain(".*".chars()).collect();
    }
    Ok(ValueMatch { name: name.to_owned(), value, is_regex: kind != "exact" })
}

fn add_backends(rule: &Field<'_>, namespace: &str, route: &mut HostRoute) -> Result<(), Status> {
    let shares = rule.get("route").items()?;
    for share in &shares {
        let weight = if shares.len() == 1 { 1 } else { share.get("weight").number_or(0, MILLION)? };
        route.backends.push(RouteShare { backend: backend(&share.get("destination"), namespace)?, weight });
    }
    let has_destination = route.backends.iter().any(|share| share.weight > 0);
    if has_destination != rule.value["redirect"].is_null() {
        return Err(rule.invalid("must have either a redirect or a route, whose weights are not all zero"));
    }
    if let Some(backend) = rule.get("mirror").optional(|mirror| backend(mirror, namespace))? {
        let share = rule.get("mirrorPercentage").optional(per_million)?.unwrap_or(MILLION);
        route.mirrors.push(RouteShare { backend, weight: share.div_ceil(MILLION / 100) });
    }
    route.backend_protocol = BackendProtocol::AsClient;
    Ok(())
}

fn backend(destination: &Field<'_>, namespace: &str) -> Result<RouteBackend, Status> {
    let port = destination.get("port").get("number").optional(Field::port)?;
    Ok(RouteBackend {
        service: reach::service(&destination.get("host"), namespace)?,
        port: port.map(|port| port.to_string()).unwrap_or_default(),
        subset: destination.get("subset").optional(Field::name)?,
        external_host: None,
    })
}

/// A missing percentage is zero.
fn per_million(percentage: &Field<'_>) -> Result<u32, Status> {
    let value = percentage.get("value");
    let percent = if value.value.is_null() { Some(0.0) } else { value.value.as_f64() };
    let share = percent.filter(|percent| (0.0..=100.0).contains(percent)).map(|percent| percent / 100.0);
    share
        .map(|share| (share * f64::from(MILLION)).round() as u32)
        .ok_or_else(|| value.invalid("must be between 0 and 100"))
}

fn filters(rule: &Field<'_>, matched: &PathMatch) -> Result<Vec<RouteFilter>, Status> {
    let new_host = |host: &Field<'_>| {
        Ok(HeaderEdits { set: [("host".to_owned(), host.value.text().to_owned())].into(), ..HeaderEdits::default() })
    };
    let new_path = |new: String| match matched {
        PathMatch::Start(old) => PathEdit::Prefix { old: old.clone(), new },
        PathMatch::Rest => PathEdit::Prefix { old: "/".to_owned(), new },
        _ => PathEdit::Whole(new),
    };
    let attempts = RouteAttempts {
        total_millis: time_limit(&rule.get("timeout"))?,
        retries: rule.get("retries").optional(retries)?,
    };
    let filters = [
        rule.get("headers").get("response").optional(header_edits)?.map(RouteFilter::ResponseHeaders),
        rule.get("fault").get("delay").optional(delay)?,
        rule.get("fault").get("abort").optional(abort)?,
        rule.get("redirect").optional(redirect)?,
        rule.get("headers").get("request").optional(header_edits)?.map(RouteFilter::RequestHeaders),
        rule.get("rewrite").get("authority").optional(new_host)?.map(RouteFilter::RequestHeaders),
        rule.get("rewrite").get("uri").optional(Field::url_path)?.map(new_path).map(RouteFilter::Rewrite),
        (attempts != RouteAttempts::default()).then_some(RouteFilter::Attempts(attempts)),
    ];
    Ok(filters.into_iter().flatten().collect())
}

/// Zero means none.
fn time_limit(duration: &Field<'_>) -> Result<Option<u64>, Status> {
    Ok(duration.optional(millis)?.filter(|millis| *millis > 0))
}

fn delay(fault: &Field<'_>) -> Result<RouteFilter, Status> {
    let per_million = per_million(&fault.get("percentage"))?;
    Ok(RouteFilter::Delay { millis: millis(&fault.get("fixedDelay"))?, per_million })
}

fn abort(fault: &Field<'_>) -> Result<RouteFilter, Status> {
    let Some(status @ 200..600) = fault.value["httpStatus"].as_u64() else {
        return Err(fault.get("httpStatus").invalid("must be between 200 and 599"));
    };
    Ok(RouteFilter::Abort { status: status as u16, per_million: per_million(&fault.get("percentage"))? })
}

fn redirect(options: &Field<'_>) -> Result<RouteFilter, Status> {
    let status @ 300.. = options.get("redirectCode").number_or(301, 308)? else {
        return Err(options.get("redirectCode").invalid("must be between 300 and 308"));
    };
    Ok(RouteFilter::Redirect(UrlEdit {
        status: status as u16,
        scheme: options.get("scheme").optional(Field::name)?,
        host: options.get("authority").optional(Field::name)?,
        port: options.get("port").optional(Field::port)?,
        path: options.get("uri").optional(Field::url_path)?.map(PathEdit::Whole),
    }))
}

fn header_edits(edits: &Field<'_>) -> Result<HeaderEdits, Status> {
    let [set, add] = ["set", "add"].map(|map| edits.value[map].text_map());
    if set.values().chain(add.values()).any(|value| value.contains('%')) {
        return Err(edits.invalid("skep does not fill in Envoy's %VARIABLES%"));
    }
    Ok(HeaderEdits { set, add, remove: edits.value["remove"].texts() })
}

fn retries(options: &Field<'_>) -> Result<RouteRetries, Status> {
    let mut retries = RouteRetries {
        count: options.get("attempts").number_or(0, MAX_RETRIES)?,
        each_millis: time_limit(&options.get("perTryTimeout"))?,
        ..RouteRetries::default()
    };
    for word in options.value["retryOn"].as_str().unwrap_or(USUAL_RETRIES).split(',').map(str::trim) {
        match word {
            "5xx" => retries.statuses.extend(500..600),
            "gateway-error" => retries.statuses.extend(502..=504),
            "retriable-4xx" => retries.statuses.extend([409]),
            "reset" => retries.if_unanswered = true,
            // The proxy always repeats a request that it could not send.
            "connect-failure" | "refused-stream" | "reset-before-request" => {}
            // The codes follow as numbers.
            "retriable-status-codes" | "" => {}
            _ if let Ok(status @ 100..600) = word.parse::<u16>() => retries.statuses.extend([status]),
            _ if let Some((_, code)) = GRPC_CODES.iter().find(|(name, _)| *name == word) => {
                retries.grpc_codes.insert(*code);
            }
            _ => return Err(options.get("retryOn").invalid(format!("skep does not retry on {word:?}: name a status"))),
        }
    }
    Ok(retries)
}
