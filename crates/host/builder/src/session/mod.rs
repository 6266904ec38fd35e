//! BuildKit sessions. A session is a connection on which the client serves its files, secrets, SSH agent and registry
//! logins to the builder by gRPC.

mod listing;
mod receive;
mod send;
mod ssh;
mod stat;
#[cfg(test)]
mod tests;
mod unchanged;

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::TokioExecutor;
use prost::Message;
use skep_image::{ByteStream, RegistryAuth};
use skep_model::ErrorKind;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tonic::metadata::MetadataKey;

pub(crate) use self::listing::Listing;
pub(crate) use self::receive::Wanted;
pub(crate) use self::ssh::Agent;
use crate::error::{Result, invalid};
use crate::wire::{Raw, decode, encode, proto};

/// Time to wait for a session or a build that a request names. Clients open them all at once.
pub(crate) const ARRIVAL_DEADLINE: Duration = Duration::from_secs(15);
/// Length of a queue for file contents.
const SHORT_QUEUE: usize = 64;
/// Length of a queue for requests of files. It must hold them all, because the sender of the files may read no request
/// until it has sent its whole listing.
const LONG_QUEUE: usize = 1 << 24;

pub(crate) trait Connection: hyper::rt::Read + hyper::rt::Write + Unpin + Send {}

impl<T: hyper::rt::Read + hyper::rt::Write + Unpin + Send> Connection for T {}

#[derive(Default)]
pub(crate) struct Sessions(watch::Sender<BTreeMap<String, Session>>);

impl Sessions {
    /// Offers a session to builds until the client closes it.
    pub(crate) async fn serve(
        &self,
        id: String,
        shared_key: String,
        connection: Box<dyn Connection>,
    ) -> hyper::Result<()> {
        let (sender, connection) = http2::handshake(TokioExecutor::new(), connection).await?;
        self.0.send_modify(|all| _ = all.insert(id.clone(), Session { shared_key, sender }));
        let ended = connection.await;
        self.0.send_modify(|all| _ = all.remove(&id));
        ended
    }

    pub(crate) async fn get(&self, id: &str) -> Result<Session> {
        let mut sessions = self.0.subscribe();
        let _ = tokio::time::timeout(ARRIVAL_DEADLINE, sessions.wait_for(|all| id.is_empty() || all.contains_key(id)))
            .await;
        self.find(id).ok_or_else(|| invalid(format!("no active session for {id:?}")))
    }

    pub(crate) fn find(&self, id: &str) -> Option<Session> {
        self.0.borrow().get(id).cloned()
    }
}

#[derive(Clone)]
pub(crate) struct Session {
    /// Key under which the client's context is cached. The client derives it from its own identity and the base name of
    /// the directory, so different directories may share it.
    pub(crate) shared_key: String,
    sender: SendRequest<tonic::body::Body>,
}

/// A streaming call. Dropping `incoming` cancels it.
struct Call {
    outgoing: mpsc::Sender<Bytes>,
    incoming: mpsc::Receiver<Result<Bytes, Status>>,
}

impl Call {
    /// Sends a packet, and returns false if the call has ended; the next read then returns the reason. Blocks.
    fn send(&self, kind: proto::packet::Kind, packet: proto::Packet) -> bool {
        self.outgoing.blocking_send(encode(&proto::Packet { kind: kind.into(), ..packet })).is_ok()
    }

    /// Returns the next packet, or the failure that the client reports. Blocks.
    fn next_packet(&mut self) -> Result<proto::Packet> {
        let message = self.incoming.blocking_recv().ok_or_else(|| invalid("the client ended the transfer early"))?;
        let packet: proto::Packet = decode(message?)?;
        match packet.kind() {
            proto::packet::Kind::Failure => {
                Err(invalid(String::from_utf8_lossy(&packet.data)).context("error from sender"))
            }
            _ => Ok(packet),
        }
    }
}

impl Session {
    /// Starts a streaming call to the client. `queues` are the lengths of the outgoing and the incoming queue.
    fn call(&self, method: &'static str, metadata: &[(&str, &str)], queues: (usize, usize)) -> Call {
        let (outgoing, requests) = mpsc::channel(queues.0);
        let (replies, incoming) = mpsc::channel(queues.1);
        let mut request = tonic::Request::new(ReceiverStream::new(requests));
        for (key, value) in ascii_metadata(metadata) {
            if let (Ok(key), Ok(value)) = (MetadataKey::from_bytes(key.as_bytes()), value.parse()) {
                request.metadata_mut().append(key, value);
            }
        }
        let mut sender = self.sender.clone();
        let service = tower::service_fn(move |request| sender.send_request(request));
        let mut client = tonic::client::Grpc::with_origin(service, http::Uri::from_static("http://session"));
        tokio::spawn(async move {
            let forward = async {
                let path = http::uri::PathAndQuery::from_static(method);
                let mut messages = client.streaming(request, path, Raw).await?.into_inner();
                while let Some(message) = messages.message().await? {
                    let _ = replies.send(Ok(message)).await;
                }
                Ok(())
            };
            tokio::select! {
                result = forward => if let Err(status) = result { drop(replies.send(Err(status)).await) },
                () = replies.closed() => {}
            }
        });
        Call { outgoing, incoming }
    }

    /// Asks the client for one thing, such as a secret. Returns `None` if it has none with this id.
    async fn ask<T: Message + Default>(&self, method: &'static str, id: &str) -> Result<Option<T>> {
        let Call { outgoing, mut incoming } = self.call(method, &[], (1, 1));
        let _ = outgoing.try_send(encode(&proto::Id { id: id.to_owned() }));
        drop(outgoing);
        match incoming.recv().await.map(|reply| decode(reply?)).transpose().map_err(crate::error::BuildError::from) {
            Err(error) if error.kind == ErrorKind::NotFound => Ok(None),
            reply => reply,
        }
    }

    pub(crate) async fn secret(&self, id: &str) -> Result<Option<Vec<u8>>> {
        let secret = self.ask::<proto::Data>("/moby.buildkit.secrets.v1.Secrets/GetSecret", id).await?;
        Ok(secret.map(|secret| secret.data.into()))
    }

    pub(crate) async fn login(&self, domain: &str) -> Result<Option<RegistryAuth>> {
        let host = if domain == "docker.io" { "registry-1.docker.io" } else { domain };
        let reply = self.ask("/moby.filesync.v1.Auth/Credentials", host).await?;
        let login = reply.map(|proto::Credentials { username, secret }| match username.is_empty() {
            true => RegistryAuth { identitytoken: secret, ..RegistryAuth::default() },
            false => RegistryAuth { username, password: secret, ..RegistryAuth::default() },
        });
        Ok(login.filter(|login| !login.is_empty()))
    }

    /// Returns the client's standard input, which it has offered at this path.
    pub(crate) fn upload(&self, path: &str) -> ByteStream {
        let call = self.call("/moby.upload.v1.Upload/Pull", &[("urlpath", path)], (1, SHORT_QUEUE));
        let data = |message: Result<Bytes, Status>| message.and_then(decode::<proto::Data>).map_err(io::Error::other);
        ReceiverStream::new(call.incoming).map(move |message| Ok(data(message)?.data)).boxed()
    }
}

/// Encodes gRPC metadata, which must be printable ASCII, as BuildKit does. If one value of a key is not, all its values
/// are URL-encoded, and the key `KEY-encoded` is added.
fn ascii_metadata(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    let mut encoded = Vec::new();
    for group in pairs.chunk_by(|a, b| a.0 == b.0) {
        let is_plain = group.iter().flat_map(|(_, value)| value.bytes()).all(|byte| matches!(byte, b' '..=b'~'));
        encoded.extend((!is_plain).then(|| (format!("{}-encoded", group[0].0), "1".to_owned())));
        encoded.extend(group.iter().map(|&(key, value)| match is_plain {
            true => (key.to_owned(), value.to_owned()),
            false => (key.to_owned(), form_urlencoded::byte_serialize(value.as_bytes()).collect()),
        }));
    }
    encoded
}
