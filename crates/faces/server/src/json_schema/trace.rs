//! A serde deserializer that learns the JSON Schema of a type. It feeds made-up data to the type's `Deserialize`
//! implementation, and records which fields and types that implementation asks for.

use std::any::type_name;
use std::collections::BTreeMap;

use serde::de::value::{Error, StrDeserializer};
use serde::de::{self, DeserializeOwned, DeserializeSeed, Deserializer, Visitor};
use serde_json::{Value, json};

/// Types that are written as text of a certain form: the type's name, a valid text, and the schema's keyword for it.
const TEXTS: [(&str, &str, [&str; 2]); 4] = [
    ("access::Role", "admin", ["pattern", "^(read-only|admin|operator:.+)$"]),
    ("GoTime", "2026-01-01T00:00:00Z", ["format", "date-time"]),
    ("Ipv4Addr", "192.0.2.1", ["format", "ipv4"]),
    ("SocketAddr", "192.0.2.1:80", ["pattern", ":[0-9]+$"]),
];

/// A change to the members of one struct, to see whether its type refuses that.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Change {
    Omit(&'static str),
    AddUnknown,
}

#[derive(Default)]
pub(super) struct Run {
    pub(super) change: Option<(&'static str, Change)>,
    /// The schemas of each struct's fields, by the struct's full name.
    pub(super) structs: BTreeMap<&'static str, Vec<(&'static str, Value)>>,
}

impl Run {
    pub(super) fn trace<T: DeserializeOwned>(&mut self) -> Result<Value, Error> {
        self.child(std::marker::PhantomData::<T>).map(|(_, schema)| schema)
    }

    fn child<'de, S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<(S::Value, Value), Error> {
        let mut schema = json!({});
        let value = seed.deserialize(Tracer { run: self, schema: &mut schema, rust_type: type_name::<S::Value>() })?;
        Ok((value, schema))
    }
}

/// Turns `skep_api::service::policy::Placement` into `service.Placement`. The folders of `skep_model` are left out,
/// so that published names do not depend on them.
pub(super) fn component_name(path: &str) -> String {
    let parts = Vec::from_iter(path.split("::"));
    let module = if parts[0] == "skep_model" && parts.len() > 3 { parts[2] } else { parts[1] };
    format!("{module}.{}", parts[parts.len() - 1])
}

struct Tracer<'a> {
    run: &'a mut Run,
    schema: &'a mut Value,
    /// The type that is being made. A visitor does not show it if the type is converted from a `String`.
    rust_type: &'static str,
}

macro_rules! scalars {
    ($($($method:ident)+: $visit:ident($value:expr), $schema:tt;)*) => {$($(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            *self.schema = json!($schema);
            visitor.$visit($value)
        }
    )+)*};
}

impl<'de> Deserializer<'de> for Tracer<'_> {
    type Error = Error;

    scalars! {
        deserialize_bool: visit_bool(false), { "type": "boolean" };
        deserialize_i8 deserialize_i16 deserialize_i32: visit_i64(0), { "type": "integer" };
        deserialize_i64: visit_i64(0), { "type": "integer", "format": "int64" };
        deserialize_u8 deserialize_u16: visit_u64(0), { "type": "integer", "minimum": 0 };
        deserialize_u32 deserialize_u64: visit_u64(0), { "type": "integer", "format": "int64", "minimum": 0 };
        deserialize_f32 deserialize_f64: visit_f64(0.0), { "type": "number" };
    }

    /// The schema stays empty, which allows every value, unless the type is known.
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.rust_type.contains("StringOrList") {
            *self.schema =
                json!({ "anyOf": [{ "type": "string" }, { "type": "array", "items": { "type": "string" } }] });
        }
        visitor.visit_str("")
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        *self.schema = json!({ "type": "string" });
        let special = TEXTS.iter().find(|(name, ..)| self.rust_type.trim_end_matches('>').ends_with(name));
        let Some((_, example, [keyword, value])) = special else { return visitor.visit_str("") };
        self.schema[keyword] = json!(value);
        visitor.visit_str(example)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let value = visitor.visit_some(Tracer { run: self.run, schema: self.schema, rust_type: self.rust_type })?;
        match self.schema.get("type").cloned() {
            Some(kind) if self.schema.get("enum").is_none() => self.schema["type"] = json!([kind, "null"]),
            _ if *self.schema == json!({}) => {}
            _ => *self.schema = json!({ "anyOf": [self.schema, { "type": "null" }] }),
        }
        Ok(value)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let mut items = Children { run: self.run, left: 1, schemas: Vec::new() };
        let value = visitor.visit_seq(&mut items)?;
        *self.schema = json!({ "type": "array", "items": items.schemas[0] });
        Ok(value)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        let mut items = Children { run: self.run, left: length, schemas: Vec::new() };
        let value = visitor.visit_seq(&mut items)?;
        *self.schema = json!({ "type": "array", "prefixItems": items.schemas, "minItems": length, "maxItems": length });
        Ok(value)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let mut entries = Children { run: self.run, left: 1, schemas: Vec::new() };
        let value = visitor.visit_map(&mut entries)?;
        *self.schema = json!({ "type": "object", "additionalProperties": entries.schemas[0] });
        Ok(value)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let path = type_name::<V::Value>();
        let change = self.run.change.filter(|(changed, _)| *changed == path).map(|(_, change)| change);
        let mut names = Vec::from_iter(fields.iter().copied().filter(|name| change != Some(Change::Omit(name))));
        names.extend((change == Some(Change::AddUnknown)).then_some("unknown"));
        let mut members = Members { run: self.run, names: &names, schemas: Vec::new() };
        let value = visitor.visit_map(&mut members)?;
        let schemas = members.schemas;
        self.run.structs.insert(path, names.into_iter().zip(schemas).collect());
        *self.schema = json!({ "$ref": format!("#/components/schemas/{}", component_name(path)) });
        Ok(value)
    }

    /// Only enums without data.
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        *self.schema = json!({ "type": "string", "enum": variants });
        visitor.visit_enum(StrDeserializer::new(variants[0]))
    }

    serde::forward_to_deserialize_any! {
        i128 u128 char bytes byte_buf unit unit_struct tuple_struct identifier ignored_any
    }
}

/// The items of a list, or the entries of a map.
struct Children<'a> {
    run: &'a mut Run,
    left: usize,
    schemas: Vec<Value>,
}

impl<'de> de::SeqAccess<'de> for Children<'_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        if self.left == 0 {
            return Ok(None);
        }
        de::MapAccess::next_value_seed(self, seed).map(Some)
    }
}

impl<'de> de::MapAccess<'de> for Children<'_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        (self.left > 0).then(|| self.run.child(seed).map(|(key, _)| key)).transpose()
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        let (value, schema) = self.run.child(seed)?;
        self.left -= 1;
        self.schemas.push(schema);
        Ok(value)
    }
}

/// The members of a struct.
struct Members<'a> {
    run: &'a mut Run,
    names: &'a [&'static str],
    schemas: Vec<Value>,
}

impl<'de> de::MapAccess<'de> for Members<'_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        self.names.get(self.schemas.len()).map(|name| seed.deserialize(StrDeserializer::new(name))).transpose()
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        let (value, schema) = self.run.child(seed)?;
        self.schemas.push(schema);
        Ok(value)
    }
}
