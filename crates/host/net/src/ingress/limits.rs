//! nftables rules that restrict a published port to some client addresses, or to some addresses of the host.
//!
//! ```text
//! chain limits { tcp dport 5432 jump limits-tcp-5432-from }
//! chain limits-tcp-5432-from { ip saddr 192.0.2.0-192.0.2.255 return; drop }
//! ```

use skep_model::worker::plan::MeshPort;

use super::Ports;
use crate::nft::{Chain, Rule, Table, Verdict};

/// The chain that leads to all others, whose names begin with its name.
const CHAIN: &str = "limits";

pub(super) fn is_limited(port: &MeshPort) -> bool {
    port.clients.is_some() || !port.addresses.is_empty()
}

/// Adds the first chain, and returns the rule that leads to it.
pub(super) fn prepare(table: &mut Table) -> Rule {
    table.chain(CHAIN, Chain::default());
    Rule::new().verdict(Verdict::Jump(CHAIN.to_owned()))
}

pub(super) fn write(table: &mut Table, ports: &Ports) {
    table.remove_prefixed(CHAIN);
    let mut dispatch = Vec::new();
    for ((protocol, number), port) in ports {
        let mut allow_only = |suffix: &str, matches: Vec<Rule>| {
            let chain = format!("{CHAIN}-{protocol}-{number}-{suffix}");
            let mut rules = Vec::from_iter(matches.into_iter().map(|rule| rule.verdict(Verdict::Return)));
            rules.push(Rule::new().verdict(Verdict::Drop));
            table.chain(chain.clone(), Chain::regular(rules));
            dispatch
                .push(Rule::new().l4proto(protocol.number()).destination_port(*number).verdict(Verdict::Jump(chain)));
        };
        if let Some(clients) = &port.clients {
            allow_only(
                "from",
                clients.iter().map(|range| Rule::new().source_between(range.first, range.last)).collect(),
            );
        }
        if !port.addresses.is_empty() {
            allow_only("at", port.addresses.iter().map(|address| Rule::new().destination(*address)).collect());
        }
    }
    table.chain(CHAIN, Chain::regular(dispatch));
}
