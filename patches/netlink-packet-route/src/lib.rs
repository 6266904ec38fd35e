//! Gives libcontainer the version of netlink-packet-route that rtnetlink uses, so that this large crate is compiled
//! once. libcontainer needs it only for the `netDevices` of an OCI spec, which skep never writes.
//!
//! Remove this crate when both ask for the same version.

pub use newer::*;
