//! Builds the leader's instructions (the *order*) that tell a host what to do with its copy of a replicated volume.

use skep_model::NodeId;
use skep_model::data::volume::replication::{CopyOrder, CopyRole, LinkOrder, Pair, PairPhase, ReplicationOrder};
use skep_model::data::volume::{ImagePull, Volume, VolumeStatus};

/// `images` is called for the node of the second copy.
pub(super) fn order(
    node: &NodeId,
    spec: &Volume,
    status: &VolumeStatus,
    images: impl FnOnce() -> Vec<ImagePull>,
) -> ReplicationOrder {
    let replication = &status.replication;
    let is_home = status.home.node() == Some(node);
    let copy = match (&replication.pair, &replication.conversion) {
        (Some(pair), conversion) => pair.sides().find(|side| side.node == *node).map(|side| CopyOrder {
            key: side.key.clone(),
            role: match conversion {
                _ if !is_home => CopyRole::Second,
                Some(_) => CopyRole::Emptying,
                None => CopyRole::Home,
            },
            phase: pair.phase,
            link: link(node, pair),
            bytes: pair.bytes,
            wanted_bytes: pair.wanted_bytes,
            bars_writes: replication.awaits_second_copy(),
            images: if is_home { Vec::new() } else { images() },
        }),
        (None, Some(conversion)) if is_home => Some(CopyOrder {
            key: spec.marker(conversion.epoch).key(),
            role: CopyRole::Filling,
            phase: PairPhase::Alone,
            link: None,
            bytes: conversion.bytes,
            wanted_bytes: conversion.bytes,
            bars_writes: false,
            images: Vec::new(),
        }),
        (None, _) => None,
    };
    ReplicationOrder { epoch: replication.epoch, copy: copy.map(Box::new) }
}

fn link(node: &NodeId, pair: &Pair) -> Option<LinkOrder> {
    let link = pair.link.as_ref()?;
    let (_, peer) = link.addresses.iter().find(|(other, _)| *other != node)?;
    Some(LinkOrder {
        epoch: link.epoch,
        own: *link.addresses.get(node)?,
        peer: *peer,
        port: link.port,
        secret: link.secret.clone(),
    })
}
