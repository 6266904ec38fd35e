//! Discovers the serde schema of a type, with the names and shapes of all its fields and variants, by deserializing
//! generated values.
//!
//! Each run generates one value. For an enum, the runs choose the same variant until they find nothing new inside that
//! variant, and then choose the next variant. After the last variant, a run may choose any variant. The search ends
//! when several runs in a row have found nothing new.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::value::{Error, StrDeserializer};
use serde::de::{self, DeserializeOwned, DeserializeSeed, Deserializer, Visitor};

/// Number of runs without anything new after which the search ends.
const QUIET_RUNS: usize = 400;

#[derive(Default)]
pub(super) struct Schema<'a> {
    /// `Type.field`, `Enum::Value` or `Enum::Value.field` -> shape of its contents.
    pub(super) shapes: BTreeMap<String, String>,
    /// Names of the additions that the generated values lack, as if an older program had written them.
    pub(super) without: BTreeSet<&'a str>,
    seen: BTreeSet<(&'static str, &'static str)>,
    news: bool,
    dice: usize,
}

impl Schema<'_> {
    pub(super) fn trace<T: DeserializeOwned>(&mut self, mut check: impl FnMut(T)) {
        let mut quiet = 0;
        while quiet < QUIET_RUNS {
            self.news = false;
            let shape = &mut String::new();
            let made = T::deserialize(Shape { schema: self, shape });
            check(made.unwrap_or_else(|error| panic!("{}: {error}", std::any::type_name::<T>())));
            quiet = if self.news { 0 } else { quiet + 1 };
        }
    }

    fn record(&mut self, name: String, shape: String) {
        match self.shapes.get(&name) {
            Some(known) => assert_eq!(*known, shape, "two types have {name}"),
            None => {
                self.news = true;
                self.shapes.insert(name, shape);
            }
        }
    }

    fn is_left_out(&self, name: &str) -> bool {
        self.without.contains(name)
    }

    fn pick(&mut self, name: &'static str, variants: &'static [&'static str]) -> &'static str {
        let known: Vec<_> = variants.iter().filter(|v| !self.is_left_out(&format!("{name}::{v}"))).collect();
        // Steps by a prime, so that nested enums do not vary in step.
        self.dice = self.dice.wrapping_add(7919);
        let unseen = known.iter().find(|v| !self.seen.contains(&(name, **v)));
        unseen.unwrap_or(&known[(self.dice >> 3) % known.len()])
    }
}

struct Shape<'s, 'a> {
    schema: &'s mut Schema<'a>,
    shape: &'s mut String,
}

impl<'a> Shape<'_, 'a> {
    fn again(&mut self) -> Shape<'_, 'a> {
        Shape { schema: self.schema, shape: self.shape }
    }
}

macro_rules! plain {
    ($($method:ident: $visit:ident($($value:expr)?), $word:literal;)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            self.shape.push_str($word);
            visitor.$visit($($value)?)
        }
    )*};
}

impl<'de> Deserializer<'de> for Shape<'_, '_> {
    type Error = Error;

    plain! {
        deserialize_bool: visit_bool(false), "bool";
        deserialize_i8: visit_i8(0), "i8";
        deserialize_i16: visit_i16(0), "i16";
        deserialize_i32: visit_i32(0), "i32";
        deserialize_i64: visit_i64(0), "i64";
        deserialize_i128: visit_i128(0), "i128";
        deserialize_u8: visit_u8(0), "u8";
        deserialize_u16: visit_u16(0), "u16";
        deserialize_u32: visit_u32(0), "u32";
        deserialize_u64: visit_u64(0), "u64";
        deserialize_u128: visit_u128(0), "u128";
        deserialize_f32: visit_f32(0.0), "f32";
        deserialize_f64: visit_f64(0.0), "f64";
        deserialize_char: visit_char('a'), "char";
        // This is also a valid id and a valid role.
        deserialize_str: visit_str("admin"), "text";
        deserialize_string: visit_str("admin"), "text";
        deserialize_bytes: visit_bytes(&[]), "bytes";
        deserialize_byte_buf: visit_bytes(&[]), "bytes";
        deserialize_unit: visit_unit(), "unit";
    }

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(de::Error::custom("a type that takes anything has no shape"))
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_any(visitor)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_any(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.shape.push_str("optional ");
        visitor.visit_some(self)
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, name: &'static str, visitor: V) -> Result<V::Value, Error> {
        self.shape.push_str(name);
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.shape.push_str("list of ");
        visitor.visit_seq(Elements { of: self, left: 1, between: "" })
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Error> {
        self.shape.push('(');
        let Shape { schema, shape } = self;
        let value = visitor.visit_seq(Elements { of: Shape { schema, shape }, left: len, between: " " });
        shape.push(')');
        value
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_tuple(len, visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.shape.push_str("map of ");
        visitor.visit_map(Entries { of: self, left: 1 })
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.shape.push_str(name);
        visitor.visit_map(Fields { schema: self.schema, owner: name.to_owned(), fields: fields.iter(), next: "" })
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.shape.push_str(name);
        let variant = self.schema.pick(name, variants);
        let seen_before = self.schema.seen.len();
        let value = visitor.visit_enum(Variant { schema: self.schema, owner: format!("{name}::{variant}"), variant });
        if self.schema.seen.len() == seen_before {
            self.schema.news |= self.schema.seen.insert((name, variant));
        }
        value
    }

    /// The same as in MessagePack.
    fn is_human_readable(&self) -> bool {
        false
    }
}

struct Elements<'s, 'a> {
    of: Shape<'s, 'a>,
    left: usize,
    between: &'static str,
}

impl<'de> de::SeqAccess<'de> for Elements<'_, '_> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Error> {
        if self.left == 0 {
            return Ok(None);
        }
        self.left -= 1;
        let value = seed.deserialize(self.of.again())?;
        if self.left > 0 {
            self.of.shape.push_str(self.between);
        }
        Ok(Some(value))
    }
}

struct Entries<'s, 'a> {
    of: Shape<'s, 'a>,
    left: usize,
}

impl<'de> de::MapAccess<'de> for Entries<'_, '_> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Error> {
        if self.left == 0 {
            return Ok(None);
        }
        self.left -= 1;
        seed.deserialize(self.of.again()).map(Some)
    }

    fn next_value_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value, Error> {
        self.of.shape.push_str(" to ");
        seed.deserialize(self.of.again())
    }
}

struct Fields<'s, 'a> {
    schema: &'s mut Schema<'a>,
    owner: String,
    fields: std::slice::Iter<'static, &'static str>,
    next: &'static str,
}

impl<'de> de::MapAccess<'de> for Fields<'_, '_> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Error> {
        let (schema, owner) = (&*self.schema, &self.owner);
        let Some(next) = self.fields.find(|field| !schema.is_left_out(&format!("{owner}.{field}"))) else {
            return Ok(None);
        };
        self.next = next;
        seed.deserialize(StrDeserializer::new(next)).map(Some)
    }

    fn next_value_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value, Error> {
        let mut shape = String::new();
        let value = seed.deserialize(Shape { schema: self.schema, shape: &mut shape })?;
        self.schema.record(format!("{}.{}", self.owner, self.next), shape);
        Ok(value)
    }
}

struct Variant<'s, 'a> {
    schema: &'s mut Schema<'a>,
    owner: String,
    variant: &'static str,
}

impl<'de, 's, 'a> de::EnumAccess<'de> for Variant<'s, 'a> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self), Error> {
        let variant = seed.deserialize(StrDeserializer::<Error>::new(self.variant))?;
        Ok((variant, self))
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'_, '_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        self.schema.record(self.owner, "nothing".to_owned());
        Ok(())
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Error> {
        let mut shape = String::new();
        let value = seed.deserialize(Shape { schema: self.schema, shape: &mut shape })?;
        self.schema.record(self.owner, shape);
        Ok(value)
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Error> {
        let mut shape = String::new();
        let value = Shape { schema: self.schema, shape: &mut shape }.deserialize_tuple(len, visitor)?;
        self.schema.record(self.owner, shape);
        Ok(value)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: &'static [&'static str], visitor: V) -> Result<V::Value, Error> {
        self.schema.record(self.owner.clone(), "fields".to_owned());
        visitor.visit_map(Fields { schema: self.schema, owner: self.owner, fields: fields.iter(), next: "" })
    }
}
