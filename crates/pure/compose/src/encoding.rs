//! Turns the bytes of a file into text: UTF-8 or UTF-16, with or without a byte-order mark.

/// Text of a file, in which U+FFFD stands for bytes that are not valid.
pub(crate) struct Decoded {
    pub(crate) text: String,
    /// Offset in `text` of the first such replacement.
    pub(crate) first_invalid: Option<usize>,
}

pub(crate) fn decode(bytes: &[u8]) -> Decoded {
    match bytes {
        [0xef, 0xbb, 0xbf, rest @ ..] => utf8(rest),
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        // Without a mark, UTF-16 shows in the zero byte of a first character that is ASCII.
        [1..0x80, 0, ..] => utf16(bytes, u16::from_le_bytes),
        [0, 1..0x80, ..] => utf16(bytes, u16::from_be_bytes),
        _ => utf8(bytes),
    }
}

fn utf8(bytes: &[u8]) -> Decoded {
    let first_invalid = std::str::from_utf8(bytes).err().map(|error| error.valid_up_to());
    Decoded { text: String::from_utf8_lossy(bytes).into_owned(), first_invalid }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Decoded {
    const LONE_SURROGATE: u16 = 0xdc00;
    let mut decoded = Decoded { text: String::new(), first_invalid: None };
    for character in char::decode_utf16(bytes.chunks(2).map(|pair| pair.try_into().map_or(LONE_SURROGATE, unit))) {
        if character.is_err() {
            decoded.first_invalid.get_or_insert(decoded.text.len());
        }
        decoded.text.push(character.unwrap_or(char::REPLACEMENT_CHARACTER));
    }
    decoded
}
