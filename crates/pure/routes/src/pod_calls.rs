//! Decides whether a proxy lets a call between pods through, by the network policies and Istio's rules.

use std::net::Ipv4Addr;

use http::header::HOST;
use http::request::Parts;
use skep_model::kubernetes::calls::{
    CallCondition, CallGuard, CallPattern, CallTest, PodCall, PodEndpoints, account_of,
};
use skep_model::kubernetes::policies::{AllowedPeers, PortSpan};
use skep_model::services::service::Protocol;

use crate::{header, path};

/// A call as the proxy on the target's host sees it.
pub struct Arrival<'a> {
    pub call: PodCall,
    /// The domain in the caller's certificate.
    pub caller: &'a str,
    /// `None` for a connection that is not HTTP.
    pub request: Option<&'a Parts>,
}

/// The name by which policies know an identity; `None` for a caller that is no pod.
pub fn principal(domain: &str) -> Option<String> {
    account_of(domain).map(|(namespace, account)| format!("cluster.local/ns/{namespace}/sa/{account}"))
}

/// Whether the caller is a container of this host whose network policies allow the call.
pub fn may_leave(pods: &PodEndpoints, call: PodCall) -> bool {
    let rules = pods.firewalls.get(&call.source).and_then(|firewall| firewall.egress.as_deref());
    pods.callers.contains_key(&call.source) && passes(rules, *call.target.ip(), call)
}

/// Whether the target is a pod of this host whose network policies and guard allow the call.
pub fn may_arrive(pods: &PodEndpoints, arrival: &Arrival<'_>) -> bool {
    let call = arrival.call;
    let Some(pod) = pods.proxied.get(call.target.ip()).filter(|pod| pod.proxy == pods.own) else { return false };
    let rules = pods.firewalls.get(call.target.ip()).and_then(|firewall| firewall.ingress.as_deref());
    passes(rules, call.source, call) && pod.guard.as_ref().is_none_or(|guard| arrival.satisfies(guard))
}

fn passes(rules: Option<&[AllowedPeers]>, peer: Ipv4Addr, call: PodCall) -> bool {
    let has_port =
        |span: &PortSpan| span.protocol == Protocol::Tcp && (span.first..=span.last).contains(&call.target.port());
    let allows = |rule: &AllowedPeers| {
        let has_peer = rule.addresses.contains(&peer) || rule.ranges.iter().any(|range| range.contains(peer));
        has_peer && (rule.ports.is_empty() || rule.ports.iter().any(has_port))
    };
    call.source == *call.target.ip() || rules.is_none_or(|rules| rules.iter().any(allows))
}

impl Arrival<'_> {
    /// Without a request, a condition on HTTP holds where it denies and fails where it allows.
    fn satisfies(&self, guard: &CallGuard) -> bool {
        let is_identified = !guard.needs_identity || account_of(self.caller).is_some();
        let is_denied = guard.denied.iter().any(|pattern| self.matches(pattern, true));
        let allow = |patterns: &Vec<CallPattern>| patterns.iter().any(|pattern| self.matches(pattern, false));
        is_identified && !is_denied && guard.allowed.as_ref().is_none_or(allow)
    }

    fn matches(&self, pattern: &CallPattern, if_unknown: bool) -> bool {
        let holds = |condition: &CallCondition| {
            self.outcome(&condition.test).map_or(if_unknown, |passed| passed != condition.is_negated)
        };
        let meets_one =
            |choices: &[Vec<CallCondition>]| choices.is_empty() || choices.iter().any(|all| all.iter().all(holds));
        meets_one(&pattern.sources) && meets_one(&pattern.operations) && pattern.conditions.iter().all(holds)
    }

    fn outcome(&self, test: &CallTest) -> Option<bool> {
        let any = |patterns: &[String], text: &str| patterns.iter().any(|pattern| fits(pattern, text));
        let in_any_case = |patterns: &[String], text: &str| {
            let text = text.to_ascii_lowercase();
            patterns.iter().any(|pattern| fits(&pattern.to_ascii_lowercase(), &text))
        };
        Some(match test {
            CallTest::Principal(names) => principal(self.caller).is_some_and(|name| any(names, &name)),
            CallTest::Namespace(names) => account_of(self.caller).is_some_and(|(namespace, _)| any(names, namespace)),
            CallTest::Address(networks) => networks.iter().any(|network| network.contains(&self.call.source)),
            CallTest::Port(ports) => ports.contains(&self.call.target.port()),
            CallTest::Host(hosts) => in_any_case(hosts, header::text(&self.request?.headers, HOST)),
            // Some servers take `delete` for `DELETE`.
            CallTest::Method(methods) => in_any_case(methods, self.request?.method.as_str()),
            CallTest::Path(paths) => {
                let asked = path::decode(self.request?.uri.path());
                let is_listed = |asked: &str| paths.iter().any(|pattern| fits(&path::decode(pattern), asked));
                let outcome = is_listed(&asked);
                path::other_readings(&asked).iter().all(|reading| is_listed(reading) == outcome).then_some(outcome)?
            }
            CallTest::Header(name, values) => {
                let lines = self.request?.headers.get_all(name).iter();
                let outcomes = Vec::from_iter(lines.map(|line| any(values, &String::from_utf8_lossy(line.as_bytes()))));
                // The application may read either of two lines that disagree.
                if outcomes.contains(&true) && outcomes.contains(&false) {
                    return None;
                }
                outcomes.contains(&true)
            }
        })
    }
}

fn fits(pattern: &str, text: &str) -> bool {
    match (pattern.strip_prefix('*'), pattern.strip_suffix('*')) {
        (Some(end), _) => text.ends_with(end),
        (None, Some(start)) => text.starts_with(start),
        (None, None) => pattern == text,
    }
}
