//! The annotations of ingress-nginx, Traefik and cert-manager. Reading one removes it, so the rest is not understood.

use serde_json::Value;
use skep_model::Labels;
use skep_model::route_set::{BackendProtocol, HeaderEdits, HostRoute, RouteBackend, RouteFilter};

use super::values::is_dns_name;
use crate::json::Json;

const NGINX: &str = "nginx.ingress.kubernetes.io/";
const TRAEFIK: &str = "traefik.ingress.kubernetes.io/";
pub(super) const CLASS: &str = "kubernetes.io/ingress.class";
const ALLOW_HTTP: &str = "kubernetes.io/ingress.allow-http";
const TLS_ACME: &str = "kubernetes.io/tls-acme";

/// Words in the prefixes of controllers' annotations.
const CONTROLLERS: &[&str] =
    &["ingress", "nginx", "traefik", "haproxy", "konghq", "contour", "apisix", "zalando", "gke.io", "cert-manager"];
/// Beginnings of the names of annotations that only tune a controller. Any other one that is unknown may guard.
const HARMLESS: &[&str] = &[
    "proxy-buffer",
    "proxy-busy-buffers-size",
    "proxy-request-buffering",
    "proxy-send-timeout",
    "proxy-http-version",
    "proxy-max-temp-file-size",
    "proxy-next-upstream",
    "client-body-buffer-size",
    "affinity-mode",
    "session-cookie-",
    "cors-",
    "load-balance",
    "service-upstream",
    "enable-access-log",
    "enable-opentelemetry",
    "enable-rewrite-log",
    "websocket-services",
    "http2-push-preload",
    "router.observability.",
    "healthcheck-",
    "target-type",
];
const CORS_HEADERS: &str =
    "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization";
const SIGN_IN_VARIABLES: [&str; 5] = ["scheme", "host", "http_host", "request_uri", "escaped_request_uri"];

/// An annotation's key, and what is wrong with it.
type Result<T> = std::result::Result<T, (String, String)>;

/// What the annotations of an Ingress ask for.
pub(super) struct Annotated {
    /// The filters and options of all its routes.
    pub(super) route: HostRoute,
    /// Empty for the usual ones.
    pub(super) entry_points: Vec<String>,
    pub(super) is_tls_only: bool,
    /// Whether HTTP is redirected for the hosts in `spec.tls`, and for all hosts.
    pub(super) redirects: Option<bool>,
    pub(super) always_redirects: bool,
    pub(super) uses_regex: bool,
    pub(super) rewrite_target: Option<String>,
    /// Traefik's resolver, which is for all hosts.
    pub(super) resolver: Option<String>,
    pub(super) without_effect: Vec<String>,
}

pub(super) fn steers_routes(key: &str) -> bool {
    let prefix = key.split_once('/').map_or("", |(prefix, _)| prefix);
    [CLASS, ALLOW_HTTP, TLS_ACME].contains(&key) || CONTROLLERS.iter().any(|word| prefix.contains(word))
}

/// The issuer that cert-manager would ask. It names a resolver of the proxy; without such a one the default serves.
pub(super) fn issuer(object: &Value) -> Option<&str> {
    let all = &object["metadata"]["annotations"];
    let named = all["cert-manager.io/cluster-issuer"].as_str().or(all["cert-manager.io/issuer"].as_str());
    named.or((all[TLS_ACME] == "true").then_some(skep_routes::settings::DEFAULT))
}

/// Fails for an annotation of a controller that is not known to be harmless. Returns those without effect.
pub(super) fn check_unread(annotations: Labels) -> Result<Vec<String>> {
    let is_read =
        |key: &str| [CLASS, TLS_ACME, "cert-manager.io/cluster-issuer", "cert-manager.io/issuer"].contains(&key);
    let judge = |key: String| {
        let (prefix, name) = key.split_once('/').unwrap_or_default();
        if prefix.ends_with("cert-manager.io") || HARMLESS.iter().any(|start| name.starts_with(start)) {
            return Ok(key);
        }
        let instead = if name.starts_with("canary") {
            "split the requests with the weights of an HTTPRoute".to_owned()
        } else {
            format!("remove it, or name a middleware of `skep proxy set` in {TRAEFIK}router.middlewares of an Ingress")
        };
        Err((key, format!("skep does not carry out this annotation, which may guard the route: {instead}")))
    };
    annotations.into_keys().filter(|key| steers_routes(key) && !is_read(key)).map(judge).collect()
}

pub(super) fn read(ingress: &Value) -> Result<Annotated> {
    let mut reader = Reader(ingress["metadata"]["annotations"].text_map());
    let mut route = reader.backend_options()?;
    route.filters.extend(reader.limits(route.backend_protocol)?);
    route.filters.extend(reader.cors()?);
    route.filters.extend(reader.basic_auth(ingress.namespace())?);
    route.filters.extend(reader.external_auth()?);
    route.filters.extend(reader.shared_middlewares()?);
    route.filters.extend(reader.changes()?);
    let resolver = reader.take(TRAEFIK, "router.tls.certresolver");
    let refuses_http = reader.flag("", ALLOW_HTTP)? == Some(false);
    Ok(Annotated {
        route,
        entry_points: words(&reader.take(TRAEFIK, "router.entrypoints").unwrap_or_default()),
        is_tls_only: reader.flag(TRAEFIK, "router.tls")?.unwrap_or(resolver.is_some()) || refuses_http,
        redirects: reader.flag(NGINX, "ssl-redirect")?.or(reader.flag("ingress.kubernetes.io/", "ssl-redirect")?),
        always_redirects: reader.flag(NGINX, "force-ssl-redirect")? == Some(true),
        uses_regex: reader.flag(NGINX, "use-regex")? == Some(true),
        rewrite_target: reader.parsed(
            "rewrite-target",
            "a path without a query, with no variables but $1 to $9",
            template,
        )?,
        resolver,
        without_effect: check_unread(reader.0)?,
    })
}

pub(super) fn middleware(kind: &str, options: &[(&str, &str)]) -> RouteFilter {
    let options = options.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    RouteFilter::Middleware { kind: kind.to_owned(), options }
}

struct Reader(Labels);

impl Reader {
    fn take(&mut self, prefix: &str, name: &str) -> Option<String> {
        self.0.remove(&format!("{prefix}{name}")).map(|text| text.trim().to_owned()).filter(|text| !text.is_empty())
    }

    fn flag(&mut self, prefix: &str, name: &str) -> Result<Option<bool>> {
        let flag = self.take(prefix, name).map(|text| text.to_lowercase().parse()).transpose();
        flag.map_err(|_| (format!("{prefix}{name}"), "must be true or false".to_owned()))
    }

    fn text_or(&mut self, name: &str, default: &str) -> String {
        self.take(NGINX, name).unwrap_or_else(|| default.to_owned())
    }

    fn parsed<T>(&mut self, name: &str, form: &str, parse: impl Fn(&str) -> Option<T>) -> Result<Option<T>> {
        let invalid = || (format!("{NGINX}{name}"), format!("must be {form}"));
        self.take(NGINX, name).map(|text| parse(&text).ok_or_else(invalid)).transpose()
    }

    /// Zero counts as absent.
    fn number(&mut self, name: &str) -> Result<Option<u64>> {
        let number = self.parsed(name, "a number", |text| text.trim_end_matches('s').parse::<u32>().ok())?;
        Ok(number.filter(|number| *number > 0).map(u64::from))
    }

    fn backend_options(&mut self) -> Result<HostRoute> {
        let protocol = self.parsed("backend-protocol", "HTTP, HTTPS or GRPC", |text| match &*text.to_uppercase() {
            "HTTP" => Some(BackendProtocol::Http),
            "HTTPS" => Some(BackendProtocol::Https),
            "GRPC" => Some(BackendProtocol::H2c),
            _ => None,
        })?;
        let mut sticky_cookie = Labels::new();
        if self.parsed("affinity", "cookie", |text| (text == "cookie").then_some(()))?.is_some() {
            sticky_cookie.extend([("name".into(), "INGRESSCOOKIE".into()), ("httponly".into(), "true".into())]);
            for option in ["name", "path", "domain", "max-age", "secure", "samesite"] {
                let value = self.take(NGINX, &format!("session-cookie-{option}"));
                sticky_cookie.extend(value.map(|value| (option.replace('-', ""), value)));
            }
        }
        Ok(HostRoute {
            backend_protocol: protocol.unwrap_or_default(),
            connect_millis: self.number("proxy-connect-timeout")?.map(|seconds| seconds * 1000),
            response_millis: self.number("proxy-read-timeout")?.map(|seconds| seconds * 1000),
            sticky_cookie,
            ..HostRoute::default()
        })
    }

    fn limits(&mut self, protocol: BackendProtocol) -> Result<Vec<RouteFilter>> {
        let mut filters = Vec::new();
        for name in ["allowlist-source-range", "whitelist-source-range"] {
            filters.extend(self.take(NGINX, name).map(|ranges| middleware("ipallowlist", &[("sourcerange", &ranges)])));
        }
        let multiplier = self.number("limit-burst-multiplier")?.unwrap_or(5);
        for (name, period) in [("limit-rps", "1s"), ("limit-rpm", "1m")] {
            let Some(rate) = self.number(name)? else { continue };
            let burst = (rate * multiplier).to_string();
            filters.push(middleware(
                "ratelimit",
                &[("average", &rate.to_string()), ("period", period), ("burst", &burst)],
            ));
        }
        // A stream of gRPC has no length, and cannot be buffered.
        let size = |text: &str| bytes(text).filter(|size| *size == 0 || protocol != BackendProtocol::H2c);
        let limit = self.parsed("proxy-body-size", "a size such as 8m, and 0 for gRPC", size)?;
        filters.extend(limit.filter(|limit| *limit > 0).map(RouteFilter::MaxBodyBytes));
        Ok(filters)
    }

    fn cors(&mut self) -> Result<Option<RouteFilter>> {
        if self.flag(NGINX, "enable-cors")? != Some(true) {
            return Ok(None);
        }
        let listed = |text: &str| (!text.contains("*.")).then(|| text.to_owned());
        let origins = self.parsed("cors-allow-origin", "'*' or a list of whole origins", listed)?;
        let options = [
            ("accesscontrolalloworiginlist", origins.as_deref().unwrap_or("*")),
            ("accesscontrolallowmethods", &self.text_or("cors-allow-methods", "GET,PUT,POST,DELETE,PATCH,OPTIONS")),
            ("accesscontrolallowheaders", &self.text_or("cors-allow-headers", CORS_HEADERS)),
            ("accesscontrolexposeheaders", &self.text_or("cors-expose-headers", "")),
            ("accesscontrolallowcredentials", &self.text_or("cors-allow-credentials", "true")),
            ("accesscontrolmaxage", &self.text_or("cors-max-age", "1728000")),
            ("addvaryheader", "true"),
        ];
        Ok(Some(middleware("headers", &options)))
    }

    fn basic_auth(&mut self, namespace: &str) -> Result<Option<RouteFilter>> {
        if self.parsed("auth-type", "basic", |text| (text == "basic").then_some(()))?.is_none() {
            return Ok(None);
        }
        self.parsed("auth-secret-type", "auth-file", |text| (text == "auth-file").then_some(()))?;
        let secret = self.text_or("auth-secret", "");
        let name = secret.strip_prefix(&format!("{namespace}/")).unwrap_or(&secret);
        if !is_dns_name(name) {
            return Err((format!("{NGINX}auth-secret"), "must name a Secret of this namespace".to_owned()));
        }
        let realm = self.text_or("auth-realm", "Authentication required");
        Ok(Some(RouteFilter::BasicAuth { users: format!("secrets/{namespace}/{name}"), realm }))
    }

    fn external_auth(&mut self) -> Result<Option<RouteFilter>> {
        let form = "a URL without variables, such as http://SERVICE.NAMESPACE.svc.cluster.local/auth";
        let Some(url) = self.parsed("auth-url", form, fixed)? else { return Ok(None) };
        self.parsed("auth-method", "GET", |text| (text == "GET").then_some(()))?;
        let form = format!("a URL with no variables but ${}", SIGN_IN_VARIABLES.join(", $"));
        Ok(Some(RouteFilter::ExternalAuth {
            service: service_in(&url),
            has_variables: url.contains('$'),
            url,
            sign_in_url: self.parsed("auth-signin", &form, sign_in_url)?.unwrap_or_default(),
            response_headers: self.text_or("auth-response-headers", ""),
        }))
    }

    fn shared_middlewares(&mut self) -> Result<Vec<RouteFilter>> {
        let names = words(&self.take(TRAEFIK, "router.middlewares").unwrap_or_default());
        if !names.iter().all(|name| name.ends_with("@file") || name.ends_with("@swarm")) {
            let why = "skep has no Middleware objects: define each with `skep proxy set`, and name it as NAME@file";
            return Err((format!("{TRAEFIK}router.middlewares"), why.to_owned()));
        }
        Ok(names.into_iter().map(RouteFilter::Shared).collect())
    }

    /// Redirects, and headers for the pods.
    fn changes(&mut self) -> Result<Vec<RouteFilter>> {
        let mut filters = Vec::new();
        for (name, is_permanent) in [("permanent-redirect", "true"), ("temporal-redirect", "false")] {
            let target = |text: &str| match text.strip_suffix("$request_uri") {
                Some(base) => Some(fixed(base)? + "${1}"),
                None => fixed(text),
            };
            let Some(url) = self.parsed(name, "a URL with no variable but a last $request_uri", target)? else {
                continue;
            };
            let options = [("regex", "^https?://[^/]*(.*)"), ("replacement", &url), ("permanent", is_permanent)];
            filters.push(middleware("redirectregex", &options));
        }
        if let Some(root) =
            self.parsed("app-root", "a path", |text| fixed(text).filter(|path| path.starts_with('/')))?
        {
            let options = [("regex", r"^(https?://[^/]*)/(\?.*)?$"), ("replacement", &format!("${{1}}{root}"))];
            filters.push(middleware("redirectregex", &options));
        }
        for (name, header) in [("upstream-vhost", "host"), ("x-forwarded-prefix", "x-forwarded-prefix")] {
            let Some(value) = self.parsed(name, "a text without variables", fixed)? else { continue };
            let set = [(header.to_owned(), value)].into();
            filters.push(RouteFilter::RequestHeaders(HeaderEdits { set, ..HeaderEdits::default() }));
        }
        Ok(filters)
    }
}

fn words(text: &str) -> Vec<String> {
    text.split(',').map(str::trim).filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

/// Returns a text that has none of nginx's variables.
fn fixed(text: &str) -> Option<String> {
    (!text.contains('$')).then(|| text.to_owned())
}

fn bytes(text: &str) -> Option<u64> {
    let digits = text.trim_end_matches(char::is_alphabetic);
    let power = ["", "k", "m", "g"].iter().position(|unit| unit.eq_ignore_ascii_case(&text[digits.len()..]))?;
    digits.parse::<u64>().ok()?.checked_mul(1 << (10 * power))
}

/// Puts braces around the numbers of groups: to nginx `$1x` is the first group and an `x`.
fn template(text: &str) -> Option<String> {
    let mut pieces = text.split('$');
    let mut template = pieces.next()?.to_owned();
    for piece in pieces {
        let (digit, rest) = piece.split_at_checked(1)?;
        template += &format!("${{{}}}{rest}", digit.parse::<u8>().ok()?);
    }
    (!text.contains('?') && !text.contains("://")).then_some(template)
}

/// Adds the parameter with which the client finds its way back.
fn sign_in_url(text: &str) -> Option<String> {
    let is_known = |rest: &str| SIGN_IN_VARIABLES.iter().any(|name| rest.starts_with(name));
    if !text.split('$').skip(1).all(is_known) {
        return None;
    }
    if text.contains("?rd=") || text.contains("&rd=") {
        return Some(text.to_owned());
    }
    let separator = if text.contains('?') { '&' } else { '?' };
    Some(format!("{text}{separator}rd=$scheme://$http_host$escaped_request_uri"))
}

fn service_in(url: &str) -> Option<RouteBackend> {
    let (scheme, rest) = url.split_once("://")?;
    let (host, port) = skep_routes::path::split_host(rest.split(['/', '?']).next()?);
    let short = host.trim_end_matches('.').trim_end_matches(".cluster.local").strip_suffix(".svc")?;
    let (name, namespace) = short.split_once('.')?;
    let port = port.unwrap_or(if scheme == "https" { "443" } else { "80" });
    Some(RouteBackend { service: format!("{namespace}/{name}"), port: port.to_owned(), ..RouteBackend::default() })
}
