//! Decodes a request in Kubernetes' protobuf encoding into the equivalent JSON.
//!
//! The decoder follows a generated table of Kubernetes' types. No type in that table is recursive, so a message cannot
//! make the decoder recurse without limit.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use serde_json::{Map, Value};

use super::conform::{MAX_VALUES, empty};
use super::definitions;
use super::times;
use super::wire::{Result, Wire, next_field};
use crate::schema::table::{Field, Shape, WhenEmpty};
use crate::schema::{self, Schema};

const MAGIC: &[u8] = b"k8s\0";

pub(super) fn object(bytes: &[u8]) -> Result<Value> {
    let envelope = bytes.strip_prefix(MAGIC).ok_or("it does not begin as Kubernetes' protobuf does")?;
    let [names, message] = Wire::Bytes(envelope).parts()?;
    let [api_version, kind] = names.parts()?;
    let (api_version, kind) = (api_version.text()?, kind.text()?);

    let mut object = Map::from_iter([("kind".into(), kind.into()), ("apiVersion".into(), api_version.into())]);
    let mut reader = Reader { values_left: MAX_VALUES };
    if kind == "CustomResourceDefinition" {
        let [metadata] = message.parts()?;
        let any_kind = schema::of_kind("v1", "Namespace").and_then(|schema| schema.field("metadata"));
        object.insert("metadata".into(), reader.value(any_kind.ok_or("the table has no metadata")?, metadata)?);
        object.extend(definitions::read(message, MAX_VALUES)?);
    } else {
        let schema = schema::of_kind(api_version, kind).ok_or("skep does not know its kind")?;
        reader.message(schema, &[], message, &mut object)?;
    }
    Ok(object.into())
}

struct Reader {
    values_left: usize,
}

impl Reader {
    /// `outer` has the numbers that lead to this message, if JSON inlines it.
    fn message(
        &mut self,
        schema: Schema,
        outer: &[u64],
        message: Wire<'_>,
        object: &mut Map<String, Value>,
    ) -> Result<()> {
        let mut rest = message.bytes()?;
        while let Some((number, wire)) = next_field(&mut rest)? {
            let numbers = [outer, &[number]].concat();
            match schema.declarations().iter().find(|field| field.numbers.starts_with(&numbers)) {
                Some(field) if *field.numbers == *numbers => self.field(field, wire, object)?,
                Some(_) => self.message(schema, &numbers, wire, object)?,
                // A newer client sends its new fields even when they are empty.
                None if wire.number() == Ok(0) || wire.bytes().is_ok_and(<[u8]>::is_empty) => {}
                // The check against the schema then names it as unknown.
                None => {
                    self.values_left = self.values_left.checked_sub(1).ok_or("it has too many values")?;
                    object.insert(format!("#{number}"), true.into());
                }
            }
        }
        Ok(())
    }

    fn field(&mut self, field: &Field, wire: Wire<'_>, object: &mut Map<String, Value>) -> Result<()> {
        let schema = field.schema();
        let shape = schema.shape();
        let slot = object.entry(&field.name).or_insert_with(|| empty(shape));
        match (shape, &mut *slot) {
            (Shape::List, Value::Array(items)) => items.push(self.value(schema.element(), wire)?),
            (Shape::Map, Value::Object(members)) => {
                let [key, value] = wire.parts()?;
                members.insert(key.text()?.to_owned(), self.value(schema.element(), value)?);
            }
            (_, slot) => *slot = self.value(schema, wire)?,
        }
        if slot.is_null() || (field.when_empty == WhenEmpty::Dropped && *slot == empty(shape)) {
            object.shift_remove(&field.name);
        }
        Ok(())
    }

    fn value(&mut self, schema: Schema, wire: Wire<'_>) -> Result<Value> {
        self.values_left = self.values_left.checked_sub(1).ok_or("it has too many values")?;
        Ok(match schema.shape() {
            Shape::Struct | Shape::Map => {
                let mut object = Map::new();
                self.message(schema, &[], wire, &mut object)?;
                object.into()
            }
            Shape::List => self.list_in_map(schema, wire)?,
            Shape::Text => wire.text()?.into(),
            Shape::Bytes => STANDARD.encode(wire.bytes()?).into(),
            Shape::Bool => (wire.number()? != 0).into(),
            Shape::Int32 | Shape::Int64 => wire.number()?.into(),
            Shape::IntOrText => {
                let [is_text, number, text] = wire.parts()?;
                if is_text.number()? == 0 { number.number()?.into() } else { text.text()?.into() }
            }
            Shape::Quantity => {
                let [text] = wire.parts()?;
                text.text()?.into()
            }
            Shape::Time | Shape::MicroTime => time(wire, schema.shape())?,
            Shape::Anything | Shape::Open => embedded_json(wire)?,
        })
    }

    /// Such a list is a message with one repeated field.
    fn list_in_map(&mut self, schema: Schema, message: Wire<'_>) -> Result<Value> {
        let mut rest = message.bytes()?;
        let mut items = Vec::new();
        while let Some((_, item)) = next_field(&mut rest)? {
            items.push(self.value(schema.element(), item)?);
        }
        Ok(items.into())
    }
}

fn time(message: Wire<'_>, shape: Shape) -> Result<Value> {
    if message.bytes()?.is_empty() {
        return Ok(Value::Null);
    }
    let [seconds, nanos] = message.parts()?;
    let seconds = seconds.number()?;
    let time = i32::try_from(nanos.number()?).ok().and_then(|nanos| Timestamp::new(seconds, nanos).ok());
    Ok(times::text(time.ok_or("a time is out of range")?, shape).into())
}

fn embedded_json(message: Wire<'_>) -> Result<Value> {
    let [json] = message.parts()?;
    match json.bytes()? {
        [] => Ok(Value::Null),
        bytes => serde_json::from_slice(bytes).map_err(|_| "an embedded object is not JSON"),
    }
}
