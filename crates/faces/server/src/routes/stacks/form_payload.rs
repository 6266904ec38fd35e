//! Decodes the field `payload` of a webhook that is sent as a form, while the body arrives. Gitea signs that field's
//! JSON, and not the body.

use percent_encoding::percent_decode;

const START: &[u8] = b"payload=";

#[derive(Default)]
pub(super) struct FormPayload {
    /// Number of bytes of [`START`] that have passed.
    skipped: usize,
    /// The beginning of an escape such as `%7B`, whose end is in the next chunk.
    unfinished: Vec<u8>,
}

impl FormPayload {
    /// Returns the bytes of the payload that this chunk completes. Of a body that is no such form, they are garbage.
    pub(super) fn decode(&mut self, chunk: &[u8]) -> Vec<u8> {
        let skip = chunk.len().min(START.len() - self.skipped);
        self.skipped += skip;
        let mut text = std::mem::take(&mut self.unfinished);
        text.extend(chunk[skip..].iter().map(|&byte| if byte == b'+' { b' ' } else { byte }));
        if let Some(escape) = (text.len().saturating_sub(2)..text.len()).find(|&index| text[index] == b'%') {
            self.unfinished = text.split_off(escape);
        }
        percent_decode(&text).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_payload_is_the_same_wherever_the_chunks_end() {
        let body = b"payload=%7B%22a%22%3A+%221%2B1%25%22%7D";
        for size in 1..=body.len() {
            let mut form = FormPayload::default();
            assert_eq!(Vec::from_iter(body.chunks(size).flat_map(|chunk| form.decode(chunk))), br#"{"a": "1+1%"}"#);
        }
    }
}
