//! Reads other programs' nftables rules from the kernel, so that skep can find the rules that drop its packets.

use std::collections::BTreeMap;

use super::verdict::{DroppedBy, Packet, dropped};
use crate::nft::read::{ChainInfo, ElementInfo, RuleInfo};
use crate::nft::{Family, HookPoint, NftError, NftSocket};

/// Prefix of our own tables, which drop packets on purpose.
const OWN: &str = "skep-";
/// The user's chain for container traffic, which drops packets on purpose.
const USER: &str = "DOCKER-USER";

/// A base chain, with the rules of its table.
pub(super) struct Ruleset {
    pub(super) family: Family,
    pub(super) base: ChainInfo,
    pub(super) rules: Vec<RuleInfo>,
    /// The sets that have been read so far.
    sets: BTreeMap<String, Vec<ElementInfo>>,
}

impl Ruleset {
    /// Reads all that filter IPv4 packets at this hook.
    pub(super) fn at(socket: &mut NftSocket, point: HookPoint) -> Result<Vec<Self>, NftError> {
        let filters = |chain: &ChainInfo| {
            !chain.table.starts_with(OWN)
                && chain.hook.as_ref().is_some_and(|(own, _, kind)| *own == point && kind == "filter")
        };
        let mut found = Vec::new();
        for family in [Family::Ip, Family::Inet] {
            for base in socket.chains(family)?.into_iter().filter(filters) {
                let mut rules = socket.rules(family, &base.table, None)?;
                rules.retain(|rule| rule.chain != USER);
                found.push(Self { family, base, rules, sets: BTreeMap::new() });
            }
        }
        Ok(found)
    }

    /// Returns what drops the packet, if something certainly does.
    pub(super) fn drops(&mut self, socket: &mut NftSocket, packet: &Packet) -> Option<DroppedBy> {
        let Self { family, base, rules, sets } = self;
        let mut elements = |set: &str| {
            let read = || socket.set_elements(*family, &base.table, set).unwrap_or_default();
            sets.entry(set.to_owned()).or_insert_with(read).clone()
        };
        dropped(packet, &base.name, base.drops, rules, &mut elements)
    }
}
