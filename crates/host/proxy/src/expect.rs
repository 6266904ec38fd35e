//! Lets the application answer `Expect: 100-continue`, so that it can refuse an upload before the upload begins.
//!
//! hyper sends `100 Continue` to a client as soon as the proxy reads the request's body. So the proxy does not read the
//! body until the application has sent that status itself.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use http::header::EXPECT;
use http_body_util::BodyStream;

use crate::body::{Body, Request};
use crate::wire::Interim;

/// Time after which the body is sent to an application that ignores the expectation, as in Traefik.
const PATIENCE: Duration = Duration::from_secs(1);

/// Prepares a request to a backend: its responses with a status of 1xx go to the client, and its body waits for
/// `100 Continue` if the client expects that.
pub(crate) fn prepare(request: &mut Request, interim: Option<&Arc<Interim>>, is_http2: bool) {
    // hyper shows no such responses of HTTP/2 servers.
    let listening = interim.filter(|_| !is_http2);
    if let Some(interim) = listening.map(Arc::downgrade) {
        hyper::ext::on_informational(request, move |response| {
            if let Some(interim) = interim.upgrade() {
                interim.forward(response.status(), response.headers());
            }
        });
    }
    if !request.headers().contains_key(EXPECT) {
        return;
    }
    let waiting = listening.filter(|interim| interim.is_client_waiting());
    let Some(interim) = waiting.filter(|_| matches!(request.body(), Body::Stream(_))) else {
        request.headers_mut().remove(EXPECT);
        return interim.into_iter().for_each(|interim| interim.ask_for_body());
    };
    let asked = interim.hold_body();
    let interim = Arc::downgrade(interim);
    let body = std::mem::take(request.body_mut());
    let held = stream::once(async move {
        if tokio::time::timeout(PATIENCE, asked.cancelled()).await.is_err()
            && let Some(interim) = interim.upgrade()
        {
            interim.ask_for_body();
        }
        BodyStream::new(body)
    });
    *request.body_mut() = Body::Stream(held.flatten().boxed());
}
