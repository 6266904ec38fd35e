//! Detects the detach keys in a client's input. This key sequence, by default `ctrl-p,ctrl-q`, disconnects from a
//! container's terminal and leaves the process running (as in moby's `pkg/ioutils`).

use skep_api::ConvertError;

/// `ctrl-p,ctrl-q`.
const DEFAULT: [u8; 2] = [16, 17];

/// Watches input for the sequence. Keys that match its beginning are held back, and sent when the next key does not
/// match.
#[derive(Debug)]
pub(crate) struct DetachKeys {
    keys: Vec<u8>,
    matched: usize,
}

/// Result for one piece of input.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ScannedInput {
    pub(crate) data: Vec<u8>,
    pub(crate) detach: bool,
}

impl DetachKeys {
    /// Parses a sequence such as `ctrl-a,b`. Empty text is the default.
    pub(crate) fn parse(text: &str) -> Result<Self, ConvertError> {
        if text.is_empty() {
            return Ok(Self { keys: DEFAULT.to_vec(), matched: 0 });
        }
        let keys = text.split(',').map(key).collect::<Option<Vec<u8>>>();
        match keys {
            Some(keys) => Ok(Self { keys, matched: 0 }),
            None => ConvertError::invalid(format!("Invalid detach keys ({text}) provided")),
        }
    }

    pub(crate) fn scan(&mut self, input: &[u8]) -> ScannedInput {
        let mut data = Vec::with_capacity(input.len() + self.matched);
        for &byte in input {
            if byte == self.keys[self.matched] {
                self.matched += 1;
                if self.matched == self.keys.len() {
                    return ScannedInput { data, detach: true };
                }
                continue;
            }
            data.extend_from_slice(&self.keys[..self.matched]);
            self.matched = usize::from(byte == self.keys[0]);
            if self.matched == 0 {
                data.push(byte);
            }
        }
        ScannedInput { data, detach: false }
    }
}

/// moby `pkg/term` `ToBytes`.
fn key(text: &str) -> Option<u8> {
    if let [byte] = text.as_bytes() {
        return Some(*byte);
    }
    if text == "DEL" {
        return Some(127);
    }
    match text.strip_prefix("ctrl-")?.as_bytes() {
        [byte @ b'a'..=b'z'] => Some(byte - b'a' + 1),
        b"@" => Some(0),
        b"[" => Some(27),
        b"\\" => Some(28),
        b"]" => Some(29),
        b"^" => Some(30),
        b"_" => Some(31),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sequence_detaches_even_in_several_pieces() {
        let mut keys = DetachKeys::parse("").unwrap();
        assert_eq!(keys.scan(b"ab\x10"), ScannedInput { data: b"ab".to_vec(), detach: false });
        assert_eq!(keys.scan(b"\x11zz"), ScannedInput { data: Vec::new(), detach: true });
    }

    #[test]
    fn an_incomplete_sequence_is_input() {
        let mut keys = DetachKeys::parse("").unwrap();
        assert_eq!(keys.scan(b"\x10x").data, b"\x10x");
        assert_eq!(keys.scan(b"\x10\x10").data, b"\x10");
        assert!(keys.scan(b"\x11").detach);
    }

    #[test]
    fn other_keys() {
        assert!(DetachKeys::parse("ctrl-a,d").unwrap().scan(b"\x01d").detach);
        assert!(DetachKeys::parse("ctrl-7").is_err());
    }
}
