//! The server that gives images and cached build steps to other nodes.
//!
//! Any node may fetch an image by its digest, or a build step by its cache key. Only managers may freely look up images
//! by name, so a worker cannot browse the images of other hosts.

use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use serde_bytes::ByteBuf;
use skep_cluster::ca::Identity;
use skep_cluster::message::Question;
use skep_cluster::transport::proto::{Envelope, sharing_server};
use skep_cluster::transport::{PING_DEADLINE, PING_PERIOD, pack, peer_of, unpack};
use skep_control::logins::Logins;
use skep_control::sharing::{Trust, trust};
use skep_model::nodes::node::Role;
use tonic::transport::server::{Router, Server};
use tonic::{Request, Response, Status};

use super::Sharing;
use super::names::in_use;
use super::private::LoginsAnswer;
use crate::member::Member;

const MAX_QUESTION_BYTES: usize = 1 << 20;

/// Without `sharing`, the port only takes the probes of gossip.
pub(crate) fn router(sharing: Option<Arc<Sharing>>) -> Router {
    let service =
        sharing.map(|it| sharing_server::SharingServer::from_arc(it).max_decoding_message_size(MAX_QUESTION_BYTES));
    Server::builder()
        .http2_keepalive_interval(Some(PING_PERIOD))
        .http2_keepalive_timeout(Some(PING_DEADLINE))
        .add_optional_service(service)
}

fn parse<T: std::str::FromStr>(text: &str) -> Result<T, Status> {
    text.parse().map_err(|_| Status::invalid_argument(format!("invalid digest or reference: {text}")))
}

impl Sharing {
    /// Accepts the nodes that the leader lists.
    pub(crate) fn admit<T>(&self, request: &Request<T>) -> Result<(Arc<Member>, Identity), Status> {
        let member = self.member().ok_or_else(|| Status::unavailable("this host is not in a swarm"))?;
        let caller = peer_of(request)?.identity.filter(|caller| {
            caller.cluster_id == member.tls().current().identity.cluster_id
                && caller.is_valid(crate::clock::now())
                && member.knows(&caller.node_id)
        });
        Ok((member, caller.ok_or_else(|| Status::permission_denied("only members of the swarm may call this"))?))
    }
}

#[skep_boxed::boxed]
impl sharing_server::Sharing for Sharing {
    async fn ask(&self, request: Request<Envelope>) -> Result<Response<Envelope>, Status> {
        let (member, caller) = self.admit(&request)?;
        let view = || member.manager().map(|it| it.view()).ok_or_else(|| Status::failed_precondition("not a manager"));
        let is_manager = caller.role == Role::Manager && member.knows_manager(&caller.node_id);
        Ok(Response::new(match unpack(request.get_ref())? {
            Question::Rank(digest) => pack(&self.rank(&parse(&digest)?)),
            Question::Documents(digest) => {
                self.fetched(&parse(&digest)?).await;
                let documents =
                    self.images.documents(&parse(&digest)?).map_err(|error| Status::not_found(error.sentence()))?;
                pack(&documents.into_iter().map(ByteBuf::from).collect::<Vec<_>>())
            }
            Question::Step(key) => pack(&self.builder.shared_record(&key)),
            Question::Name(name) if is_manager => pack(&self.images.unpublished(&parse(&name)?)),
            Question::Name(_) => return Err(Status::permission_denied("only managers may call this")),
            Question::TaskImage { image, may_pull } => {
                pack(&self.provide(&member, &caller.node_id, &parse(&image)?, may_pull).await)
            }
            Question::RunImage(name) => pack(&self.image_to_run(&member, &caller.node_id, &parse(&name)?).await),
            Question::Builders => pack(
                &view()?
                    .nodes()
                    .filter(|node| trust(node) == Trust::Everything)
                    .map(|node| &node.id)
                    .collect::<Vec<_>>(),
            ),
            Question::InUse(images) => pack(&in_use(&view()?, images)),
            Question::Logins(image) => {
                let logins = Logins::of_node(&view()?, &caller.node_id, &parse(&image)?);
                let answer: LoginsAnswer = logins.map(|Logins { auths, owner }| (auths, owner));
                pack(&answer)
            }
            Question::Proof { image, id } => pack(&self.proof_for(&parse(&image)?, id.as_deref(), is_manager)),
        }))
    }

    type LayerStream = BoxStream<'static, Result<Envelope, Status>>;

    async fn layer(&self, request: Request<Envelope>) -> Result<Response<Self::LayerStream>, Status> {
        self.admit(&request)?;
        let blob = self
            .images
            .send_layer(unpack(request.get_ref())?)
            .await
            .map_err(|error| Status::not_found(error.sentence()))?;
        Ok(Response::new(blob.map(|piece| Ok(Envelope { body: piece? })).boxed()))
    }
}
