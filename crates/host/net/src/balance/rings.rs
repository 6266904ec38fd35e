//! nftables rules and maps that spread connections over backends. They serve the virtual addresses (VIPs) of services
//! in containers, and the published ports of the host.
//!
//! ```text
//! map vips { 10.0.1.2 : jump vip-10.0.1.2, 10.0.1.3 : jump vip-10.0.1.3, … }
//! map places-12-0 { 0 : 10.0.1.12, 1 : 10.0.1.21, 2 : 10.0.1.12, … 11 : 10.0.1.21, 12 : 10.0.1.41, … }
//! chain vip-10.0.1.2 { dnat to numgen inc mod 12 map @places-12-0 }
//! chain vip-10.0.1.3 { dnat to 10.0.1.31 }
//! chain vip-10.0.1.4 { dnat to numgen inc mod 12 offset 12 map @places-12-0 }
//! chain output { …; ip daddr vmap @vips; ip daddr vmap @vips }
//! ```
//!
//! A ring is the list of backends behind one destination. Its backends have numbered places in a map, and a counter
//! picks the next place.
//!
//! Each ring has a chain, and so a counter of its own. With a shared counter, a client that alternates between two
//! services would always get the same backends.
//!
//! Several rings share a map, because many maps are slow: the kernel finds a map by comparing its name with the name of
//! every other map. But one map for all rings would also be slow: for each new element, the kernel checks all rules
//! that read the map.
//!
//! Most updates change only map elements, which is cheap. Adding a rule makes the kernel validate everything that the
//! table's chains lead to, which takes a millisecond for a thousand services. So a ring with few backends has twelve
//! places, in which the backends repeat. The number of backends can then change without a new rule.
//!
//! A large ring has spare places, and each backend keeps its place when other backends come or go. So a change costs
//! the kernel a rule and a few elements, however many backends there are.
//!
//! The chain `output` looks up `@vips` twice, so that no packet is lost during an update. An update removes a changed
//! element and adds it again. A packet's first lookup may find neither the old nor the new element, but its second
//! lookup then finds the new one. For the same reason, places that a replaced rule may still read keep valid backends
//! until the next update. Only then can another ring use those places.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use imbl::OrdMap;
use skep_model::worker::plan::Ring;

use crate::nft::expr::Choice;
use crate::nft::{Bytes, Chain, DataType, Element, Numbered, Rule, Set, Table, Verdict};
use crate::sorted::differences;

/// Places of a small ring; 12 divides evenly among 2, 3, 4, 6 and 12 backends.
const SMALL_RING: u32 = 12;
/// Fewest backends of a large ring.
const LARGE_RING: usize = 17;
/// Number of rings that share a map.
const RINGS_PER_MAP: u32 = 8;

/// Destination of balanced connections: a VIP or a published port.
pub(crate) trait Destination: Copy + Ord {
    type Backend: Copy + Ord + 'static;
    /// Type of a backend in a map.
    const BACKEND: DataType;
    /// Begins the names of its maps. Two kinds of destination in one table need different ones.
    const PLACES: &'static str = "places";

    /// Name of the map from destinations to chains. A base chain looks in it twice.
    fn chains(self) -> String;
    fn chain(self) -> String;
    fn key(self) -> Bytes;
    fn value(backend: Self::Backend) -> Bytes;
    /// Rule that sends all connections to `backend`.
    fn to_only(self, backend: Self::Backend) -> Rule;
    fn to_numbered(self, by: Choice, places: Range<u32>, map: &str) -> Rule;
}

#[derive(Clone, Debug)]
pub(crate) struct Rings<D: Destination> {
    entries: BTreeMap<D, Entry<D::Backend>>,
    /// Places that no present rule reads, but a former one may.
    former: Vec<Places>,
    /// Unused places, by number of places per ring.
    free: BTreeMap<u32, FreePlaces>,
}

/// Consecutive numbers in a map.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Places {
    /// 0 for a ring with fewer than two backends, which needs no map.
    count: u32,
    /// Index of this ring among rings of the same size.
    index: u32,
}

/// Unused places for rings of one size: released indexes first, then all from `next` on.
#[derive(Clone, Debug, Default)]
struct FreePlaces {
    released: Vec<u32>,
    next: u32,
}

impl Places {
    const NONE: Self = Self { count: 0, index: 0 };

    fn map<D: Destination>(self) -> Option<String> {
        (self.count > 0).then(|| format!("{}-{}-{}", D::PLACES, self.count, self.index / RINGS_PER_MAP))
    }

    fn first(self) -> u32 {
        self.index % RINGS_PER_MAP * self.count
    }
}

#[derive(Clone, Debug)]
struct Entry<T> {
    ring: Ring<T>,
    /// The kernel's counter starts again at 0 with every new rule. Rotating the order each time keeps the first backend
    /// from being favoured while a service scales.
    rotation: usize,
    places: Places,
    /// The backends in the order of their places.
    order: Vec<T>,
}

impl<T> Entry<T> {
    /// Number of places that its rule reads.
    fn used(&self) -> u32 {
        if is_large(&self.ring) { self.order.len() as u32 } else { self.places.count }
    }

    fn by(&self) -> Choice {
        if self.ring.by_client { Choice::Source } else { Choice::RoundRobin }
    }
}

fn is_large<T>(ring: &Ring<T>) -> bool {
    ring.backends.len() >= LARGE_RING && !ring.by_client
}

/// Number of places that a ring needs.
fn count<T>(ring: &Ring<T>) -> u32 {
    match ring.backends.len() as u32 {
        0 | 1 => 0,
        backends if is_large(ring) => backends.next_power_of_two(),
        // A client's hash selects a position in the ring itself, so the map must have the ring's length.
        backends if ring.by_client || !SMALL_RING.is_multiple_of(backends) => backends,
        _ => SMALL_RING,
    }
}

/// Changes made by an update.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct RingChanges<D: Destination> {
    pub(crate) added: Vec<D>,
    pub(crate) removed: Vec<D>,
    /// Backends that get connections of a destination from now on.
    pub(crate) joined: BTreeSet<(D, D::Backend)>,
    /// Backends that get no more connections of a destination.
    pub(crate) dropped: BTreeSet<(D, D::Backend)>,
}

impl<T> Default for Entry<T> {
    fn default() -> Self {
        Self { ring: Ring::default(), rotation: 0, places: Places::NONE, order: Vec::new() }
    }
}

impl<D: Destination> Default for Rings<D> {
    fn default() -> Self {
        Self { entries: BTreeMap::new(), former: Vec::new(), free: BTreeMap::new() }
    }
}

impl<D: Destination> Rings<D> {
    /// Brings the rings and `table` in line with `wanted`, which is sorted. `seed` gives the first position in a new
    /// ring.
    pub(crate) fn update<'w>(
        &mut self,
        table: &mut Table,
        wanted: impl Iterator<Item = (D, &'w Ring<D::Backend>)>,
        seed: impl Fn(D) -> usize,
    ) -> RingChanges<D> {
        let mut ring_changes =
            RingChanges { added: Vec::new(), removed: Vec::new(), joined: BTreeSet::new(), dropped: BTreeSet::new() };
        for places in std::mem::take(&mut self.former) {
            empty::<D>(table, places);
            self.free.entry(places.count).or_default().released.push(places.index);
        }
        let rings = self.entries.iter().map(|(destination, entry)| (*destination, &entry.ring));
        let changes = differences(rings, wanted).into_iter();
        let changes: Vec<_> = changes.map(|(destination, _, ring)| (destination, ring)).collect();
        for (destination, ring) in changes {
            let before = self.entries.remove(&destination).unwrap_or_else(|| {
                ring_changes.added.push(destination);
                Entry { rotation: seed(destination), ..Entry::default() }
            });
            let now: BTreeSet<_> = ring.into_iter().flat_map(|ring| &ring.backends).collect();
            let gone = before.ring.backends.iter().filter(|old| !now.contains(old));
            ring_changes.dropped.extend(gone.map(|backend| (destination, *backend)));
            let then: BTreeSet<_> = before.ring.backends.iter().collect();
            ring_changes.joined.extend(now.difference(&then).map(|backend| (destination, **backend)));
            let entry = match ring {
                Some(ring) => self.entry(&before, ring),
                None => Entry::default(),
            };
            write(table, destination, &before, &entry);
            if before.places != entry.places && before.places != Places::NONE {
                self.former.push(before.places);
            }
            match ring {
                Some(_) => drop(self.entries.insert(destination, entry)),
                None => ring_changes.removed.push(destination),
            }
        }
        ring_changes
    }

    fn entry(&mut self, before: &Entry<D::Backend>, ring: &Ring<D::Backend>) -> Entry<D::Backend> {
        let count = count(ring);
        let is_resized = is_large(ring) && ring.backends.len() != before.order.len();
        // A ring that wavers around a power of two keeps the larger range.
        let stays = before.places.count == count || (is_large(ring) && before.places.count == 2 * count);
        let places = if stays { before.places } else { self.reserve(count) };
        let keeps_rule = stays && !is_resized && before.ring.by_client == ring.by_client;
        let rotation = before.rotation.wrapping_add(usize::from(!keeps_rule && !before.order.is_empty()));
        let mut order = ring.backends.clone();
        let first = rotation.checked_rem(order.len()).unwrap_or(0);
        if stays && is_large(ring) {
            order = in_former_places(&before.order, order);
            if is_resized {
                order.swap(0, first);
            }
        } else if !ring.by_client {
            order.rotate_left(first);
        }
        Entry { ring: ring.clone(), rotation, places, order }
    }

    /// Reserves `count` unused places.
    fn reserve(&mut self, count: u32) -> Places {
        if count == 0 {
            return Places::NONE;
        }
        let free = self.free.entry(count).or_default();
        let index = free.released.pop().unwrap_or(free.next);
        free.next = free.next.max(index + 1);
        Places { count, index }
    }
}

/// Orders `backends` so that as many as possible have the same position as in `former`. A weighted backend is listed
/// several times.
fn in_former_places<T: Copy + Ord>(former: &[T], backends: Vec<T>) -> Vec<T> {
    let mut positions: BTreeSet<(T, usize)> = former.iter().copied().zip(0..backends.len()).collect();
    let mut places = vec![None; backends.len()];
    let mut others = Vec::new();
    for backend in backends {
        match positions.range((backend, 0)..=(backend, usize::MAX)).next().copied() {
            Some(found @ (_, position)) => {
                positions.remove(&found);
                places[position] = Some(backend);
            }
            None => others.push(backend),
        }
    }
    places.into_iter().filter_map(|place| place.or_else(|| others.pop())).collect()
}

/// Elements of one of the table's sets.
pub(crate) fn elements<'t>(table: &'t mut Table, map: &str) -> &'t mut OrdMap<Bytes, Element> {
    &mut table.sets.get_mut(map).expect("the table was prepared").elements
}

/// Removes the places from their map, and the map with its last ones.
fn empty<D: Destination>(table: &mut Table, places: Places) {
    let Some(map) = places.map::<D>() else { return };
    if let Some(set) = table.sets.get_mut(&map) {
        set.numbered.remove(&places.first());
        if set.numbered.is_empty() {
            table.sets.remove(&map);
        }
    }
}

/// Writes the places and the chain of `now`. If a backend has left, the places of `before` get the present ones, too.
fn write<D: Destination>(table: &mut Table, destination: D, before: &Entry<D::Backend>, now: &Entry<D::Backend>) {
    let name = destination.chain();
    let map = now.places.map::<D>();
    let first = now.places.first();
    let rule = match (now.ring.backends.as_slice(), &map) {
        ([], _) => {
            elements(table, &destination.chains()).remove(destination.key().as_slice());
            table.chains.remove(&name);
            empty::<D>(table, before.places);
            return;
        }
        (_, Some(map)) => destination.to_numbered(now.by(), first..first + now.used(), map),
        ([only, ..], None) => destination.to_only(*only),
    };
    let values: Vec<Bytes> = now.order.iter().map(|backend| D::value(*backend)).collect();
    // Rewriting them costs the kernel twice as much as the new places do, on every host while a service grows.
    let present: BTreeSet<_> = now.ring.backends.iter().collect();
    let is_stale = before.ring.backends.iter().any(|backend| !present.contains(backend));
    let filled = if now.places == before.places { now.used().max(before.used()) } else { now.used() };
    for (places, count) in is_stale.then_some((before.places, before.used())).into_iter().chain([(now.places, filled)])
    {
        if let Some(map) = places.map::<D>() {
            let set = table.sets.entry(map).or_insert_with(|| Set::map(DataType::INTEGER, D::BACKEND));
            set.numbered.insert(places.first(), Numbered { count, values: values.clone() });
        }
    }
    let stays = now.places == before.places && now.used() == before.used() && now.by() == before.by() && map.is_some();
    if !stays {
        elements(table, &destination.chains()).insert(destination.key(), Element::Verdict(Verdict::Jump(name.clone())));
        table.chains.insert(name, Arc::new(Chain::regular(vec![rule])));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nft::{Family, Ownership};

    /// A destination whose backends are single bytes.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    struct Number(u8);

    impl Destination for Number {
        type Backend = u8;
        const BACKEND: DataType = DataType::IPV4_PORT;

        fn chains(self) -> String {
            "chains".to_owned()
        }

        fn chain(self) -> String {
            format!("to-{}", self.0)
        }

        fn key(self) -> Bytes {
            Bytes::from_slice(&[self.0])
        }

        fn value(backend: u8) -> Bytes {
            Bytes::from_slice(&[backend])
        }

        fn to_only(self, backend: u8) -> Rule {
            Rule::new().dnat_port(std::net::Ipv4Addr::LOCALHOST, backend.into())
        }

        fn to_numbered(self, by: Choice, places: Range<u32>, map: &str) -> Rule {
            Rule::new().dnat_port_numbered(by, places, map)
        }
    }

    fn table() -> Table {
        let mut table = Table::new(Family::Ip, "t", Ownership::Shared);
        table.sets.insert("chains".to_owned(), Set::map(DataType::PORT, DataType::VERDICT));
        table
    }

    /// A map and the first number of a ring's places in it.
    type Place = (String, u32);

    /// The places that the rule for destination 7 reads, and their backends in order. A single backend is in the rule
    /// itself.
    fn read_by_rule(table: &Table) -> Option<(Option<Place>, Vec<u8>)> {
        let chain = table.chains.get("to-7")?;
        assert!(
            matches!(&table.sets["chains"].elements[[7].as_slice()], Element::Verdict(Verdict::Jump(to)) if to == "to-7")
        );
        let [rule] = chain.rules.as_slice() else { panic!("{chain:?}") };
        let reads = |(map, first): &Place| {
            let count = table.sets[map].numbered[first].count;
            let rule_by = |by| Number(7).to_numbered(by, *first..first + count, map);
            [Choice::RoundRobin, Choice::Source].into_iter().any(|by| *rule == rule_by(by))
        };
        match places(table).into_iter().find(reads) {
            Some(read) => Some((Some(read.clone()), values(table, &read))),
            None => {
                let only = (0..=255).find(|backend| *rule == Number(7).to_only(*backend)).unwrap();
                Some((None, vec![only]))
            }
        }
    }

    fn places(table: &Table) -> Vec<Place> {
        let of_map = |(name, set): (&String, &Set)| set.numbered.keys().map(|first| (name.clone(), *first)).collect();
        table.sets.iter().flat_map(|item| -> Vec<_> { of_map(item) }).collect()
    }

    fn values(table: &Table, (map, first): &Place) -> Vec<u8> {
        let numbered = &table.sets[map].numbered[first];
        (0..numbered.count).map(|number| numbered.value(number).unwrap()[0]).collect()
    }

    #[test]
    fn backends_have_equally_many_places_and_small_changes_keep_the_rule() {
        let (mut table, mut rings) = (table(), Rings::default());
        let mut update = |backends: &[u8]| {
            let ring = backends.to_vec().into();
            rings.update(&mut table, [(Number(7), &ring)].into_iter(), |_| 1);
            (read_by_rule(&table), table.sets.len() - 1)
        };
        let read = |map: &str, places: Vec<u8>| Some((Some((map.to_owned(), 0)), places));
        assert_eq!(update(&[1, 2, 3]), (read("places-12-0", [2, 3, 1].repeat(4)), 1));
        assert_eq!(update(&[1, 2]), (read("places-12-0", [2, 1].repeat(6)), 1));
        assert_eq!(update(&[1, 2, 3, 4]), (read("places-12-0", [2, 3, 4, 1].repeat(3)), 1));
        // A new rule counts from 0 again, and the former rule's places stay until the next update.
        assert_eq!(update(&[1, 2, 3, 4, 5]), (read("places-5-0", vec![3, 4, 5, 1, 2]), 2));
        assert_eq!(update(&[1, 2, 3, 4, 6]), (read("places-5-0", vec![3, 4, 6, 1, 2]), 1));
        assert_eq!(update(&[9]), (Some((None, vec![9])), 1));
        assert_eq!(update(&[8]), (Some((None, vec![8])), 0));
        assert_eq!(update(&[]), (None, 0));
        assert_eq!(update(&[1, 2]), (read("places-12-0", [2, 1].repeat(6)), 1));
        assert_eq!(update(&[]), (None, 0));
    }

    #[test]
    fn places_of_a_former_rule_lead_to_present_backends() {
        let sizes: [u8; 14] = [3, 1, 3, 5, 4, 12, 7, 6, 1, 1, 2, 13, 2, 1];
        for by_client in [false, true] {
            let (mut table, mut rings) = (table(), Rings::default());
            for (round, size) in sizes.into_iter().enumerate() {
                let backends: Vec<u8> = (0..size).map(|n| n + round as u8 * 16).collect();
                let before = read_by_rule(&table);
                let ring = Ring { backends: backends.clone(), by_client };
                rings.update(&mut table, [(Number(7), &ring)].into_iter(), |_| 0);
                for (first, places) in before.iter().chain(&read_by_rule(&table)) {
                    let Some(first) = first else { continue };
                    let now = values(&table, first);
                    assert!(now.iter().all(|backend| backends.contains(backend)), "round {round}: {first:?}");
                    assert_eq!(now.len(), places.len());
                }
            }
            rings.update(&mut table, std::iter::empty(), |_| 0);
            rings.update(&mut table, std::iter::empty(), |_| 0);
            assert_eq!((read_by_rule(&table), table.sets.len()), (None, 1));
        }
    }

    #[test]
    fn a_growing_ring_does_not_rewrite_its_former_places() {
        let (mut table, mut rings) = (table(), Rings::default());
        for size in [5, 7] {
            let ring = (0..size).collect::<Vec<u8>>().into();
            rings.update(&mut table, [(Number(7), &ring)].into_iter(), |_| 0);
            assert_eq!(values(&table, &("places-5-0".to_owned(), 0)), [0, 1, 2, 3, 4]);
        }
    }

    #[test]
    fn places_are_reused_only_once_no_rule_can_read_them() {
        let (mut table, mut rings) = (table(), Rings::default());
        let mut update = |wanted: &[(u8, &[u8])]| {
            let wanted: Vec<_> = wanted.iter().map(|(n, ring)| (Number(*n), ring.to_vec().into())).collect();
            rings.update(&mut table, wanted.iter().map(|(number, ring)| (*number, ring)), |_| 0);
            places(&table).into_iter().map(|(map, first)| (map == "places-12-0", first)).collect::<Vec<_>>()
        };
        let [first, second, third] = [0, 12, 24].map(|first| (true, first));
        assert_eq!(update(&[(1, &[1, 2]), (2, &[3, 4])]), [first, second]);
        // One ring goes and another comes. The new one does not get the same places at once.
        assert_eq!(update(&[(2, &[3, 4]), (3, &[5, 6])]), [second, third]);
        assert_eq!(update(&[(2, &[3, 4]), (3, &[5, 6]), (4, &[7, 8])]), [first, second, third]);
        // A ring without places releases none when it goes.
        assert_eq!(update(&[(2, &[3, 4]), (3, &[5, 6]), (4, &[7, 8]), (5, &[9])]), [first, second, third]);
        assert_eq!(update(&[(2, &[3, 4]), (3, &[5, 6]), (4, &[7, 8])]), [first, second, third]);
    }

    #[test]
    fn a_change_of_a_large_ring_rewrites_few_places_and_keeps_both_rules_valid() {
        let (mut table, mut rings) = (table(), Rings::default());
        let mut before: Vec<u8> = Vec::new();
        for (lowest, count) in [(0, 66), (0, 67), (1, 66), (2, 66), (4, 64), (5, 63), (3, 65)] {
            // Some backends have twice the weight.
            let backends = Vec::from_iter((lowest..lowest + count).map(|number: u8| number - number / 10));
            rings.update(&mut table, [(Number(7), &backends.clone().into())].into_iter(), |_| 5);
            let rule = Number(7).to_numbered(Choice::RoundRobin, 0..count.into(), "places-128-0");
            assert_eq!(table.chains["to-7"].rules, [rule]);
            let mut now = values(&table, &("places-128-0".to_owned(), 0));
            assert!(now.len() >= before.len() && now.iter().all(|backend| backends.contains(backend)));
            assert!(now.iter().zip(&before).filter(|(now, before)| now != before).count() <= 6);
            now.truncate(count.into());
            before.clone_from(&now);
            now.sort_unstable();
            assert_eq!(now, backends);
        }
    }

    #[test]
    fn a_few_rings_share_a_map() {
        let (mut table, mut rings) = (table(), Rings::default());
        let ring: Ring<u8> = vec![1, 2].into();
        let mut update = |count: u8| {
            rings.update(&mut table, (0..count).map(|n| (Number(n), &ring)), |_| 0);
            table.sets.iter().map(|(name, set)| (name.clone(), set.numbered.len())).collect::<Vec<_>>()
        };
        let maps = |second: &[(&str, usize)]| {
            let all = [("chains", 0), ("places-12-0", RINGS_PER_MAP as usize)].iter().chain(second);
            all.map(|(name, rings)| ((*name).to_owned(), *rings)).collect::<Vec<_>>()
        };
        assert_eq!(update(10), maps(&[("places-12-1", 2)]));
        assert_eq!(update(8), maps(&[]));
    }
}
