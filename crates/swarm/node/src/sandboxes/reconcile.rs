//! Compares the swarm's network attachments of this host's standalone containers with the containers that exist. It
//! removes the attachments of containers that are gone, even after a daemon crash.

use std::sync::Arc;
use std::time::Duration;

use skep_agent::attachments::Round;
use skep_cluster::message::AttachCall;
use skep_model::ContainerId;

use super::NetSandboxes;
use crate::attachments::CALL_DEADLINE;
use crate::member::Member;

/// Delay before a failed report to the leader is repeated.
const RETRY: Duration = Duration::from_secs(5);

impl NetSandboxes {
    /// Keeps the swarm's record of this host's attachments up to date, until the member stops.
    pub(crate) fn keep_attachments(&self, member: &Arc<Member>) {
        member.spawn(keep(self.clone(), member.clone()));
    }
}

async fn keep(sandboxes: NetSandboxes, member: Arc<Member>) {
    let mut assignments = member.assignments();
    let own = member.node_id();
    loop {
        // Assignments loaded from disk may be long out of date.
        let fresh = assignments.borrow_and_update().clone().filter(|assignments| assignments.fresh);
        let is_right = match fresh {
            Some(assignments) => settle(&sandboxes, &member, Round::new(&assignments.set, &own)).await,
            None => true,
        };
        tokio::select! {
            changed = assignments.changed() => if changed.is_err() { return },
            () = sandboxes.changed() => {}
            () = tokio::time::sleep(RETRY), if !is_right => {}
        }
    }
}

/// Corrects the swarm's record. Returns false if some of the calls failed.
async fn settle(sandboxes: &NetSandboxes, member: &Member, mut round: Round) -> bool {
    let mut all = true;
    let mut detached = Vec::new();
    let lock = |container: &ContainerId| sandboxes.try_turn(container);
    while let Some((lock, (network_id, container_id), address)) = round.next_gone(lock, || sandboxes.attached()) {
        match member.detach(network_id.clone(), container_id.clone()).await {
            Ok(()) => detached.push((lock, network_id, address)),
            Err(error) => {
                tracing::debug!(%error, container.id = %container_id, "a container that is gone is still on a network");
                all = false;
            }
        }
    }
    // Wait until the network's plan no longer has the address: a container that starts again with it would lose its
    // network to the next plan.
    let in_force = async {
        for (_lock, network_id, address) in detached {
            if let Some(address) = address {
                sandboxes.net().without(&network_id, address).await;
            }
        }
    };
    let _ = tokio::time::timeout(CALL_DEADLINE, in_force).await;
    while let Some((_lock, (network_id, container_id), (address, names))) =
        round.next_unknown(lock, || sandboxes.attached())
    {
        let call = AttachCall {
            network: network_id.to_string(),
            container_id: container_id.clone(),
            names,
            address: Some(address),
            address6: None,
        };
        if let Err(error) = member.attach(&call).await {
            tracing::warn!(%error, container.id = %container_id, %address, "could not register a container's address with the leader");
            all = false;
        }
    }
    all
}
