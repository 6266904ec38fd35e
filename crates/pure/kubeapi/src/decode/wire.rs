//! Splits a protobuf message into its numbered fields.

pub(super) type Result<T> = std::result::Result<T, &'static str>;

const CUT_SHORT: &str = "the protobuf message is cut short";
const WRONG_TYPE: &str = "a protobuf field has the wrong type";

const VARINT: u64 = 0;
const FIXED_64: u64 = 1;
const WITH_LENGTH: u64 = 2;
const FIXED_32: u64 = 5;

#[derive(Clone, Copy)]
pub(super) enum Wire<'a> {
    Number(u64),
    Bytes(&'a [u8]),
    /// The field was left out, and reads as empty.
    Absent,
}

impl<'a> Wire<'a> {
    pub(super) fn number(self) -> Result<i64> {
        match self {
            Self::Number(number) => Ok(number.cast_signed()),
            Self::Bytes(_) => Err(WRONG_TYPE),
            Self::Absent => Ok(0),
        }
    }

    pub(super) fn bytes(self) -> Result<&'a [u8]> {
        match self {
            Self::Number(_) => Err(WRONG_TYPE),
            Self::Bytes(bytes) => Ok(bytes),
            Self::Absent => Ok(&[]),
        }
    }

    pub(super) fn text(self) -> Result<&'a str> {
        str::from_utf8(self.bytes()?).map_err(|_| "a string is not UTF-8")
    }

    /// The first `N` fields of a message, whose numbers start at 1.
    pub(super) fn parts<const N: usize>(self) -> Result<[Self; N]> {
        let mut parts = [Self::Absent; N];
        let mut rest = self.bytes()?;
        while let Some((number, field)) = next_field(&mut rest)? {
            if (1..=N as u64).contains(&number) {
                parts[number as usize - 1] = field;
            }
        }
        Ok(parts)
    }
}

pub(super) fn next_field<'a>(rest: &mut &'a [u8]) -> Result<Option<(u64, Wire<'a>)>> {
    if rest.is_empty() {
        return Ok(None);
    }
    let key = varint(rest)?;
    let (number, wire_type) = (key >> 3, key & 7);
    let length = match wire_type {
        VARINT => return Ok(Some((number, Wire::Number(varint(rest)?)))),
        WITH_LENGTH => usize::try_from(varint(rest)?).map_err(|_| CUT_SHORT)?,
        FIXED_64 => 8,
        FIXED_32 => 4,
        _ => return Err(WRONG_TYPE),
    };
    Ok(Some((number, Wire::Bytes(rest.split_off(..length).ok_or(CUT_SHORT)?))))
}

/// Each byte holds seven bits, the lowest first. Its top bit says that another follows.
fn varint(rest: &mut &[u8]) -> Result<u64> {
    let mut number = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = *rest.split_off_first().ok_or(CUT_SHORT)?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Ok(number);
        }
    }
    Err("a protobuf number is too long")
}
