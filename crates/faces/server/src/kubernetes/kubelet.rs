//! Stands in for the kubelet, which skep does not run: serves a node's health, pod list and metrics. Requests arrive on
//! the node's kubelet port, or through the Kubernetes API's node proxy.

use std::net::IpAddr;

use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use http::{Method, Uri};
use skep_kube::serving::kubelet::{self, Page};
use skep_kube::serving::scrapes;
use skep_model::NodeId;
use tokio_util::sync::CancellationToken;

use super::answer::{self, Result, status_of};
use super::client::Client;
use super::face::Face;
use crate::{metrics, remote};

/// Cancels `probation` if the request has a valid token.
pub(super) async fn on_own_port(
    face: &Face,
    node: NodeId,
    request: Request,
    peer: IpAddr,
    probation: &CancellationToken,
) -> Result<Response> {
    let view = face.view()?;
    let client = Client::identify(face, &view, request.headers(), peer)?;
    probation.cancel();
    let page = Page::parse(request.method().as_str(), request.uri().path())?;
    page.check_access(&view, &client.user, &node)?;
    serve(face, node, page).await
}

pub(super) async fn through_proxy(face: &Face, node: NodeId, method: &Method, path: &str) -> Result<Response> {
    serve(face, node, Page::parse(method.as_str(), path)?).await
}

async fn serve(face: &Face, node: NodeId, page: Page) -> Result<Response> {
    let host = remote::connect(&face.state, &node).await.map_err(status_of)?;
    let view = face.view()?;
    match page {
        Page::Health => Ok("ok".into_response()),
        Page::Pods => face.compute(move || Ok(answer::json(200, &kubelet::pods(&view, &node)?))).await,
        Page::Metrics(scrape) => {
            let mut request = Request::new(Body::empty());
            *request.uri_mut() = Uri::from_static("/metrics");
            let own = remote::request_bytes(host, request).await.map_err(status_of)?;
            let translate = move || {
                let facts = kubelet::facts(&view, &node)?;
                Ok(metrics::response(scrapes::of_node(scrape, &String::from_utf8_lossy(&own), &facts)))
            };
            face.compute(translate).await
        }
    }
}
