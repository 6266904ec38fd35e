//! Serves the requests to the dashboard's port. A client without a credential gets only the static files and the
//! sign-in.

use std::convert::Infallible;
use std::net::IpAddr;

use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse, Redirect, Response};
use http::StatusCode;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use skep_dashboard::{Asset, CONTENT_POLICY};
use skep_os::companion::Launcher;
use skep_os::unread;
use skep_proxy::CLIENT_HEADER;
use tokio::io::AsyncWriteExt;
use tokio::net::{UnixListener, UnixStream};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::app::{App, Entrance};
use crate::error::ApiError;
use crate::extract::header;

/// Answers of the API have users' files and come from any node, so browsers must never run or keep them.
const API_HEADERS: [(&str, &str); 2] =
    [("content-security-policy", "default-src 'none'; sandbox allow-downloads"), ("cache-control", "no-store")];
const COMMON_HEADERS: [(&str, &str); 3] = [
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "no-referrer"),
    ("cross-origin-resource-policy", "same-origin"),
];

/// Serves the requests that the proxy forwards, until `stop`.
pub(crate) async fn run(app: App, stop: CancellationToken, connections: TaskTracker) {
    let node = app.state.node();
    let Some(path) = node.dashboard_socket() else { return };
    let listener = Launcher::listen(&path).and_then(|listener| {
        listener.set_nonblocking(true)?;
        UnixListener::from_std(listener)
    });
    let mut listener = match listener {
        Ok(listener) => listener,
        Err(error) => return tracing::error!(%error, path = %path.display(), "cannot listen for the dashboard"),
    };
    let web = Web { app: app.at(Entrance::Web) };
    let accept = async {
        loop {
            let (proxy, _) = axum::serve::Listener::accept(&mut listener).await;
            connections.spawn(web.clone().converse(proxy));
        }
    };
    stop.run_until_cancelled(futures_util::future::join(accept, node.share_authority())).await;
}

#[derive(Clone)]
struct Web {
    app: App,
}

impl Web {
    /// Answers the one request of a connection. See [`skep_proxy::DashboardSlot`] for the first byte.
    async fn converse(self, mut proxy: UnixStream) {
        if proxy.write_u8(0).await.is_err() {
            return;
        }
        let service = hyper::service::service_fn(move |request: http::Request<Incoming>| {
            let web = self.clone();
            async move {
                let (mut request, unread) = unread::watch(request);
                let client = request.headers_mut().remove(CLIENT_HEADER);
                let response = match client.and_then(|address| address.to_str().ok()?.parse().ok()) {
                    Some(client) => (COMMON_HEADERS, web.serve(request.map(Body::new), client).await).into_response(),
                    None => StatusCode::BAD_REQUEST.into_response(),
                };
                unread.discard(&response);
                Ok::<_, Infallible>(response)
            }
        });
        if let Err(error) = http1::Builder::new().serve_connection(TokioIo::new(proxy), service).with_upgrades().await {
            tracing::debug!(%error, "a connection from the proxy ended");
        }
    }

    async fn serve(self, mut request: Request, client: IpAddr) -> Response {
        let uri = request.uri().clone();
        let (node, path) = (self.app.state.node(), uri.path());
        if let Err(error) = node.view() {
            return match node.dashboard_url().await {
                // The dashboard's domain may lead to this worker.
                Ok(url) if path == "/" && url != format!("https://{}", header(request.headers(), "host")) => {
                    Redirect::temporary(&url).into_response()
                }
                _ => ApiError::from(error).into_response(),
            };
        }
        if let Some(Asset { content_type, etag, bytes }) =
            skep_dashboard::asset(path).filter(|_| request.method().is_safe())
        {
            let headers = [
                ("content-type", content_type),
                ("etag", &etag),
                ("cache-control", "no-cache"),
                ("content-security-policy", &CONTENT_POLICY),
            ];
            return match header(request.headers(), "if-none-match") == etag {
                true => (StatusCode::NOT_MODIFIED, headers).into_response(),
                false => (headers, bytes).into_response(),
            };
        }
        request.extensions_mut().insert(client);
        let response = match header(request.headers(), "sec-fetch-site") {
            "cross-site" | "same-site" => ApiError::forbidden("requests from other sites are refused").into_response(),
            _ => self.app.answer(request, client.to_string()).await,
        };
        (API_HEADERS, response).into_response()
    }
}
