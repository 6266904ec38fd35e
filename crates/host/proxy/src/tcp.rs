//! TCP routers: the proxy copies bytes between the client and one backend.

use std::sync::Arc;

use http::HeaderMap;
use skep_model::proxy_protocol;
use skep_routes::middleware::Middleware;
use skep_routes::service::ServiceKind;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};

use crate::error::ConnectionError;
use crate::exchange::Client;
use crate::forward;
use crate::table::Table;
use crate::upstream::balancer::Balancer;

/// Copy buffer per direction.
const BUFFER_BYTES: usize = 32 << 10;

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
    let (mut upstream, version) = loop {
        if let Some(metered) = &mut metered {
            if !metered.wake().await {
                return Err(ConnectionError::NoBackend);
            }
            metered.begin();
        }
        if let Some(backend) =
            metered.as_mut().and_then(|metered| metered.by_share(None)).or_else(|| balancer.next(None))
        {
            let dial = Box::pin(backend.dial(backend.server.port));
            let dialled = backend.while_alive(dial, || balancer.has_backend_up()).await;
            metered.iter_mut().for_each(|metered| metered.attempted(&backend, !matches!(dialled, Some(Ok(_)))));
            match dialled {
                Some(Ok(upstream)) => break (upstream, backend.server.transport.proxy_protocol),
                _ => backend.mark_down(),
            }
        }
        if !forward::wait_for_backend(balancer, &mut failing_since).await {
            return Err(ConnectionError::NoBackend);
        }
    };
    let header = match version {
        Some(1) => proxy_protocol::text_header(client.address, client.destination).into_bytes(),
        Some(_) => proxy_protocol::header(client.address, client.destination),
        None => Vec::new(),
    };
    upstream.write_all(&[&header, start].concat()).await?;
    tokio::io::copy_bidirectional_with_sizes(&mut stream, &mut upstream, BUFFER_BYTES, BUFFER_BYTES).await?;
    Ok(())
}
