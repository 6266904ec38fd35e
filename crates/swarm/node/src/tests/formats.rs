//! Tests of a swarm that mixes an older and a newer release. The newer release is simulated by an artificial state
//! format.

use skep_model::Timestamp;
use skep_model::nodes::node::NodeState;
use skep_store::{Batch, Format};

use super::cluster::{Host, eventually, managers};
use crate::{LocalState, NodeError};

const NEXT: Format = Format(Format::NEWEST.0 + 1);

/// Writes a change that only the newer program can read.
async fn write_newer(through: &Host) -> Result<u64, NodeError> {
    let manager = through.node.inner.manager()?;
    manager.propose(Batch::new(Timestamp::from_secs(1), Vec::new()).needing_on_workers(NEXT)).await
}

async fn refused(through: &Host, because_of: &str) {
    let wanted = format!("upgrade {because_of} first");
    let mut said = String::new();
    for _ in 0..200 {
        said = write_newer(through).await.unwrap_err().to_string();
        // A host that was just upgraded has yet to report its format.
        if said.contains(&wanted) {
            return;
        }
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    panic!("{said}, wanted: {wanted}");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_new_waits_for_the_last_host_and_then_keeps_older_ones_out() {
    let mut hosts = managers(2).await;
    let worker = Host::new("worker").await;
    worker.join_as_worker(&hosts[0]).await;
    hosts.push(worker);

    hosts[1].restart_as(NEXT.0).await;
    eventually("node2 manages again", 20, || hosts[1].node.info().control_available).await;
    // node1 leads, and could not read the change.
    refused(&hosts[1], "node1").await;
    hosts[0].restart_as(NEXT.0).await;
    eventually("node1 manages again", 20, || hosts[0].node.info().control_available).await;
    refused(&hosts[0], "worker").await;
    refused(&hosts[1], "worker").await;
    hosts[2].restart_as(NEXT.0).await;
    eventually("every host reads it", 20, || {
        let leads = hosts.iter().filter_map(|h| h.node.inner.manager().ok()).find(|m| m.dispatcher().is_some());
        leads.is_some_and(|manager| manager.consensus().read_by_all() == NEXT)
    })
    .await;
    write_newer(&hosts[1]).await.unwrap();

    // From now on an older program is refused: as a worker, as a new host, and as a manager.
    let state = |name: &str| hosts[0].node.node_inspect(name).unwrap().status;
    eventually("the worker is ready", 20, || state("worker").state == NodeState::Ready).await;
    hosts[2].restart_as(Format::NEWEST.0).await;
    let state = |name: &str| hosts[0].node.node_inspect(name).unwrap().status;
    eventually("the worker is down", 20, || {
        let status = state("worker");
        status.state == NodeState::Down && status.message.contains("Upgrade skep on this host")
    })
    .await;
    let newcomer = Host::new("newcomer").await;
    let token = hosts[0].node.swarm_inspect().unwrap().join_tokens.manager;
    let refused = newcomer.node.swarm_join(newcomer.join_request(&hosts[0], &token)).await.unwrap_err();
    assert!(refused.to_string().contains("Upgrade skep on this host"), "{refused}");
    assert_eq!(newcomer.node.info().state, LocalState::Inactive);
}
