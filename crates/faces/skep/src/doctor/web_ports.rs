//! A check of `skep doctor`: warns if the host's firewall blocks the HTTP and HTTPS ports of skep's reverse proxy.

use skep_net::Inbound;

use super::findings::{Finding, State};

/// Returns a warning for each firewall that closes them: a host behind a load balancer may be meant to be closed.
/// Rules that cannot be read are reported by the check of containers' packets.
pub(super) fn examine() -> Vec<Finding> {
    let rules = skep_net::closed_ports(&Inbound::visitors()).unwrap_or_default();
    let warning = |rule: skep_model::networking::doctor::Finding| Finding {
        check: skep_provision::host::WEB_PORTS_CHECK,
        state: State::Warning,
        says: format!("{}, so visitors do not reach the proxy", rule.says),
        advice: rule.advice,
    };
    rules.into_iter().map(warning).collect()
}
