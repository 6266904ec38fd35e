//! JSON decoder for request bodies that follows the rules of Go's `encoding/json`.
//!
//! Go ignores case in the keys of a *struct*, and reads `null` as "leave the zero value". Keys of a *map* (labels,
//! sysctls) are data and keep their case. The JSON alone does not show which objects are structs, but serde calls
//! different methods for structs and for maps. So this module is a serde deserializer, and does not rewrite the JSON
//! beforehand.

use std::vec::IntoIter;

use serde::de::value::{MapDeserializer, SeqDeserializer, StringDeserializer};
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error as _, IntoDeserializer, VariantAccess, Visitor,
};
use serde::forward_to_deserialize_any;
use serde_json::{Error, Map, Value};

use crate::ConvertError;

/// Decodes a request body. An empty body counts as `null`, and so as the zero value if the type has one.
pub fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, ConvertError> {
    let value = if body.iter().all(u8::is_ascii_whitespace) {
        Value::Null
    } else {
        serde_json::from_slice(body).map_err(|e| ConvertError::Invalid(format!("invalid JSON: {e}")))?
    };
    T::deserialize(Go(value)).map_err(|e| ConvertError::Invalid(format!("invalid JSON: {e}")))
}

struct Go(Value);

impl<'de> IntoDeserializer<'de, Error> for Go {
    type Deserializer = Self;
    fn into_deserializer(self) -> Self {
        self
    }
}

/// The only types of lists and objects that visitors get. With each further one, the decoders of all API types would be
/// compiled again.
type List = SeqDeserializer<IntoIter<Go>, Error>;
type Object<'de> = MapDeserializer<'de, IntoIter<(String, Go)>, Error>;

fn list(items: Vec<Value>) -> List {
    SeqDeserializer::new(items.into_iter().map(Go).collect::<Vec<_>>().into_iter())
}

fn object<'de>(members: Map<String, Value>) -> Object<'de> {
    MapDeserializer::new(members.into_iter().map(|(key, value)| (key, Go(value))).collect::<Vec<_>>().into_iter())
}

/// Renames a struct's members to the names that it declares. Of several that differ only in case the last one wins, as
/// in Go.
fn fold(object: Map<String, Value>, fields: &'static [&'static str]) -> Map<String, Value> {
    let mut folded: Map<String, Value> = Map::new();
    for (key, value) in object {
        let declared =
            fields.iter().find(|f| **f == key).or_else(|| fields.iter().find(|f| f.eq_ignore_ascii_case(&key)));
        if let Some(name) = declared {
            folded.insert((*name).to_owned(), value);
        }
    }
    folded
}

macro_rules! zero_if_null {
    ($($method:ident => $visit:ident($zero:expr),)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            match self.0 {
                Value::Null => visitor.$visit($zero),
                value => value.$method(visitor),
            }
        }
    )*};
}

impl<'de> Deserializer<'de> for Go {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Array(items) => visitor.visit_seq(list(items)),
            Value::Object(members) => visitor.visit_map(object(members)),
            Value::Null => visitor.visit_unit(),
            Value::Bool(value) => visitor.visit_bool(value),
            Value::Number(value) => value.deserialize_any(visitor),
            Value::String(value) => visitor.visit_string(value),
        }
    }

    zero_if_null! {
        deserialize_bool => visit_bool(false),
        deserialize_i8 => visit_i64(0),
        deserialize_i16 => visit_i64(0),
        deserialize_i32 => visit_i64(0),
        deserialize_i64 => visit_i64(0),
        deserialize_u8 => visit_u64(0),
        deserialize_u16 => visit_u64(0),
        deserialize_u32 => visit_u64(0),
        deserialize_u64 => visit_u64(0),
        deserialize_f32 => visit_f64(0.0),
        deserialize_f64 => visit_f64(0.0),
        deserialize_str => visit_str(""),
        deserialize_string => visit_str(""),
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.0.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Null => visitor.visit_seq(list(Vec::new())),
            value => Go(value).deserialize_any(visitor),
        }
    }

    /// An array of a fixed length drops further items, and has zeros for missing ones.
    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Array(mut items) => {
                items.resize(length, Value::Null);
                visitor.visit_seq(list(items))
            }
            value => Go(value).deserialize_any(visitor),
        }
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Null => visitor.visit_map(object(Map::new())),
            value => Go(value).deserialize_any(visitor),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self.0 {
            Value::Null => visitor.visit_map(object(Map::new())),
            Value::Object(members) => visitor.visit_map(object(fold(members, fields))),
            value => Go(value).deserialize_any(visitor),
        }
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self.0 {
            Value::String(text) => visitor.visit_enum(Word(text)),
            _ => Err(Error::custom("expected a string")),
        }
    }

    forward_to_deserialize_any! {
        i128 u128 char bytes byte_buf unit unit_struct tuple_struct identifier ignored_any
    }
}

/// A unit variant, written as a string. Docker's JSON has no other enums.
struct Word(String);

impl<'de> EnumAccess<'de> for Word {
    type Error = Error;
    type Variant = Self;
    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        let name: StringDeserializer<Error> = self.0.clone().into_deserializer();
        Ok((seed.deserialize(name)?, self))
    }
}

impl<'de> VariantAccess<'de> for Word {
    type Error = Error;
    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }
    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, _: S) -> Result<S::Value, Error> {
        Err(Error::custom("expected a word"))
    }
    fn tuple_variant<V: Visitor<'de>>(self, _: usize, _: V) -> Result<V::Value, Error> {
        Err(Error::custom("expected a word"))
    }
    fn struct_variant<V: Visitor<'de>>(self, _: &'static [&'static str], _: V) -> Result<V::Value, Error> {
        Err(Error::custom("expected a word"))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::Deserialize;

    use super::*;

    #[derive(Debug, Default, PartialEq, Deserialize)]
    #[serde(default, rename_all = "PascalCase")]
    struct Inner {
        count: i64,
        words: Vec<String>,
    }

    #[derive(Debug, Default, PartialEq, Deserialize)]
    #[serde(default, rename_all = "PascalCase")]
    struct Outer {
        #[serde(rename = "ID")]
        id: String,
        labels: BTreeMap<String, String>,
        inner: Inner,
        maybe: Option<Inner>,
        #[serde(rename = "TTY")]
        tty: bool,
    }

    #[test]
    fn case_matters_in_map_keys_but_not_in_struct_keys() {
        let got: Outer =
            decode(br#"{"id":"x","LABELS":{"A":"1","a":"2"},"inner":{"COUNT":3,"words":["b"]},"tty":true}"#).unwrap();
        assert_eq!(got.id, "x");
        assert_eq!(got.labels.len(), 2);
        assert_eq!(got.inner, Inner { count: 3, words: vec!["b".into()] });
        assert!(got.tty);
    }

    #[test]
    fn null_is_zero_everywhere() {
        let got: Outer =
            decode(br#"{"ID":null,"Labels":null,"Inner":{"Count":null,"Words":null},"Maybe":null,"TTY":null,"New":1}"#)
                .unwrap();
        assert_eq!(got, Outer::default());
        assert_eq!(decode::<Outer>(b"").unwrap(), Outer::default());
        assert_eq!(decode::<Outer>(b"null").unwrap(), Outer::default());
    }

    #[test]
    fn invalid_json_is_refused_as_in_go() {
        assert!(decode::<Outer>(br#"{"ID":1}"#).is_err());
        assert!(decode::<Outer>(br#"{"Inner":{"Count":"3"}}"#).is_err());
        assert!(decode::<Outer>(br#"{"ID":"x"} trailing"#).is_err());
        assert!(decode::<Outer>(br#"{"#).is_err());
    }

    #[test]
    fn an_array_of_a_fixed_length_takes_a_list_of_any_length() {
        assert_eq!(decode::<Vec<[u16; 2]>>(b"[[], [24], [24, 80, 1]]").unwrap(), [[0, 0], [24, 0], [24, 80]]);
    }
}
