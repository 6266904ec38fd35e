//! HTTP requests to systems outside the swarm.

use std::sync::Arc;
use std::time::Duration;

use reqwest::{Client, Method, RequestBuilder};
use serde_json::Value;
use skep_outbound::tls::{Roots, authorities};

use crate::{Error, boxed};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_ANSWER_BYTES: usize = 1 << 20;

/// Returns a client that also trusts the authorities in this PEM text. It follows no redirects.
pub fn client(trusted: &str) -> Result<Client, Error> {
    let builder = skep_outbound::client_builder(Roots::only(authorities(trusted)).client_config(None)?);
    Ok(builder.redirect(reqwest::redirect::Policy::none()).timeout(TIMEOUT).build()?)
}

/// A client that follows the setting `trusted-ca`, which a daemon learns only after its start.
pub(crate) struct LastingClient {
    /// PEM text of the authorities that it trusts besides.
    own: String,
    of_swarm: Arc<str>,
    client: Client,
}

impl LastingClient {
    pub(crate) fn new(own: String) -> Result<Self, Error> {
        Ok(Self { client: client(&own)?, own, of_swarm: Arc::default() })
    }

    pub(crate) fn current(&mut self) -> &Client {
        let of_swarm = skep_outbound::trusted_ca();
        if of_swarm != self.of_swarm
            && let Ok(client) = client(&format!("{}\n{of_swarm}", self.own))
        {
            (self.client, self.of_swarm) = (client, of_swarm);
        }
        &self.client
    }
}

/// Sends a request and returns the body of a successful response: its JSON, or null if it is not JSON. Only a GET
/// is repeated after a temporary failure.
#[boxed]
pub async fn send(request: RequestBuilder) -> Result<Value, Error> {
    let (client, request) = request.build_split();
    let request = request?;
    let mut response = match *request.method() {
        Method::GET => skep_outbound::retry::send(RequestBuilder::from_parts(client, request)).await?,
        _ => client.execute(request).await?,
    };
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
    let parts: Vec<_> = ["error", "error_description", "description", "message"]
        .iter()
        .filter_map(|name| answer[name].as_str())
        .collect();
    let reason = (!parts.is_empty()).then(|| skep_model::text::plain(&parts.join(": ")));
    Err(Error::Refused { status: response.status(), reason })
}
