//! The part of a host's network plan for the setting `network.anywhere`, which sends all traffic between hosts through
//! an encrypted tunnel (ADR 0039).

use skep_model::NodeId;
use skep_model::networking::anywhere::{HOSTS_SUBNET, HOSTS_VNI, PathPlan};
use skep_model::networking::network::{ENCRYPTED_OVERLAY_MTU, NetworkKeys};
use skep_model::worker::assignment::AssignmentSet;
use skep_model::worker::plan::OverlayPlan;

/// Returns `None` while the setting is off. Assignments from the disk give no keys, and then nothing is sent.
pub(super) fn keys(set: &AssignmentSet) -> Option<NetworkKeys> {
    (!set.tunnel_hosts.is_empty()).then(|| set.tunnel_keys.get(&HOSTS_VNI).cloned().unwrap_or_default())
}

pub(super) fn paths(set: &AssignmentSet, self_node: &NodeId) -> Option<PathPlan> {
    let mut peers = set.tunnel_hosts.clone();
    let own = peers.remove(self_node)?;
    Some(PathPlan { own, peers, keys: keys(set)? })
}

/// The overlay that carries port 7946. The daemon is on it in the way that a proxy is on others.
pub(super) fn hosts_network(paths: &PathPlan) -> OverlayPlan {
    OverlayPlan {
        name: "of the hosts".to_owned(),
        vni: HOSTS_VNI,
        subnet: Some(HOSTS_SUBNET),
        mtu: ENCRYPTED_OVERLAY_MTU,
        remote: paths.peers.values().map(|peer| (peer.number.address(), peer.number.address())).collect(),
        proxy: vec![paths.own.number.address()],
        keys: Some(paths.keys.clone()),
        ..OverlayPlan::default()
    }
}
