//! Keeps a TLS connection open from this host to every manager. The tunnel that connects hosts behind NAT
//! (`network.anywhere`) falls back to these connections when UDP fails.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skep_cluster::transport::{Connection, LiveTls};
use skep_model::nodes::cluster::GOSSIP_PORT;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use super::line::{IN_FLIGHT, Line, carry};
use crate::member::Member;

const REDIAL: Duration = Duration::from_secs(1);
/// The tunnel's process may start again at any time, and then knows no line.
const ANNOUNCE_PERIOD: Duration = Duration::from_secs(2);

pub(super) async fn keep_lines(member: &Member) {
    let own = member.node_id();
    let mut assignments = member.assignments();
    let mut lines = BTreeMap::new();
    loop {
        let mut wanted = BTreeSet::new();
        if let Some(current) = &*assignments.borrow_and_update() {
            wanted.extend(current.set.tunnel_hosts.keys().filter_map(|peer| Line::between(current, &own, peer)));
        }
        lines.retain(|line, _| wanted.contains(line));
        for line in wanted {
            let start = |line: &Line| AbortOnDropHandle::new(tokio::spawn(keep(line.clone(), member.tls().clone())));
            lines.entry(line).or_insert_with_key(start);
        }
        if assignments.changed().await.is_err() {
            return;
        }
    }
}

async fn keep(line: Line, tls: LiveTls) {
    loop {
        if let Err(status) = dial(&line, &tls).await {
            tracing::debug!(node.id = %line.manager, %status, "no TLS path to a manager");
        }
        tokio::time::sleep(REDIAL).await;
    }
}

async fn dial(line: &Line, tls: &LiveTls) -> Result<(), Status> {
    let connection = Connection::for_bulk(&line.manager, &format!("{}:{GOSSIP_PORT}", line.address), tls);
    let connection = connection.map_err(|error| Status::internal(error.to_string()))?;
    let (outgoing, batches) = mpsc::channel(IN_FLIGHT);
    let incoming = connection.datagrams().carry(ReceiverStream::new(batches)).await?.into_inner();
    let end = line.diallers_end()?;
    let announce = async {
        loop {
            end.announce().await;
            tokio::time::sleep(ANNOUNCE_PERIOD).await;
        }
    };
    tokio::select! { () = carry(&end, incoming, outgoing) => {}, () = announce => {} }
    Ok(())
}
