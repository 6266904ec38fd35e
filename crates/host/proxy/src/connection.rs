//! Serves one connection from a client, after detecting its protocol. Every port takes HTTP with and without TLS.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use rustls::server::{Accepted, Acceptor, ResolvesServerCert};
use skep_model::routing::proxy::Purpose;
use skep_model::routing::proxy_protocol::{self, Parsed};
use skep_routes::config::{EntryPoint, Traffic};
use skep_routes::dashboard::names_host;
use skep_routes::rule::Subject;
use skep_routes::settings::{DEFAULT, Listen, Side};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{sleep, timeout};
use tokio_rustls::server::{StartHandshake, TlsStream};
use tokio_util::sync::CancellationToken;

use crate::error::ConnectionError;
use crate::exchange::{Client, Session, parse_callee};
use crate::share::Share;
use crate::table::{self, LiveTable, Table};
use crate::tls::pem;
use crate::tls::server::{ACME_PROTOCOL, for_challenge};
use crate::upstream::balancer::Balancer;
use crate::wire::{MAX_HEADERS, Wire};
use crate::{pod_calls, request, tcp};

/// Time limit for the handshake, and again for the head of the first request.
const OPENING_TIMEOUT: Duration = Duration::from_secs(10);
/// Time that an idle connection stays open after its graceful shutdown has begun, for a request that is on its way.
const CLOSING_TIMEOUT: Duration = Duration::from_secs(1);
/// The first byte of a TLS handshake.
const TLS_RECORD: u8 = 0x16;
const MAX_HELLO_BYTES: usize = 64 << 10;

/// A connection whose protocol is known, and whose handshake is done.
enum Opened {
    Http(TcpStream),
    Https(Box<TlsStream<TcpStream>>),
    /// A connection to relay, with the bytes that were read from it for routing.
    Tcp(TcpStream, Vec<u8>, Arc<Balancer>),
    Tls(Box<TlsStream<TcpStream>>, Arc<Balancer>),
}

pub(crate) async fn serve(
    stream: TcpStream,
    live: LiveTable,
    entry_point: String,
    slot: OwnedSemaphorePermit,
    closing: CancellationToken,
) -> Result<(), ConnectionError> {
    let table = live.load_full();
    let entry = table.plan.config.entry_points.get(&entry_point).ok_or(ConnectionError::EntryPointRemoved)?;
    if let Some(limit) = entry.listen.write_timeout {
        let millis = i32::try_from(limit.as_millis()).unwrap_or(i32::MAX).unsigned_abs();
        rustix::net::sockopt::set_tcp_user_timeout(&stream, millis).map_err(std::io::Error::from)?;
    }
    let canonical = |address: SocketAddr| SocketAddr::new(address.ip().to_canonical(), address.port());
    let address = canonical(stream.peer_addr()?);
    let destination = canonical(stream.local_addr()?);
    let caller = match (entry.listen.side, address) {
        (side @ (Side::Tasks | Side::Pods), SocketAddr::V4(task)) => {
            let identity = |table: &Table| {
                let endpoints = &table.plan.endpoints;
                let callers = if side == Side::Pods { &endpoints.pods.callers } else { &endpoints.callers };
                let domain = callers.get(task.ip())?;
                table.tls.callers.contains_key(domain).then(|| domain.clone())
            };
            table::soon(&live, identity).await
        }
        _ => None,
    };
    let mut client = Client {
        live,
        entry_point,
        side: entry.listen.side,
        address,
        ip: address.ip().to_string().parse()?,
        destination,
        tls: None,
        caller: caller.unwrap_or_default(),
        requests_begun: 0.into(),
        requests_ended: 0.into(),
        closing,
        share: Share::claim(slot, address.ip())?,
    };
    let opened = timeout(OPENING_TIMEOUT, Box::pin(open(stream, &mut client, &table, entry))).await??;
    let Listen { max_header_bytes, idle_timeout, .. } = entry.listen;
    drop(table);
    match opened {
        Opened::Http(stream) => Box::pin(http(stream, Arc::new(client), max_header_bytes, idle_timeout)).await,
        Opened::Https(stream) => Box::pin(http(stream, Arc::new(client), max_header_bytes, idle_timeout)).await,
        Opened::Tcp(stream, start, balancer) => Box::pin(tcp::relay(stream, &start, &balancer, &client)).await,
        Opened::Tls(stream, balancer) => Box::pin(tcp::relay(stream, &[], &balancer, &client)).await,
    }
}

async fn open(
    mut stream: TcpStream,
    client: &mut Client,
    table: &Table,
    entry: &EntryPoint,
) -> Result<Opened, ConnectionError> {
    if entry.listen.trusted_proxies.iter().any(|network| network.contains(&client.address.ip()))
        && let Some(addresses) = read_proxy_header(&mut stream).await?
    {
        (client.address, client.destination) = addresses;
        client.ip = client.address.ip().to_string().parse()?;
        client.share.pass_to(client.address.ip())?;
    }
    let plain = table.plan.config.route(entry, Traffic::Tcp, &Subject::new("", client.address.ip()));
    // In some protocols the server speaks first, so the proxy waits for the client only if the first byte matters.
    let mut first = [0];
    if plain.is_none() || entry.has(Traffic::Tls) || entry.has(Traffic::Https) {
        stream.peek(&mut first).await?;
    }
    match plain {
        _ if first == [TLS_RECORD] => open_tls(stream, client, table, entry).await,
        Some(router) => Ok(Opened::Tcp(stream, Vec::new(), tcp::admit(table, router, client)?)),
        None => Ok(Opened::Http(stream)),
    }
}

/// Takes a PROXY header from the stream, if it starts with one.
async fn read_proxy_header(stream: &mut TcpStream) -> Result<Option<(SocketAddr, SocketAddr)>, ConnectionError> {
    let mut start = [0; proxy_protocol::DECISIVE_BYTES];
    loop {
        let length = stream.peek(&mut start).await?;
        match proxy_protocol::parse(&start[..length]).ok_or(ConnectionError::InvalidProxyHeader)? {
            Parsed::Header { length, addresses } => {
                return Ok(stream.read_exact(&mut vec![0; length]).await.map(|_| addresses)?);
            }
            // `peek` does not wait while there are unread bytes.
            Parsed::Incomplete if length > 0 => sleep(Duration::from_millis(10)).await,
            Parsed::Incomplete | Parsed::Absent => return Ok(None),
        }
    }
}

/// Reads the TLS ClientHello. Returns it parsed, and also its bytes, which a passthrough router must forward.
async fn read_hello(stream: &mut TcpStream) -> Result<(Accepted, Vec<u8>), ConnectionError> {
    let mut acceptor = Acceptor::default();
    let mut bytes = Vec::with_capacity(2048);
    loop {
        let mut fed = bytes.len();
        if fed > MAX_HELLO_BYTES || stream.read_buf(&mut bytes).await? == 0 {
            return Err(ConnectionError::IncompleteHello);
        }
        while fed < bytes.len() {
            fed += acceptor.read_tls(&mut &bytes[fed..])?.max(1);
        }
        match acceptor.accept() {
            Ok(Some(accepted)) => return Ok((accepted, bytes)),
            Ok(None) => {}
            Err((error, mut alert)) => {
                bytes.clear();
                alert.write_all(&mut bytes)?;
                stream.write_all(&bytes).await?;
                return Err(error.into());
            }
        }
    }
}

async fn open_tls(
    mut stream: TcpStream,
    client: &mut Client,
    table: &Table,
    entry: &EntryPoint,
) -> Result<Opened, ConnectionError> {
    let config = &*table.plan.config;
    let (accepted, bytes) = read_hello(&mut stream).await?;
    let hello = accepted.client_hello();
    let server_name = hello.server_name().unwrap_or_default().to_owned();
    let alpn = Vec::from_iter(hello.alpn().into_iter().flatten());
    let is_dashboard = config.is_dashboard(&client.entry_point, &server_name, &table.plan.hostname);
    let subject = Subject { alpn: &alpn, ..Subject::new(&server_name, client.address.ip()) };
    let position = config.route_tls(entry, &subject).filter(|_| !is_dashboard);
    if alpn == [ACME_PROTOCOL]
        && let Some(pem_text) = table::challenge(&client.live, &server_name).await
    {
        StartHandshake::from_parts(accepted, stream).into_stream(for_challenge(&pem_text)?).await?.shutdown().await?;
        return Err(ConnectionError::ChallengeAnswered);
    }
    let router = position.map(|position| &config.routers[position]);
    let mut relay = position
        .filter(|position| config.routers[*position].traffic == Traffic::Tls)
        .map(|position| tcp::admit(table, position, client))
        .transpose()?;
    if let Some(balancer) = relay.clone().filter(|_| router.is_some_and(|router| router.passthrough)) {
        return Ok(Opened::Tcp(stream, bytes, balancer));
    }

    let options = router.map_or(DEFAULT, |router| &router.tls_options);
    let (server, options) = match client.side {
        Side::Public => (table.tls.public.get(options), config.settings.tls_options.get(options).cloned()),
        Side::Peers => (check_callee(table, entry, &server_name).await.and(table.tls.peers.as_ref()), None),
        Side::PodPeers => {
            let pods = pod_calls::find_callee(table, &server_name).await.ok_or(ConnectionError::NoBackend)?;
            relay = alpn.is_empty().then_some(pods);
            (table.tls.peers.as_ref(), None)
        }
        Side::Tasks | Side::Pods => (None, None),
    };
    let mut server = server.ok_or(ConnectionError::NoTlsConfiguration)?.clone();
    if is_dashboard && let Some(own) = host_certificate(table, client, &server_name) {
        Arc::make_mut(&mut server).cert_resolver = own;
    } else if table.plan.awaits_secrets {
        // A client that gets no answer tries again. One that gets the default certificate warns of an attack.
        return Err(ConnectionError::NoCertificatesYet);
    }
    if relay.is_some() {
        // The proxy does not know the task's protocols. The client's last choice is its most conservative.
        Arc::make_mut(&mut server).alpn_protocols = Vec::from_iter(alpn.last().map(|protocol| protocol.to_vec()));
    }
    let stream = Box::new(StartHandshake::from_parts(accepted, stream).into_stream(server).await?);
    let client_chain = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
    if let (Side::Peers | Side::PodPeers, Some(identity)) = (client.side, client_chain.first()) {
        client.caller = pem::describe_der(identity)?.names.concat().replace("*.", "");
    }
    client.tls = Some(Session { server_name, options, client_chain });
    Ok(match relay {
        Some(balancer) => Opened::Tls(stream, balancer),
        None => Opened::Https(stream),
    })
}

/// Returns a certificate for a dashboard client that asks for this host's own name or address. Returns `None` if the
/// user has supplied a default certificate, or the name gets one from a resolver.
fn host_certificate(Table { plan, .. }: &Table, client: &Client, name: &str) -> Option<Arc<dyn ResolvesServerCert>> {
    let is_chosen = plan.secrets.iter().any(|secret| secret.purpose() == Some(Purpose::DefaultCertificate))
        || plan.config.certificates.contains_key(name);
    if is_chosen || !names_host(name, &plan.hostname) {
        return None;
    }
    let subject = if name.is_empty() { client.destination.ip().to_string() } else { name.to_owned() };
    plan.dashboard.certificate(&subject)
}

/// Returns `None` unless the task that an east-west call names is listening. This is checked before the handshake,
/// because until then the calling proxy has sent nothing and can take any request to another task.
async fn check_callee(table: &Table, entry: &EntryPoint, server_name: &str) -> Option<()> {
    let config = &table.plan.config;
    let (address, domain) = parse_callee(server_name)?;
    let router = config.route_tls(entry, &Subject::new(domain, address.into()))?;
    let service = config.routers[router].service?;
    table.balancers[service].task(address)?.is_listening().await.then_some(())
}

async fn http(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    client: Arc<Client>,
    max_header_bytes: usize,
    idle_timeout: Duration,
) -> Result<(), ConnectionError> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder.http1().title_case_headers(true).max_headers(MAX_HEADERS).max_buf_size(max_header_bytes);
    builder.http2().max_header_list_size(max_header_bytes as u32);
    let (stream, outbox) = Wire::new(stream, max_header_bytes);
    // hyper would copy the large future several times.
    let service =
        hyper::service::service_fn(|request| Box::pin(request::serve(client.clone(), outbox.clone(), request)));
    let mut connection = pin!(builder.serve_connection_with_upgrades(TokioIo::new(stream), service));
    // In a task of its own, the timer and the token are not polled for every request.
    let watch =
        client.closing.clone().run_until_cancelled_owned(idleness(client.clone(), OPENING_TIMEOUT, idle_timeout));
    let failed = |error| ConnectionError::Io(std::io::Error::other(error));
    tokio::select! {
        biased;
        ended = &mut connection => return ended.map_err(failed),
        _ = tokio_util::task::AbortOnDropHandle::new(tokio::spawn(watch)) => connection.as_mut().graceful_shutdown(),
    }
    tokio::select! {
        ended = connection => ended.map_err(failed),
        () = idleness(client.clone(), CLOSING_TIMEOUT, CLOSING_TIMEOUT) => Ok(()),
    }
}

/// Returns when the connection has been idle for a whole period. A client that has sent only a part of a request's head
/// counts as idle.
async fn idleness(client: Arc<Client>, first_period: Duration, later_periods: Duration) {
    let mut period = first_period.min(later_periods);
    let mut ended = 0;
    loop {
        sleep(period).await;
        if client.requests_begun.load(Relaxed) == ended {
            return;
        }
        period = later_periods;
        ended = client.requests_ended.load(Relaxed);
    }
}
