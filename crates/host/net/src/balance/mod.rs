//! Rules that balance a service's virtual address (VIP) over its tasks, inside the client container's own namespace.
//!
//! ```text
//! chain output { type nat hook output priority -100; ip daddr @balanced add @used { ip daddr . meta l4proto }
//!                ip daddr vmap @vips; ip daddr vmap @vips }
//! chain vip-10.0.1.2 { … }  # see `rings`
//! chain refuse { type filter hook output priority 0; ip daddr @balanced goto rejected }
//! ```
//!
//! A network with IPv6 has the same rules for its IPv6 addresses, in a separate table. A network with many services
//! also has the rules of the module `maps`, which run after these rules.
//!
//! If a packet's destination is still a VIP after address translation, the service has no backend, and the chain
//! `refuse` rejects the packet. This needs a separate chain, because `reject` does nothing in a nat chain. The chain
//! runs after translation, because otherwise it would cut the open connections to backends that are draining.

pub(crate) mod affinity;
pub(crate) mod maps;
pub(crate) mod ports;
pub(crate) mod rings;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use skep_model::worker::plan::Ring;

use crate::nft::expr::{Choice, RejectWith};
use crate::nft::{
    Address, Bytes, Chain, ChainType, DataType, Element, Hook, HookPoint, NftError, NftSocket, Rule, Set, Table,
    Verdict,
};

use maps::Keyed;
use rings::{Destination, Rings, elements};

const VIPS: &str = "vips";
const BALANCED: &str = "balanced";
/// Set that the kernel fills with the VIPs and protocols that the container has used. Without it, each removed backend
/// would cost a search through the whole machine's connections, even if this container never reached the backend.
const USED: &str = "used";
const USED_SIZE: u32 = 65_536;
/// Chain that refuses connections.
pub(crate) const REJECTED: &str = "rejected";
pub(crate) const TCP: u8 = 6;
pub(crate) const UDP: u8 = 17;
/// Priority of destination NAT (`NF_IP_PRI_NAT_DST`).
const PRIORITY_DSTNAT: i32 = -100;

/// VIPs of one container, with their backends. [`Self::update`] writes them into an nf_tables table.
#[derive(Clone, Debug)]
pub struct Balancers<A: Address> {
    rings: Rings<Vip<A>>,
    /// Removed backends and the VIPs that they belonged to: connections to them may still be open.
    past: BTreeMap<A, BTreeSet<A>>,
    /// Contents of [`USED`] in earlier tables, and in this one at the last [`Self::learn_used`].
    used_before: BTreeSet<Use<A>>,
    /// First position in every ring. It differs between containers, so that those that start together do not all send
    /// their first connection to the same task.
    seed: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Vip<A>(pub(crate) A);

impl<A: Address> Keyed for Vip<A> {
    const KEY: DataType = A::TYPE;

    fn load_key(self) -> Rule {
        Rule::new().load_destination::<A>()
    }
}

impl<A: Address> Destination for Vip<A> {
    type Backend = A;
    const BACKEND: DataType = A::TYPE;

    fn chains(self) -> String {
        VIPS.to_owned()
    }

    fn chain(self) -> String {
        // `nft` accepts no colon in a name.
        format!("vip-{}", self.0).replace(':', "_")
    }

    fn key(self) -> Bytes {
        self.0.bytes()
    }

    fn value(backend: A) -> Bytes {
        backend.bytes()
    }

    fn to_only(self, backend: A) -> Rule {
        Rule::new().dnat(backend)
    }

    fn to_numbered(self, by: Choice, numbers: Range<u32>, map: &str) -> Rule {
        Rule::new().dnat_numbered::<A>(by, numbers, map)
    }
}

impl<A: Address> Balancers<A> {
    pub fn new(seed: usize) -> Self {
        Self { rings: Rings::default(), past: BTreeMap::new(), used_before: BTreeSet::new(), seed }
    }

    /// Adds the chains, maps and sets that [`Self::update`] needs to a new table.
    pub fn prepare(table: &mut Table) {
        table.sets.insert(VIPS.to_owned(), Set::map(A::TYPE, DataType::VERDICT));
        let hook = Hook::new(ChainType::Nat, HookPoint::Output, PRIORITY_DSTNAT);
        let balance = Rule::new().destination_vmap::<A>(VIPS);
        table.chain("output", Chain::base(hook, vec![note_use::<A>(BALANCED), balance.clone(), balance]));
        table.sets.insert(BALANCED.to_owned(), Set::plain(A::TYPE));
        table.sets.insert(USED.to_owned(), Set { dynamic: Some(USED_SIZE), ..Set::plain(A::WITH_PROTOCOL) });
        table.chain("refuse", refusal::<A>(BALANCED));
        table.chain(REJECTED, rejected());
    }

    /// Brings the balancers and `table` in line with `wanted`.
    pub fn update(&mut self, table: &mut Table, wanted: &BTreeMap<A, &Ring<A>>) -> Changed<A> {
        let ring_changes = self.rings.update(table, wanted.iter().map(|(vip, ring)| (Vip(*vip), *ring)), |_| self.seed);
        let balanced = elements(table, BALANCED);
        for Vip(vip) in ring_changes.removed {
            balanced.remove(vip.bytes().as_slice());
        }
        for Vip(vip) in &ring_changes.added {
            balanced.insert(vip.bytes(), Element::Present);
        }
        let changed = Changed {
            added: ring_changes.added.into_iter().map(|Vip(vip)| vip).collect(),
            dropped: ring_changes.dropped.into_iter().map(|(Vip(vip), backend)| (vip, backend)).collect(),
        };
        self.remember(&changed.dropped);
        changed
    }

    /// Notes VIPs, each with a backend that has left it and may still have connections.
    pub(crate) fn remember(&mut self, dropped: &BTreeSet<(A, A)>) {
        for (vip, backend) in dropped {
            self.past.entry(*backend).or_default().insert(*vip);
        }
    }

    /// Reads which VIPs the container has used, from a table in its namespace.
    pub fn used(nft: &mut NftSocket, table: &str) -> Result<BTreeSet<Use<A>>, NftError> {
        let keys = nft.elements(A::FAMILY, table, USED)?;
        let parts = keys.iter().filter_map(|key| key.split_at_checked(A::LENGTH as usize));
        Ok(parts.filter_map(|(address, protocol)| Some((A::from_bytes(address)?, *protocol.first()?))).collect())
    }

    /// Remembers which VIPs the container has used, from its present table or an earlier one.
    pub fn learn_used(&mut self, nft: &mut NftSocket, table: &str) -> Result<(), NftError> {
        self.used_before.extend(Self::used(nft, table)?);
        Ok(())
    }

    /// The VIPs that [`Self::learn_used`] has found.
    pub(crate) fn known_used(&self) -> BTreeSet<A> {
        self.used_before.iter().map(|(vip, _)| *vip).collect()
    }

    /// Returns whether `changed` or `gone` may affect any connection. If not, [`Self::forget`] has nothing to do.
    pub fn may_affect_connections(&self, changed: &Changed<A>, gone: &BTreeSet<A>) -> bool {
        *changed != Changed::default() || gone.iter().any(|address| self.past.contains_key(address))
    }

    /// Chooses the connections of this container to forget, from the VIPs that it has `used`.
    pub fn forget(&mut self, changed: &Changed<A>, gone: &BTreeSet<A>, mut used: BTreeSet<Use<A>>) -> Forget<A> {
        used.extend(&self.used_before);
        let mut forget = Forget { untranslated: changed.added.clone(), ..Forget::default() };
        for (vip, backend) in &changed.dropped {
            if used.contains(&(*vip, UDP)) {
                forget.datagrams.insert(*backend);
            }
        }
        for address in gone {
            let vips = self.past.remove(address).unwrap_or_default();
            if used.iter().any(|(vip, _)| vips.contains(vip)) {
                forget.all.insert(*address);
            }
        }
        forget
    }
}

/// A VIP and the protocol that it was used with.
pub type Use<A> = (A, u8);

/// Tracked connections to forget, by the address that answers them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Forget<A> {
    /// Dead backends: all their connections go.
    pub all: BTreeSet<A>,
    /// Draining backends: streams may finish, but the next datagram goes elsewhere.
    pub datagrams: BTreeSet<A>,
    /// Addresses whose direct connections go: abandoned tasks, and new VIPs, to which conntrack would go on sending the
    /// packets of older connections untranslated.
    pub untranslated: BTreeSet<A>,
}

/// Changes of an update that matter for tracked connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Changed<A> {
    /// Addresses that became VIPs.
    pub added: BTreeSet<A>,
    /// VIPs, each with a backend that gets no more new connections from it.
    pub dropped: BTreeSet<(A, A)>,
}

impl<A: Address> Changed<A> {
    pub(crate) fn include(&mut self, other: &Self) {
        self.added.extend(&other.added);
        self.dropped.extend(&other.dropped);
    }
}

impl<A> Default for Forget<A> {
    fn default() -> Self {
        Self { all: BTreeSet::new(), datagrams: BTreeSet::new(), untranslated: BTreeSet::new() }
    }
}

impl<A> Default for Changed<A> {
    fn default() -> Self {
        Self { added: BTreeSet::new(), dropped: BTreeSet::new() }
    }
}

/// Notes the use of the VIPs in this set.
fn note_use<A: Address>(vips: &str) -> Rule {
    Rule::new().destination_in::<A>(vips).add_destination_and_protocol::<A>(USED)
}

/// Refuses the packets to the VIPs in this set that no rule has translated.
fn refusal<A: Address>(vips: &str) -> Chain {
    let refuse = Rule::new().destination_in::<A>(vips).verdict(Verdict::Goto(REJECTED.to_owned()));
    Chain::base(Hook::new(ChainType::Filter, HookPoint::Output, 0), vec![refuse])
}

/// Refuses with a reset for TCP and ICMP "port unreachable" for all else, so that clients fail at once.
pub(crate) fn rejected() -> Chain {
    Chain::regular(vec![
        Rule::new().l4proto(TCP).reject(RejectWith::TcpReset),
        Rule::new().reject(RejectWith::IcmpPortUnreachable),
    ])
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::nft::{Family, Ownership};

    fn address(last: u8) -> Ipv4Addr {
        Ipv4Addr::new(10, 0, 1, last)
    }

    fn update(balancers: &mut Balancers<Ipv4Addr>, table: &mut Table, wanted: &[(u8, &[u8])]) -> Changed<Ipv4Addr> {
        let ring = |list: &[u8]| list.iter().map(|b| address(*b)).collect::<Vec<_>>().into();
        let wanted: BTreeMap<_, Ring<_>> = wanted.iter().map(|(vip, list)| (address(*vip), ring(list))).collect();
        balancers.update(table, &wanted.iter().map(|(vip, list)| (*vip, list)).collect())
    }

    #[test]
    fn an_update_touches_only_changed_services() {
        let mut table = Table::new(Family::Ip, "t", Ownership::Shared);
        Balancers::<Ipv4Addr>::prepare(&mut table);
        let mut balancers = Balancers::new(0);
        let changed = update(&mut balancers, &mut table, &[(2, &[11, 12]), (3, &[21])]);
        assert_eq!(changed, Changed { added: [address(2), address(3)].into(), dropped: [].into() });
        let before = table.clone();
        assert_eq!(update(&mut balancers, &mut table, &[(2, &[11, 12]), (3, &[21])]), Changed::default());
        assert_eq!(crate::nft::difference(Some(&before), &table).messages(), 0);

        let changed = update(&mut balancers, &mut table, &[(2, &[11, 13, 14]), (3, &[21])]);
        assert_eq!(changed, Changed { added: [].into(), dropped: [(address(2), address(12))].into() });
        assert_eq!(before.chains, table.chains);
        // One message removes the changed elements of the map, one adds the new ones.
        assert_eq!(crate::nft::difference(Some(&before), &table).messages(), 2);

        assert_eq!(update(&mut balancers, &mut table, &[(2, &[])]).dropped.len(), 4);
        assert!(!table.chains.contains_key("vip-10.0.1.2") && !table.chains.contains_key("vip-10.0.1.3"));
        assert!(table.sets[VIPS].elements.is_empty() && !table.sets.keys().any(|name| name.starts_with("places")));
        assert_eq!(table.sets[BALANCED].elements.len(), 1);
    }

    #[test]
    fn only_connections_that_a_container_made_are_forgotten() {
        let mut table = Table::new(Family::Ip, "t", Ownership::Shared);
        Balancers::<Ipv4Addr>::prepare(&mut table);
        let mut balancers = Balancers::new(0);
        update(&mut balancers, &mut table, &[(2, &[11, 12])]);
        let changed = update(&mut balancers, &mut table, &[(2, &[11])]);
        let (nobody, dead) = (BTreeSet::new(), BTreeSet::from([address(12)]));
        assert_eq!(balancers.forget(&changed, &nobody, [(address(2), TCP)].into()), Forget::default());
        let datagrams = balancers.forget(&changed, &nobody, [(address(2), UDP)].into());
        assert_eq!(datagrams, Forget { datagrams: dead.clone(), ..Forget::default() });

        let nothing = Changed::default();
        assert!(!balancers.may_affect_connections(&nothing, &[address(11)].into()));
        assert!(balancers.may_affect_connections(&nothing, &dead));
        let all = balancers.forget(&nothing, &dead, [(address(2), TCP)].into());
        assert_eq!(all, Forget { all: dead.clone(), ..Forget::default() });
        assert!(!balancers.may_affect_connections(&nothing, &dead));
    }
}
