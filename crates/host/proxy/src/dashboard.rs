//! Forwards requests for skep's web dashboard to the daemon. This module also issues the dashboard's TLS certificate
//! when a client connects to this host's own name or address.

use std::collections::HashMap;
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use http::header::{CONNECTION, TRANSFER_ENCODING};
use http::{HeaderValue, StatusCode, Version};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use rustls::server::ResolvesServerCert;
use rustls::sign::SingleCertAndKey;
use skep_os::locked;
use tokio::io::AsyncReadExt;
use tokio::net::UnixStream;

use crate::body::{self, Body, Request, Response};
use crate::tls::{authority, pem};

/// Time after which a certificate is made again. It is valid for 30 days.
const RENEWAL: Duration = Duration::from_hours(20 * 24);
/// Limit of the cached certificates, since clients choose the names.
const MAX_NAMES: usize = 64;

/// Time for which a request waits for a daemon that restarts.
const RESTART_PATIENCE: Duration = Duration::from_secs(30);
const RECONNECT_DELAY: Duration = Duration::from_millis(50);

/// Header in which the daemon gets the client's address.
pub const CLIENT_HEADER: &str = "skep-client";

/// The proxy's link to the dashboard's server. Each request has a connection of its own, on which the daemon first
/// sends one byte: its promise to answer, even if it is stopping.
#[derive(Default)]
pub struct DashboardSlot {
    socket: Mutex<PathBuf>,
    /// Key and certificate of the swarm's local authority as PEM, or `None` on a worker.
    authority: Mutex<Option<String>>,
    /// Cache of certificates. Its key has the name, the authority and the renewal period, so a change of any of them
    /// leads to a new certificate.
    certificates: Mutex<HashMap<String, Arc<dyn ResolvesServerCert>>>,
}

impl DashboardSlot {
    pub fn set(&self, socket: PathBuf, authority: Option<String>) {
        *locked(&self.socket) = socket;
        *locked(&self.authority) = authority;
    }

    pub(crate) async fn answer(&self, request: Request, client: IpAddr) -> Response {
        let Ok(daemon) = tokio::time::timeout(RESTART_PATIENCE, self.connect()).await else {
            return body::error(StatusCode::SERVICE_UNAVAILABLE, "The skep daemon of this host is not running.\n");
        };
        forward(daemon, request, client).await.unwrap_or_else(|error| {
            tracing::debug!(%error, "the daemon did not answer a request for the dashboard");
            body::status(StatusCode::BAD_GATEWAY)
        })
    }

    async fn connect(&self) -> UnixStream {
        loop {
            let socket = locked(&self.socket).clone();
            if let Ok(mut daemon) = UnixStream::connect(socket).await
                && daemon.read_u8().await.is_ok()
            {
                return daemon;
            }
            tokio::time::sleep(RECONNECT_DELAY).await;
        }
    }

    /// Returns a certificate for `name` from the local authority. Its private key stays in this process's memory.
    pub(crate) fn certificate(&self, name: &str) -> Option<Arc<dyn ResolvesServerCert>> {
        let signer = locked(&self.authority).clone()?;
        let period = skep_os::clock::now().0 as u128 / RENEWAL.as_nanos();
        let key = format!("{name} {} {period}", pem::public_part(&signer));
        let mut made = locked(&self.certificates);
        if made.len() > MAX_NAMES {
            made.clear();
        }
        if !made.contains_key(&key) {
            let issued = authority::issue(&signer, name).and_then(|pem_text| pem::key(&pem_text));
            let log = |error: &_| tracing::warn!(name, %error, "cannot issue a certificate for the dashboard");
            let certified = issued.inspect_err(log).ok()?;
            made.insert(key.clone(), Arc::new(SingleCertAndKey::from(certified)));
        }
        made.get(&key).cloned()
    }
}

async fn forward(daemon: UnixStream, mut request: Request, client: IpAddr) -> io::Result<Response> {
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(daemon));
    let (mut sender, connection) = handshake.await.map_err(io::Error::other)?;
    tokio::spawn(connection.with_upgrades());
    let client_upgrade = request.extensions_mut().remove::<OnUpgrade>();
    let address = HeaderValue::try_from(client.to_string()).map_err(io::Error::other)?;
    request.headers_mut().insert(CLIENT_HEADER, address);
    *request.version_mut() = Version::HTTP_11;
    let mut response = sender.send_request(request).await.map_err(io::Error::other)?;
    if let (StatusCode::SWITCHING_PROTOCOLS, Some(client)) = (response.status(), client_upgrade) {
        let daemon = hyper::upgrade::on(&mut response);
        tokio::spawn(async move {
            if let Ok((client, daemon)) = tokio::try_join!(client, daemon) {
                let _ = tokio::io::copy_bidirectional(&mut TokioIo::new(client), &mut TokioIo::new(daemon)).await;
            }
        });
    } else {
        response.headers_mut().remove(CONNECTION);
        response.headers_mut().remove(TRANSFER_ENCODING);
    }
    Ok(response.map(Body::Incoming))
}
