//! MessagePack with field names: `rmp_serde` encodes it, and a decoder of our own reads it.
//!
//! `rmp_serde`'s own decoder accepts every kind of MessagePack value for every type. That flexibility costs six
//! kilobytes of machine code per type, in each crate that decodes the type. Our decoder is smaller because it accepts
//! only the kind that the type needs: a map for a struct, a number for a number.

use std::fmt;
use std::slice::Iter;

use serde::de::{DeserializeSeed, Deserializer, EnumAccess, Error as _, Expected, MapAccess, SeqAccess};
use serde::de::{Unexpected, VariantAccess, Visitor};
use serde::{Deserialize, Serialize, forward_to_deserialize_any};

/// Deepest nesting of lists and maps.
const MAX_DEPTH: usize = 512;

/// The bytes are not MessagePack, or not of the wanted type.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Malformed(String);

impl serde::de::Error for Malformed {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self(message.to_string())
    }
}

type Result<T, E = Malformed> = std::result::Result<T, E>;

/// Encodes a value. Use it for the types of `model`: `rmp_serde::to_vec_named` has another writer than the log's, for
/// which their code would be compiled a second time.
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, rmp_serde::encode::Error> {
    let mut bytes = Vec::new();
    rmp_serde::encode::write_named(&mut bytes, value).map(|()| bytes)
}

/// Decodes the first value; bytes after it are ignored.
pub fn decode<'de, T: Deserialize<'de>>(bytes: &'de [u8]) -> Result<T> {
    decode_first(bytes).map(|(value, _)| value)
}

/// Decodes the first value, and returns the bytes after it.
pub fn decode_first<'de, T: Deserialize<'de>>(bytes: &'de [u8]) -> Result<(T, &'de [u8])> {
    let mut reader = Reader { rest: bytes, next: None, depth: 0 };
    Ok((T::deserialize(&mut reader)?, reader.rest))
}

/// A value, or the beginning of a list or map, with its length.
#[derive(Clone, Copy)]
enum Head<'de> {
    Nil,
    Bool(bool),
    Unsigned(u64),
    Signed(i64),
    Float(f64),
    Text(&'de str),
    Bytes(&'de [u8]),
    List(usize),
    Map(usize),
}

struct Reader<'de> {
    rest: &'de [u8],
    /// Already read but not used yet.
    next: Option<Head<'de>>,
    depth: usize,
}

impl<'de> Reader<'de> {
    fn take(&mut self, count: usize) -> Result<&'de [u8]> {
        let (taken, rest) = self.rest.split_at_checked(count).ok_or_else(|| Malformed("truncated".to_owned()))?;
        self.rest = rest;
        Ok(taken)
    }

    fn number(&mut self, bytes: usize) -> Result<u64> {
        Ok(self.take(bytes)?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    fn length(&mut self, bytes: usize) -> Result<usize> {
        usize::try_from(self.number(bytes)?).map_err(Malformed::custom)
    }

    fn text(&mut self, length: usize) -> Result<Head<'de>> {
        str::from_utf8(self.take(length)?).map(Head::Text).map_err(Malformed::custom)
    }

    fn head(&mut self) -> Result<Head<'de>> {
        if let Some(head) = self.next.take() {
            return Ok(head);
        }
        let marker = self.take(1)?[0];
        Ok(match marker {
            0x00..=0x7f => Head::Unsigned(marker.into()),
            0x80..=0x8f => Head::Map(usize::from(marker & 0x0f)),
            0x90..=0x9f => Head::List(usize::from(marker & 0x0f)),
            0xa0..=0xbf => self.text(usize::from(marker & 0x1f))?,
            0xc0 => Head::Nil,
            0xc2 | 0xc3 => Head::Bool(marker == 0xc3),
            0xc4..=0xc6 => {
                let length = self.length(1 << (marker - 0xc4))?;
                Head::Bytes(self.take(length)?)
            }
            0xca => Head::Float(f32::from_bits(self.number(4)? as u32).into()),
            0xcb => Head::Float(f64::from_bits(self.number(8)?)),
            0xcc..=0xcf => Head::Unsigned(self.number(1 << (marker - 0xcc))?),
            0xd0..=0xd3 => {
                let bytes = 1 << (marker - 0xd0);
                let unused = 64 - 8 * bytes;
                Head::Signed((self.number(bytes)? << unused).cast_signed() >> unused)
            }
            0xd9..=0xdb => {
                let length = self.length(1 << (marker - 0xd9))?;
                self.text(length)?
            }
            0xdc | 0xdd => Head::List(self.length(2 << (marker - 0xdc))?),
            0xde | 0xdf => Head::Map(self.length(2 << (marker - 0xde))?),
            0xe0..=0xff => Head::Signed(marker.cast_signed().into()),
            0xc1 | 0xc7..=0xc9 | 0xd4..=0xd8 => return Err(Malformed(format!("unknown marker {marker:#x}"))),
        })
    }

    fn skip(&mut self) -> Result<()> {
        let mut left = 1_usize;
        while left > 0 {
            left -= 1;
            left = match self.head()? {
                Head::List(length) => left.saturating_add(length),
                Head::Map(length) => left.saturating_add(length.saturating_mul(2)),
                _ => left,
            };
        }
        Ok(())
    }

    fn enter(&mut self) -> Result<()> {
        self.depth += 1;
        if self.depth > MAX_DEPTH { Err(Malformed("nested too deeply".to_owned())) } else { Ok(()) }
    }

    fn leave(&mut self, left: usize) -> Result<()> {
        self.depth -= 1;
        if left > 0 { Err(Malformed(format!("{left} more elements than expected"))) } else { Ok(()) }
    }

    fn list<V: Visitor<'de>>(&mut self, left: usize, bytes: Iter<'de, u8>, visitor: V) -> Result<V::Value> {
        self.enter()?;
        let mut elements = Elements { left, bytes, reader: self };
        let value = visitor.visit_seq(&mut elements)?;
        let left = elements.left;
        self.leave(left)?;
        Ok(value)
    }

    fn map<V: Visitor<'de>>(&mut self, left: usize, visitor: V) -> Result<V::Value> {
        self.enter()?;
        let mut elements = Elements { left, bytes: [].iter(), reader: self };
        let value = visitor.visit_map(&mut elements)?;
        let left = elements.left;
        self.leave(left)?;
        Ok(value)
    }
}

#[cold]
fn unexpected(head: Head<'_>, expected: &dyn Expected) -> Malformed {
    let found = match head {
        Head::Nil => Unexpected::Unit,
        Head::Bool(value) => Unexpected::Bool(value),
        Head::Unsigned(value) => Unexpected::Unsigned(value),
        Head::Signed(value) => Unexpected::Signed(value),
        Head::Float(value) => Unexpected::Float(value),
        Head::Text(value) => Unexpected::Str(value),
        Head::Bytes(value) => Unexpected::Bytes(value),
        Head::List(_) => Unexpected::Seq,
        Head::Map(_) => Unexpected::Map,
    };
    Malformed::invalid_type(found, expected)
}

/// Defines methods that offer the visitor only these kinds of values.
macro_rules! offer {
    ($($method:ident: $($kind:ident $visit:ident),+;)+) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
            match self.head()? {
                $(Head::$kind(value) => visitor.$visit(value),)+
                other => Err(unexpected(other, &visitor)),
            }
        }
    )+};
}

impl<'de> Deserializer<'de> for &mut Reader<'de> {
    type Error = Malformed;

    fn is_human_readable(&self) -> bool {
        false
    }

    offer! {
        deserialize_bool: Bool visit_bool;
        deserialize_u8: Unsigned visit_u64, Signed visit_i64;
        deserialize_u16: Unsigned visit_u64, Signed visit_i64;
        deserialize_u32: Unsigned visit_u64, Signed visit_i64;
        deserialize_u64: Unsigned visit_u64, Signed visit_i64;
        deserialize_i8: Unsigned visit_u64, Signed visit_i64;
        deserialize_i16: Unsigned visit_u64, Signed visit_i64;
        deserialize_i32: Unsigned visit_u64, Signed visit_i64;
        deserialize_i64: Unsigned visit_u64, Signed visit_i64;
        deserialize_f32: Float visit_f64, Unsigned visit_u64, Signed visit_i64;
        deserialize_f64: Float visit_f64, Unsigned visit_u64, Signed visit_i64;
        deserialize_char: Text visit_borrowed_str;
        deserialize_str: Text visit_borrowed_str;
        deserialize_string: Text visit_borrowed_str;
        deserialize_identifier: Text visit_borrowed_str;
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.head()? {
            Head::Nil => visitor.visit_unit(),
            Head::Bool(value) => visitor.visit_bool(value),
            Head::Unsigned(value) => visitor.visit_u64(value),
            Head::Signed(value) => visitor.visit_i64(value),
            Head::Float(value) => visitor.visit_f64(value),
            Head::Text(value) => visitor.visit_borrowed_str(value),
            Head::Bytes(value) => visitor.visit_borrowed_bytes(value),
            Head::List(length) => self.list(length, [].iter(), visitor),
            Head::Map(length) => self.map(length, visitor),
        }
    }

    fn deserialize_u128<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.head()? {
            Head::Unsigned(value) => visitor.visit_u128(value.into()),
            Head::Bytes(value) => visitor.visit_u128(u128::from_be_bytes(
                value.try_into().map_err(|_| unexpected(Head::Bytes(value), &"16 bytes"))?,
            )),
            other => Err(unexpected(other, &visitor)),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.head()? {
            Head::Nil => visitor.visit_none(),
            head => {
                self.next = Some(head);
                visitor.visit_some(self)
            }
        }
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value> {
        match self.head()? {
            Head::Nil | Head::List(0) => visitor.visit_unit(),
            other => Err(unexpected(other, &visitor)),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.head()? {
            Head::List(length) => self.list(length, [].iter(), visitor),
            Head::Bytes(bytes) => self.list(bytes.len(), bytes.iter(), visitor),
            other => Err(unexpected(other, &visitor)),
        }
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(self, _: &'static str, _: usize, visitor: V) -> Result<V::Value> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.head()? {
            Head::Map(length) => self.map(length, visitor),
            other => Err(unexpected(other, &visitor)),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        match self.head()? {
            Head::Map(length) => self.map(length, visitor),
            Head::List(length) => self.list(length, [].iter(), visitor),
            other => Err(unexpected(other, &visitor)),
        }
    }

    /// A variant is its name, or a map from its name to its content.
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        match self.head()? {
            name @ Head::Text(_) => {
                self.next = Some(name);
                visitor.visit_enum(Variant { reader: self, has_content: false })
            }
            Head::Map(1) => visitor.visit_enum(Variant { reader: self, has_content: true }),
            other => Err(unexpected(other, &visitor)),
        }
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.skip()?;
        visitor.visit_unit()
    }

    forward_to_deserialize_any! { i128 bytes byte_buf unit }
}

/// The remaining elements of a list or map.
struct Elements<'a, 'de> {
    reader: &'a mut Reader<'de>,
    left: usize,
    /// The elements, if the list was encoded as a string of bytes.
    bytes: Iter<'de, u8>,
}

impl<'de> SeqAccess<'de> for Elements<'_, 'de> {
    type Error = Malformed;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        let Some(left) = self.left.checked_sub(1) else { return Ok(None) };
        self.left = left;
        if let Some(byte) = self.bytes.next() {
            self.reader.next = Some(Head::Unsigned((*byte).into()));
        }
        seed.deserialize(&mut *self.reader).map(Some)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left)
    }
}

impl<'de> MapAccess<'de> for Elements<'_, 'de> {
    type Error = Malformed;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        let Some(left) = self.left.checked_sub(1) else { return Ok(None) };
        self.left = left;
        seed.deserialize(&mut *self.reader).map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value> {
        seed.deserialize(&mut *self.reader)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left)
    }
}

struct Variant<'a, 'de> {
    reader: &'a mut Reader<'de>,
    has_content: bool,
}

impl<'a, 'de> Variant<'a, 'de> {
    fn content(self, expected: &str) -> Result<&'a mut Reader<'de>> {
        if self.has_content {
            Ok(self.reader)
        } else {
            Err(Malformed::invalid_type(Unexpected::UnitVariant, &expected))
        }
    }
}

impl<'de> EnumAccess<'de> for Variant<'_, 'de> {
    type Error = Malformed;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self)> {
        Ok((seed.deserialize(&mut *self.reader)?, self))
    }
}

impl<'de> VariantAccess<'de> for Variant<'_, 'de> {
    type Error = Malformed;

    fn unit_variant(self) -> Result<()> {
        if self.has_content { <()>::deserialize(self.reader) } else { Ok(()) }
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value> {
        seed.deserialize(self.content("newtype variant")?)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value> {
        self.content("tuple variant")?.deserialize_seq(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: &'static [&'static str], visitor: V) -> Result<V::Value> {
        self.content("struct variant")?.deserialize_struct("", fields, visitor)
    }
}

#[cfg(test)]
mod tests;
