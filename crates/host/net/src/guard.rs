//! nftables rules in a container's namespace that limit who may connect to whom over overlays: which tasks the
//! container may connect to, and whose connections it accepts.
//!
//! ```text
//! chain deny  { type filter hook output priority 0; ip daddr @denied ct direction original goto rejected }
//! chain admit { type filter hook input priority 0; iifname eth0 ct direction original goto admit-eth0 }
//! chain admit-eth0 { ip saddr @admitted-eth0 accept; ip saddr != 10.0.0.0/24 accept; reject }
//! ```
//!
//! The set `denied` has the tasks that the container must not connect to, and the chain `rejected` refuses such
//! connections. The set `admitted-eth0` has the clients that may connect through `eth0`. The rule with `!=` accepts
//! clients outside the overlay's subnet, which arrive through the routing mesh.
//!
//! Both the client's and the server's host check each connection. So a single host that is compromised, or has outdated
//! rules, cannot let a forbidden connection through. Replies always pass, so a task that accepts no connections can
//! still open its own. The chains run after address translation, so they match the addresses of tasks instead of the
//! virtual addresses of services. An open connection is reset once its client is no longer allowed. Networks with IPv6
//! have the same rules for their IPv6 addresses.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use skep_model::worker::plan::OverlayPlan;

use crate::balance::{REJECTED, rejected};
use crate::nft::{Address, Chain, ChainType, Element, Hook, HookPoint, Rule, Set, Table, Verdict};

const DENY: &str = "deny";
const DENIED: &str = "denied";
const ADMIT: &str = "admit";

/// Allowed connections of one container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Policy<A> {
    denied: BTreeSet<A>,
    /// Accepted clients by interface. An interface that is missing here accepts all.
    admitted: BTreeMap<String, Admitted<A>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Admitted<A> {
    clients: BTreeSet<A>,
    /// Also accept IPv4 clients outside this subnet: the mesh, which connects to tasks by IPv4 only.
    outside: Option<Ipv4Net>,
}

impl<A> Default for Policy<A> {
    fn default() -> Self {
        Self { denied: BTreeSet::new(), admitted: BTreeMap::new() }
    }
}

impl<A: Address> Policy<A> {
    /// Adds an overlay's guards for the container with this address. `of` maps an IPv4 address of the plan to the
    /// address in this policy's IP version.
    pub(crate) fn add(
        &mut self,
        overlay: &OverlayPlan,
        ifname: &str,
        address: Ipv4Addr,
        of: impl Fn(Ipv4Addr) -> A + Copy,
    ) {
        for guard in &overlay.guards {
            if guard.tasks.contains(&address) {
                let outside = overlay.subnet.filter(|_| guard.outside);
                let clients = guard.clients.iter().copied().map(of).collect();
                self.admitted.insert(ifname.to_owned(), Admitted { clients, outside });
            }
            if !guard.clients.contains(&address) {
                self.denied.extend(guard.tasks.iter().copied().filter(|task| *task != address).map(of));
            }
        }
    }

    /// Replaces the policy's chains and sets in the table. They need the chain that
    /// [`Balancers::prepare`](crate::balance::Balancers::prepare) adds for rejected connections.
    pub(crate) fn write_to(&self, table: &mut Table) {
        for name in table.chains.clone().keys().filter(|name| *name == DENY || name.starts_with(ADMIT)) {
            table.chains.remove(name);
        }
        for name in table.sets.clone().keys().filter(|name| *name == DENIED || name.starts_with(ADMIT)) {
            table.sets.remove(name);
        }
        let filter = |point| Hook::new(ChainType::Filter, point, 0);
        if !self.denied.is_empty() {
            table.sets.insert(DENIED.to_owned(), addresses(&self.denied));
            let deny = Rule::new().destination_in::<A>(DENIED).direction_original();
            let deny = deny.verdict(Verdict::Goto(REJECTED.to_owned()));
            table.chain(DENY, Chain::base(filter(HookPoint::Output), vec![deny]));
        }
        let mut admit = Vec::new();
        for (ifname, admitted) in &self.admitted {
            let chain = format!("{ADMIT}-{ifname}");
            let set = format!("{ADMIT}ted-{ifname}");
            table.sets.insert(set.clone(), addresses(&admitted.clients));
            let mut rules = vec![Rule::new().source_in::<A>(&set).verdict(Verdict::Accept)];
            rules.extend(admitted.outside.map(|net| Rule::new().source_outside(net).verdict(Verdict::Accept)));
            rules.extend(rejected().rules);
            table.chain(chain.clone(), Chain::regular(rules));
            admit.push(Rule::new().input(ifname).direction_original().verdict(Verdict::Goto(chain)));
        }
        if !admit.is_empty() {
            table.chain(ADMIT, Chain::base(filter(HookPoint::Input), admit));
        }
    }
}

pub(crate) fn addresses<A: Address>(of: &BTreeSet<A>) -> Set {
    let mut set = Set::plain(A::TYPE);
    set.elements = of.iter().map(|address| (address.bytes(), Element::Present)).collect();
    set
}
