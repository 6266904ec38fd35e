//! Escapes the bytes in a request's target (its path and query) that hyper would refuse.

/// Escapes the bytes of a target that hyper refuses. Returns `None` if there are none. Control characters and spaces
/// stay, so that hyper refuses them.
pub(super) fn escape_target(target: &[u8]) -> Option<Vec<u8>> {
    let is_refused = |byte: &u8| matches!(byte, b'"' | b'<' | b'>' | b'`');
    if !target.iter().any(is_refused) && str::from_utf8(target).is_ok() {
        return None;
    }
    let escape = |byte: &u8| format!("%{byte:02X}").into_bytes();
    let mut escaped = Vec::new();
    for chunk in target.utf8_chunks() {
        for byte in chunk.valid().as_bytes() {
            if is_refused(byte) { escaped.extend(escape(byte)) } else { escaped.push(*byte) }
        }
        escaped.extend(chunk.invalid().iter().flat_map(escape));
    }
    Some(escaped)
}
