//! TCP routers: the proxy copies bytes between the client and one backend.

use std::sync::Arc;

use http::HeaderMap;
use skep_model::proxy_protocol;
use skep_routes::middleware::Middleware;
use skep_routes::service::ServiceKind;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};

use crate::exchange::Client;
use crate::table::Table;
use crate::upstream::balancer::Balancer;
use crate::{Error, forward};

/// Returns the balancer for a connection, unless the router refuses it.
pub(crate) fn admit(table: &Table, router: usize, client: &Client) -> Result<Arc<Balancer>, Error> {
    let router = &table.plan.config.routers[router];
    let allows = |middleware: &Arc<Middleware>| {
        let Middleware::AllowList { networks, client: source, .. } = &**middleware else { return false };
        source.of(&HeaderMap::new(), client.address.ip()).is_some_and(|ip| networks.iter().any(|it| it.contains(&ip)))
    };
    let mut service =
        router.service.filter(|_| router.middlewares.iter().all(allows)).ok_or("the router refuses the client")?;
    while let ServiceKind::Weighted(shares, _) = &table.plan.config.services[service].kind {
        service = forward::choose(table, service, shares, None).ok_or("all weights are zero")?;
    }
    Ok(table.balancers[service].clone())
}

/// `start` is what the proxy has read from the client already.
pub(crate) async fn relay(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    start: &[u8],
    balancer: &Balancer,
    client: &Client,
) -> Result<(), Error> {
    let mut failing_since = None;
    let (mut upstream, version) = loop {
        if let Some(backend) = balancer.next(None) {
            match backend.while_alive(Box::pin(backend.dial(backend.server.port)), || balancer.has_backend_up()).await {
                Some(Ok(upstream)) => break (upstream, backend.server.transport.proxy_protocol),
                _ => backend.mark_down(),
            }
        }
        if !forward::wait_for_backend(balancer, &mut failing_since).await {
            return Err("no backend takes the connection".into());
        }
    };
    let header = match version {
        Some(1) => proxy_protocol::text_header(client.address, client.destination).into_bytes(),
        Some(_) => proxy_protocol::header(client.address, client.destination),
        None => Vec::new(),
    };
    upstream.write_all(&[&header, start].concat()).await?;
    Ok(tokio::io::copy_bidirectional_with_sizes(&mut stream, &mut upstream, 32 << 10, 32 << 10).await.map(drop)?)
}
