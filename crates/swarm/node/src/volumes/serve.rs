//! The source of a move: lets the node that the leader's grant names read a volume, for as long as the grant lasts.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use skep_cluster::message::{CopyRequest, VolumeDescription};
use skep_cluster::transport::proto::{Envelope, volumes_server};
use skep_cluster::transport::{pack, unpack};
use skep_engine::Engine;
use skep_mirror::RoundKind;
use skep_model::NodeId;
use skep_model::volume::{Duty, Grant, VolumeOrder};
use skep_os::locked;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use super::orders::FreshOrders;
use super::pipe::{self, IN_FLIGHT, Pipe};
use super::writers;
use crate::sharing::Sharing;

/// Time to wait for the caller's request, and for an order that the target has got before this host.
const ORDER_DEADLINE: Duration = Duration::from_secs(5);

pub(crate) struct Source {
    engine: Engine,
    /// Checks callers on this port.
    sharing: Arc<Sharing>,
    /// Ends the copy that is being served, by the volume's name. A new call replaces it: its connection is broken.
    serving: Mutex<BTreeMap<String, CancellationToken>>,
}

/// A target's call for one volume.
#[derive(Clone)]
struct Call {
    engine: Engine,
    orders: FreshOrders,
    caller: NodeId,
    request: Arc<CopyRequest>,
}

impl Source {
    pub(super) fn new(engine: Engine, sharing: Arc<Sharing>) -> Self {
        Self { engine, sharing, serving: Mutex::default() }
    }

    fn take_turn(&self, name: &str) -> CancellationToken {
        let cancel = CancellationToken::new();
        let mut serving = locked(&self.serving);
        serving.retain(|_, cancel| !cancel.is_cancelled());
        if let Some(earlier) = serving.insert(name.to_owned(), cancel.clone()) {
            earlier.cancel();
        }
        cancel
    }
}

/// Returns the order's grant if it is for this caller and this move.
fn grant_for<'a>(order: Option<&'a VolumeOrder>, caller: &NodeId, request: &CopyRequest) -> Option<&'a Grant> {
    let order = order?;
    order.grant().filter(|grant| grant.node == *caller && order.marker(grant.epoch) == request.marker)
}

impl Call {
    /// Waits until this call's grant, or its absence, is as wanted.
    async fn until(&self, is_wanted: impl Fn(Option<&Grant>) -> bool) {
        let is_wanted = |order: Option<&VolumeOrder>| is_wanted(grant_for(order, &self.caller, &self.request));
        self.orders.clone().until(&self.request.name, is_wanted).await;
    }

    /// Checks that the folder on this disk is the volume's data. Otherwise the move would replace the data with it.
    async fn check_data(&self) -> Result<(), String> {
        let name = &self.request.name;
        let (store, own_name) = (self.engine.volumes().clone(), name.clone());
        let found = skep_os::blocking(move || store.marker(&own_name)).await;
        let is_home =
            |order: VolumeOrder| matches!(order.duty, Duty::Keep { epoch, .. } if Some(order.marker(epoch)) == found);
        if self.orders.of(name).is_some_and(is_home) {
            return Ok(());
        }
        self.engine.volumes().note_change();
        Err(format!(
            "the data of the volume {name} is missing on its home; bring its folder back, or start empty with `skep \
             volume forget {name}`"
        ))
    }

    /// Returns once a round may begin. The error is for the user.
    async fn clear(&self, kind: RoundKind) -> Result<(), String> {
        let name = &self.request.name;
        let is_ready = |grant: &Grant| kind == RoundKind::Live || grant.stop_within.is_some();
        let _ = timeout(ORDER_DEADLINE, self.until(|grant| grant.is_some_and(is_ready))).await;
        let grant = grant_for(self.orders.of(name).as_ref(), &self.caller, &self.request).cloned();
        let Some(grant) = grant.filter(is_ready) else {
            return Err(format!(
                "the home of the volume {name} has no order to stop its tasks; check its connection to the managers"
            ));
        };
        let stop_within = grant.stop_within.filter(|_| kind == RoundKind::Last);
        writers::await_end(&self.engine, &self.orders.0, name, &grant, stop_within).await?;
        self.check_data().await
    }

    /// Serves rounds until the target hangs up or the grant goes. Dropping the future ends the thread, too.
    async fn serve(self, root: PathBuf, stream: Pipe, cancel: CancellationToken) {
        let _ends_thread = cancel.clone().drop_guard();
        let (call, runtime) = (self.clone(), Handle::current());
        let before_round =
            move |kind| pipe::wait(&runtime, &cancel, call.clear(kind)).map_err(|error| error.to_string())?;
        let serving = skep_os::in_background("serve-volume", move || skep_mirror::serve(&root, stream, before_round));
        tokio::select! {
            served = serving => if let Some(Err(error)) = served {
                tracing::info!(volume = self.request.name, node.id = %self.caller, %error, "stopped sending a volume");
            },
            () = self.until(|grant| grant.is_none()) => {}
        }
    }
}

#[tonic::async_trait]
impl volumes_server::Volumes for Source {
    type MirrorStream = BoxStream<'static, Result<Envelope, Status>>;

    async fn mirror(&self, request: Request<Streaming<Envelope>>) -> Result<Response<Self::MirrorStream>, Status> {
        let (member, caller) = self.sharing.admit(&request)?;
        let mut incoming = request.into_inner();
        let first = timeout(ORDER_DEADLINE, incoming.next()).await.ok().flatten();
        let request: CopyRequest = unpack(&first.ok_or_else(|| Status::invalid_argument("no volume is named"))??)?;
        let call = Call {
            engine: self.engine.clone(),
            orders: FreshOrders(member.assignments()),
            caller: caller.node_id,
            request: Arc::new(request),
        };
        if timeout(ORDER_DEADLINE, call.until(|grant| grant.is_some())).await.is_err() {
            return Err(Status::permission_denied("the leader has not told it of this move"));
        }
        call.check_data().await.map_err(Status::failed_precondition)?;
        let name = &call.request.name;
        let volume =
            self.engine.volumes().inspect(name).map_err(|error| Status::failed_precondition(error.to_string()))?;
        let description = pack(&VolumeDescription { created_at: volume.created_at, labels: volume.labels });

        let (outgoing, answers) = mpsc::channel(IN_FLIGHT);
        let cancel = self.take_turn(name);
        let stream = Pipe::new(incoming.boxed(), outgoing, cancel.clone());
        member.spawn(call.serve(volume.mountpoint, stream, cancel));
        Ok(Response::new(futures_util::stream::iter([description]).chain(ReceiverStream::new(answers)).map(Ok).boxed()))
    }
}

#[cfg(test)]
mod tests {
    use skep_model::volume::Marker;
    use skep_model::{Labels, VolumeId};

    use super::*;

    #[test]
    fn only_the_node_and_the_move_of_the_grant_are_served() {
        let (target, id) = (NodeId::from_bits(1), VolumeId::from_bits(2));
        let grant = Grant { node: target.clone(), epoch: 4, services: [].into(), stop_within: None };
        let order = |grant| VolumeOrder {
            id: id.clone(),
            duty: Duty::Keep { epoch: 3, origin: None, labels: Labels::new(), grant },
            discard: [].into(),
        };
        let is_served = |order: Option<&VolumeOrder>, caller: &NodeId, id: &VolumeId, epoch| {
            let request = CopyRequest { name: "data".into(), marker: Marker { id: id.clone(), epoch } };
            grant_for(order, caller, &request).is_some()
        };
        let moving = order(Some(grant));
        assert!(is_served(Some(&moving), &target, &id, 4));
        assert!(!is_served(Some(&moving), &NodeId::from_bits(9), &id, 4));
        assert!(!is_served(Some(&moving), &target, &VolumeId::from_bits(9), 4));
        assert!(!is_served(Some(&moving), &target, &id, 3));
        assert!(!is_served(Some(&order(None)), &target, &id, 4));
        assert!(!is_served(None, &target, &id, 4));
    }
}
