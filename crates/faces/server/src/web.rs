//! The dashboard's port. Without a credential it serves only the static files and the sign-in.

use std::net::SocketAddr;

use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse, Redirect, Response};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http::StatusCode;
use http_body_util::BodyExt;
use skep_dashboard::{Asset, CONTENT_POLICY};
use skep_proxy::{Dashboard, DashboardBody};
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;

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

#[derive(Clone)]
pub(crate) struct Web {
    app: App,
    /// The proxy calls from threads of its own.
    runtime: Handle,
}

impl Web {
    pub(crate) fn new(app: &App) -> Self {
        Self { app: app.at(Entrance::Web), runtime: Handle::current() }
    }

    async fn serve(self, mut request: Request, client: SocketAddr) -> Response {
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
        request.extensions_mut().insert(client.ip());
        let response = match header(request.headers(), "sec-fetch-site") {
            "cross-site" | "same-site" => ApiError::forbidden("requests from other sites are refused").into_response(),
            _ => self.app.answer(request, client.ip().to_string()).await,
        };
        (API_HEADERS, response).into_response()
    }
}

impl Dashboard for Web {
    fn answer(
        &self,
        request: http::Request<DashboardBody>,
        client: SocketAddr,
    ) -> BoxFuture<'static, http::Response<DashboardBody>> {
        let served = AbortOnDropHandle::new(self.runtime.spawn(self.clone().serve(request.map(Body::new), client)));
        let response = served
            .map(|served| (COMMON_HEADERS, served.map_err(|_| StatusCode::INTERNAL_SERVER_ERROR)).into_response());
        response.map(|response| response.map(|body| body.map_err(std::io::Error::other).boxed_unsync())).boxed()
    }

    fn authority(&self) -> Option<String> {
        self.app.state.node().local_authority()
    }
}
