//! Reads the ingress-nginx, Traefik and cert-manager annotations of an Ingress.
//!
//! The reader works on a copy of the annotations, and removes each annotation that it understands. Whatever is left at
//! the end is unsupported.

use std::collections::BTreeSet;

use serde_json::Value;
use skep_model::Labels;
use skep_model::kubernetes::route_set::{
    BackendProtocol, HeaderEdits, HostRoute, PathMatch, RouteBackend, RouteFilter, service_of_host,
};
use skep_routes::variables;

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
const HARMLESS: &str = "affinity-canary-behavior affinity-mode auth-always-set-cookie auth-cache- auth-keepalive \
    client-body-buffer-size connection-proxy-header cors- custom-http-errors default-backend \
    disable-proxy-intercept-errors enable-access-log enable-global-auth enable-opentelemetry enable-opentracing \
    enable-rewrite-log healthcheck- http2-push-preload keepalive lb-method load-balance opentelemetry- opentracing- \
    permanent-redirect-code preserve-trailing-slash proxy-buffer proxy-busy-buffers-size proxy-http-version \
    proxy-max-temp-file-size proxy-next-upstream proxy-redirect- proxy-request-buffering proxy-send-timeout \
    router.observability. router.rulesyntax service-upstream service. session-cookie- ssl-prefer-server-ciphers \
    target-type temporal-redirect-code timeout- upstream-hash-by-subset upstream-keepalive- use-port-in-redirects \
    websocket-services";
/// Annotations of ingress-nginx with the value that asks for what the proxy does anyway.
const USUAL: [(&str, &str); 7] = [
    ("canary", "false"),
    ("enable-modsecurity", "false"),
    ("enable-owasp-core-rules", "false"),
    ("permanent-redirect-code", "301"),
    ("proxy-ssl-verify", "off"),
    ("satisfy", "all"),
    ("temporal-redirect-code", "302"),
];
/// The prefix that ingress-nginx had at first, which other controllers still read.
const OLD_NGINX: &str = "ingress.kubernetes.io/";
/// Annotations of ingress-nginx, each with another controller's key for the same.
const SYNONYMS: [(&str, &str); 6] = [
    ("force-ssl-redirect", "nginx.org/redirect-to-https"),
    ("proxy-body-size", "nginx.org/client-max-body-size"),
    ("proxy-connect-timeout", "nginx.org/proxy-connect-timeout"),
    ("proxy-read-timeout", "nginx.org/proxy-read-timeout"),
    ("ssl-redirect", "haproxy.org/ssl-redirect"),
    ("ssl-redirect", "nginx.org/ssl-redirect"),
];
/// The lines of an `auth-snippet` for headers that the authentication server gets anyway.
const AUTH_HEADERS: [&str; 3] = [
    "proxy_set_header X-Forwarded-Host $http_host",
    "proxy_set_header X-Forwarded-Host $host",
    "proxy_set_header X-Forwarded-Method $request_method",
];
const CORS_HEADERS: &str =
    "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization";
const URL_VARIABLES: [&str; 5] = ["scheme", "host", "http_host", "request_uri", "escaped_request_uri"];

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
    /// The names that it orders in their place.
    pub(super) domains: BTreeSet<String>,
    /// Further names of the first host.
    pub(super) aliases: Vec<String>,
    pub(super) redirects_www: bool,
    pub(super) passes_tls: bool,
    /// Reads a path of the type `ImplementationSpecific`.
    pub(super) path_matcher: fn(String) -> PathMatch,
    pub(super) without_effect: Vec<String>,
}

pub(super) fn steers_routes(key: &str) -> bool {
    let prefix = key.split_once('/').map_or("", |(prefix, _)| prefix);
    [CLASS, ALLOW_HTTP, TLS_ACME].contains(&key) || CONTROLLERS.iter().any(|word| prefix.contains(word))
}

/// The issuer that cert-manager would ask.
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
        if prefix.ends_with("cert-manager.io") || HARMLESS.split(' ').any(|start| name.starts_with(start)) {
            return Ok(key);
        }
        let instead = if name.starts_with("canary") {
            "split the requests with the weights of an HTTPRoute".to_owned()
        } else if name.starts_with("auth-tls") {
            format!("name a TLSOption with clientAuth in {TRAEFIK}router.tls.options")
        } else {
            format!("remove it, or name a Middleware in {TRAEFIK}router.middlewares of an Ingress")
        };
        Err((key, format!("skep does not carry out this annotation, which may guard the route: {instead}")))
    };
    annotations.into_keys().filter(|key| steers_routes(key) && !is_read(key)).map(judge).collect()
}

pub(super) fn read(ingress: &Value) -> Result<Annotated> {
    let mut reader = Reader(ingress["metadata"]["annotations"].text_map());
    reader.0.retain(|key, value| key.strip_prefix(NGINX).is_none_or(|name| !USUAL.contains(&(name, value.as_str()))));
    let mut route = reader.backend_options()?;
    route.filters.extend(reader.limits(route.backend_protocol)?);
    route.filters.extend(reader.cors()?);
    route.filters.extend(reader.basic_auth(ingress.namespace())?);
    route.filters.extend(reader.external_auth()?);
    route.filters.extend(reader.shared_middlewares()?);
    route.filters.extend(reader.changes()?);
    let resolver = reader.take(TRAEFIK, "router.tls.certresolver");
    let refuses_http = reader.flag("", ALLOW_HTTP)? == Some(false);
    route.tls_options = reader.take(TRAEFIK, "router.tls.options");
    let priority = reader.take(TRAEFIK, "router.priority").map(|text| text.parse::<i64>()).transpose();
    let priority = priority.map_err(|_| (format!("{TRAEFIK}router.priority"), "must be a number".to_owned()))?;
    route.priority = priority.filter(|priority| *priority != 0);
    // TLS options may ask for a client's certificate, which plain HTTP must not evade.
    let refuses_http = refuses_http || route.tls_options.is_some();
    let passes_tls = reader.flag(NGINX, "ssl-passthrough")? == Some(true);
    if passes_tls && (route.tls_options.is_some() || !route.filters.is_empty()) {
        let why = "the proxy cannot apply the other annotations to what it does not decrypt: remove either";
        return Err((format!("{NGINX}ssl-passthrough"), why.to_owned()));
    }
    Ok(Annotated {
        route,
        passes_tls,
        aliases: reader.parsed("server-alias", "a list of host names", host_names)?.unwrap_or_default(),
        redirects_www: reader.flag(NGINX, "from-to-www-redirect")? == Some(true),
        domains: reader.domains()?,
        path_matcher: reader.path_matcher()?,
        entry_points: words(&reader.take(TRAEFIK, "router.entrypoints").unwrap_or_default()),
        is_tls_only: reader.flag(TRAEFIK, "router.tls")?.unwrap_or(resolver.is_some()) || refuses_http,
        redirects: reader.flag(NGINX, "ssl-redirect")?,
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
    /// Returns the key and the value. Of several keys with the same meaning, that of ingress-nginx wins.
    fn entry(&mut self, prefix: &str, name: &str) -> Option<(String, String)> {
        let mut keys = vec![format!("{prefix}{name}")];
        if prefix == NGINX {
            keys.push(format!("{OLD_NGINX}{name}"));
            keys.extend(SYNONYMS.iter().filter(|(own, _)| *own == name).map(|(_, key)| (*key).to_owned()));
        }
        let entries = Vec::from_iter(keys.iter().filter_map(|key| self.0.remove_entry(key)));
        entries.into_iter().map(|(key, text)| (key, text.trim().to_owned())).find(|(_, text)| !text.is_empty())
    }

    fn take(&mut self, prefix: &str, name: &str) -> Option<String> {
        self.entry(prefix, name).map(|(_, text)| text)
    }

    fn flag(&mut self, prefix: &str, name: &str) -> Result<Option<bool>> {
        let Some((key, text)) = self.entry(prefix, name) else { return Ok(None) };
        text.to_lowercase().parse().map(Some).map_err(|_| (key, "must be true or false".to_owned()))
    }

    fn text_or(&mut self, name: &str, default: &str) -> String {
        self.take(NGINX, name).unwrap_or_else(|| default.to_owned())
    }

    fn parsed<T>(&mut self, name: &str, form: &str, parse: impl Fn(&str) -> Option<T>) -> Result<Option<T>> {
        let Some((key, text)) = self.entry(NGINX, name) else { return Ok(None) };
        parse(&text).map(Some).ok_or_else(|| (key, format!("must be {form}")))
    }

    fn domains(&mut self) -> Result<BTreeSet<String>> {
        let start = format!("{TRAEFIK}router.tls.domains.");
        let mut domains = BTreeSet::new();
        for (key, text) in self.0.extract_if(.., |key, _| key.starts_with(&start)) {
            domains.extend(host_names(&text).ok_or((key, "must be a list of host names".to_owned()))?);
        }
        Ok(domains)
    }

    fn path_matcher(&mut self) -> Result<fn(String) -> PathMatch> {
        match self.take(TRAEFIK, "router.pathmatcher").as_deref() {
            None | Some("PathPrefix") => Ok(PathMatch::Start),
            Some("Path") => Ok(PathMatch::Exact),
            Some("PathRegexp") => Ok(|text| PathMatch::Regex(format!(".*(?:{text}).*"))),
            Some(_) => {
                Err((format!("{TRAEFIK}router.pathmatcher"), "must be Path, PathPrefix or PathRegexp".to_owned()))
            }
        }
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
        let form = "a text with variables such as $request_uri, $remote_addr, $http_NAME, $cookie_NAME or $arg_NAME";
        Ok(HostRoute {
            hash_by: self
                .parsed("upstream-hash-by", form, |text| variables::are_known(text).then(|| text.to_owned()))?,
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
        filters.extend(self.take(NGINX, "denylist-source-range").map(RouteFilter::DenyList));
        if let Some(amount) = self.number("limit-connections")? {
            filters.push(middleware(
                "inflightreq",
                &[("amount", &amount.to_string()), ("sourcecriterion.ipstrategy", "true")],
            ));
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
        let form = "a URL such as http://SERVICE.NAMESPACE.svc.cluster.local/auth or https://$host/oauth2/auth";
        let Some(url) = self.parsed("auth-url", form, auth_url)? else { return Ok(None) };
        self.parsed("auth-snippet", &format!("lines among: {}", AUTH_HEADERS.join("; ")), |text| {
            let mut lines = text.split_terminator(';').map(|line| Vec::from_iter(line.split_whitespace()).join(" "));
            lines.all(|line| AUTH_HEADERS.contains(&line.as_str())).then_some(())
        })?;
        self.parsed("auth-method", "GET", |text| (text == "GET").then_some(()))?;
        let form = format!("a URL with no variables but ${}", URL_VARIABLES.join(", $"));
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
        if !names
            .iter()
            .all(|name| ["@kubernetescrd", "@file", "@swarm"].iter().any(|provider| name.ends_with(provider)))
        {
            let why = "name a Middleware as NAMESPACE-NAME@kubernetescrd, or one of `skep settings` as NAME@file";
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

fn host_names(text: &str) -> Option<Vec<String>> {
    let names = words(&text.to_lowercase().replace(' ', ","));
    names.iter().all(|name| is_dns_name(name.strip_prefix("*.").unwrap_or(name))).then_some(names)
}

fn has_only_url_variables(text: &str) -> bool {
    text.split('$').skip(1).all(|rest| URL_VARIABLES.iter().any(|name| rest.starts_with(name)))
}

/// No variable may let the client choose the server, or on its own host the route, that decides about it.
fn auth_url(text: &str) -> Option<String> {
    let (scheme, rest) = text.split_once("://")?;
    let (host, target) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    if !has_only_url_variables(target) || !variables::are_known(target) {
        return None;
    }
    if !["$host", "$http_host", "$best_http_host"].contains(&host) {
        return Some(format!("{}://{}{target}", fixed(scheme)?, fixed(host)?));
    }
    fixed(target.split('?').next()?)?;
    Some(format!("{}://$host{target}", if scheme == "$scheme" { "http" } else { scheme }))
}

/// Adds the parameter with which the client finds its way back.
fn sign_in_url(text: &str) -> Option<String> {
    if !has_only_url_variables(text) {
        return None;
    }
    if text.contains("?rd=") || text.contains("&rd=") {
        return Some(text.to_owned());
    }
    let separator = if text.contains('?') { '&' } else { '?' };
    Some(format!("{text}{separator}rd=$scheme://$http_host$escaped_request_uri"))
}

/// Returns the host and the port of a URL.
pub(super) fn server_in(url: &str) -> Option<(&str, &str)> {
    let (scheme, rest) = url.split_once("://")?;
    let (host, port) = skep_routes::path::split_host(rest.split(['/', '?']).next()?);
    Some((host, port.unwrap_or(if scheme == "https" { "443" } else { "80" })))
}

fn service_in(url: &str) -> Option<RouteBackend> {
    let (host, port) = server_in(url)?;
    Some(RouteBackend { service: service_of_host(host)?, port: port.to_owned(), ..RouteBackend::default() })
}
