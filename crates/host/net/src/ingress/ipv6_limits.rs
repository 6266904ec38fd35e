//! Blocks IPv6 clients on a published port that allows only certain client addresses. This is needed only where a pod
//! on the host's network listens directly on that port.
//!
//! The allowed ranges are IPv4 addresses, so no IPv6 client is allowed. On all other restricted ports, skep's userland
//! proxy (the relay) owns the socket and refuses IPv6 clients itself.

use super::Ports;
use crate::nft::{
    Chain, ChainType, Family, Hook, HookPoint, NftError, NftSocket, Ownership, Rule, Table, Verdict, fresh_name,
    remove_others,
};

/// The table exists only while there is such a port.
#[derive(Debug)]
pub(super) enum Ipv6Limits {
    /// An earlier daemon may have left a table, or another program has changed it.
    Unknown,
    Absent,
    Applied(Table),
}

impl Ipv6Limits {
    /// Returns the number of changes.
    pub(super) fn update(&mut self, nft: &mut NftSocket, prefix: &str, ports: &Ports) -> Result<usize, NftError> {
        let Some(chain) = chain(ports) else {
            if matches!(self, Self::Absent) {
                return Ok(0);
            }
            let removed = remove_others(nft, Family::Ip6, prefix, "")?;
            *self = Self::Absent;
            return Ok(removed);
        };
        let (applied, name) = match &*self {
            Self::Applied(table) => (Some(table), table.name.clone()),
            Self::Unknown | Self::Absent => (None, fresh_name(nft, Family::Ip6, prefix)?),
        };
        let mut wanted = Table::new(Family::Ip6, name, Ownership::Shared);
        wanted.chain("limits", chain);
        let mut changes = nft.apply(applied, &wanted)?;
        if applied.is_none() {
            changes += remove_others(nft, Family::Ip6, prefix, &wanted.name)?;
        }
        *self = Self::Applied(wanted);
        Ok(changes)
    }

    pub(super) fn is_intact(&self, nft: &mut NftSocket) -> Result<bool, NftError> {
        match self {
            Self::Applied(table) => nft.has(table),
            Self::Unknown | Self::Absent => Ok(true),
        }
    }
}

fn chain(ports: &Ports) -> Option<Chain> {
    let mut limited = ports.iter().filter(|(_, port)| port.is_ceded && port.clients.is_some()).peekable();
    limited.peek()?;
    let mut rules = vec![Rule::new().input("lo").verdict(Verdict::Accept)];
    for ((protocol, number), _) in limited {
        let to_port = Rule::new().l4proto(protocol.number()).destination_port(*number);
        rules.push(to_port.state_new_or_invalid().verdict(Verdict::Drop));
    }
    Some(Chain::base(Hook::new(ChainType::Filter, HookPoint::Input, 0), rules))
}
