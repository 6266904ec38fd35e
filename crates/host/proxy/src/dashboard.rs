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

/// Certificates last 30 days.
const RENEWAL: Duration = Duration::from_hours(20 * 24);
const MAX_NAMES: usize = 64;

pub type DashboardBody = UnsyncBoxBody<Bytes, io::Error>;

pub trait Dashboard: Send + Sync {
    fn answer(
        &self,
        request: http::Request<DashboardBody>,
        client: SocketAddr,
    ) -> BoxFuture<'static, http::Response<DashboardBody>>;

    /// The bundle of the local authority. Only managers have it.
    fn authority(&self) -> Option<String>;
}

/// The server starts after the proxy, and then puts itself here.
#[derive(Default)]
pub struct DashboardSlot {
    pub server: OnceLock<Box<dyn Dashboard>>,
    /// By name, authority, and the number of the period of renewal.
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

    /// The key never leaves this process.
    pub(crate) fn certificate(&self, name: &str) -> Option<Arc<dyn ResolvesServerCert>> {
        let signer = self.server.get()?.authority()?;
        let period = skep_os::clock::now().0 as u128 / RENEWAL.as_nanos();
        let (key, mut made) = (format!("{name} {} {period}", pem::public_part(&signer)), locked(&self.certificates));
        if made.len() > MAX_NAMES {
            made.clear();
        }
        if !made.contains_key(&key) {
            let certified = pem::key(&authority::issue(&signer, name).ok()?).ok()?;
            made.insert(key.clone(), Arc::new(SingleCertAndKey::from(certified)));
        }
        made.get(&key).cloned()
    }
}
