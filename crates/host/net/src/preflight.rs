//! Checks of this host's network for `skep doctor`. They change nothing and need no running daemon.

use std::io;

use skep_model::networking::doctor::Finding;

use crate::bridge::Networks;
use crate::config::AddressPool;
use crate::firewall::input::{self, Inbound};
use crate::firewall::preview;
use crate::host::reachable;
use crate::link::Namespace;

/// Rules of others that drop packets of containers on the default network. Without a running daemon, rules that it gets
/// around by itself are left out.
pub fn firewall_obstacles(daemon_runs: bool) -> io::Result<Vec<Finding>> {
    preview(&Namespace::current()?, daemon_runs)
}

/// Rules of others that keep these connections from this host's own ports, each with the command that opens them.
pub fn closed_ports(inbound: &Inbound) -> io::Result<Vec<Finding>> {
    input::examine(&Namespace::current()?, inbound)
}

/// Whether another network can be made without hiding one that this host reaches. No pools mean Docker's.
pub fn has_free_subnet(pools: &[AddressPool]) -> io::Result<bool> {
    Ok(Networks::new(pools).has_free_subnet(&reachable(&Namespace::current()?, &[])?))
}
