//! The state of a client's connection and of one request on it, and the headers that describe the client to the
//! application.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use http::header::{FORWARDED, HOST, UPGRADE};
use http::{HeaderMap, HeaderName, HeaderValue};
use rustls::pki_types::CertificateDer;
use skep_model::kubernetes::calls::PodCall;
use skep_routes::header::{
    self, FORWARDED_FOR, FORWARDED_HOST, FORWARDED_PORT, FORWARDED_PROTO, FORWARDED_SERVER, REAL_IP,
};
use skep_routes::middleware::Retry;
use skep_routes::path::split_host;
use skep_routes::pod_calls::principal;
use skep_routes::settings::{Listen, Side, TlsOptions};
use skep_routes::variables::Variables;
use tokio_util::sync::CancellationToken;

use crate::share::Share;
use crate::table::{LiveTable, Table};
use crate::upstream::backend::Backend;
use crate::wire::Interim;

/// Header of an east-west request that has the name of the calling service.
const CALLER: &str = "x-skep-caller";
/// The same for a call to a pod, as Istio names it.
const CALLING_POD: &str = "x-forwarded-client-cert";

/// Headers that only a proxy may set.
const PROXY_HEADERS: [&str; 13] = [
    "forwarded",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-method",
    "x-forwarded-port",
    "x-forwarded-prefix",
    "x-forwarded-proto",
    "x-forwarded-server",
    "x-forwarded-tls-client-cert",
    "x-forwarded-tls-client-cert-info",
    "x-forwarded-uri",
    "x-real-ip",
    CALLER,
];

/// A connection from a client.
pub(crate) struct Client {
    pub(crate) live: LiveTable,
    pub(crate) entry_point: String,
    pub(crate) side: Side,
    pub(crate) address: SocketAddr,
    /// The IP address of `address` as a header value, which is formatted once for all requests.
    pub(crate) ip: HeaderValue,
    /// The address that the client connected to.
    pub(crate) destination: SocketAddr,
    pub(crate) tls: Option<Session>,
    /// Identity of the calling service, such as `api.skep`; empty unless the connection is east-west.
    pub(crate) caller: String,
    pub(crate) requests_begun: AtomicU64,
    pub(crate) requests_ended: AtomicU64,
    /// Cancelling this closes an HTTP connection once its current requests are answered.
    pub(crate) closing: CancellationToken,
    pub(crate) share: Share,
}

/// The result of a TLS handshake with a client.
pub(crate) struct Session {
    pub(crate) server_name: String,
    pub(crate) options: Option<TlsOptions>,
    pub(crate) client_chain: Vec<CertificateDer<'static>>,
}

/// Splits an east-west server name such as `10-0-1-5.api.skep` into the task's address and its service's domain.
pub(crate) fn parse_callee(server_name: &str) -> Option<(Ipv4Addr, &str)> {
    let (task, domain) = server_name.split_once('.')?;
    Some((task.replace('-', ".").parse().ok()?, domain))
}

impl Client {
    pub(crate) fn variables<'a>(&self, uri: &'a http::Uri, headers: &'a HeaderMap) -> Variables<'a> {
        Variables { uri, headers, is_tls: self.tls.is_some(), client: self.address.ip() }
    }

    pub(crate) fn calling_service(&self) -> &str {
        self.caller.split('.').next().unwrap_or_default()
    }

    /// For a connection from another proxy, returns the task that it chose and the domain of that task's service.
    pub(crate) fn callee(&self) -> Option<(Ipv4Addr, &str)> {
        parse_callee(&self.tls.as_ref().filter(|_| self.side == Side::Peers)?.server_name)
    }

    /// The same for a call to a pod.
    pub(crate) fn pod_call(&self) -> Option<PodCall> {
        let session = self.tls.as_ref().filter(|_| self.side == Side::PodPeers)?;
        PodCall::parse(&session.server_name).map(|(call, _)| call)
    }

    /// Appends the client to `X-Forwarded-For`. Call it after the middlewares: their option `depth` counts only the
    /// addresses that the request arrived with.
    pub(crate) fn append_address(&self, headers: &mut HeaderMap) {
        if self.side == Side::Public && headers.append(FORWARDED_FOR, self.ip.clone()) {
            let joined = header::items(headers, FORWARDED_FOR).collect::<Vec<_>>().join(", ");
            header::set(headers, FORWARDED_FOR, &joined);
        }
    }
}

/// One request on its way through the proxy.
pub(crate) struct Exchange<'a> {
    pub(crate) table: &'a Arc<Table>,
    pub(crate) client: &'a Arc<Client>,
    pub(crate) retry: Option<Retry>,
    /// Number of attempts that failed.
    pub(crate) failures: u32,
    pub(crate) backend: Option<Arc<Backend>>,
    /// True if the request reached a balancer and no backend has answered it.
    pub(crate) is_unanswered: bool,
    pub(crate) user: String,
    /// Slots that the request holds in `inflightreq` limits and in its service's load. Dropping them frees them.
    pub(crate) slots: Vec<Arc<dyn Send + Sync>>,
    /// The way to the client for responses with a status of 1xx. Requests that the proxy makes itself have none.
    pub(crate) interim: Option<Arc<Interim>>,
}

impl<'a> Exchange<'a> {
    pub(crate) fn new(table: &'a Arc<Table>, client: &'a Arc<Client>) -> Self {
        Self {
            table,
            client,
            retry: None,
            failures: 0,
            backend: None,
            is_unanswered: false,
            user: String::new(),
            slots: Vec::new(),
            interim: None,
        }
    }

    /// Sets the headers from which the application learns where the request came from, and removes forged ones.
    pub(crate) fn describe(&self, headers: &mut HeaderMap, listen: &Listen) {
        match self.client.side {
            Side::Public => self.describe_client(headers, listen),
            Side::Tasks | Side::Pods => {}
            Side::PodPeers => {
                header::remove_if(headers, |name| {
                    header::is_alias(name, CALLING_POD) || header::is_alias(name, CALLER)
                });
                if let Some(name) = principal(&self.client.caller) {
                    header::set(headers, HeaderName::from_static(CALLING_POD), &format!("URI=spiffe://{name}"));
                }
            }
            Side::Peers => {
                header::remove_if(headers, |name| header::is_alias(name, CALLER));
                header::set(headers, HeaderName::from_static(CALLER), self.client.calling_service());
            }
        }
        let settings = &self.table.plan.config.settings;
        if settings.request_id && !headers.contains_key(header::REQUEST_ID) {
            header::set(headers, header::REQUEST_ID, &format!("{:032x}", rand::random::<u128>()));
        }
        if settings.trace_context && !headers.contains_key("traceparent") {
            let (trace, span): (u128, u64) = rand::random();
            header::set(headers, HeaderName::from_static("traceparent"), &format!("00-{trace:032x}-{span:016x}-01"));
        }
    }

    fn describe_client(&self, headers: &mut HeaderMap, listen: &Listen) {
        let ip = self.client.address.ip();
        let is_tls = self.client.tls.is_some();
        let is_trusted = listen.trusted_forwarders.iter().any(|network| network.contains(&ip));
        let forged = if is_trusted { &[CALLER][..] } else { &PROXY_HEADERS };
        header::remove_if(headers, |name| {
            name.starts_with(['x', 'f']) && forged.iter().any(|own| header::is_alias(name, own))
        });

        let is_websocket = header::text(headers, UPGRADE).eq_ignore_ascii_case("websocket");
        let http_scheme = if is_tls { "https" } else { "http" };
        let websocket_scheme = if is_tls { "wss" } else { "ws" };
        let scheme = if is_websocket { websocket_scheme } else { http_scheme };
        let host = headers.get(HOST).cloned().unwrap_or(HeaderValue::from_static(""));
        let text = host.to_str().unwrap_or_default();
        headers.reserve(6);
        let protocol = headers.entry(FORWARDED_PROTO).or_insert(HeaderValue::from_static(scheme));
        let is_secure = is_tls || protocol == "https" || protocol == "wss";
        let usual_port = HeaderValue::from_static(if is_secure { "443" } else { "80" });
        let stated_port = split_host(text).1.and_then(|port| port.parse().ok());
        headers.entry(FORWARDED_PORT).or_insert(stated_port.unwrap_or(usual_port));
        headers.entry(REAL_IP).or_insert_with(|| self.client.ip.clone());
        if self.table.plan.config.settings.forwarded {
            let node = if ip.is_ipv6() { format!("\"[{ip}]\"") } else { ip.to_string() };
            if let Ok(element) = format!("for={node};host=\"{text}\";proto={http_scheme}").parse() {
                headers.append(FORWARDED, element);
            }
        }
        headers.entry(FORWARDED_HOST).or_insert(host);
        if let Some(hostname) = &self.table.hostname {
            headers.insert(FORWARDED_SERVER, hostname.clone());
        }
    }
}
