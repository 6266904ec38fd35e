//! Tests the port of encrypted traffic when hosts come. Firewalls that were made for Docker have it closed, and
//! `docker swarm join` cannot show a warning.

use std::time::Duration;

use futures_util::future::BoxFuture;
use skep_control::doctor::ProbedHost;
use skep_monitor::tunnel_port::TunnelPort;
use skep_os::locked;

use crate::boxed;
use crate::observer::Observer;

const PERIOD: Duration = Duration::from_secs(15);

/// Never returns. `probe` has all hosts send to each other's port.
#[boxed]
pub async fn watch_tunnel_port(observer: &Observer, probe: &(dyn Fn() -> BoxFuture<'static, Vec<ProbedHost>> + Sync)) {
    loop {
        tokio::time::sleep(PERIOD).await;
        let Some(view) = observer.node.view().ok().filter(|_| observer.leads()) else {
            *locked(&observer.tunnel_port) = TunnelPort::default();
            continue;
        };
        if locked(&observer.tunnel_port).begins_test(&view) {
            let answers = probe().await;
            locked(&observer.tunnel_port).take(&view, &answers);
        }
    }
}
