//! Parses the options of a macvlan or ipvlan network: which host interface the network uses (its *parent*), and how
//! containers share that interface. The error messages match Docker's.

use rtnetlink::packet_route::link::{IpVlanFlags, IpVlanMode, MacVlanMode};
use skep_model::NetworkId;
use skep_model::worker::sandbox::LocalNetworkSpec;

use super::option;
use crate::error::{NetError, Result};

pub(super) fn macvlan_mode(spec: &LocalNetworkSpec) -> Result<MacVlanMode> {
    match spec.options.get(option::MACVLAN_MODE).map_or("", String::as_str) {
        "" | "bridge" => Ok(MacVlanMode::Bridge),
        "private" => Ok(MacVlanMode::Private),
        "vepa" => Ok(MacVlanMode::Vepa),
        "passthru" => Ok(MacVlanMode::Passthrough),
        other => Err(NetError::Driver(format!(
            "requested macvlan mode '{other}' is not valid, 'bridge' mode is the macvlan driver default"
        ))),
    }
}

pub(super) fn ipvlan_mode(spec: &LocalNetworkSpec) -> Result<(IpVlanMode, IpVlanFlags)> {
    let invalid = |what: &str, value: &str, default: &str| {
        Err(NetError::Driver(format!(
            "requested ipvlan {what} '{value}' is not valid, '{default}' is the ipvlan driver default"
        )))
    };
    let mode = match spec.options.get(option::IPVLAN_MODE).map_or("", String::as_str) {
        "" | "l2" => IpVlanMode::L2,
        "l3" => IpVlanMode::L3,
        "l3s" => IpVlanMode::L3S,
        other => return invalid("mode", other, "l2"),
    };
    match spec.options.get(option::IPVLAN_FLAG).map_or("", String::as_str) {
        "" | "bridge" => Ok((mode, IpVlanFlags::empty())),
        "private" => Ok((mode, IpVlanFlags::Private)),
        "vepa" => Ok((mode, IpVlanFlags::Vepa)),
        other => invalid("flag", other, "bridge"),
    }
}

/// Name of the parent that skep creates for a network without one. No other interface of the host has it.
pub(super) fn generated_parent(id: &NetworkId) -> String {
    format!("dm-{}", id.short())
}
