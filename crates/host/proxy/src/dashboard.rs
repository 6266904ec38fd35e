//! Hands the dashboard's requests to its server in the same process, and makes the certificates for this host's names.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::StatusCode;
use http::header::CONTENT_LENGTH;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, BodyStream};
use hyper::body::Body as _;
use rustls::server::ResolvesServerCert;
use rustls::sign::SingleCertAndKey;
use skep_os::locked;

use crate::body::{self, Body, Request, Response};
use crate::tls::{authority, pem};

/// Time after which a certificate is made again. It is valid for 30 days.
const RENEWAL: Duration = Duration::from_hours(20 * 24);
/// Limit of the cached certificates, since clients choose the names.
const MAX_NAMES: usize = 64;

pub type DashboardBody = UnsyncBoxBody<Bytes, io::Error>;

pub trait Dashboard: Send + Sync {
    fn answer(
        &self,
        request: http::Request<DashboardBody>,
        client: SocketAddr,
    ) -> BoxFuture<'static, http::Response<DashboardBody>>;

    /// Returns the key and certificate of the swarm's local authority as PEM, or `None` on a worker.
    fn authority(&self) -> Option<String>;
}

/// The proxy's link to the dashboard's server. It is empty at first, because that server starts after the proxy.
#[derive(Default)]
pub struct DashboardSlot {
    pub server: OnceLock<Box<dyn Dashboard>>,
    /// Cache of certificates. Its key has the name, the authority and the renewal period, so a change of any of them
    /// leads to a new certificate.
    certificates: Mutex<HashMap<String, Arc<dyn ResolvesServerCert>>>,
}

impl DashboardSlot {
    pub(crate) async fn answer(&self, request: Request, client: SocketAddr) -> Response {
        let Some(server) = self.server.get() else { return body::status(StatusCode::SERVICE_UNAVAILABLE) };
        let (mut head, body) = server.answer(request.map(BodyExt::boxed_unsync), client).await.into_parts();
        let body = match body.size_hint().exact() {
            Some(0) => Body::default(),
            length => {
                if let Some(length) = length {
                    head.headers.insert(CONTENT_LENGTH, length.into());
                }
                Body::Stream(Box::pin(BodyStream::new(body)))
            }
        };
        Response::from_parts(head, body)
    }

    /// Returns a certificate for `name` from the local authority. Its private key stays in this process's memory.
    pub(crate) fn certificate(&self, name: &str) -> Option<Arc<dyn ResolvesServerCert>> {
        let signer = self.server.get()?.authority()?;
        let period = skep_os::clock::now().0 as u128 / RENEWAL.as_nanos();
        let key = format!("{name} {} {period}", pem::public_part(&signer));
        let mut made = locked(&self.certificates);
        if made.len() > MAX_NAMES {
            made.clear();
        }
        if !made.contains_key(&key) {
            let issued = authority::issue(&signer, name).and_then(|bundle| pem::key(&bundle));
            let log = |error: &_| tracing::warn!(name, %error, "cannot issue a certificate for the dashboard");
            let certified = issued.inspect_err(log).ok()?;
            made.insert(key.clone(), Arc::new(SingleCertAndKey::from(certified)));
        }
        made.get(&key).cloned()
    }
}
