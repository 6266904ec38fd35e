//! A minimal client of the Engine API, with one request per connection. It is for tests that poll faster than the
//! docker CLI can be started.

use std::time::Duration;

use serde_json::Value;
use skep_client::{BlockingClient, Error};

/// Outcome of a request.
#[derive(Debug)]
pub enum Answer {
    /// Status and body.
    Given(u16, Value),
    /// The request was never sent, because nothing listens on the socket.
    Unsent,
    /// The request was sent, but no complete response came. It may have been carried out.
    Lost,
}

/// Sends `method path` to a unix socket, with a body unless it is null. Without a response within `patience` the
/// request counts as lost.
pub fn call(socket: &str, method: &str, path: &str, body: &Value, patience: Duration) -> Answer {
    let mut client = BlockingClient::new(format!("unix://{socket}"), patience).expect("a runtime");
    match client.answer(method, path, Some(body).filter(|body| !body.is_null())) {
        Ok((status, body)) => Answer::Given(status.as_u16(), body),
        Err(Error::Connect { .. }) => Answer::Unsent,
        Err(Error::NoAnswer(_)) => Answer::Lost,
        Err(error) => panic!("{method} {path}: {error}"),
    }
}
