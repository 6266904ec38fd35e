//! Rules for VXLAN frames of our overlays in the host's namespace. Frames from hosts that are not members of the swarm
//! are dropped before anything else sees them. Frames from members are not tracked as connections.
//!
//! ```text
//! set members { 10.91.0.2, 10.91.0.3 }
//! chain arriving { type filter hook prerouting priority -300
//!     meta l4proto udp th dport 4789 @th,96,24 { 0x1001, 0x1002 } goto sender }
//! chain sender {
//!     ip saddr @members ip daddr 10.91.0.1 notrack accept
//!     ip saddr @members accept; fib daddr type unicast accept; drop }     # unicast: to another host
//! chain leaving { type filter hook output priority -300
//!     meta l4proto udp th dport 4789 @th,96,24 { 0x1001, 0x1002 } ip saddr 10.91.0.1 notrack }
//! ```
//!
//! In this example, 10.91.0.1 is this host's address. `@th,96,24` is the frame's VXLAN network identifier (VNI), and
//! 0x1001 and 0x1002 are the VNIs of our overlays.
//!
//! The rules hold for all addresses of this host, since VXLAN listens on all of them. Frames that this host only
//! forwards to another host are left alone.
//!
//! Each connection inside an overlay gets its own UDP source port in the VXLAN frames. Tracking these frames would cost
//! time. It would also take entries in the host's connection table, which can fill up. A firewall rule that accepts
//! everything sent to the VXLAN port accepts the untracked frames too. A rule that accepts only new *connections* does
//! not: it needs `ct state new,untracked`.
//!
//! VXLAN itself accepts a frame from any sender. Other networks (VNIs) on the port belong to other programs and are
//! left alone. Encrypted overlays need no such rules: they do not use VXLAN, and their keys authenticate the sender.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use super::Underlay;
use crate::link::Namespace;
use crate::nft::expr::{Compare, Expr, FibOf, PayloadBase, SetRef};
use crate::nft::{
    Address, Bytes, Chain, ChainType, DataType, Element, Family, Hook, HookPoint, NftError, NftSocket, Ownership, Reg,
    Rule, Set, Table, Verdict, fresh_name, remove_others,
};

/// Comes before connection tracking.
const PRIORITY_RAW: i32 = -300;
const MEMBERS: &str = "members";
const SENDER: &str = "sender";
const UDP: u8 = 17;
/// `RTN_UNICAST`: the address of another host.
const UNICAST: u32 = 1;
/// Offset in a VXLAN packet, after the UDP header (8 bytes) and VXLAN's flags (4).
const VNI_OFFSET: u32 = 12;
const VNI: DataType = DataType { length: 3, ..DataType::INTEGER };

/// Prefix of this daemon's tables in the host's namespace.
pub(crate) fn table_prefix(tag: &str) -> String {
    format!("skep-members-{tag}-")
}

/// Table in the host's namespace that drops frames from non-members.
#[derive(Debug)]
pub struct MemberFilter {
    nft: NftSocket,
    prefix: String,
    applied: Option<Table>,
}

impl MemberFilter {
    pub fn open(host: &Namespace, tag: &str) -> Result<Self, NftError> {
        Ok(Self { nft: NftSocket::open(host.fd())?, prefix: table_prefix(tag), applied: None })
    }

    /// Accepts frames of these networks only from these hosts. Returns the number of changes.
    pub fn update(
        &mut self,
        underlay: Underlay,
        vnis: &BTreeSet<u32>,
        members: &[Ipv4Addr],
    ) -> Result<usize, NftError> {
        let name = match &self.applied {
            Some(applied) => applied.name.clone(),
            None => fresh_name(&mut self.nft, Family::Ip, &self.prefix)?,
        };
        let table = table(name, underlay, vnis, members);
        let mut changes = self.nft.apply(self.applied.as_ref(), &table)?;
        if self.applied.is_none() {
            changes += remove_others(&mut self.nft, Family::Ip, &self.prefix, &table.name)?;
        }
        self.applied = Some(table);
        Ok(changes)
    }

    /// Removes the table, an earlier daemon's too.
    pub fn remove(&mut self) -> Result<usize, NftError> {
        remove_others(&mut self.nft, Family::Ip, &self.prefix, "")
    }

    /// Returns whether the rules are in force and unchanged.
    pub fn has_rules(&mut self) -> Result<bool, NftError> {
        self.applied.as_ref().map_or(Ok(true), |applied| self.nft.has(applied))
    }

    /// Forgets a table that another program has removed or changed, so that the next update restores it.
    pub fn recheck(&mut self) -> Result<(), NftError> {
        if let Some(applied) = &self.applied
            && !self.nft.has(applied)?
        {
            self.applied = None;
        }
        Ok(())
    }
}

fn table(name: String, underlay: Underlay, vnis: &BTreeSet<u32>, members: &[Ipv4Addr]) -> Table {
    let mut table = Table::new(Family::Ip, name, Ownership::Shared);
    let present = |key: Bytes| (key, Element::Present);
    let members = members.iter().map(|address| present(address.bytes())).collect();
    table.sets.insert(MEMBERS.to_owned(), Set { elements: members, ..Set::plain(DataType::IPV4) });
    let ours = vnis.iter().map(|vni| present(Bytes::from_slice(&vni.to_be_bytes()[1..]))).collect();
    let ours = Set { elements: ours, ..Set::plain(VNI) };
    let of_ours = Rule::new().l4proto(UDP).destination_port(underlay.vxlan_port()).with([
        Expr::Payload { base: PayloadBase::Transport, offset: VNI_OFFSET, length: VNI.length, to: Reg(0) },
        Expr::Lookup { set: SetRef::Anonymous(Box::new(ours)), from: Reg(0), to: None, vmap: false },
    ]);
    let raw = |point| Hook::new(ChainType::Filter, point, PRIORITY_RAW);
    let arriving = of_ours.clone().verdict(Verdict::Goto(SENDER.to_owned()));
    table.chain("arriving", Chain::base(raw(HookPoint::Prerouting), vec![arriving]));
    let member = || Rule::new().source_in::<Ipv4Addr>(MEMBERS);
    let elsewhere = [
        Expr::FibType { of: FibOf::Destination, to: Reg(0) },
        Expr::Cmp { from: Reg(0), compare: Compare::Equal, value: UNICAST.to_ne_bytes().to_vec() },
    ];
    let elsewhere = Rule::new().with(elsewhere).verdict(Verdict::Accept);
    let mut sender = vec![member().verdict(Verdict::Accept), elsewhere, Rule::new().verdict(Verdict::Drop)];
    if let Some(own) = underlay.vtep {
        sender.insert(0, member().destination(own).notrack().verdict(Verdict::Accept));
        let leaving = of_ours.source(own).notrack();
        table.chain("leaving", Chain::base(raw(HookPoint::Output), vec![leaving]));
    }
    table.chain(SENDER, Chain::regular(sender));
    table
}
