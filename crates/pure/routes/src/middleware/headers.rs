//! The middleware `headers`: custom headers, security headers and CORS.

use http::header::{
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_REQUEST_METHOD, HOST, ORIGIN, STRICT_TRANSPORT_SECURITY, VARY,
};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};

use crate::options::Options;
use crate::regexp::Regex;
use crate::{Result, header};

/// Boolean options, each with the name and value of the response header that it switches on.
const SWITCHES: [(&str, &str, &str); 3] = [
    ("framedeny", "x-frame-options", "DENY"),
    ("contenttypenosniff", "x-content-type-options", "nosniff"),
    ("browserxssfilter", "x-xss-protection", "1; mode=block"),
];

/// Options whose value becomes a response header, each with that header's name.
const VALUES: [(&str, &str); 8] = [
    ("customframeoptionsvalue", "x-frame-options"),
    ("custombrowserxssvalue", "x-xss-protection"),
    ("contentsecuritypolicy", "content-security-policy"),
    ("contentsecuritypolicyreportonly", "content-security-policy-report-only"),
    ("referrerpolicy", "referrer-policy"),
    ("permissionspolicy", "permissions-policy"),
    ("featurepolicy", "feature-policy"),
    ("publickey", "public-key-pins"),
];

pub struct Headers {
    /// Headers to set on requests. An empty value removes the header.
    request: HeaderMap,
    /// Headers to set on responses. An empty value removes the header.
    response: HeaderMap,
    hsts: Option<HeaderValue>,
    forces_hsts: bool,
    /// Request headers that show that the client uses TLS.
    tls_signs: HeaderMap,
    allowed_hosts: Vec<String>,
    /// Request headers that take the place of `Host`.
    host_headers: Vec<HeaderName>,
    /// Status of the redirect to HTTPS that Traefik v2's option `sslRedirect` asks for.
    redirect: Option<StatusCode>,
    redirect_host: Option<String>,
    /// True if requests for any host but `redirect_host` are redirected, even if they use TLS.
    forces_host: bool,
    origins: Vec<String>,
    origin_patterns: Vec<Regex>,
    /// The answer to a CORS preflight request; empty without CORS options.
    preflight: HeaderMap,
    varies_by_origin: bool,
}

pub enum Verdict {
    /// The request goes on. Pass these headers to [`Headers::change_response`], which adds them to the response.
    Pass(HeaderMap),
    Preflight(HeaderMap),
    Redirect(StatusCode, String),
    BadHost,
}

pub(crate) fn header_map(options: &mut Options, key: &str) -> Result<HeaderMap> {
    let pairs = options.map(key).into_iter().map(|(name, value)| {
        let pair = name.parse().ok().zip(value.trim().parse().ok());
        pair.ok_or_else(|| options.invalid(key, format!("{name} is not a valid header")))
    });
    pairs.collect()
}

fn assign(headers: &mut HeaderMap, changes: &HeaderMap) {
    for (name, value) in changes {
        if value.is_empty() {
            headers.remove(name)
        } else {
            headers.insert(name, value.clone())
        };
    }
}

impl Headers {
    pub(super) fn read(options: &mut Options) -> Result<Self> {
        let mut response = HeaderMap::new();
        let mut preflight = HeaderMap::new();
        for (key, name, value) in SWITCHES {
            if options.flag(key)? {
                response.insert(name, HeaderValue::from_static(value));
            }
        }
        for (key, name) in VALUES {
            response.extend(options.get::<HeaderValue>(key)?.map(|value| (HeaderName::from_static(name), value)));
        }
        response.extend(header_map(options, "customresponseheaders")?);
        for name in ["access-control-allow-headers", "access-control-allow-methods", "access-control-expose-headers"] {
            let list = options.words(&name.replace('-', "")).join(",");
            if !list.is_empty() {
                let headers = if name.contains("expose") { &mut response } else { &mut preflight };
                header::set(headers, HeaderName::from_static(name), &list);
            }
        }
        if options.flag("accesscontrolallowcredentials")? {
            for headers in [&mut response, &mut preflight] {
                headers.insert("access-control-allow-credentials", HeaderValue::from_static("true"));
            }
        }
        let origins = options.words("accesscontrolalloworiginlist");
        let origin_patterns = options.list("accesscontrolalloworiginlistregex")?;
        let max_age = options.get::<i64>("accesscontrolmaxage")?;
        if max_age.is_some() || preflight.len() + origins.len() + origin_patterns.len() > 0 {
            preflight.insert("access-control-max-age", max_age.unwrap_or(0).into());
        }
        let subdomains = if options.flag("stsincludesubdomains")? { "; includeSubDomains" } else { "" };
        let preload = if options.flag("stspreload")? { "; preload" } else { "" };
        let temporary = options.flag("ssltemporaryredirect")?.then_some(StatusCode::TEMPORARY_REDIRECT);
        Ok(Self {
            request: header_map(options, "customrequestheaders")?,
            response,
            hsts: options
                .get::<u64>("stsseconds")?
                .and_then(|seconds| format!("max-age={seconds}{subdomains}{preload}").parse().ok()),
            forces_hsts: options.flag("forcestsheader")?,
            tls_signs: header_map(options, "sslproxyheaders")?,
            allowed_hosts: options.words("allowedhosts"),
            host_headers: options.list("hostsproxyheaders")?,
            redirect: temporary.or(options.flag("sslredirect")?.then_some(StatusCode::MOVED_PERMANENTLY)),
            redirect_host: options.text("sslhost"),
            forces_host: options.flag("sslforcehost")?,
            origins,
            origin_patterns,
            preflight,
            varies_by_origin: options.flag("addvaryheader")?,
        })
    }

    pub fn change_request(&self, request: &mut Parts, is_tls: bool) -> Verdict {
        let headers = &mut request.headers;
        let mut extra = HeaderMap::new();
        if let Some(origin) = self.allowed_origin(header::text(headers, ORIGIN)) {
            header::set(&mut extra, ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        }
        let is_preflight = request.method == Method::OPTIONS
            && headers.contains_key(ORIGIN)
            && headers.contains_key(ACCESS_CONTROL_REQUEST_METHOD);
        if is_preflight && !self.preflight.is_empty() {
            extra.extend(self.preflight.clone());
            return Verdict::Preflight(extra);
        }
        assign(headers, &self.request);
        let host_header = self.host_headers.iter().find(|name| headers.contains_key(*name));
        let host = header::text(headers, host_header.cloned().unwrap_or(HOST));
        if !self.allowed_hosts.is_empty()
            && !self.allowed_hosts.iter().any(|allowed| allowed.eq_ignore_ascii_case(host))
        {
            return Verdict::BadHost;
        }
        let is_tls = is_tls || self.tls_signs.iter().any(|(name, value)| headers.get(name) == Some(value));
        let is_elsewhere = self.forces_host && self.redirect_host.as_ref().is_some_and(|wanted| wanted != host);
        if is_elsewhere || (self.redirect.is_some() && !is_tls) {
            let status = self.redirect.unwrap_or(StatusCode::MOVED_PERMANENTLY);
            let host = self.redirect_host.as_deref().unwrap_or(host);
            return Verdict::Redirect(status, format!("https://{host}{}", request.uri));
        }
        if let Some(hsts) = self.hsts.as_ref().filter(|_| is_tls || self.forces_hsts) {
            extra.insert(STRICT_TRANSPORT_SECURITY, hsts.clone());
        }
        Verdict::Pass(extra)
    }

    /// Whether `X-Forwarded-For` is emptied, which also keeps the proxy from adding the client's address.
    pub fn hides_client(&self) -> bool {
        self.request.get(header::FORWARDED_FOR).is_some_and(HeaderValue::is_empty)
    }

    pub fn change_response(&self, headers: &mut HeaderMap, extra: HeaderMap) {
        assign(headers, &self.response);
        headers.extend(extra);
        if self.varies_by_origin && !header::items(headers, VARY).any(|name| name == "Origin") {
            headers.append(VARY, HeaderValue::from_static("Origin"));
        }
    }

    fn allowed_origin<'a>(&'a self, origin: &'a str) -> Option<&'a str> {
        let listed = self.origins.iter().map(String::as_str).find(|allowed| ["*", origin].contains(allowed));
        listed.or_else(|| self.origin_patterns.iter().any(|pattern| pattern.is_match(origin)).then_some(origin))
    }
}
