//! Paths of requests. They are normalized before routing, so that the proxy and the application agree on what
//! `/public/%2e%2e/admin` means.

use std::borrow::Cow;

use http::Uri;

/// Characters whose escaped form has another meaning than the plain one (RFC 3986, section 2.2).
const RESERVED: &[u8] = b":/?#[]@!$&'()*+,;=%";

fn is_unreserved(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-._~".contains(&byte)
}

/// Returns `None` for a broken escape. Bytes that are not UTF-8 stay escaped.
fn unescape(path: &str, is_wanted: fn(u8) -> bool) -> Option<Cow<'_, str>> {
    let Some((first, rest)) = path.split_once('%') else { return Some(path.into()) };
    let mut bytes = first.as_bytes().to_vec();
    for piece in rest.split('%') {
        let (digits, rest) = piece.split_at_checked(2).filter(|_| !piece.starts_with('+'))?;
        match u8::from_str_radix(digits, 16).ok()? {
            byte if is_wanted(byte) => bytes.push(byte),
            byte => bytes.extend(format!("%{byte:02X}").bytes()),
        }
        bytes.extend(rest.bytes());
    }
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        text += chunk.valid();
        text.extend(chunk.invalid().iter().map(|byte| format!("%{byte:02X}")));
    }
    Some(text.into())
}

/// Decodes needless escapes, and resolves `.`, `..` and `//`. Returns `None` for a broken escape or a disguised `..`.
pub fn normalize(path: &str) -> Option<Cow<'_, str>> {
    let path = unescape(path, is_unreserved)?;
    if !path.as_bytes().windows(2).any(|pair| pair == b"//" || pair == b"/." || pair == b"..") {
        return Some(path);
    }
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            _ if leads_up(segment) => return None,
            _ => segments.push(segment),
        }
    }
    segments.extend(path.ends_with('/').then_some(""));
    Some(format!("/{}", segments.join("/")).into())
}

/// Whether some server would find a `..` in the path: some decode slashes, take backslashes for them, or cut at `;`.
pub(crate) fn leads_up(path: &str) -> bool {
    path.contains("..")
        && path.replace("%2F", "/").replace("%5C", "/").split(['/', '\\', ';']).any(|segment| segment == "..")
}

/// The path as rules and middlewares see it: decoded, except for reserved characters.
pub fn decode(path: &str) -> Cow<'_, str> {
    unescape(path, |byte| !RESERVED.contains(&byte)).unwrap_or(path.into())
}

/// Returns the target of a request with another path and the same query.
pub fn replace(uri: &Uri, path: &str) -> Option<Uri> {
    let mut target = String::from(if path.starts_with('/') { "" } else { "/" });
    for byte in path.bytes() {
        if is_unreserved(byte) || (RESERVED.contains(&byte) && !b"?#".contains(&byte)) {
            target.push(byte.into());
        } else {
            target += &format!("%{byte:02X}");
        }
    }
    target.extend(uri.query().into_iter().flat_map(|query| ["?", query]));
    target.try_into().ok()
}

/// Splits the value of a `Host` header into the name and the port.
pub fn split_host(host: &str) -> (&str, Option<&str>) {
    match host.rsplit_once(':') {
        Some((name, port)) if !port.ends_with(']') => (name, Some(port)),
        _ => (host, None),
    }
}
