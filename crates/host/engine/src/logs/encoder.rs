//! Encodes the lines of a container's output as the JSON records of its log file. Every byte of output passes through
//! this code, so it must be fast.

use std::borrow::Cow;
use std::collections::BTreeMap;

use skep_model::Timestamp;

use super::Line;
use crate::container::StdStream;

const HEAD: &[u8] = br#"{"log":"#;

/// Encodes the lines of one read, which differ only in their text.
pub(super) struct Encoder {
    /// The members after `log`, and the end of the record.
    tail: Vec<u8>,
}

impl Encoder {
    pub(super) fn new(stream: StdStream, attributes: &BTreeMap<String, String>, now: Timestamp) -> Self {
        let stream = if stream == StdStream::Stderr { "stderr" } else { "stdout" };
        let empty = Line {
            log: "".into(),
            stream: stream.into(),
            attrs: Cow::Borrowed(attributes),
            time: now.to_string().into(),
        };
        let mut record = serde_json::to_vec(&empty).expect("texts can be encoded");
        record.push(b'\n');
        Self { tail: record.split_off(HEAD.len() + br#""""#.len()) }
    }

    pub(super) fn append(&self, batch: &mut Vec<u8>, line: &[u8]) {
        batch.extend_from_slice(HEAD);
        if let Some(text) = line.strip_suffix(b"\n").filter(|text| needs_no_escape(text)) {
            batch.push(b'"');
            batch.extend_from_slice(text);
            batch.extend_from_slice(br#"\n""#);
        } else {
            // Bytes that are not UTF-8 become replacement characters, as in Go's JSON.
            let text = std::str::from_utf8(line).map_or_else(|_| String::from_utf8_lossy(line), Cow::Borrowed);
            serde_json::to_writer(&mut *batch, &text).expect("a text can be encoded");
        }
        batch.extend_from_slice(&self.tail);
    }
}

/// Tests eight bytes at a time: subtracting a space sets the high bit of a control character.
fn needs_no_escape(text: &[u8]) -> bool {
    const SPACES: u64 = u64::from_ne_bytes([b' '; 8]);
    const HIGH_BITS: u64 = u64::from_ne_bytes([0x80; 8]);
    let (words, rest) = text.as_chunks::<8>();
    let is_printable = |word: u64| (word | word.wrapping_sub(SPACES)) & HIGH_BITS == 0;
    memchr::memchr2(b'"', b'\\', text).is_none()
        && words.iter().all(|word| is_printable(u64::from_ne_bytes(*word)))
        && rest.iter().all(|byte| (b' '..0x80).contains(byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_byte_at_every_position_is_encoded_as_serde_does() {
        let attributes = BTreeMap::from([("tag".to_owned(), "a\"b".to_owned())]);
        let encoder = Encoder::new(StdStream::Stderr, &attributes, Timestamp(1));
        for (byte, position) in (0..=u8::MAX).flat_map(|byte| (0..20).map(move |position| (byte, position))) {
            let mut line = *b"a line of some text\n";
            line[position] = byte;
            let (log, time) = (String::from_utf8_lossy(&line), Timestamp(1).to_string().into());
            let expected = Line { log, stream: "stderr".into(), attrs: Cow::Borrowed(&attributes), time };
            let mut encoded = Vec::new();
            encoder.append(&mut encoded, &line);
            assert_eq!(String::from_utf8(encoded).unwrap(), serde_json::to_string(&expected).unwrap() + "\n");
        }
    }
}
