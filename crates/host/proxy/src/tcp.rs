//! TCP routers: the proxy copies bytes between the client and one backend.

use std::sync::Arc;
use std::time::Duration;

use http::HeaderMap;
use skep_model::routing::proxy_protocol;
use skep_routes::middleware::Middleware;
use skep_routes::service::ServiceKind;
use skep_routes::settings::Side;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio_util::either::Either;

use crate::error::ConnectionError;
use crate::exchange::Client;
use crate::table::Table;
use crate::upstream::backend::Backend;
use crate::upstream::balancer::Balancer;
use crate::upstream::pool::Wanted;
use crate::{forward, pod_calls};

/// Copy buffer per direction.
const BUFFER_BYTES: usize = 32 << 10;
/// Time within which a changed policy ends a pod's open connection.
const RECHECK: Duration = Duration::from_secs(1);

/// Returns the balancer for a connection, unless the router refuses it.
pub(crate) fn admit(table: &Table, router: usize, client: &Client) -> Result<Arc<Balancer>, ConnectionError> {
    let router = &table.plan.config.routers[router];
    let allows = |middleware: &Arc<Middleware>| {
        let Middleware::AllowList { networks, client: source, .. } = &**middleware else { return false };
        let address = source.of(&HeaderMap::new(), client.address.ip());
        address.is_some_and(|address| networks.iter().any(|network| network.contains(&address)))
    };
    let is_allowed = router.middlewares.iter().all(allows);
    let mut service = router.service.filter(|_| is_allowed).ok_or(ConnectionError::ClientRefused)?;
    while let ServiceKind::Weighted(shares, _) = &table.plan.config.services[service].kind {
        service = forward::choose(table, service, shares, None).ok_or(ConnectionError::NoWeight)?;
    }
    Ok(table.balancers[service].clone())
}

/// Connects to a backend and copies bytes both ways. `start` has the bytes that were read from the client already.
pub(crate) async fn relay(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    start: &[u8],
    balancer: &Balancer,
    client: &Client,
) -> Result<(), ConnectionError> {
    let mut failing_since = None;
    let mut metered = forward::Metered::of(balancer, client.address.ip());
    let pod_call = client.pod_call();
    let (mut upstream, backend) = loop {
        if let Some(metered) = &mut metered {
            if !metered.wake().await {
                return Err(ConnectionError::NoBackend);
            }
            metered.begin();
        }
        let chosen = match pod_call {
            Some(call) => pod_calls::backend_at(balancer, call.target),
            None => metered.as_mut().and_then(|metered| metered.by_share(None)).or_else(|| balancer.next(None)),
        };
        let start_watch = chosen.as_ref().map(Backend::watch_start);
        let has_started = || start_watch.as_ref().is_some_and(|has_started| has_started());
        if let Some(backend) = chosen {
            let dial = Box::pin(dial(client, &backend, permission(client, &backend)?));
            let dialled = backend.while_alive(dial, || balancer.has_backend_up()).await;
            let has_failed = !matches!(dialled, Some(Ok(_)));
            if has_failed && has_started() {
                continue;
            }
            metered.iter_mut().for_each(|metered| metered.attempted(&backend, has_failed));
            match dialled {
                Some(Ok(upstream)) => break (upstream, backend),
                _ => backend.mark_down(),
            }
        }
        if pod_call.is_some() || !(forward::wait_for_backend(balancer, &mut failing_since).await || has_started()) {
            return Err(ConnectionError::NoBackend);
        }
    };
    let header = match backend.server.transport.proxy_protocol {
        Some(1) => proxy_protocol::text_header(client.address, client.destination).into_bytes(),
        Some(_) => proxy_protocol::header(client.address, client.destination),
        None => Vec::new(),
    };
    upstream.write_all(&[&header, start].concat()).await?;
    let copy = tokio::io::copy_bidirectional_with_sizes(&mut stream, &mut upstream, BUFFER_BYTES, BUFFER_BYTES);
    let revoked = async {
        while permission(client, &backend).is_ok() {
            tokio::time::sleep(RECHECK).await;
        }
    };
    tokio::select! {
        copied = copy => Ok(copied.map(drop)?),
        () = revoked, if matches!(client.side, Side::Pods | Side::PodPeers) => Err(ConnectionError::ClientRefused),
    }
}

/// Asks the newest policies of pods.
fn permission<'a>(client: &'a Client, backend: &Backend) -> Result<Wanted<'a>, ConnectionError> {
    let table = client.live.load();
    let origin = pod_calls::departure(&table, client, backend);
    origin.filter(|_| pod_calls::may_arrive(&table, client, None)).ok_or(ConnectionError::ClientRefused)
}

async fn dial(
    client: &Client,
    backend: &Backend,
    origin: Wanted<'_>,
) -> Result<impl AsyncRead + AsyncWrite + Unpin + use<>, ConnectionError> {
    let Some(gate) = &backend.gate else { return Ok(Either::Left(backend.dial(backend.server.port).await?)) };
    let tls = client.live.load().tls.clone();
    Ok(Either::Right(Box::new(backend.dial_through(gate, None, origin, &tls).await?)))
}
