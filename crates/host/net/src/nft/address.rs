//! A trait over IPv4 and IPv6 addresses, so that the code for nftables rules and for conntrack serves both IP versions.

use std::fmt::{Debug, Display};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::{Bytes, DataType, Family, Reg};

/// An address of either IP version.
pub trait Address: Copy + Ord + Debug + Display + Into<IpAddr> + 'static {
    /// Family of the tables that see its packets. The number is also the address family of sockets.
    const FAMILY: Family;
    const TYPE: DataType;
    /// `address . inet_proto`, each padded to four bytes.
    const WITH_PROTOCOL: DataType;
    const LENGTH: u32;
    /// The first register after an address that begins in register 0.
    const NEXT: Reg;
    /// Offset of the source address in the IP header.
    const SOURCE: u32;
    /// `CTA_IP_V4_SRC` or `CTA_IP_V6_SRC`. The destination has the next number.
    const TRACKED_SOURCE: u16;

    fn bytes(self) -> Bytes;
    /// Returns `None` if the number of bytes is wrong.
    fn from_bytes(bytes: &[u8]) -> Option<Self>;
}

impl Address for Ipv4Addr {
    const FAMILY: Family = Family::Ip;
    const TYPE: DataType = DataType::IPV4;
    const WITH_PROTOCOL: DataType = DataType::IPV4_PROTOCOL;
    const LENGTH: u32 = 4;
    const NEXT: Reg = Reg(1);
    const SOURCE: u32 = 12;
    const TRACKED_SOURCE: u16 = 1;

    fn bytes(self) -> Bytes {
        Bytes::from_slice(&self.octets())
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        <[u8; 4]>::try_from(bytes).ok().map(Self::from)
    }
}

impl Address for Ipv6Addr {
    const FAMILY: Family = Family::Ip6;
    const TYPE: DataType = DataType::IPV6;
    const WITH_PROTOCOL: DataType = DataType::IPV6_PROTOCOL;
    const LENGTH: u32 = 16;
    const NEXT: Reg = Reg(4);
    const SOURCE: u32 = 8;
    const TRACKED_SOURCE: u16 = 3;

    fn bytes(self) -> Bytes {
        Bytes::from_slice(&self.octets())
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        <[u8; 16]>::try_from(bytes).ok().map(Self::from)
    }
}
