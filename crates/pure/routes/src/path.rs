//! Paths of requests. They are normalized before routing, so that the proxy and the application agree on what
//! `/public/%2e%2e/admin` means.

use std::borrow::Cow;
use std::collections::BTreeSet;

use http::Uri;
use percent_encoding::{
    AsciiSet, CONTROLS, percent_decode_str, percent_encode, percent_encode_byte, utf8_percent_encode,
};

use crate::options::Options;

/// Characters whose escaped form has another meaning than the plain one (RFC 3986, section 2.2).
const RESERVED: &[u8] = b":/?#[]@!$&'()*+,;=%";

/// Characters that a path cannot have unescaped. `%` is not among them, because it begins the escapes that stay.
const NOT_IN_PATH: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'#')
    .add(b'<')
    .add(b'>')
    .add(b'?')
    .add(b'\\')
    .add(b'^')
    .add(b'`')
    .add(b'{')
    .add(b'|')
    .add(b'}');

fn is_unreserved(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-._~".contains(&byte)
}

/// Decodes the escapes of the bytes that `is_wanted` accepts; `percent_decode` would decode all. Bytes that are not
/// UTF-8 stay escaped. Returns `None` for a broken escape.
fn unescape(path: &str, is_wanted: fn(u8) -> bool) -> Option<Cow<'_, str>> {
    let Some((first, rest)) = path.split_once('%') else { return Some(path.into()) };
    let mut bytes = first.as_bytes().to_vec();
    for piece in rest.split('%') {
        let (digits, rest) = piece.split_at_checked(2).filter(|_| !piece.starts_with('+'))?;
        match u8::from_str_radix(digits, 16).ok()? {
            byte if is_wanted(byte) => bytes.push(byte),
            byte => bytes.extend(percent_encode_byte(byte).bytes()),
        }
        bytes.extend(rest.bytes());
    }
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        text += chunk.valid();
        text.extend(percent_encode(chunk.invalid(), CONTROLS));
    }
    Some(text.into())
}

/// Decodes needless escapes, and resolves `.`, `..` and `//`. Returns `None` for a broken escape or a disguised `..`.
pub fn normalize(path: &str) -> Option<Cow<'_, str>> {
    let path = unescape(path, is_unreserved)?;
    if !path.as_bytes().windows(2).any(|pair| pair == b"//" || pair == b"/." || pair == b"..") {
        return Some(path);
    }
    let is_disguised = path.split('/').any(|segment| segment != ".." && leads_up(segment));
    (!is_disguised).then(|| resolve_dots(&path).into())
}

fn resolve_dots(path: &str) -> String {
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),

            _ => segments.push(segment),
        }
    }
    // A last segment `.` or `..` names a folder (RFC 3986, section 5.2.4).
    segments.extend(matches!(path.rsplit('/').next(), Some("" | "." | "..")).then_some(""));
    format!("/{}", segments.join("/"))
}

/// Whether any kind of server could find a `..` segment in the path. Some decode `%2F`, some take a backslash for a
/// slash, and some end a segment at `;`.
pub(crate) fn leads_up(path: &str) -> bool {
    path.contains("..")
        && path.replace("%2F", "/").replace("%5C", "/").split(['/', '\\', ';']).any(|segment| segment == "..")
}

/// The path as rules and middlewares see it: decoded, except for reserved characters.
pub fn decode(path: &str) -> Cow<'_, str> {
    unescape(path, |byte| !RESERVED.contains(&byte)).unwrap_or(path.into())
}

/// Returns the other paths for which a server may take this decoded one. Servers decode reserved characters, once or
/// twice, take a backslash for a slash, drop the parameters of a segment, or stop at a zero byte, and then resolve
/// dots.
pub(crate) fn other_readings(path: &str) -> Vec<String> {
    if !path.contains(['%', '\\', ';', '\0']) {
        return Vec::new();
    }
    let decoded = |path: &str| percent_decode_str(path).decode_utf8_lossy().into_owned();
    let without_parameters =
        |path: &str| Vec::from_iter(path.split('/').filter_map(|segment| segment.split(';').next())).join("/");
    let steps: [&dyn Fn(&str) -> String; 6] =
        [&without_parameters, &decoded, &decoded, &|path| path.replace('\\', "/"), &without_parameters, &|path| {
            path.split(['\0', '?', '#']).next().unwrap_or_default().to_owned()
        }];
    let mut readings = BTreeSet::from([path.to_owned()]);
    for step in steps {
        readings.extend(Vec::from_iter(readings.iter().map(|reading| step(reading))));
    }
    readings.extend(Vec::from_iter(readings.iter().map(|reading| resolve_dots(reading))));
    readings.remove(path);
    Vec::from_iter(readings)
}

/// Returns `uri` with its path replaced by `path`, escaped as needed. The query stays.
pub fn replace(uri: &Uri, path: &str) -> Option<Uri> {
    let mut target = String::from(if path.starts_with('/') { "" } else { "/" });
    target.extend(utf8_percent_encode(path, NOT_IN_PATH));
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

/// Options of `encodedCharacters`, each with the escape that it allows in paths.
const ESCAPES: [(&str, &str); 7] = [
    ("allowencodedslash", "%2F"),
    ("allowencodedbackslash", "%5C"),
    ("allowencodednullcharacter", "%00"),
    ("allowencodedsemicolon", "%3B"),
    ("allowencodedpercent", "%25"),
    ("allowencodedquestionmark", "%3F"),
    ("allowencodedhash", "%23"),
];

/// Reads the options of `encodedCharacters`.
pub(crate) fn refused_escapes(
    options: &mut Options,
    are_allowed_by_default: bool,
) -> Result<Vec<&'static str>, String> {
    let mut refused = Vec::new();
    for (key, escape) in ESCAPES {
        refused.extend((!options.flag_or(key, are_allowed_by_default)?).then_some(escape));
    }
    Ok(refused)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_path_is_escaped_except_for_what_a_path_may_have() {
        let old = Uri::from_static("/old?q=1");
        for byte in 0..128_u8 {
            let may_stay = is_unreserved(byte) || (RESERVED.contains(&byte) && !b"?#".contains(&byte));
            let expected = if may_stay { char::from(byte).to_string() } else { format!("%{byte:02X}") };
            let new = replace(&old, &format!("a{}", char::from(byte))).unwrap();
            assert_eq!(new.to_string(), format!("/a{expected}?q=1"));
        }
        assert_eq!(replace(&old, "/ü").unwrap(), "/%C3%BC?q=1");
    }

    #[test]
    fn a_path_that_ends_in_dots_names_a_folder() {
        for (path, normal) in [("/a/b/.", "/a/b/"), ("/a/b/..", "/a/"), ("/a/%2e%2e", "/"), ("/a/.b", "/a/.b")] {
            assert_eq!(normalize(path).unwrap(), normal);
        }
    }

    #[test]
    fn reserved_characters_and_broken_text_stay_escaped() {
        assert_eq!(decode("/a%20b%2f%c3%bc%ff"), "/a b%2Fü%FF");
    }
}
