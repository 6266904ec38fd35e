//! Constants for the HTTP header names that the `http` crate lacks, and helpers that read and change headers.

use http::header::AsHeaderName;
use http::{HeaderMap, HeaderName};

pub const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
pub const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
pub const FORWARDED_PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
pub const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
pub const FORWARDED_SERVER: HeaderName = HeaderName::from_static("x-forwarded-server");
pub const REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");
pub const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");

/// Returns the first value of a header; empty if there is none or it is not ASCII.
pub fn text(headers: &HeaderMap, name: impl AsHeaderName) -> &str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Returns the comma-separated items of all values of a header. An item that is not UTF-8 is returned as empty, so that
/// the others keep their positions.
pub fn items(headers: &HeaderMap, name: impl AsHeaderName) -> impl Iterator<Item = &str> {
    let items = headers.get_all(name).into_iter().flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    items.map(|item| str::from_utf8(item).unwrap_or_default().trim())
}

/// Replaces a header, or removes it if `text` is not a valid header value.
pub fn set(headers: &mut HeaderMap, name: HeaderName, text: &str) {
    match text.try_into() {
        Ok(value) => headers.insert(name, value),
        Err(_) => headers.remove(name),
    };
}

pub fn remove_if(headers: &mut HeaderMap, is_unwanted: impl Fn(&str) -> bool) {
    while let Some(name) = headers.keys().find(|name| is_unwanted(name.as_str())).cloned() {
        headers.remove(name);
    }
}

/// Whether an application may read two names as the same header: CGI, PHP and WSGI do not tell `_` from `-`.
pub fn is_alias(one: &str, other: &str) -> bool {
    let plain = |byte| if byte == b'_' { b'-' } else { byte };
    one.len() == other.len() && one.bytes().map(plain).eq(other.bytes().map(plain))
}

/// Whether the client uses TLS, to this proxy or to a trusted one in front of it.
pub(crate) fn is_secure(headers: &HeaderMap) -> bool {
    ["https", "wss"].iter().any(|scheme| text(headers, FORWARDED_PROTO).eq_ignore_ascii_case(scheme))
}
