//! The daemon's part of the setting `network.anywhere`, which lets hosts behind NAT join a swarm (ADR 0039).
//!
//! With this setting, the hosts talk over a hidden overlay network, which runs through an encrypted UDP tunnel. This
//! module serves port 7946 on that network. It also keeps TLS connections open that carry the tunnel's datagrams where
//! UDP is blocked. Nothing here runs while the setting is off.

mod dial;
mod line;
mod serve;

use std::sync::Arc;
use std::time::Duration;

use skep_cluster::transport::HostsNetwork;
use skep_model::nodes::cluster::GOSSIP_PORT;
use tokio_util::sync::CancellationToken;
use tonic::transport::server::Router;

pub(crate) use self::serve::service;
use crate::member::Member;

/// Delay before binding is retried: the previous daemon may still hold the port.
const BIND_RETRY: Duration = Duration::from_secs(1);

/// Runs until the member stops. `router` has the services of port 7946.
pub(crate) fn keep(member: &Arc<Member>, mut network: HostsNetwork, router: impl Fn() -> Router + Send + 'static) {
    let own = member.clone();
    member.spawn(async move {
        loop {
            if !network.exists() {
                network.changed().await;
                continue;
            }
            let serving = Box::pin(serve_inside(&own, network.clone(), router()));
            tokio::select! {
                () = network.changed() => {}
                () = serving => tokio::time::sleep(BIND_RETRY).await,
                () = Box::pin(dial::keep_lines(&own)) => return,
            }
        }
    });
}

async fn serve_inside(member: &Member, network: HostsNetwork, router: Router) {
    let cancel = CancellationToken::new();
    let _ends_calls = cancel.clone().drop_guard();
    match network.listen(GOSSIP_PORT) {
        Ok(listener) => skep_cluster::transport::serve(listener, member.tls().clone(), router, cancel).await,
        Err(error) => tracing::warn!(%error, "cannot listen on port 7946 of the hosts' network; trying again"),
    }
}
