//! The proxy's settings, which users change with `skep settings set proxy.…`. They are named like the options in
//! Traefik's static configuration.

use std::collections::BTreeMap;
use std::net::{Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use skep_model::Labels;
use skep_model::routing::take_over::{self, Stage};

use crate::access_log::Selection;
use crate::expression::{Call, Expression};
use crate::options::Options;
use crate::regexp::Regex;
use crate::resolver::resolver;
pub use crate::resolver::{Challenge, Resolver};
use crate::service::Transport;
use crate::{Files, Result};

pub const DEFAULT: &str = "default";
/// The leader sets this when it sees an nginx-proxy with password files, which skep cannot read.
pub const HTPASSWD: &str = "nginxproxy.htpasswd";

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
    /// True if any route from nginx-proxy's variables may have had a password, so that none is served.
    pub(crate) had_htpasswd: bool,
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
    pub(crate) default_rule: Option<String>,
    /// Ids of the workers whose containers count like those of managers; `*` for all. A worker chooses its host name.
    pub(crate) trusted_nodes: Vec<String>,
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
    /// Time limit for the client to take the next part of a response; `None` for the proxy's own.
    pub write_timeout: Option<Duration>,
    pub max_header_bytes: usize,
    /// True on port 443 if the settings say nothing about TLS. Routers then serve no clear text unless they ask for it.
    pub(crate) expects_tls: bool,
    pub(crate) is_default: bool,
    pub(crate) middlewares: Vec<String>,
    pub(crate) refused_escapes: Vec<&'static str>,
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
    /// A Kubernetes Service's address, for the pods of this host.
    Pods,
    /// This proxy's address on the pods' network, for the proxies of all hosts.
    PodPeers,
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
    pub only_tls12: bool,
    /// The allowed cipher suites of TLS 1.2, by their standard names; empty for all.
    pub cipher_suites: Vec<String>,
    /// The allowed key exchanges, by their standard names in lower case; empty for all.
    pub curves: Vec<String>,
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
    pub selection: Selection,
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

    fn read_switches(&mut self, all: &mut Options) -> [Result<()>; 8] {
        let access_log = all.switched("accesslog", |log| {
            let is_json = log.choice("format", &[("common", false), ("json", true)])? == Some(true);
            Ok(AccessLog { is_json, path: log.text("filepath"), selection: Selection::read(log)? })
        });
        let mut merged = all.section("providers.docker");
        all.map("providers.swarm").into_iter().for_each(|(key, value)| merged.set(&key, value));
        // The leader and the agents read these two as `Stage::of` does.
        all.text(take_over::FROM);
        [
            all.choice(take_over::STAGE, &Stage::NAMES).map(drop),
            all.get("enabled").map(|is_on| self.enabled = is_on),
            all.flag("forwarded").map(|is_on| self.forwarded = is_on),
            all.flag(HTPASSWD).map(|is_on| self.had_htpasswd = is_on),
            all.flag("requestid").map(|is_on| self.request_id = is_on),
            all.flag("tracecontext").map(|is_on| self.trace_context = is_on),
            access_log.map(|log| self.access_log = log),
            merged.read(provider).map(|provider| self.provider = provider),
        ]
    }

    /// Moves the TLS options and the transports out of an object's definitions, and returns their problems. The default
    /// TLS options add to those in `labels`, the settings.
    pub(crate) fn adopt(&mut self, labels: &Labels, definitions: &mut Options, files: &Files) -> Vec<String> {
        let mut problems = Vec::new();
        let mut tls = definitions.named("tls.options");
        if let Some(default) = tls.get_mut(DEFAULT) {
            Options::new(labels).map("tls.options.default").iter().for_each(|(key, value)| default.set(key, value));
            self.tls_options.remove(DEFAULT);
        }
        self.tls_options.extend(each(tls, &mut problems, |section| tls_options(section, files)));
        let transports = definitions.named("http.serverstransports");
        self.transports.extend(each(transports, &mut problems, |section| transport(section, files)));
        problems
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
            format!(
                "there is no entry point {name}; add it with `skep settings set proxy.entrypoints.{name}.address=:PORT`"
            )
        })
    }

    /// Finds an entry point by its name or its port. 80 and 443 also mean the usual ones after they were moved.
    pub fn entry_point_at(&self, name_or_port: &str) -> Result<(&String, &Listen)> {
        let Ok(port) = name_or_port.parse::<u16>() else { return self.entry_point(name_or_port) };
        let usual = || self.entry_point(USUAL_ENTRY_POINTS.iter().find(|(usual, _)| *usual == port)?.1[0]).ok();
        self.entry_points.iter().find(|(_, listen)| listen.address.port() == port).or_else(usual).ok_or_else(|| {
            format!(
                "the proxy has no port {port}; add it with `skep settings set proxy.entrypoints.NAME.address=:{port}`"
            )
        })
    }
}

/// Returns the key of the setting that corresponds to one of Traefik's flags or labels.
pub fn key_of(flag: &str) -> String {
    let flag = flag.to_lowercase();
    let key = flag.trim_start_matches("traefik.");
    if key.split('.').next() == Some("docker") { format!("providers.{key}") } else { key.to_owned() }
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
            write_timeout: None,
            expects_tls: false,
            max_header_bytes: 64 << 10,
            is_default: false,
            middlewares: Vec::new(),
            refused_escapes: Vec::new(),
            tls: None,
            redirection: Options::default(),
        }
    }

    fn read(options: &mut Options) -> Result<Self> {
        let address =
            options.with("address", address)?.ok_or_else(|| options.invalid("address", "a value is required"))?;
        let usual = Self::new(address, Side::Public);
        // A bare `--entrypoints.NAME` only names the entry point.
        options.flag("")?;
        let expects_tls = address.port() == 443 && !options.contains("http.tls");
        let mut timeout = |name| -> Result<_> {
            let limit = options.duration(&format!("transport.respondingtimeouts.{name}"))?;
            Ok(limit.map(|limit| if limit.is_zero() { Duration::MAX } else { limit }))
        };
        Ok(Self {
            idle_timeout: timeout("idletimeout")?.unwrap_or(usual.idle_timeout),
            read_timeout: timeout("readtimeout")?.unwrap_or(usual.read_timeout),
            write_timeout: timeout("writetimeout")?,
            expects_tls,
            trusted_forwarders: options.section("forwardedheaders").read(trusted)?,
            trusted_proxies: options.section("proxyprotocol").read(trusted)?,
            max_header_bytes: options
                .get("http.maxheaderbytes")?
                .unwrap_or(usual.max_header_bytes)
                .clamp(8 << 10, 16 << 20),
            is_default: options.flag("asdefault")?,
            middlewares: options.words("http.middlewares"),
            refused_escapes: options
                .section("http.encodedcharacters")
                .read(|section| crate::path::refused_escapes(section, true))?,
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
        Ok(Expression::Call((label.clone(), Regex::new(&pattern)?)))
    };
    Ok(Provider {
        exposed_by_default: options.flag_or("exposedbydefault", true)?,
        network: options.text("network"),
        trusted_nodes: options.words("trustednodes"),
        default_rule: options.with("defaultrule", |template| {
            crate::default_rule::rule(template, "service", &Labels::new()).map(|_| template.to_owned())
        })?,
        constraints: options.with("constraints", |text| Expression::parse(text, &constraint))?,
    })
}

const CIPHER_SUITES: [&str; 9] = [
    "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_AES_128_GCM_SHA256",
    "TLS_AES_256_GCM_SHA384",
    "TLS_CHACHA20_POLY1305_SHA256",
];
const CURVES: [&str; 4] = ["x25519", "secp256r1", "secp384r1", "x25519mlkem768"];

/// Reads a list of allowed algorithms, and returns those that the proxy has. `spell` gives the standard name.
fn allowed(options: &mut Options, key: &str, known: &[&str], spell: fn(&str) -> String) -> Result<Vec<String>> {
    let given = options.words(key);
    let usable: Vec<String> =
        given.iter().map(|name| spell(name)).filter(|name| known.contains(&name.as_str())).collect();
    if usable.is_empty() && !given.is_empty() {
        return Err(options.invalid(key, format!("must include one of {}", known.join(", "))));
    }
    Ok(usable)
}

fn tls_options(options: &mut Options, files: &Files) -> Result<TlsOptions> {
    let client_roots = options.files("clientauth.cafiles", files)?;
    let kinds = [("RequireAndVerifyClientCert", true), ("VerifyClientCertIfGiven", false)];
    let required = options.choice("clientauth.clientauthtype", &kinds)?;
    if required.is_some() && client_roots.is_empty() {
        return Err(options.invalid("clientauth.cafiles", "a value is required"));
    }
    // Traefik ignores it, too.
    options.flag("preferserverciphersuites")?;
    let cipher_suites = allowed(options, "ciphersuites", &CIPHER_SUITES, |name| {
        if name.ends_with("POLY1305") { format!("{name}_SHA256") } else { name.to_owned() }
    })?;
    let curves = allowed(options, "curvepreferences", &CURVES, |name| {
        let name = name.to_lowercase();
        name.strip_prefix("curvep").map_or_else(|| name.clone(), |bits| format!("secp{bits}r1"))
    })?;
    let only_tls12 = options.choice("maxversion", &[("VersionTLS12", true), ("VersionTLS13", false)])? == Some(true);
    Ok(TlsOptions {
        only_tls12,
        cipher_suites,
        curves,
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
        dial_timeout: options.duration("forwardingtimeouts.dialtimeout")?.filter(|limit| !limit.is_zero()),
        proxy_protocol: None,
    }))
}
