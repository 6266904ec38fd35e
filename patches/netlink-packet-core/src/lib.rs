//! Gives libcontainer the version of netlink-packet-core whose traits the stand-in for netlink-packet-route implements.
//!
//! Remove this crate together with that one.

pub use newer::*;
