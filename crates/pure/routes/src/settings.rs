//! The settings of `skep proxy set`, with the names of Traefik's static configuration.

use std::collections::BTreeMap;
use std::net::{Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use regex::Regex;
use skep_model::Labels;

use crate::expression::{Call, Expression};
use crate::options::Options;
use crate::service::Transport;
use crate::{Files, Result};

pub const DEFAULT: &str = "default";
const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";

/// Entry points that exist without a setting, with the other names that stack files give them.
const USUAL_ENTRY_POINTS: [(u16, &[&str]); 2] = [(80, &["web", "http"]), (443, &["websecure", "https", "web-secure"])];

#[derive(Default)]
pub struct Settings {
    /// Switches the proxy on or off. With `None`, it runs if there is a router and the swarm has no other proxy.
    pub enabled: Option<bool>,
    pub entry_points: BTreeMap<String, Listen>,
    /// Certificate resolvers by name. One with a problem stays as `None`, so that its certificates are not ordered from
    /// the default authority instead.
    pub resolvers: BTreeMap<String, Option<Resolver>>,
    pub tls_options: BTreeMap<String, TlsOptions>,
    pub access_log: Option<AccessLog>,
    /// True if requests get the header `Forwarded` (RFC 7239).
    pub forwarded: bool,
    /// True if requests and responses get the header `X-Request-Id`.
    pub request_id: bool,
    /// True if requests without the header `traceparent` get one.
    pub trace_context: bool,
    pub(crate) provider: Provider,
    pub(crate) transports: BTreeMap<String, Arc<Transport>>,
    /// Routers, middlewares and services that the settings define. Labels refer to them as `name@file`.
    pub(crate) definitions: Options,
    pub(crate) problems: Vec<String>,
}

/// Options of Traefik's provider `swarm`, which select the services that are routed.
#[derive(Default)]
pub(crate) struct Provider {
    pub(crate) exposed_by_default: bool,
    pub(crate) network: Option<String>,
    /// Condition that a service must meet. Each of its calls has the name of a label and a pattern for its value.
    pub(crate) constraints: Option<Expression<(String, Regex)>>,
}

/// The settings of an entry point.
#[derive(Clone)]
pub struct Listen {
    pub address: SocketAddr,
    pub side: Side,
    /// Clients whose `X-Forwarded-*` headers are believed.
    pub trusted_forwarders: Vec<IpNet>,
    /// Clients whose PROXY header is believed.
    pub trusted_proxies: Vec<IpNet>,
    pub idle_timeout: Duration,
    /// Time limit for the client to send the next part of a request's body.
    pub read_timeout: Duration,
    pub max_header_bytes: usize,
    pub(crate) is_default: bool,
    pub(crate) middlewares: Vec<String>,
    pub(crate) tls: Option<RouterTls>,
    pub(crate) redirection: Options,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// A port of the host.
    Public,
    /// East-west: a service's virtual address, for the tasks of this host.
    Tasks,
    /// East-west: this proxy's addresses on overlays, for the proxies of all hosts.
    Peers,
}

#[derive(Clone, Default)]
pub(crate) struct RouterTls {
    pub(crate) resolver: Option<String>,
    pub(crate) options: Option<String>,
    pub(crate) domains: Vec<String>,
    pub(crate) passthrough: bool,
}

#[derive(Clone, Default, PartialEq)]
pub struct TlsOptions {
    pub only_tls13: bool,
    /// True if the handshake fails for a name without a certificate, instead of using the default certificate.
    pub strict_sni: bool,
    /// PEM of the authorities of client certificates; empty if clients are not asked for one.
    pub client_roots: String,
    pub requires_client_certificate: bool,
}

#[derive(Clone, PartialEq)]
pub struct AccessLog {
    pub is_json: bool,
    /// File to append to; `None` for the daemon's standard output.
    pub path: Option<String>,
}

/// An account at an ACME server.
#[derive(Clone, Debug, PartialEq)]
pub struct Resolver {
    pub directory: String,
    pub email: Option<String>,
    /// Root certificates of the ACME server as PEM; empty for those of the host.
    pub roots: String,
    /// Key id and key of an external account binding.
    pub binding: Option<(String, String)>,
    pub challenge: Challenge,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Challenge {
    Http,
    TlsAlpn,
    /// `hook` is a program or a URL that sets the record, and `delay` the time until all name servers have it.
    Dns {
        hook: String,
        delay: Duration,
    },
}

impl Default for Resolver {
    fn default() -> Self {
        Self {
            directory: LETS_ENCRYPT.into(),
            email: None,
            roots: String::new(),
            binding: None,
            challenge: Challenge::TlsAlpn,
        }
    }
}

impl Settings {
    /// Parses the settings. A section with a problem is reported and left out, so that whatever refers to it fails too.
    pub fn parse(labels: &Labels, files: &Files) -> Self {
        let mut all = Options::new(labels);
        let mut problems = Vec::new();
        let mut tls = all.named("tls.options");
        tls.entry(DEFAULT.into()).or_default();
        let mut transports = all.named("http.serverstransports");
        transports.insert(DEFAULT.into(), all.section("serverstransport"));
        let mut entry_points = all.named("entrypoints");
        add_usual_entry_points(&mut entry_points);
        let mut settings = Self {
            entry_points: each(entry_points, &mut problems, Listen::read),
            tls_options: each(tls, &mut problems, |section| tls_options(section, files)),
            transports: each(transports, &mut problems, |section| transport(section, files)),
            ..Self::default()
        };
        for (name, section) in all.named("certificatesresolvers") {
            let read = section.read(|section| section.section("acme").read(|acme| resolver(acme, files)));
            settings.resolvers.insert(name, read.map_err(|problem| problems.push(problem)).ok());
        }
        problems.extend(settings.read_switches(&mut all).into_iter().filter_map(Result::err));
        Self { definitions: all, problems, ..settings }
    }

    fn read_switches(&mut self, all: &mut Options) -> [Result<()>; 6] {
        let access_log = all.switched("accesslog", |log| {
            let is_json = log.choice("format", &[("common", false), ("json", true)])? == Some(true);
            Ok(AccessLog { is_json, path: log.text("filepath") })
        });
        let mut merged = all.section("providers.docker");
        all.map("providers.swarm").into_iter().for_each(|(key, value)| merged.set(&key, value));
        [
            all.get("enabled").map(|is_on| self.enabled = is_on),
            all.flag("forwarded").map(|is_on| self.forwarded = is_on),
            all.flag("requestid").map(|is_on| self.request_id = is_on),
            all.flag("tracecontext").map(|is_on| self.trace_context = is_on),
            access_log.map(|log| self.access_log = log),
            merged.read(provider).map(|provider| self.provider = provider),
        ]
    }

    /// Finds an entry point by its own name, or by a usual name of its port.
    pub(crate) fn entry_point(&self, name: &str) -> Result<(&String, &Listen)> {
        let name = name.to_lowercase();
        let usual = USUAL_ENTRY_POINTS.iter().find(|(_, names)| names.contains(&name.as_str()));
        let other = || {
            let (port, names) = usual?;
            self.entry_points
                .iter()
                .find(|(name, listen)| listen.address.port() == *port || names.contains(&name.as_str()))
        };
        self.entry_points.get_key_value(&name).or_else(other).ok_or_else(|| {
            format!("there is no entry point {name}; add it with `skep proxy set entrypoints.{name}.address=:PORT`")
        })
    }
}

/// Returns the key of the setting that corresponds to one of Traefik's flags or labels. Returns `None` for those that
/// do not affect traffic, such as `log.level`.
pub fn key_of(flag: &str) -> Option<String> {
    const SECTIONS: [&str; 9] = ["api", "debug", "global", "log", "loglevel", "metrics", "pilot", "ping", "tracing"];
    const OPTIONS: [&str; 4] =
        ["accesslog.bufferingsize", "core.defaultrulesyntax", "providers.providersthrottleduration", "web"];
    let flag = flag.to_lowercase();
    let key = flag.trim_start_matches("traefik.");
    match key.split('.').collect::<Vec<_>>()[..] {
        ["docker", ..] => Some(format!("providers.{key}")),
        ["entrypoints", _, "http3", ..] => None,
        [section, ..] if SECTIONS.contains(&section) || OPTIONS.contains(&key) => None,
        _ => Some(key.to_owned()),
    }
}

fn each<T>(
    sections: BTreeMap<String, Options>,
    problems: &mut Vec<String>,
    read: impl Fn(&mut Options) -> Result<T>,
) -> BTreeMap<String, T> {
    let read = |(name, section): (String, Options)| {
        Some((name, section.read(&read).map_err(|text| problems.push(text)).ok()?))
    };
    sections.into_iter().filter_map(read).collect()
}

fn add_usual_entry_points(sections: &mut BTreeMap<String, Options>) {
    for (port, names) in USUAL_ENTRY_POINTS {
        let has_port =
            |section: &Options| matches!(section.clone().with("address", address), Ok(Some(own)) if own.port() == port);
        if !sections.values().any(has_port) {
            let name = names.iter().find(|name| sections.contains_key(**name)).unwrap_or(&names[0]);
            let section = sections.entry((*name).to_owned()).or_default();
            if !section.contains("address") {
                section.set("address", format!(":{port}"));
            }
        }
    }
}

fn address(text: &str) -> Result<SocketAddr> {
    let text = text.trim_end_matches("/tcp");
    let any =
        text.strip_prefix(':').and_then(|port| Some(SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), port.parse().ok()?)));
    any.or(text.parse().ok())
        .filter(|address| address.port() != 0)
        .ok_or_else(|| "must be a TCP address like :8080 or 10.0.0.1:8080".to_owned())
}

impl Listen {
    pub(crate) fn new(address: SocketAddr, side: Side) -> Self {
        Self {
            address,
            side,
            trusted_forwarders: Vec::new(),
            trusted_proxies: Vec::new(),
            idle_timeout: Duration::from_secs(180),
            read_timeout: Duration::from_secs(60),
            max_header_bytes: 64 << 10,
            is_default: false,
            middlewares: Vec::new(),
            tls: None,
            redirection: Options::default(),
        }
    }

    fn read(options: &mut Options) -> Result<Self> {
        let address =
            options.with("address", address)?.ok_or_else(|| options.invalid("address", "a value is required"))?;
        let usual = Self::new(address, Side::Public);
        let mut timeout = |name| -> Result<_> {
            let limit = options.duration(&format!("transport.respondingtimeouts.{name}"))?;
            Ok(limit.map(|limit| if limit.is_zero() { Duration::MAX } else { limit }))
        };
        Ok(Self {
            idle_timeout: timeout("idletimeout")?.unwrap_or(usual.idle_timeout),
            read_timeout: timeout("readtimeout")?.unwrap_or(usual.read_timeout),
            trusted_forwarders: options.section("forwardedheaders").read(trusted)?,
            trusted_proxies: options.section("proxyprotocol").read(trusted)?,
            max_header_bytes: options
                .get("http.maxheaderbytes")?
                .unwrap_or(usual.max_header_bytes)
                .clamp(8 << 10, 16 << 20),
            is_default: options.flag("asdefault")?,
            middlewares: options.words("http.middlewares"),
            tls: options.switched("http.tls", RouterTls::read)?,
            redirection: options.section("http.redirections.entrypoint"),
            ..usual
        })
    }
}

fn trusted(options: &mut Options) -> Result<Vec<IpNet>> {
    if options.flag("insecure")? {
        options.set("trustedips", "0.0.0.0/0,::/0");
    }
    options.networks("trustedips")
}

impl RouterTls {
    pub(crate) fn read(options: &mut Options) -> Result<Self> {
        let mut domains = Vec::new();
        for domain in options.named("domains").into_values() {
            domains.extend(domain.read(|names| Ok([names.words("main"), names.words("sans")].concat()))?);
        }
        Ok(Self {
            resolver: options.text("certresolver"),
            options: options.text("options"),
            domains,
            passthrough: false,
        })
    }
}

fn provider(options: &mut Options) -> Result<Provider> {
    // The proxy always watches this swarm.
    for key in ["", "swarmmode", "watch", "endpoint", "refreshseconds", "swarmmoderefreshseconds"] {
        options.text(key);
    }
    let constraint = |call: Call<'_>| {
        let (label, pattern) = match (call.name, &call.arguments[..]) {
            ("Label", [label, value]) => (label, format!("^{}$", regex::escape(value))),
            ("LabelRegex", [label, pattern]) => (label, pattern.clone()),
            _ => return Err(call.unknown()),
        };
        Ok(Expression::Call((label.clone(), Regex::new(&pattern).map_err(|error| error.to_string())?)))
    };
    Ok(Provider {
        exposed_by_default: options.flag_or("exposedbydefault", true)?,
        network: options.text("network"),
        constraints: options.with("constraints", |text| Expression::parse(text, &constraint))?,
    })
}

fn resolver(options: &mut Options, files: &Files) -> Result<Resolver> {
    // Certificates are kept in the swarm's state, and every entry point answers challenges.
    options.text("storage");
    let http = options.switched("httpchallenge", |section| Ok(section.text("entrypoint")))?.map(|_| Challenge::Http);
    let alpn = options.flag("tlschallenge")?.then_some(Challenge::TlsAlpn);
    let dns = options.switched("dnschallenge", |dns| {
        let hook = dns
            .text("hook")
            .ok_or_else(|| dns.invalid("hook", "a program or a URL that sets the record is required; names that are reachable and no wildcards need no dnschallenge"))?;
        Ok(Challenge::Dns { hook, delay: dns.duration("delaybeforecheck")?.unwrap_or(Duration::from_secs(60)) })
    })?;
    Ok(Resolver {
        directory: options.text("caserver").unwrap_or_else(|| LETS_ENCRYPT.to_owned()),
        email: options.text("email"),
        roots: options.files("cacertificates", files)?,
        binding: options.switched("eab", |eab| Ok((eab.required("kid")?, eab.required("hmacencoded")?)))?,
        challenge: dns.or(alpn).or(http).unwrap_or(Challenge::TlsAlpn),
    })
}

fn tls_options(options: &mut Options, files: &Files) -> Result<TlsOptions> {
    let client_roots = options.files("clientauth.cafiles", files)?;
    let kinds = [("RequireAndVerifyClientCert", true), ("VerifyClientCertIfGiven", false)];
    let required = options.choice("clientauth.clientauthtype", &kinds)?;
    if required.is_some() && client_roots.is_empty() {
        return Err(options.invalid("clientauth.cafiles", "a value is required"));
    }
    Ok(TlsOptions {
        only_tls13: options.choice("minversion", &[("VersionTLS12", false), ("VersionTLS13", true)])? == Some(true),
        strict_sni: options.flag("snistrict")?,
        requires_client_certificate: required != Some(false),
        client_roots,
    })
}

fn transport(options: &mut Options, files: &Files) -> Result<Arc<Transport>> {
    Ok(Arc::new(Transport {
        skips_verification: options.flag("insecureskipverify")?,
        server_name: options.text("servername"),
        roots: options.files("rootcas", files)?,
        response_timeout: options
            .duration("forwardingtimeouts.responseheadertimeout")?
            .filter(|limit| !limit.is_zero()),
        proxy_protocol: None,
    }))
}
