//! Verifies the switch from Traefik to skep's proxy.
//!
//! This module chooses test requests, which are sent before and after the switch. It then compares the responses, and
//! decides whether the switch must be rolled back.

use std::collections::BTreeSet;

use skep_model::Labels;
use skep_model::routing::proxy::RouterStatus;
use skep_model::routing::take_over::{Probe, ProbeAnswer};
use skep_routes::rule::Rule;

/// Limit of requests in one round.
pub const MAX_PROBES: usize = 200;

/// Returns a request for each host name of each HTTP router that is in force on one of the ports.
pub fn probes(routers: &[RouterStatus], settings: &Labels, ports: &BTreeSet<u16>) -> Vec<Probe> {
    let mut probes = BTreeSet::new();
    for router in routers.iter().filter(|router| router.enabled && router.protocol.starts_with("http")) {
        let address = settings.get(&format!("entrypoints.{}.address", router.entry_point));
        let port = address.and_then(|address| address.rsplit(':').next()?.parse::<u16>().ok());
        let Some(port) = port.filter(|port| ports.contains(port)) else { continue };
        let prefix = router.rule.split("PathPrefix(`").nth(1).and_then(|rest| rest.split('`').next());
        probes.extend(Rule::hosts_in(&router.rule).into_iter().filter(|host| !host.contains('*')).map(|host| Probe {
            port,
            is_tls: router.protocol == "https",
            host,
            path: prefix.unwrap_or("/").to_owned(),
        }));
    }
    probes.into_iter().take(MAX_PROBES).collect()
}

/// Says what has become worse. Other statuses may differ, because the two proxies see the host as different clients.
pub fn regression(probe: &Probe, before: &ProbeAnswer, after: &ProbeAnswer) -> Option<String> {
    let fails = |answer: &ProbeAnswer| matches!(answer.status, 0 | 404 | 502..=504);
    let scheme = if probe.is_tls { "https" } else { "http" };
    let url = format!("{scheme}://{}:{}{}", probe.host, probe.port, probe.path);
    let has_lost_login = before.status == 401 && (200..300).contains(&after.status);
    if (fails(after) && !fails(before)) || has_lost_login {
        let now = if after.status == 0 { "nothing".to_owned() } else { after.status.to_string() };
        return Some(format!("{url} answered {} through Traefik, and {now} through the proxy", before.status));
    }
    let has_lost_certificate = !before.certificate.is_empty() && after.certificate.is_empty();
    has_lost_certificate.then(|| format!("{url} has no certificate for its name in the proxy"))
}
