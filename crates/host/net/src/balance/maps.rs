//! nftables load balancing for a network with many services. It needs only a few rules, and one map element for each
//! backend.
//!
//! ```text
//! map net-4097-vips-2-256 { 10.0.1.2 . 0 : 10.0.1.12, 10.0.1.2 . 1 : 10.0.1.21, 10.0.1.4 . 0 : 10.0.1.41, … }
//! chain net-4097-first  { type nat hook output priority -98
//!                         dnat to ip daddr . numgen random mod 2 map @net-4097-vips-2-256
//!                         dnat to ip daddr . numgen random mod 3 map @net-4097-vips-3-256 }
//! chain net-4097-second { type nat hook output priority -97; … }  # the same rules
//! ```
//!
//! Services with the same number of backends share a map and a rule. The choice is random, because with a shared
//! counter a client that alternates between two services would always get the same backends. A service may also have a
//! chain of its own (see `rings`). Such a chain runs earlier, and takes precedence.
//!
//! The second chain repeats the rules, so that no packet is lost during an update. A packet can run the old rules
//! against the new maps, and find no backend. The second chain then gives it the new rules. It must be a base chain,
//! because the kernel looks up the current version of the rules for each base chain, but not after a jump.

use std::collections::BTreeMap;
use std::marker::PhantomData;

use skep_model::worker::plan::Ring;

use super::rings::Destination;
use super::{note_use, refusal};
use crate::nft::expr::{Choice, Expr, QueueModule, Verdict};
use crate::nft::queue::Queue;
use crate::nft::{Address, Bytes, Chain, ChainType, DataType, Element, Hook, HookPoint, Ownership, Rule, Set, Table};

const PREFIX: &str = "net-";
/// The base chains with their priorities.
const PASSES: [(&str, i32); 2] = [("first", -98), ("second", -97)];
const MIN_CAPACITY: u32 = 256;
/// Before connection tracking (`NF_IP_PRI_RAW`), which would take each held datagram for a new connection.
const HOLD_PRIORITY: i32 = -300;

/// A destination that can be looked up in a map.
pub(crate) trait Keyed: Destination {
    /// Type of [`Destination::key`].
    const KEY: DataType;

    /// Begins a rule that has the packet's key in its first registers.
    fn load_key(self) -> Rule;
}

/// The maps of one network for one IP version.
#[derive(Debug)]
pub(crate) struct Maps<A> {
    vni: u32,
    groups: BTreeMap<String, Group>,
    vips: Set,
    version: PhantomData<A>,
}

/// The rings that share a map.
#[derive(Debug)]
struct Group {
    /// The rule up to its lookup.
    choose: Rule,
    places: Set,
}

impl<A: Address> Maps<A> {
    pub(crate) fn new(vni: u32) -> Self {
        Self { vni, groups: BTreeMap::new(), vips: Set::plain(A::TYPE), version: PhantomData }
    }

    /// A packet to a VIP is refused if no ring takes it.
    pub(crate) fn set_vip(&mut self, address: A, is_vip: bool) {
        if is_vip {
            self.vips.elements.insert(address.bytes(), Element::Present);
        } else {
            self.vips.elements.remove(&address.bytes());
        }
    }

    pub(crate) fn replace<D: Keyed>(&mut self, destination: D, before: &Ring<D::Backend>, now: &Ring<D::Backend>) {
        let key = |place: u32| Bytes::from_iter(destination.key().into_iter().chain(place.to_ne_bytes()));
        if let Some(places) = self.places(destination, before) {
            (0..before.backends.len() as u32).for_each(|place| _ = places.elements.remove(&key(place)));
        }
        if let Some(places) = self.places(destination, now) {
            for (place, backend) in (0..).zip(&now.backends) {
                places.elements.insert(key(place), Element::Value(D::value(*backend)));
            }
        }
    }

    /// Returns `None` for a ring without backends.
    fn places<D: Keyed>(&mut self, destination: D, ring: &Ring<D::Backend>) -> Option<&mut Set> {
        let count = Some(ring.backends.len() as u32).filter(|count| *count > 0)?;
        let (by, suffix) = if ring.by_client { (Choice::Source, "-by-client") } else { (Choice::Random, "") };
        let group = self.groups.entry(format!("{}-{count}{suffix}", destination.chains())).or_insert_with(|| Group {
            choose: destination.load_key().choose::<A>(by, 0..count, D::KEY.next_register()),
            places: Set::map(D::KEY.followed_by(DataType::MARK), D::BACKEND),
        });
        Some(&mut group.places)
    }

    pub(crate) fn elements(&self) -> usize {
        self.vips.elements.len() + self.groups.values().map(|group| group.places.elements.len()).sum::<usize>()
    }

    /// Adds a chain that queues all packets that could need the maps. Without a module, the chain is empty.
    pub(crate) fn add_hold(&self, part: &mut Table, module: Option<QueueModule>) {
        let ends = [self.vips.elements.get_min(), self.vips.elements.get_max()];
        let rules = match (module, ends.map(|end| A::from_bytes(&end?.0))) {
            (Some(module), [Some(first), Some(last)]) => vec![
                Rule::new().tcp_acknowledges().verdict(Verdict::Accept),
                Rule::new().destination_between(first, last).with([Expr::Queue(module, Queue::NUMBER)]),
            ],
            _ => Vec::new(),
        };
        let hook = Hook::new(ChainType::Filter, HookPoint::Output, HOLD_PRIORITY);
        part.chain(format!("{PREFIX}{}-hold", self.vni), Chain::base(hook, rules));
    }

    /// Returns the sets and chains, for [`write()`].
    pub(crate) fn part(&mut self) -> Table {
        self.groups.retain(|_, group| !group.places.elements.is_empty());
        let prefix = format!("{PREFIX}{}", self.vni);
        let mut part = Table::new(A::FAMILY, "", Ownership::Ours);
        let vips = add_set(&mut part, &format!("{prefix}-balanced"), &mut self.vips);
        let mut rules = vec![note_use::<A>(&vips)];
        for (name, group) in &mut self.groups {
            let map = add_set(&mut part, &format!("{prefix}-{name}"), &mut group.places);
            rules.push(group.choose.clone().dnat_mapped(&map, group.places.data == Some(DataType::IPV4_PORT)));
        }
        for (pass, priority) in PASSES {
            let hook = Hook::new(ChainType::Nat, HookPoint::Output, priority);
            part.chain(format!("{prefix}-{pass}"), Chain::base(hook, rules.clone()));
        }
        part.chain(format!("{prefix}-refuse"), refusal::<A>(&vips));
        part
    }
}

/// Returns the set's full name, which ends with its capacity: a set that outgrows it is replaced by a larger one.
fn add_set(part: &mut Table, name: &str, set: &mut Set) -> String {
    let capacity = set.capacity.unwrap_or(MIN_CAPACITY).max((set.elements.len() as u32).next_power_of_two());
    set.capacity = Some(capacity);
    let name = format!("{name}-{capacity}");
    part.sets.insert(name.clone(), set.clone());
    name
}

/// Replaces the parts of networks in a container's table. It shares their elements, so their number does not matter.
pub(crate) fn write(table: &mut Table, parts: impl Iterator<Item = Table>) {
    table.remove_prefixed(PREFIX);
    for part in parts {
        table.sets.extend(part.sets);
        table.chains.extend(part.chains);
    }
}
