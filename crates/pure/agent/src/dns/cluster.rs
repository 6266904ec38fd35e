//! Answers DNS queries for Kubernetes' zone `cluster.local`. A query in this zone is never forwarded to an outside
//! server.

use std::net::{IpAddr, Ipv4Addr};

use skep_model::kubernetes::services::CLUSTER_DOMAIN;
use skep_model::networking::dns::{Answer, ClusterZone, Question};

/// Limit of the external names that lead to one another.
const MAX_ALIASES: usize = 8;

/// Returns `None` for a question about something else.
pub(super) fn answer(zone: &ClusterZone, question: &Question) -> Option<Answer> {
    let name = match question {
        Question::Ptr(IpAddr::V4(address)) => return zone.addresses.get(address).cloned().map(Answer::Ptr),
        Question::Ptr(IpAddr::V6(_)) => return None,
        Question::A(name) | Question::Aaaa(name) | Question::Srv(name) | Question::Other(name) => name,
    };
    let below = name.strip_suffix(CLUSTER_DOMAIN).filter(|below| below.is_empty() || below.ends_with('.'))?;
    let targets = std::iter::successors(zone.aliases.get(name), |target| zone.aliases.get(*target));
    if let Some(target) = targets.take(MAX_ALIASES).last() {
        return Some(if zone.aliases.contains_key(target) { Answer::NxDomain } else { Answer::Alias(target.clone()) });
    }
    let addresses = zone.names.get(name).cloned().or_else(|| address_in_name(below).map(|address| vec![address]));
    Some(match (question, addresses, zone.ports.get(name)) {
        (Question::A(_), Some(addresses), _) => Answer::A(addresses),
        (Question::Srv(_), _, Some(records)) => Answer::Srv(records.clone()),
        (_, None, None) => Answer::NxDomain,
        _ => Answer::NoData,
    })
}

/// Reads `10-244-128-7.NAMESPACE.pod.`.
fn address_in_name(name: &str) -> Option<Ipv4Addr> {
    let (dashed, _namespace) = name.strip_suffix(".pod.")?.split_once('.')?;
    dashed.replace('-', ".").parse().ok()
}
