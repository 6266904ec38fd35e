//! Serves the Kubernetes API's `proxy` subresource, which forwards a client's HTTP request to a pod. The manager
//! reaches the pod through a tunnel that the pod's host opens.

use std::future::ready;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::BoxError;
use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use futures_util::{FutureExt, StreamExt, stream};
use http::header::{self as names, HeaderMap, HeaderValue};
use http::{Method, StatusCode, Version};
use hyper_util::rt::TokioIo;
use percent_encoding::percent_decode_str;
use skep_kube::serving::containers::{ContainerRequest, check_access};
use skep_kube::serving::links::{Links, Page};
use skep_kube::serving::proxy::{Destination, PodPort, ProxyPath, destination, unavailable};
use skep_kube::serving::target::{ProxyAddress, Target};
use skep_kubeapi::Status;
use skep_outbound::tls::AnyServer;
use tokio_rustls::TlsConnector;
use tokio_util::either::Either;
use tokio_util::io::{ReaderStream, StreamReader};

use super::answer::Result;
use super::client::Client;
use super::face::Face;
use super::on_host::TUNNEL;
use super::{host_line, kubelet};
use crate::extract::header;
use crate::remote::{self, NodeApi};
use crate::state::ServerState;
use crate::stream::lapse::cut_off;
use crate::stream::upgrade::listed;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// These headers are about one connection.
const HOP_BY_HOP: [&str; 8] = [
    "connection",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "transfer-encoding",
    "upgrade",
];

pub(super) async fn serve(face: &Face, client: Client, target: Target, mut request: Request) -> Result<Response> {
    let (view, uri, method) = (face.view()?, request.uri().clone(), request.method().clone());
    let path = ProxyPath::split(&target, uri.path())?;
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    let address = percent_decode_str(path.address).decode_utf8_lossy();
    let address = ProxyAddress::parse(&address)?;
    let is_upgrade = request.headers().contains_key(names::UPGRADE);
    // Relative links need the slash.
    if path.rest.is_empty() && !is_upgrade && matches!(method, Method::GET | Method::HEAD) {
        return Ok((StatusCode::MOVED_PERMANENTLY, [("location", format!("{}/{query}", path.prefix))]).into_response());
    }
    let pod = match destination(&view, &target, &address, rand::random())? {
        Destination::Kubelet(node) => return kubelet::through_proxy(face, node, &method, &path.rest).await,
        Destination::Pod(pod) => pod,
    };
    if target.resource.is_namespaced {
        check_access(&view, &client.user, &target, &pod.task)?;
    }
    drop(view);
    if is_upgrade || !method.is_safe() {
        // The rest of the URL may have the application's secrets.
        client.audit(face, &format!("{method} {}", path.prefix)).await?;
    }
    let is_browser = header(request.headers(), "accept").contains("text/html");
    let links = address_to_pod(&mut request, &pod, &path, &query)
        .map_err(|error| Status::bad_request(format!("cannot pass the request on: {error}")))?;
    let (container_request, tls_name) =
        (pod.container_request()?, address.is_https.then(|| IpAddr::from(*pod.address.ip())));
    let lapse = client.lapse(face, target.action()).shared();
    let answered = async {
        let server =
            tokio::time::timeout(CONNECT_TIMEOUT, connect(&face.state, &container_request, tls_name)).await??;
        Ok::<_, BoxError>(remote::relay(&face.state, server, request, lapse.clone().boxed()).await?)
    };
    let unreachable = |error| unavailable(format!("error trying to reach service: {error}"));
    let response = tokio::select! {
        answered = answered => answered.map_err(unreachable)?,
        () = lapse.clone() => return Err(unavailable("the client's access has ended")),
    };
    Ok(for_client(response, links, is_browser)?.map(|body| cut_off(body, lapse.boxed())))
}

/// Turns the client's request into the pod's. Returns the rules for the links in the answer.
fn address_to_pod(request: &mut Request, pod: &PodPort, path: &ProxyPath<'_>, query: &str) -> http::Result<Links> {
    let host = request.uri().authority().map_or(header(request.headers(), "host"), |host| host.as_str()).to_owned();
    let rest = if path.rest.is_empty() { "/" } else { &path.rest };
    *request.uri_mut() = http::Uri::builder().path_and_query(format!("{rest}{query}")).build()?;
    *request.version_mut() = Version::HTTP_11;
    let headers = request.headers_mut();
    let is_upgrade = headers.contains_key(names::UPGRADE);
    remove_hop_by_hop(headers, is_upgrade);
    headers.remove(names::AUTHORIZATION);
    for name in Vec::from_iter(headers.keys().filter(|name| name.as_str().starts_with("impersonate-")).cloned()) {
        headers.remove(name);
    }
    // The links of a compressed page could not be rewritten.
    headers.remove(names::ACCEPT_ENCODING);
    // HTTP/2 has a header for each cookie, and HTTP/1.1 one for all.
    let cookies = Vec::from_iter(headers.get_all(names::COOKIE).iter().map(HeaderValue::as_bytes)).join(&b"; "[..]);
    if !cookies.is_empty() {
        headers.insert(names::COOKIE, cookies.try_into()?);
    }
    headers.insert(names::HOST, host.parse()?);
    headers.insert("x-forwarded-uri", format!("{}{rest}", path.prefix).parse()?);
    Ok(Links {
        prefix: path.prefix.to_owned(),
        hosts: vec![host, pod.address.to_string(), pod.address.ip().to_string()],
    })
}

fn remove_hop_by_hop(headers: &mut HeaderMap, is_upgrade: bool) {
    let protocol = headers.remove(names::UPGRADE);
    let named = Vec::from_iter(listed(headers, "connection").into_iter().map(str::to_owned));
    for name in named.iter().map(String::as_str).chain(HOP_BY_HOP) {
        headers.remove(name);
    }
    if is_upgrade && let Some(protocol) = protocol {
        headers.extend(switch_to(protocol));
    }
}

fn switch_to(protocol: HeaderValue) -> HeaderMap {
    HeaderMap::from_iter([(names::CONNECTION, HeaderValue::from_static("Upgrade")), (names::UPGRADE, protocol)])
}

async fn connect(
    state: &ServerState,
    container_request: &ContainerRequest,
    tls_name: Option<IpAddr>,
) -> std::result::Result<NodeApi, BoxError> {
    let response = host_line::send(state, container_request, switch_to(HeaderValue::from_static(TUNNEL))).await;
    let tunnel = TokioIo::new(hyper::upgrade::on(response.map_err(|error| error.message)?).await?);
    let stream = match tls_name {
        None => Either::Left(tunnel),
        Some(name) => {
            // The tunnel ends inside the pod, so its certificate has nothing left to prove.
            let connector = TlsConnector::from(Arc::new(AnyServer::unchecked_config()));
            let (reader, writer) = tokio::io::split(connector.connect(name.into(), tunnel).await?);
            // Many servers end an answer by closing the connection without TLS's own notice.
            let is_end = |error: &io::Error| error.kind() == io::ErrorKind::UnexpectedEof;
            let pieces = ReaderStream::new(reader).take_while(move |piece| ready(!piece.as_ref().is_err_and(is_end)));
            Either::Right(tokio::io::join(StreamReader::new(pieces.boxed()), writer))
        }
    };
    let (server, driver) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(driver.with_upgrades());
    Ok(server)
}

fn for_client(response: Response, links: Links, is_browser: bool) -> Result<Response> {
    let (head, body) = response.into_parts();
    let (status, mut headers) = (head.status, head.headers);
    remove_hop_by_hop(&mut headers, status == StatusCode::SWITCHING_PROTOCOLS);
    if let Some(location) = headers.remove(names::LOCATION) {
        let location = links.rewrite(&String::from_utf8_lossy(location.as_bytes()));
        // Kubernetes' clients follow any redirect with their token. Browsers leave it out.
        if status.is_redirection() && !is_browser && !links.stays_inside(&location) {
            let why =
                format!("the pod redirects out of its proxy, to {location:.200}: use a browser with `kubectl proxy`");
            return Err(Status::new(502, "InternalError", why));
        }
        headers.extend(HeaderValue::try_from(location).map(|location| (names::LOCATION, location)));
    }
    let is_page = header(&headers, "content-type").starts_with("text/html")
        && !headers.contains_key(names::CONTENT_ENCODING)
        && !matches!(status, StatusCode::PARTIAL_CONTENT | StatusCode::SWITCHING_PROTOCOLS);
    if !is_page {
        // Only a body of unknown length is cut off when the client's access ends.
        return Ok((status, headers, Body::from_stream(body.into_data_stream())).into_response());
    }
    headers.remove(names::CONTENT_LENGTH);
    let pieces = stream::try_unfold(Some((body.into_data_stream(), Page::new(links))), |unread| async move {
        let Some((mut pieces, mut page)) = unread else { return Ok::<_, axum::Error>(None) };
        Ok(Some(match pieces.next().await.transpose()? {
            Some(piece) => (page.rewrite(&piece), Some((pieces, page))),
            None => (page.finish(), None),
        }))
    });
    Ok((status, headers, Body::from_stream(pieces)).into_response())
}
