//! Forwards a unix socket on this host to an SSH agent of the client.

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use futures_util::StreamExt;
use skep_build::step::Permissions;
use tokio::io::AsyncWriteExt;
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;
use tokio_util::io::ReaderStream;
use tokio_util::task::AbortOnDropHandle;

use super::{Call, Session};
use crate::error::Result;
use crate::wire::{decode, encode, proto};

const MAX_CONNECTIONS: usize = 64;

/// A forwarded SSH agent. Its socket is served until this value is dropped.
pub(crate) struct Agent {
    /// A path to the socket for processes on this host, short enough for `connect` whatever the data root is.
    pub(crate) address: String,
    _directory: File,
    _serving: AbortOnDropHandle<()>,
}

impl Agent {
    /// Name of the socket in its directory.
    pub(crate) const SOCKET: &str = "agent";
}

impl Session {
    /// Creates a socket in `directory` that leads to the client's agent. Returns `None` if it has none with this id.
    pub(crate) async fn agent(&self, id: &str, directory: &Path, permissions: Permissions) -> Result<Option<Agent>> {
        let Ok(Some(())) = self.ask("/moby.sshforward.v1.SSH/CheckAgent", id).await else { return Ok(None) };
        let directory = File::open(directory)?;
        let address = format!("/proc/{}/fd/{}/{}", std::process::id(), directory.as_raw_fd(), Agent::SOCKET);
        let listener = UnixListener::bind(&address)?;
        std::os::unix::fs::chown(&address, Some(permissions.uid), Some(permissions.gid))?;
        fs::set_permissions(&address, PermissionsExt::from_mode(permissions.mode))?;
        let session = self.clone();
        let id = id.to_owned();
        let serving = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((socket, _)) = listener.accept().await {
                let call = session.call("/moby.sshforward.v1.SSH/ForwardAgent", &[("buildkit.ssh.id", &id)], (1, 1));
                connections.spawn(forward(socket, call));
                if connections.len() == MAX_CONNECTIONS {
                    connections.join_next().await;
                }
            }
        });
        Ok(Some(Agent { address, _directory: directory, _serving: AbortOnDropHandle::new(serving) }))
    }
}

async fn forward(socket: UnixStream, Call { outgoing, mut incoming }: Call) {
    let (reader, mut writer) = socket.into_split();
    let requests = async move {
        let mut chunks = ReaderStream::new(reader);
        while let Some(Ok(data)) = chunks.next().await
            && outgoing.send(encode(&proto::Data { data })).await.is_ok()
        {}
    };
    let replies = async move {
        while let Some(Ok(proto::Data { data })) = incoming.recv().await.map(|message| decode(message?))
            && writer.write_all(&data).await.is_ok()
        {}
    };
    tokio::join!(requests, replies);
}
