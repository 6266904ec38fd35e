//! Keeps the swarm's record of this host's network attachments in line with the containers that exist.
//!
//! An attachment is the address of a standalone container (`docker run --network`) on a swarm network.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use skep_model::networking::network::Attachment;
use skep_model::worker::assignment::AssignmentSet;
use skep_model::{ContainerId, NetworkId, NodeId};

pub type Key = (NetworkId, ContainerId);
/// A container's address on a network, and its DNS names there.
pub type Endpoint = (Ipv4Addr, Vec<String>);

/// Comparison of the record with the containers. First detach all that [`next_gone`](Self::next_gone) returns; then
/// attach all that [`next_unknown`](Self::next_unknown) returns.
///
/// Both take a function that locks a container, so that no start or stop of it is in progress. A container that is
/// locked already is skipped: its own operation keeps the record right. They return the lock, which the caller holds
/// until the record is corrected.
#[derive(Clone, Debug)]
pub struct Round {
    recorded: BTreeMap<Key, Attachment>,
    unchecked: BTreeSet<Key>,
    /// The last container that was compared with the record.
    last: Option<Key>,
}

impl Round {
    /// `set` has the attachments of all nodes; `own` is this one.
    pub fn new(set: &AssignmentSet, own: &NodeId) -> Self {
        let all = set.networks.iter().flat_map(|(id, network)| network.attachments.iter().map(move |a| (id, a)));
        let recorded: BTreeMap<Key, Attachment> = all
            .filter(|(_, (_, attachment))| attachment.node_id == *own)
            .map(|(id, (container, attachment))| ((id.clone(), container.clone()), attachment.clone()))
            .collect();
        let unchecked = recorded.keys().cloned().collect();
        Self { recorded, unchecked, last: None }
    }

    /// Returns the next recorded attachment whose container is gone, with its address.
    pub fn next_gone<T>(
        &mut self,
        lock: impl Fn(&ContainerId) -> Option<T>,
        attached: impl Fn() -> BTreeMap<Key, Endpoint>,
    ) -> Option<(T, Key, Option<Ipv4Addr>)> {
        while let Some(key) = self.unchecked.pop_first() {
            // The lock comes first: a container that is being started has its address before it has its endpoint.
            let Some(lock) = lock(&key.1) else { continue };
            if !attached().contains_key(&key) {
                let address = self.recorded.get(&key).and_then(|attachment| attachment.address);
                return Some((lock, key, address));
            }
        }
        None
    }

    /// Returns the next container that is not recorded with its present address and names.
    pub fn next_unknown<T>(
        &mut self,
        lock: impl Fn(&ContainerId) -> Option<T>,
        attached: impl Fn() -> BTreeMap<Key, Endpoint>,
    ) -> Option<(T, Key, Endpoint)> {
        loop {
            let is_next = |(key, _): &(Key, Endpoint)| self.last.as_ref().is_none_or(|last| key > last);
            let (key, endpoint) = attached().into_iter().find(is_next)?;
            self.last = Some(key.clone());
            let is_same = |there: &Attachment| there.address == Some(endpoint.0) && there.names == endpoint.1;
            if self.recorded.get(&key).is_some_and(is_same) {
                continue;
            }
            if let Some(lock) = lock(&key.1) {
                return Some((lock, key, endpoint));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use skep_model::networking::network::{Network, NetworkSpec};

    use super::*;

    #[test]
    fn the_record_follows_the_containers() {
        let own: NodeId = NodeId::from_bits(1);
        let network = NetworkId::from_bits(1);
        let key = |number| (network.clone(), ContainerId::from_bits([1, number]));
        let endpoint = |last| (Ipv4Addr::new(10, 0, 1, last), vec!["db".to_owned()]);
        let mut there = Network::new(network.clone(), NetworkSpec::default());
        for (number, node_id) in [(1, &own), (2, &own), (3, &own), (4, &NodeId::from_bits(2))] {
            let (address, names) = endpoint(number as u8);
            let attachment = Attachment { node_id: node_id.clone(), address: Some(address), names };
            there.attachments.insert(key(number).1, attachment);
        }
        let set = AssignmentSet { networks: [(network.clone(), there)].into(), ..AssignmentSet::default() };
        // Container 1 is as recorded, 2 and 3 are gone, 5 and 6 are new, and 3 and 6 are being changed.
        let attached = || BTreeMap::from([1, 5, 6].map(|number| (key(number), endpoint(number as u8))));
        let lock = |container: &ContainerId| (![key(3).1, key(6).1].contains(container)).then_some(());

        let mut round = Round::new(&set, &own);

        assert_eq!(round.next_gone(lock, attached), Some(((), key(2), Some(endpoint(2).0))));
        assert_eq!(round.next_gone(lock, attached), None);
        assert_eq!(round.next_unknown(lock, attached), Some(((), key(5), endpoint(5))));
        assert_eq!(round.next_unknown(lock, attached), None);
    }
}
