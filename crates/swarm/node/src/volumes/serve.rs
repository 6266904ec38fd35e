//! Serves a volume's files to another node, which is moving the volume or updating its standby copy (an asynchronous
//! replica).
//!
//! A node may read the files only if the leader has granted it access, and only while the grant lasts.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use skep_agent::volumes::standby;
use skep_cluster::message::{CopyRequest, UpdateRequest, VolumeDescription};
use skep_cluster::transport::proto::{Envelope, volumes_server};
use skep_cluster::transport::{pack, unpack};
use skep_engine::Engine;
use skep_mirror::{Hooks, RoundKind};
use skep_model::NodeId;
use skep_model::data::volume::{Grant, OrderKind, VolumeOrder};
use skep_os::locked;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use super::freeze::{Turn, Turns, UpdateCall};
use super::line::{self, Incoming};
use super::orders::FreshOrders;
use super::pipe::{self, IN_FLIGHT, Pipe};
use super::writers;
use crate::member::Member;
use crate::sharing::Sharing;

/// Time to wait for the caller's request, and for an order that the target has got before this host.
const ORDER_DEADLINE: Duration = Duration::from_secs(5);
const NOT_GRANTED: &str = "the leader has not told it of this copy";

pub(crate) struct Source {
    engine: Engine,
    /// Checks callers on this port.
    sharing: Arc<Sharing>,
    /// Ends the copy that is being served, by the volume's name. A new call replaces it: its connection is broken.
    serving: Mutex<BTreeMap<String, CancellationToken>>,
    turns: Turns,
}

/// A target's call for one volume.
#[derive(Clone)]
struct Call {
    engine: Engine,
    orders: FreshOrders,
    caller: NodeId,
    request: Arc<CopyRequest>,
}

/// The checks around the rounds of a call. They run on its thread.
struct Rounds {
    call: Call,
    root: PathBuf,
    /// Identity of the folder that is being read.
    opened: Option<(u64, u64)>,
    turns: Turns,
    turn: Option<Turn>,
    runtime: Handle,
    cancel: CancellationToken,
}

/// Returns the numbers of a folder's device and inode.
fn identity(folder: &Path) -> Option<(u64, u64)> {
    std::fs::metadata(folder).ok().map(|status| (status.dev(), status.ino()))
}

impl Rounds {
    fn wait(&self, check: impl Future<Output = Result<(), String>>) -> Result<(), String> {
        pipe::wait(&self.runtime, &self.cancel, check).map_err(|error| error.to_string())?
    }

    /// The call keeps its folder open, and would go on reading one that somebody has deleted or replaced.
    fn check_folder(&self) -> Result<(), String> {
        self.wait(self.call.check_data())?;
        if identity(&self.root) != self.opened {
            return Err(format!("the folder of the volume {} was replaced during the copy", self.call.request.name));
        }
        Ok(())
    }
}

impl Hooks for Rounds {
    fn before_round(&mut self, kind: RoundKind) -> Result<(), String> {
        let name = &self.call.request.name;
        match (self.call.is_for_standby(), kind) {
            (true, RoundKind::Live) => self.check_folder(),
            (true, RoundKind::Last) => {
                let turn = self.turns.take(name).ok_or_else(|| format!("the freeze of the volume {name} has ended"))?;
                self.turn = Some(turn);
                Ok(())
            }
            (false, _) => self.wait(self.call.clear(kind)).and_then(|()| self.check_folder()),
        }
    }

    /// The check of a standby's last round comes after the thaw, because it can wait for the disk.
    fn after_reading(&mut self, _: RoundKind) -> Result<(), String> {
        let Some(turn) = self.turn.take() else { return Ok(()) };
        turn.has_read_all();
        self.check_folder()
    }
}

impl Source {
    pub(super) fn new(engine: Engine, sharing: Arc<Sharing>) -> Self {
        Self { engine, sharing, serving: Mutex::default(), turns: Turns::default() }
    }

    fn replace_call(&self, name: &str) -> CancellationToken {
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
    fn has_standby_grant(&self, order: Option<&VolumeOrder>) -> bool {
        order.is_some_and(|order| standby::grant_for(order, &self.caller, &self.request.marker).is_some())
    }

    fn is_for_standby(&self) -> bool {
        self.has_standby_grant(self.orders.of(&self.request.name).as_ref())
    }

    /// Waits until this call has the grant of a move or of a standby, or until it has neither.
    async fn until_granted_is(&self, wanted: bool) {
        let is_granted = |order: Option<&VolumeOrder>| {
            grant_for(order, &self.caller, &self.request).is_some() || self.has_standby_grant(order)
        };
        self.orders.clone().until(&self.request.name, |order| is_granted(order) == wanted).await;
    }

    /// Waits until the grant of this call's move, or its absence, is as wanted.
    async fn until(&self, is_wanted: impl Fn(Option<&Grant>) -> bool) {
        let is_wanted = |order: Option<&VolumeOrder>| is_wanted(grant_for(order, &self.caller, &self.request));
        self.orders.clone().until(&self.request.name, is_wanted).await;
    }

    /// Checks that the folder on this disk is the volume's data. Otherwise the copy would replace the data with it.
    async fn check_data(&self) -> Result<(), String> {
        let name = &self.request.name;
        self.engine.volumes().await_usable(name).await.map_err(|error| error.to_string())?;
        let (store, own_name) = (self.engine.volumes().clone(), name.clone());
        let found = skep_os::blocking(move || store.marker(&own_name)).await;
        let is_home = |order: VolumeOrder| matches!(order.kind, OrderKind::Keep { epoch, .. } if Some(order.marker(epoch)) == found);
        if self.orders.of(name).is_some_and(is_home) {
            return Ok(());
        }
        self.engine.volumes().note_change();
        Err(format!(
            "the data of the volume {name} is missing on its home; bring its folder back, or start empty with `skep \
             volume forget {name}`"
        ))
    }

    /// Returns once a round of a move may begin. The error is for the user.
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
        writers::await_end(&self.engine, &self.orders.0, name, &grant, stop_within).await
    }

    /// Serves rounds until the target hangs up or the grant goes. Dropping the future ends the thread, too.
    async fn serve(self, root: PathBuf, stream: Pipe, turns: Turns, cancel: CancellationToken) {
        let _ends_thread = cancel.clone().drop_guard();
        let serving = {
            let (call, runtime) = (self.clone(), Handle::current());
            skep_os::in_background("serve-volume", move || {
                let opened = identity(&root);
                let rounds = Rounds { call, root: root.clone(), opened, turns, turn: None, runtime, cancel };
                skep_mirror::serve(&root, stream, rounds)
            })
        };
        tokio::select! {
            served = serving => if let Some(Err(error)) = served {
                tracing::info!(volume = self.request.name, node.id = %self.caller, %error, "stopped sending a volume");
            },
            () = self.until_granted_is(false) => {}
            _ = self.engine.volumes().until_unreadable(&self.request.name) => {}
        }
    }
}

/// Opens the byte stream for a conversion, whose grant names this node. The error is for the user.
pub(super) async fn open_here(
    member: &Member,
    engine: &Engine,
    request: CopyRequest,
    cancel: &CancellationToken,
) -> Result<(VolumeDescription, Pipe), String> {
    let orders = FreshOrders(member.assignments());
    let call = Call { engine: engine.clone(), orders, caller: member.node_id(), request: Arc::new(request) };
    call.check_data().await?;
    let volume = engine.volumes().inspect(&call.request.name).map_err(|error| error.to_string())?;
    let ends_source = cancel.child_token();
    let (of_target, of_source) = Pipe::pair(cancel.clone(), ends_source.clone());
    member.spawn(call.serve(volume.mountpoint, of_source, Turns::default(), ends_source));
    Ok((VolumeDescription { created_at: volume.created_at, labels: volume.labels }, of_target))
}

#[skep_boxed::boxed]
impl volumes_server::Volumes for Source {
    type MirrorStream = BoxStream<'static, Result<Envelope, Status>>;
    type UpdateStream = BoxStream<'static, Result<Envelope, Status>>;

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
        if timeout(ORDER_DEADLINE, call.until_granted_is(true)).await.is_err() {
            return Err(Status::permission_denied(NOT_GRANTED));
        }
        call.check_data().await.map_err(Status::failed_precondition)?;
        let name = &call.request.name;
        let volume =
            self.engine.volumes().inspect(name).map_err(|error| Status::failed_precondition(error.to_string()))?;
        let description = pack(&VolumeDescription { created_at: volume.created_at, labels: volume.labels });

        let (outgoing, answers) = mpsc::channel(IN_FLIGHT);
        let cancel = self.replace_call(name);
        let stream = Pipe::new(incoming.boxed(), outgoing, cancel.clone());
        // A thread that waits for a frozen device cannot hang up, and the caller would keep its turn.
        let answers = ReceiverStream::new(answers).take_until(self.engine.volumes().until_unreadable(name));
        member.spawn(call.serve(volume.mountpoint, stream, self.turns.clone(), cancel));
        Ok(Response::new(futures_util::stream::iter([description]).chain(answers).map(Ok).boxed()))
    }

    async fn update(&self, request: Request<Streaming<Envelope>>) -> Result<Response<Self::UpdateStream>, Status> {
        let (member, caller) = self.sharing.admit(&request)?;
        let mut incoming = Incoming(request.into_inner().boxed());
        let Ok(Ok(UpdateRequest::Begin(volumes))) = timeout(ORDER_DEADLINE, incoming.receive(ORDER_DEADLINE)).await
        else {
            return Err(Status::invalid_argument("no volume is named"));
        };
        let call = UpdateCall {
            engine: self.engine.clone(),
            orders: FreshOrders(member.assignments()),
            turns: self.turns.clone(),
            caller: caller.node_id,
            volumes,
        };
        if timeout(ORDER_DEADLINE, call.until_granted_is(true)).await.is_err() {
            return Err(Status::permission_denied(NOT_GRANTED));
        }
        let (outgoing, answers) = line::outgoing();
        member.spawn(Box::pin(call.serve(incoming, outgoing)));
        Ok(Response::new(answers.map(Ok).boxed()))
    }
}

#[cfg(test)]
mod tests {
    use skep_model::data::volume::Marker;
    use skep_model::{Labels, VolumeId};

    use super::*;

    #[test]
    fn only_the_node_and_the_move_of_the_grant_are_served() {
        let (target, id) = (NodeId::from_bits(1), VolumeId::from_bits(2));
        let grant = Grant { node: target.clone(), epoch: 4, services: [].into(), stop_within: None };
        let order = |grant| VolumeOrder {
            replication: Default::default(),
            id: id.clone(),
            kind: OrderKind::Keep { epoch: 3, origin: None, labels: Labels::new(), grant, standby: None },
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
