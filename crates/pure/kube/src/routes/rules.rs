//! Compiles the `rules` of an `HTTPRoute` or a `TCPRoute`, with their matches, filters and backends, to routes of
//! skep's proxy.

use serde_json::Value;
use skep_kubeapi::Status;
use skep_model::kubernetes::route_set::{
    HeaderEdits, HostRoute, PathEdit, PathMatch, RouteBackend, RouteFilter, RouteShare, UrlEdit, ValueMatch,
};
use skep_model::time::parse_go_duration;

use super::grants;
use super::objects::{Objects, target};
use super::values::Field;
use crate::fields::{Fields, Use};
use crate::json::Json;

const MAX_WEIGHT: u32 = 1_000_000;
const METHODS: &[&str] = &["GET", "HEAD", "POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH"];
const FILTERS: &[&str] =
    &["RequestHeaderModifier", "ResponseHeaderModifier", "RequestRedirect", "URLRewrite", "RequestMirror"];
const OTHER_FILTERS: &str = "use an Ingress, whose annotations can name any middleware of the proxy";

const BACKEND_FIELDS: Fields = &[
    ("name namespace port", Use::Done),
    ("group", Use::Only(&["core"], "name a Service")),
    ("kind", Use::Only(&["Service"], "name a Service")),
];

pub(super) const TCP_FIELDS: Fields =
    &[("name backendRefs.weight", Use::Done), ("backendRefs", Use::Like(BACKEND_FIELDS))];

pub(super) const HTTP_FIELDS: Fields = &[
    ("name matches timeouts backendRefs.weight", Use::Done),
    ("backendRefs filters.requestMirror.backendRef", Use::Like(BACKEND_FIELDS)),
    ("backendRefs.filters", Use::Refused("put the filters in the rule")),
    ("matches.path.type", Use::Only(&["Exact", "PathPrefix", "RegularExpression"], "use Exact or PathPrefix")),
    ("matches.headers.type matches.queryParams.type", Use::Only(&["Exact", "RegularExpression"], "use Exact")),
    ("matches.method", Use::Only(METHODS, "use a method of HTTP, in upper case")),
    ("filters.type", Use::Only(FILTERS, OTHER_FILTERS)),
    ("filters.requestHeaderModifier filters.responseHeaderModifier filters.requestRedirect", Use::Done),
    ("filters.urlRewrite filters.requestMirror.percent", Use::Done),
    ("filters.requestRedirect.scheme", Use::Only(&["http", "https"], "use http or https")),
    ("filters.requestMirror.fraction", Use::Refused("use percent")),
    ("filters.extensionRef filters.cors filters.externalAuth", Use::Refused(OTHER_FILTERS)),
    ("retry", Use::Refused("use the retries of a VirtualService")),
    ("sessionPersistence", Use::Refused("use an Ingress with the annotation for affinity")),
];

pub(super) struct Rules<'a> {
    pub(super) objects: &'a dyn Objects,
    pub(super) route: &'a Value,
}

impl Rules<'_> {
    /// Returns a route for each match of the rule. They have no entrances yet.
    pub(super) fn compile(&self, rule: &Field<'_>) -> Result<Vec<HostRoute>, Status> {
        let mut backends = Vec::new();
        for reference in rule.get("backendRefs").items()? {
            backends.extend(self.share(&reference, reference.get("weight").number_or(1, MAX_WEIGHT)?)?);
        }
        let timeouts = rule.get("timeouts");
        let limits = [timeouts.get("request").optional(millis)?, timeouts.get("backendRequest").optional(millis)?];
        let response_millis = limits.into_iter().flatten().filter(|limit| *limit > 0).min();

        let mut routes = rule.get("matches").items()?.iter().map(conditions).collect::<Result<Vec<_>, _>>()?;
        if routes.is_empty() {
            let path =
                if self.route["kind"] == "TCPRoute" { PathMatch::Rest } else { PathMatch::Segments(String::new()) };
            routes.push(HostRoute { path, ..HostRoute::default() });
        }
        for route in &mut routes {
            route.backends.clone_from(&backends);
            route.response_millis = response_millis;
            rule.get("filters").items()?.iter().try_for_each(|filter| self.add_filter(filter, route))?;
            // A redirect ends the chain, and its response gets the headers, too.
            route.filters.sort_by_key(|filter| matches!(filter, RouteFilter::Redirect(_)));
        }
        Ok(routes)
    }

    /// Returns `None` if no grant allows the Service. The route's status says so.
    fn share(&self, reference: &Field<'_>, weight: u32) -> Result<Option<RouteShare>, Status> {
        let service = target("services", reference.reference()?, self.route);
        let port = reference.get("port").port()?.to_string();
        let backend = RouteBackend {
            service: format!("{}/{}", service.namespace, service.name),
            port,
            ..RouteBackend::default()
        };
        let is_allowed = grants::refusal(self.objects, self.route, "Service", &service).is_none();
        Ok(is_allowed.then_some(RouteShare { backend, weight }))
    }

    fn add_filter(&self, filter: &Field<'_>, route: &mut HostRoute) -> Result<(), Status> {
        let members = filter.value.as_object().into_iter().flat_map(|members| members.keys());
        let name = match Vec::from_iter(members.filter(|name| *name != "type"))[..] {
            [only] if only.eq_ignore_ascii_case(filter.value["type"].text()) => only.as_str(),
            _ => return Err(filter.invalid("must have a type, and the one field of that name")),
        };
        let options = filter.get(name);
        let host = options.get("hostname").optional(Field::name)?;
        let path = options.get("path").optional(|edit| path_edit(edit, &route.path))?;
        match name {
            "requestHeaderModifier" => route.filters.push(RouteFilter::RequestHeaders(header_edits(&options)?)),
            "responseHeaderModifier" => route.filters.push(RouteFilter::ResponseHeaders(header_edits(&options)?)),
            "requestRedirect" => route.filters.push(RouteFilter::Redirect(UrlEdit {
                status: options.get("statusCode").number_or(302, 308)? as u16,
                scheme: options.value["scheme"].as_str().map(str::to_owned),
                port: options.get("port").optional(Field::port)?,
                host,
                path,
            })),
            "urlRewrite" => {
                let edits =
                    host.map(|host| HeaderEdits { set: [("host".to_owned(), host)].into(), ..HeaderEdits::default() });
                route.filters.extend(edits.map(RouteFilter::RequestHeaders));
                route.filters.extend(path.map(RouteFilter::Rewrite));
            }
            "requestMirror" => {
                route
                    .mirrors
                    .extend(self.share(&options.get("backendRef"), options.get("percent").number_or(100, 100)?)?);
            }
            _ => return Err(options.invalid(OTHER_FILTERS)),
        }
        Ok(())
    }
}

pub(super) fn millis(duration: &Field<'_>) -> Result<u64, Status> {
    let nanos = parse_go_duration(duration.value.text()).and_then(|nanos| u64::try_from(nanos).ok());
    nanos.map(|nanos| nanos.div_ceil(1_000_000)).ok_or_else(|| duration.invalid("must be a duration such as 10s"))
}

fn conditions(conditions: &Field<'_>) -> Result<HostRoute, Status> {
    let value = conditions.get("path").get("value");
    let literal = || value.optional(Field::url_path).map(|path| path.unwrap_or_else(|| "/".to_owned()));
    let path = match conditions.value["path"]["type"].text() {
        "RegularExpression" => PathMatch::Regex(value.value.text().to_owned()),
        "Exact" => PathMatch::Exact(literal()?),
        _ => PathMatch::Segments(literal()?.trim_end_matches('/').to_owned()),
    };
    let value_match = |Field { value, .. }: &Field<'_>| ValueMatch {
        name: value["name"].text().to_owned(),
        value: value["value"].text().to_owned(),
        is_regex: value["type"] == "RegularExpression",
    };
    Ok(HostRoute {
        path,
        method: conditions.value["method"].as_str().map(str::to_owned),
        headers: conditions.get("headers").items()?.iter().map(value_match).collect(),
        query: conditions.get("queryParams").items()?.iter().map(value_match).collect(),
        ..HostRoute::default()
    })
}

fn header_edits(options: &Field<'_>) -> Result<HeaderEdits, Status> {
    let pair =
        |Field { value, .. }: &Field<'_>| (value["name"].text().to_lowercase(), value["value"].text().to_owned());
    Ok(HeaderEdits {
        set: options.get("set").items()?.iter().map(pair).collect(),
        add: options.get("add").items()?.iter().map(pair).collect(),
        remove: options.get("remove").items()?.iter().map(|name| name.value.text().to_owned()).collect(),
    })
}

fn path_edit(edit: &Field<'_>, matched: &PathMatch) -> Result<PathEdit, Status> {
    match (edit.value["type"].text(), matched) {
        ("ReplaceFullPath", _) => edit.get("replaceFullPath").url_path().map(PathEdit::Whole),
        ("ReplacePrefixMatch", PathMatch::Segments(old)) => {
            let new = edit.get("replacePrefixMatch");
            let new = if new.value.text().is_empty() { String::new() } else { new.url_path()? };
            Ok(PathEdit::Prefix { old: old.clone(), new: new.trim_end_matches('/').to_owned() })
        }
        _ => Err(edit
            .get("type")
            .invalid("must be ReplaceFullPath, or ReplacePrefixMatch in a rule that matches a PathPrefix")),
    }
}
