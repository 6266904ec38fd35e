//! HTTP requests to systems outside the swarm.

use std::time::Duration;

use reqwest::{Client, RequestBuilder};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde_json::Value;

use crate::{Error, boxed};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_ANSWER_BYTES: usize = 1 << 20;

/// Returns the host's root certificates, and those in the PEM text `trusted`.
pub(crate) fn roots(trusted: &str) -> impl Iterator<Item = CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(trusted.as_bytes()).flatten().chain(skep_os::roots::load())
}

/// Returns a client that also trusts the authorities in this PEM text. It follows no redirects.
pub fn client(trusted: &str) -> Result<Client, Error> {
    let mut store = rustls::RootCertStore::empty();
    store.add_parsable_certificates(roots(trusted));
    let tls = rustls::ClientConfig::builder().with_root_certificates(store).with_no_client_auth();
    let builder = Client::builder().use_preconfigured_tls(tls).redirect(reqwest::redirect::Policy::none());
    Ok(builder.user_agent("skep").timeout(TIMEOUT).build()?)
}

/// Sends a request and returns the body of a successful response: its JSON, or null if it is not JSON.
#[boxed]
pub async fn send(request: RequestBuilder) -> Result<Value, Error> {
    let mut response = request.send().await?;
    let mut body = Vec::new();
    while body.len() < MAX_ANSWER_BYTES
        && let Some(chunk) = response.chunk().await?
    {
        body.extend(chunk);
    }
    let answer: Value = serde_json::from_slice(&body).unwrap_or_default();
    if response.status().is_success() {
        return Ok(answer);
    }
    let parts: Vec<_> = ["error", "error_description"].iter().filter_map(|name| answer[name].as_str()).collect();
    let reason = (!parts.is_empty()).then(|| skep_model::text::plain(&parts.join(": ")));
    Err(Error::Refused { status: response.status(), reason })
}
