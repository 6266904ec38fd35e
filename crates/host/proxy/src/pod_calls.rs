//! Enforces network policies and other access rules on the requests and connections that the proxy forwards to a
//! Kubernetes pod.

use std::net::{IpAddr, SocketAddrV4};
use std::sync::Arc;

use http::request::Parts;
use skep_model::kubernetes::calls::{GATEWAY_DOMAIN, LOCAL_PODS, NOBODY_DOMAIN, PodCall};
use skep_routes::config::Traffic;
use skep_routes::pod_calls::{self, Arrival};
use skep_routes::rule::Subject;
use skep_routes::settings::Side;

use crate::exchange::Client;
use crate::table::Table;
use crate::upstream::backend::Backend;
use crate::upstream::balancer::Balancer;
use crate::upstream::pool::Wanted;

/// Says in whose name the backend is called. Returns `None` if the client is a pod that may not call it.
pub(crate) fn departure<'a>(table: &Table, client: &'a Client, backend: &Backend) -> Option<Wanted<'a>> {
    let pods = &table.plan.endpoints.pods;
    let (caller, source) = match (client.side, client.address.ip()) {
        (Side::Pods, IpAddr::V4(source)) => {
            let call = PodCall { source, target: backend.authority.parse().ok()? };
            // The policies of a pod that is called directly would judge the proxy's address.
            let hides_source = backend.task.is_some() && backend.gate.is_none();
            if hides_source || !pod_calls::may_leave(pods, call) {
                return None;
            }
            (client.caller.as_str(), Some(source))
        }
        (Side::Pods, IpAddr::V6(_)) => return None,
        _ if backend.gate.is_none() => (client.caller.as_str(), None),
        (Side::Public, _) => (GATEWAY_DOMAIN, pods.own),
        (Side::Tasks | Side::Peers | Side::PodPeers, _) => (NOBODY_DOMAIN, pods.own),
    };
    Some(Wanted { is_http2: false, caller, source })
}

/// Returns false for another proxy's call that the pod must not get. `request` is `None` unless it is HTTP.
pub(crate) fn may_arrive(table: &Table, client: &Client, request: Option<&Parts>) -> bool {
    let is_allowed =
        |call| pod_calls::may_arrive(&table.plan.endpoints.pods, &Arrival { call, caller: &client.caller, request });
    client.side != Side::PodPeers || client.pod_call().is_some_and(is_allowed)
}

/// Returns the balancer of the host's pods, if the one that a handshake names has that identity and listens.
pub(crate) async fn find_callee(table: &Table, server_name: &str) -> Option<Arc<Balancer>> {
    let (call, domain) = PodCall::parse(server_name)?;
    table.plan.endpoints.pods.proxied.get(call.target.ip()).filter(|pod| pod.domain == domain)?;
    let config = &table.plan.config;
    let subject = Subject::new(domain, call.source.into());
    let router = config.route(config.entry_points.get(LOCAL_PODS)?, Traffic::Https, &subject)?;
    let balancer = &table.balancers[config.routers[router].service?];
    backend_at(balancer, call.target)?.is_listening().await.then(|| balancer.clone())
}

pub(crate) fn backend_at(balancer: &Balancer, target: SocketAddrV4) -> Option<Arc<Backend>> {
    balancer
        .find(|backend| backend.task.map(|task| SocketAddrV4::new(task.address, backend.server.port)) == Some(target))
}
