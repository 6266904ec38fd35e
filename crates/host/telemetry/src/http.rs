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

/// Sends a request and returns the body of a successful response: its JSON, or else its text. Only a GET is
/// repeated after a temporary failure.
#[boxed]
pub async fn send(request: RequestBuilder) -> Result<Value, Error> {
    let (client, request) = request.build_split();
    let request = request?;
    let path = request.url().path().to_owned();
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
    let answer = serde_json::from_slice(&body).unwrap_or_else(|_| Value::from(String::from_utf8_lossy(&body).trim()));
    if response.status().is_success() {
        return Ok(answer);
    }
    Err(Error::Refused { status: response.status(), reason: reason_in(&answer, &path) })
}

/// Slack refuses in plain text, and Teams with an object below `error`. The request's path is removed, because that of
/// a webhook is a secret.
fn reason_in(answer: &Value, path: &str) -> Option<String> {
    let members = ["/error", "/error/code", "/error/message", "/error_description", "/description", "/message"];
    let members = members.iter().filter_map(|member| answer.pointer(member)?.as_str());
    let text = answer.as_str().filter(|text| !text.starts_with('<'));
    let reason = skep_model::text::plain(&Vec::from_iter(text.into_iter().chain(members)).join(": "));
    (!reason.is_empty()).then(|| if path == "/" { reason } else { reason.replace(path, "/…") })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_refusal_has_the_receivers_reason_without_markup_or_the_secret_path() {
        for (answer, reason) in [
            (json!("channel_is_archived"), Some("channel_is_archived")),
            (json!({"error": {"code": "Off", "message": "The flow is off."}}), Some("Off: The flow is off.")),
            (json!({"error": "invalid_grant"}), Some("invalid_grant")),
            (json!("Cannot POST /hooks/secret"), Some("Cannot POST /…")),
            (json!("<html>Bad gateway</html>"), None),
            (json!(""), None),
        ] {
            assert_eq!(reason_in(&answer, "/hooks/secret").as_deref(), reason);
        }
    }
}
