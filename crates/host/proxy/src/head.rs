//! Converts the heads of requests between the client's protocol and the backend's, and removes hop-by-hop headers.
//! Inside the proxy, every request has the form of HTTP/1.1: a path and `Host`.

use std::borrow::Cow;

use http::header::{CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, COOKIE, EXPECT, HOST, TE, TRANSFER_ENCODING, UPGRADE};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Uri, Version};
use skep_routes::service::Scheme;
use skep_routes::settings::Side;
use skep_routes::{header, path};

use crate::body::{Body, Request};

const CONTINUE: &str = "100-continue";

pub(crate) fn speaks_http2(scheme: Scheme, request: &Request, client_version: Version, side: Side) -> bool {
    let is_grpc = || header::text(request.headers(), CONTENT_TYPE).split('+').next() == Some("application/grpc");
    match scheme {
        Scheme::Http => false,
        Scheme::H2c => !request.headers().contains_key(UPGRADE),
        Scheme::Https => is_grpc(),
        Scheme::AsClient if side == Side::Public => is_grpc(),
        Scheme::ToPeer | Scheme::FromPeer | Scheme::AsClient | Scheme::ToLocalPod => client_version == Version::HTTP_2,
    }
}

fn is_hop_by_hop(name: &str) -> bool {
    matches!(
        name,
        "connection"
            | "keep-alive"
            | "proxy-connection"
            | "proxy-authenticate"
            | "proxy-authorization"
            | "te"
            | "transfer-encoding"
            | "upgrade"
            | "http2-settings"
    )
}

pub(crate) fn remove_hop_by_hop(headers: &mut HeaderMap) {
    if !headers.keys().any(|name| is_hop_by_hop(name.as_str())) {
        return;
    }
    if headers.contains_key(TRANSFER_ENCODING) {
        headers.remove(CONTENT_LENGTH);
    }
    let listed = header::items(headers, CONNECTION)
        .filter(|name| !["keep-alive", "close", "host"].iter().any(|kept| kept.eq_ignore_ascii_case(name)));
    for name in listed.map(str::to_owned).collect::<Vec<_>>() {
        headers.remove(name);
    }
    header::remove_if(headers, is_hop_by_hop);
}

/// Brings a client's request into the proxy's form. Returns `None` for an ambiguous request, which a backend might read
/// differently from the proxy.
pub(crate) fn normalize(head: &mut Parts) -> Option<()> {
    let headers = &mut head.headers;
    if head.method == Method::CONNECT || headers.get_all(HOST).iter().count() > 1 {
        return None;
    }
    if let Some(authority) = head.uri.authority() {
        headers.insert(HOST, authority.as_str().parse().ok()?);
        head.uri = head.uri.path_and_query()?.clone().into();
    }
    if !headers.get(HOST).map_or(head.version == Version::HTTP_10, is_valid_host) {
        return None;
    }
    if let Cow::Owned(path) = path::normalize(head.uri.path())? {
        head.uri = path::replace(&head.uri, &path)?;
    }
    if head.version == Version::HTTP_2 && headers.get_all(COOKIE).iter().count() > 1 {
        let cookies: Vec<&[u8]> = headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
        headers.insert(COOKIE, cookies.join(&b"; "[..]).try_into().ok()?);
    }
    if headers.keys().any(|name| name == EXPECT || is_hop_by_hop(name.as_str())) {
        start_next_hop(headers)
    } else {
        Some(())
    }
}

fn is_valid_host(host: &HeaderValue) -> bool {
    host.to_str().map(path::split_host).is_ok_and(|(name, port)| {
        // A server would end `admin.test:1:2` at its first colon.
        let is_address = name
            .strip_prefix('[')
            .and_then(|rest| rest.strip_suffix(']'))
            .is_some_and(|inner| inner.parse::<std::net::Ipv6Addr>().is_ok());
        (is_address || name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_')))
            && port.unwrap_or_default().bytes().all(|byte| byte.is_ascii_digit())
    })
}

fn start_next_hop(headers: &mut HeaderMap) -> Option<()> {
    let has = |name, item: &str| header::items(headers, name).any(|own| own.eq_ignore_ascii_case(item));
    let codings = header::items(headers, TRANSFER_ENCODING).count();
    if codings > 0 && (codings > 1 || headers.contains_key(CONTENT_LENGTH)) {
        return None;
    }
    // After an upgrade to HTTP/2, further requests would pass the routers unseen.
    let upgrade = headers.get(UPGRADE).filter(|_| has(CONNECTION, "upgrade") && !has(UPGRADE, "h2c")).cloned();
    let takes_trailers = has(TE, "trailers");
    remove_hop_by_hop(headers);
    // A backend may misread another spelling, and then take the body for the next request.
    if headers.remove(EXPECT).is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(CONTINUE.as_bytes())) {
        headers.insert(EXPECT, HeaderValue::from_static(CONTINUE));
    }
    if let Some(protocol) = upgrade {
        headers.extend([(CONNECTION, HeaderValue::from_static("Upgrade")), (UPGRADE, protocol)]);
    }
    headers.extend(takes_trailers.then_some((TE, HeaderValue::from_static("trailers"))));
    Some(())
}

/// Converts a request to HTTP/1.1 or HTTP/2 for a backend. A retry may call it again for another backend.
pub(crate) fn convert(request: &mut Request, is_http2: bool, scheme: Scheme) {
    let uri = request.uri();
    if let Some((host, target)) = uri.authority().and_then(|host| Some((host.clone(), uri.path_and_query()?.clone()))) {
        header::set(request.headers_mut(), HOST, host.as_str());
        *request.uri_mut() = target.into();
    }
    *request.version_mut() = if is_http2 { Version::HTTP_2 } else { Version::HTTP_11 };
    if is_http2 {
        let builder = Uri::builder().scheme(if scheme == Scheme::Https { "https" } else { "http" });
        if let Ok(uri) =
            builder.authority(header::text(request.headers(), HOST)).path_and_query(request.uri().to_string()).build()
        {
            *request.uri_mut() = uri;
            request.headers_mut().remove(HOST);
        }
    } else if matches!(request.body(), Body::Stream(_)) && !request.headers().contains_key(CONTENT_LENGTH) {
        // hyper would drop the body of a GET.
        request.headers_mut().insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
    }
}

/// Returns the host name by which a request is routed.
pub(crate) fn host(head: &Parts) -> &str {
    path::split_host(header::text(&head.headers, HOST)).0.trim_matches(['[', ']']).trim_end_matches('.')
}
