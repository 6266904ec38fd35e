//! HTTP for the ACME library. Unlike the library's own client, this client uses the daemon's HTTP proxies and limits
//! the size of responses.
//!
//! It also keeps two headers that the library drops: `Retry-After` when the server refuses a request, and `Link`, which
//! lists alternative certificate chains.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::header::{CONTENT_TYPE, LINK};
use http::{HeaderMap, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use instant_acme::{BodyWrapper, BytesResponse, HttpClient, Problem};
use skep_os::locked;
use skep_outbound::retry::retry_after;
use skep_outbound::tls::{Roots, certificates};

use crate::error::{Error, Throttled};

/// Time limit of one request, or one run of a DNS hook.
pub(super) const STEP_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_ANSWER_BYTES: usize = 1 << 20;

/// A certificate chain that the server has sent.
pub(super) struct Chain {
    pub(super) pem: String,
    /// URLs of other chains for the same certificate.
    pub(super) alternates: Vec<String>,
}

#[derive(Clone)]
pub(super) struct Http {
    pub(super) client: reqwest::Client,
    last_chain: Arc<Mutex<Option<Chain>>>,
}

impl Http {
    /// `roots` is the PEM text of the only authorities to trust, or empty for the usual ones.
    pub(super) fn new(roots: &str) -> Result<Self, Error> {
        let roots = if roots.is_empty() { Roots::usual() } else { Roots::only(certificates(roots)) };
        let client = skep_outbound::client_builder(roots.client_config(None)?).timeout(STEP_TIMEOUT).build()?;
        Ok(Self { client, last_chain: Arc::default() })
    }

    pub(super) fn take_chain(&self) -> Option<Chain> {
        locked(&self.last_chain).take()
    }
}

/// Sends a request and reads the answer.
pub(super) async fn send(request: reqwest::RequestBuilder) -> Result<Response<Bytes>, Error> {
    let mut response = request.send().await?;
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        body.extend(chunk);
        if body.len() > MAX_ANSWER_BYTES {
            return Err(Error::AnswerTooLong);
        }
    }
    Ok(Response::<reqwest::Body>::from(response).map(|_| body.into()))
}

/// Sends a request to an ACME server. The answers 429 and 503 are errors.
pub(super) async fn ask(request: reqwest::RequestBuilder) -> Result<Response<Bytes>, Error> {
    let response = send(request).await?;
    let status = response.status();
    if status != StatusCode::TOO_MANY_REQUESTS && status != StatusCode::SERVICE_UNAVAILABLE {
        return Ok(response);
    }
    let problem = serde_json::from_slice::<Problem>(response.body());
    let mut reason = problem.map_or_else(|_| format!("API error: {status}"), |problem| problem.to_string());
    let retry_after = retry_after(response.headers());
    if let Some(pause) = retry_after {
        reason += &format!("; the server asks for a pause of {}", skep_model::time::in_words(pause));
    }
    Err(Error::Throttled(Throttled { reason, retry_after, is_outage: status == StatusCode::SERVICE_UNAVAILABLE }))
}

fn alternates(headers: &HeaderMap) -> Vec<String> {
    let links = headers.get_all(LINK).iter().filter_map(|value| value.to_str().ok()).flat_map(|text| text.split('<'));
    let links = links.filter_map(|link| link.split_once('>'));
    links
        .filter(|(_, options)| options.replace('"', "").contains("rel=alternate"))
        .map(|(url, _)| url.to_owned())
        .collect()
}

impl HttpClient for Http {
    fn request(
        &self,
        request: http::Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, instant_acme::Error>> {
        let Self { client, last_chain } = self.clone();
        let (head, body) = request.into_parts();
        Box::pin(async move {
            let Ok(body) = body.collect().await;
            let request = client.request(head.method, head.uri.to_string()).headers(head.headers).body(body.to_bytes());
            let response = ask(request).await.map_err(|error| instant_acme::Error::Other(error.into()))?;
            let media_type = response.headers().get(CONTENT_TYPE);
            if media_type.is_some_and(|value| value.as_bytes().starts_with(b"application/pem-certificate-chain")) {
                let pem = String::from_utf8_lossy(response.body()).into_owned();
                *locked(&last_chain) = Some(Chain { pem, alternates: alternates(response.headers()) });
            }
            Ok(response.map(Full::new).into())
        })
    }
}
