//! What the proxy knows about a connection and about one request on it, and how it tells the application.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use http::header::{FORWARDED, HOST, UPGRADE};
use http::{HeaderMap, HeaderName, HeaderValue};
use rustls::pki_types::CertificateDer;
use skep_routes::header::{
    self, FORWARDED_FOR, FORWARDED_HOST, FORWARDED_PORT, FORWARDED_PROTO, FORWARDED_SERVER, REAL_IP,
};
use skep_routes::middleware::Retry;
use skep_routes::path::split_host;
use skep_routes::settings::{Listen, Side, TlsOptions};
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::sync::CancellationToken;

use crate::table::{LiveTable, Table};
use crate::upstream::backend::Backend;

/// East-west: the name of the calling service.
const CALLER: &str = "x-skep-caller";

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
    /// The IP address, ready for headers.
    pub(crate) ip: HeaderValue,
    /// The address that the client connected to.
    pub(crate) destination: SocketAddr,
    pub(crate) tls: Option<Session>,
    /// East-west: the domain of the calling service.
    pub(crate) caller: String,
    pub(crate) requests_begun: AtomicU64,
    pub(crate) requests_ended: AtomicU64,
    /// Ends an HTTP connection after its current requests.
    pub(crate) closing: CancellationToken,
    pub(crate) _slot: OwnedSemaphorePermit,
}

pub(crate) struct Session {
    pub(crate) server_name: String,
    pub(crate) options: Option<TlsOptions>,
    pub(crate) client_chain: Vec<CertificateDer<'static>>,
}

/// Reads a server name such as `10-0-1-5.api.skep`.
pub(crate) fn parse_callee(server_name: &str) -> Option<(Ipv4Addr, &str)> {
    let (task, domain) = server_name.split_once('.')?;
    Some((task.replace('-', ".").parse().ok()?, domain))
}

impl Client {
    pub(crate) fn calling_service(&self) -> &str {
        self.caller.split('.').next().unwrap_or_default()
    }

    /// East-west: the task that another proxy chose, and the domain of its service.
    pub(crate) fn callee(&self) -> Option<(Ipv4Addr, &str)> {
        parse_callee(&self.tls.as_ref().filter(|_| self.side == Side::Peers)?.server_name)
    }

    /// Adds the client to `X-Forwarded-For`. This comes last, because middlewares count the addresses before it.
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
    /// Attempts that failed.
    pub(crate) failures: u32,
    pub(crate) backend: Option<Arc<Backend>>,
    /// The backend was chosen and did not answer.
    pub(crate) is_unanswered: bool,
    pub(crate) user: String,
    /// Places in in-flight limits.
    pub(crate) slots: Vec<Arc<()>>,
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
        }
    }

    /// Tells the application where the request came from.
    pub(crate) fn describe(&self, headers: &mut HeaderMap, listen: &Listen) {
        match self.client.side {
            Side::Public => self.describe_client(headers, listen),
            Side::Tasks => {}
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
        let (ip, is_tls) = (self.client.address.ip(), self.client.tls.is_some());
        let is_trusted = listen.trusted_forwarders.iter().any(|network| network.contains(&ip));
        let forged = if is_trusted { &[CALLER][..] } else { &PROXY_HEADERS };
        header::remove_if(headers, |name| {
            name.starts_with(['x', 'f']) && forged.iter().any(|own| header::is_alias(name, own))
        });

        let is_websocket = header::text(headers, UPGRADE).eq_ignore_ascii_case("websocket");
        let scheme = [["http", "https"], ["ws", "wss"]][usize::from(is_websocket)][usize::from(is_tls)];
        let host = headers.get(HOST).cloned().unwrap_or(HeaderValue::from_static(""));
        let text = host.to_str().unwrap_or_default();
        headers.reserve(6);
        let told = headers.entry(FORWARDED_PROTO).or_insert(HeaderValue::from_static(scheme));
        let usual_port =
            HeaderValue::from_static(if is_tls || told == "https" || told == "wss" { "443" } else { "80" });
        headers
            .entry(FORWARDED_PORT)
            .or_insert(split_host(text).1.and_then(|port| port.parse().ok()).unwrap_or(usual_port));
        headers.entry(REAL_IP).or_insert_with(|| self.client.ip.clone());
        if self.table.plan.config.settings.forwarded {
            let node = if ip.is_ipv6() { format!("\"[{ip}]\"") } else { ip.to_string() };
            if let Ok(element) =
                format!("for={node};host=\"{text}\";proto={}", if is_tls { "https" } else { "http" }).parse()
            {
                headers.append(FORWARDED, element);
            }
        }
        headers.entry(FORWARDED_HOST).or_insert(host);
        if let Some(hostname) = &self.table.hostname {
            headers.insert(FORWARDED_SERVER, hostname.clone());
        }
    }
}
