//! Session affinity: nftables rules that keep sending a client to the same backend until the client has been idle for
//! some time.
//!
//! ```text
//! set sticky-tcp-30080-10.0.0.7-80-60 { type ipv4_addr; timeout 60s }    # the clients of one backend
//! chain sticky { tcp dport 30080 jump sticky-tcp-30080 }
//! chain sticky-tcp-30080 { ip saddr @sticky-… update @sticky-… { ip saddr } dnat to 10.0.0.7:80; …
//!                          numgen inc mod 2 0 update @sticky-… { ip saddr } dnat to 10.0.0.7:80; … }
//! ```
//!
//! In this example, the backend 10.0.0.7:80 serves TCP port 30080, and a client may be idle for 60 seconds. Each
//! backend has a set of its clients' addresses. The last chain sends a known client to the backend whose set has the
//! client. New clients are sent to the backends in turn, and are added to their backend's set.
//!
//! These rules come before the [ordinary balancing rules](super::rings). If a set is too full for a new client, the
//! ordinary rules choose the client's backend by a hash.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use skep_model::worker::plan::{Backend, Ring};

use super::rings::Destination;
use crate::nft::{Chain, DataType, Rule, Set, Table, Verdict};

/// The chain that leads to all others. Their names, and those of the sets, begin with its name.
const CHAIN: &str = "sticky";
/// Each backend costs a set. A port with more is left to its ring.
const MAX_BACKENDS: usize = 64;
const MAX_CLIENTS: u32 = 65_536;

pub(crate) struct Sticky<'a, D> {
    pub(crate) destination: D,
    /// Matches the packets to the destination.
    pub(crate) matches: Rule,
    pub(crate) ring: &'a Ring<Backend>,
    pub(crate) seconds: u32,
}

/// Adds the first chain, and returns the rule that leads to it.
pub(crate) fn prepare(table: &mut Table) -> Rule {
    table.chain(CHAIN, Chain::default());
    Rule::new().verdict(Verdict::Jump(CHAIN.to_owned()))
}

/// Replaces the chains and sets. The kernel keeps the clients of the backends that stay.
pub(crate) fn write<'a, D: Destination<Backend = Backend>>(
    table: &mut Table,
    ports: impl Iterator<Item = Sticky<'a, D>>,
) {
    table.remove_prefixed(CHAIN);
    let mut dispatch = Vec::new();
    for Sticky { destination, matches, ring, seconds } in ports {
        let backends = BTreeSet::from_iter(&ring.backends);
        if backends.len() > MAX_BACKENDS {
            continue;
        }
        let chain = format!("{CHAIN}-{}", destination.chain());
        let (mut known, mut unknown) = (Vec::new(), Vec::new());
        for (index, backend) in backends.iter().enumerate() {
            let set = format!("{chain}-{}-{}-{seconds}", backend.address, backend.port);
            let send = |rule: Rule| rule.remember_source(&set).with(destination.to_only(**backend).0);
            known.push(send(Rule::new().source_in::<Ipv4Addr>(&set)));
            unknown.push(send(Rule::new().one_in((backends.len() - index) as u32)));
            let clients =
                Set { dynamic: Some(MAX_CLIENTS), timeout_seconds: Some(seconds), ..Set::plain(DataType::IPV4) };
            table.sets.insert(set, clients);
        }
        table.chain(chain.clone(), Chain::regular([known, unknown].concat()));
        dispatch.push(matches.verdict(Verdict::Jump(chain)));
    }
    table.chain(CHAIN, Chain::regular(dispatch));
}
