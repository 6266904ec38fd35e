//! During a deploy, old and new tasks of a service run side by side. If a task lacks a requested script, style sheet or
//! image, the proxy asks a task of the other version.
//!
//! The names of such files often contain a hash, so only the version that has served the page has the files.

use std::time::Duration;

use http::header::{CONTENT_TYPE, HOST};
use http::{Method, StatusCode, Version};
use skep_routes::header;

use crate::body::{Body, Request, Response};
use crate::exchange::Client;
use crate::head::speaks_http2;
use crate::pod_calls;
use crate::table::Table;
use crate::upstream::backend::Backend;
use crate::upstream::pool::Wanted;

/// Time limit for the other release's answer. After it the client gets the first one.
const PATIENCE: Duration = Duration::from_secs(2);

/// Whether the response says that the file does not exist. A single-page application sends its page in that case.
pub(super) fn is_missing<B>(request: &Request, response: &http::Response<B>) -> bool {
    matches!(*request.method(), Method::GET | Method::HEAD)
        && (response.status() == StatusCode::NOT_FOUND
            || (response.status() == StatusCode::OK && is_for_code(request) && is_page(response)))
}

fn is_for_code(request: &Request) -> bool {
    [".js", ".mjs", ".css"].iter().any(|ending| request.uri().path().ends_with(ending))
}

fn is_page<B>(response: &http::Response<B>) -> bool {
    header::text(response.headers(), CONTENT_TYPE).starts_with("text/html")
}

/// Returns the backend's response if that has the file.
pub(super) async fn ask(
    table: &Table,
    client: &Client,
    backend: &Backend,
    mut request: Request,
    client_version: Version,
    replaces_host: bool,
) -> Option<Response> {
    let origin = pod_calls::departure(table, client, backend)?;
    let is_http2 = speaks_http2(backend.server.scheme, &request, client_version, client.side);
    let wanted = Wanted { is_http2, ..origin };
    if replaces_host {
        header::set(request.headers_mut(), HOST, backend.host_header());
    }
    let wants_code = is_for_code(&request);
    crate::head::convert(&mut request, is_http2, backend.server.scheme);
    let answer = async {
        let tls = client.live.load().tls.clone();
        let mut connection = match backend.pool.take(wanted, None) {
            Some(open) => open,
            None => backend.connect(backend.server.port, wanted, &tls).await.ok()?,
        };
        let response = connection.send(request).await.ok()?;
        backend.pool.put_back(connection);
        Some(response)
    };
    let response = tokio::time::timeout(PATIENCE, answer).await.ok()??;
    let has_file = response.status().is_success() || response.status() == StatusCode::NOT_MODIFIED;
    (has_file && !(wants_code && is_page(&response))).then(|| response.map(Body::Incoming))
}
