//! Decodes a `CustomResourceDefinition` from protobuf.
//!
//! The other kinds are decoded with a generated table of Kubernetes' types. That table cannot describe recursive types,
//! and the schemas inside a definition are recursive.

use serde_json::{Map, Value};

use super::wire::{Result, Wire, next_field};

const MAX_DEPTH: usize = 64;

/// The number, the name in JSON and the form of each field of a message.
type Fields = &'static [(u64, &'static str, Form)];

enum Form {
    Text,
    Flag,
    Integer,
    Double,
    Json,
    Message(Fields),
    List(&'static Form),
    Schema,
    SchemaOrFlag,
    Items,
    Properties,
}

const DEFINITION: Fields = &[(2, "spec", Form::Message(SPEC)), (3, "status", Form::Message(STATUS))];
const SPEC: Fields = &[
    (1, "group", Form::Text),
    (3, "names", Form::Message(NAMES)),
    (4, "scope", Form::Text),
    (7, "versions", Form::List(&Form::Message(VERSION))),
    (9, "conversion", Form::Message(CONVERSION)),
    (10, "preserveUnknownFields", Form::Flag),
];
const STATUS: Fields =
    &[(1, "conditions", Form::List(&Form::Message(CONDITION))), (3, "storedVersions", Form::List(&Form::Text))];
const CONDITION: Fields =
    &[(1, "type", Form::Text), (2, "status", Form::Text), (4, "reason", Form::Text), (5, "message", Form::Text)];
const NAMES: Fields = &[
    (1, "plural", Form::Text),
    (2, "singular", Form::Text),
    (3, "shortNames", Form::List(&Form::Text)),
    (4, "kind", Form::Text),
    (5, "listKind", Form::Text),
    (6, "categories", Form::List(&Form::Text)),
];
const CONVERSION: Fields = &[(1, "strategy", Form::Text)];
const VERSION: Fields = &[
    (1, "name", Form::Text),
    (2, "served", Form::Flag),
    (3, "storage", Form::Flag),
    (4, "schema", Form::Message(VALIDATION)),
    (5, "subresources", Form::Message(SUBRESOURCES)),
    (6, "additionalPrinterColumns", Form::List(&Form::Message(COLUMN))),
    (7, "deprecated", Form::Flag),
    (8, "deprecationWarning", Form::Text),
    (9, "selectableFields", Form::List(&Form::Message(SELECTABLE))),
];
const SELECTABLE: Fields = &[(1, "jsonPath", Form::Text)];
const VALIDATION: Fields = &[(1, "openAPIV3Schema", Form::Schema)];
const SUBRESOURCES: Fields = &[(1, "status", Form::Message(&[])), (2, "scale", Form::Message(SCALE))];
const SCALE: Fields =
    &[(1, "specReplicasPath", Form::Text), (2, "statusReplicasPath", Form::Text), (3, "labelSelectorPath", Form::Text)];
const COLUMN: Fields = &[
    (1, "name", Form::Text),
    (2, "type", Form::Text),
    (3, "format", Form::Text),
    (4, "description", Form::Text),
    (5, "priority", Form::Integer),
    (6, "jsonPath", Form::Text),
];
const RULE: Fields = &[
    (1, "rule", Form::Text),
    (2, "message", Form::Text),
    (3, "messageExpression", Form::Text),
    (4, "reason", Form::Text),
    (5, "fieldPath", Form::Text),
    (6, "optionalOldSelf", Form::Flag),
];
const SCHEMA: Fields = &[
    (3, "$ref", Form::Text),
    (4, "description", Form::Text),
    (5, "type", Form::Text),
    (6, "format", Form::Text),
    (7, "title", Form::Text),
    (8, "default", Form::Json),
    (9, "maximum", Form::Double),
    (10, "exclusiveMaximum", Form::Flag),
    (11, "minimum", Form::Double),
    (12, "exclusiveMinimum", Form::Flag),
    (13, "maxLength", Form::Integer),
    (14, "minLength", Form::Integer),
    (15, "pattern", Form::Text),
    (16, "maxItems", Form::Integer),
    (17, "minItems", Form::Integer),
    (18, "uniqueItems", Form::Flag),
    (19, "multipleOf", Form::Double),
    (20, "enum", Form::List(&Form::Json)),
    (21, "maxProperties", Form::Integer),
    (22, "minProperties", Form::Integer),
    (23, "required", Form::List(&Form::Text)),
    (24, "items", Form::Items),
    (25, "allOf", Form::List(&Form::Schema)),
    (26, "oneOf", Form::List(&Form::Schema)),
    (27, "anyOf", Form::List(&Form::Schema)),
    (28, "not", Form::Schema),
    (29, "properties", Form::Properties),
    (30, "additionalProperties", Form::SchemaOrFlag),
    (36, "example", Form::Json),
    (37, "nullable", Form::Flag),
    (38, "x-kubernetes-preserve-unknown-fields", Form::Flag),
    (39, "x-kubernetes-embedded-resource", Form::Flag),
    (40, "x-kubernetes-int-or-string", Form::Flag),
    (41, "x-kubernetes-list-map-keys", Form::List(&Form::Text)),
    (42, "x-kubernetes-list-type", Form::Text),
    (43, "x-kubernetes-map-type", Form::Text),
    (44, "x-kubernetes-validations", Form::List(&Form::Message(RULE))),
];

/// Returns the spec and the status.
pub(super) fn read(definition: Wire<'_>, max_values: usize) -> Result<Map<String, Value>> {
    Reader { values_left: max_values }.message(DEFINITION, definition, MAX_DEPTH)
}

struct Reader {
    values_left: usize,
}

impl Reader {
    fn message(&mut self, fields: Fields, message: Wire<'_>, levels: usize) -> Result<Map<String, Value>> {
        let levels = levels.checked_sub(1).ok_or("it has too many levels")?;
        let mut object = Map::new();
        let mut rest = message.bytes()?;
        while let Some((number, wire)) = next_field(&mut rest)? {
            let Some((_, name, form)) = fields.iter().find(|(known, ..)| *known == number) else { continue };
            let value = self.value(form, wire, levels)?;
            if matches!(form, Form::Text | Form::Flag) && (value == "" || value == false) {
                continue;
            }
            self.values_left = self.values_left.checked_sub(1).ok_or("it has too many values")?;
            match (object.entry(*name).or_insert(Value::Null), value) {
                (Value::Array(items), Value::Array(more)) => items.extend(more),
                (Value::Object(members), Value::Object(more)) => members.extend(more),
                (slot, value) => *slot = value,
            }
        }
        Ok(object)
    }

    /// A list or a map comes one entry at a time.
    fn value(&mut self, form: &Form, wire: Wire<'_>, levels: usize) -> Result<Value> {
        Ok(match form {
            Form::Text => wire.text()?.into(),
            Form::Flag => (wire.number()? != 0).into(),
            Form::Integer => wire.number()?.into(),
            Form::Double => f64::from_le_bytes(wire.bytes()?.try_into().map_err(|_| "a number is cut short")?).into(),
            Form::Json => {
                let [json] = wire.parts()?;
                serde_json::from_slice(json.bytes()?).unwrap_or_default()
            }
            Form::Message(fields) => self.message(fields, wire, levels)?.into(),
            Form::List(item) => vec![self.value(item, wire, levels)?].into(),
            Form::Schema => self.message(SCHEMA, wire, levels)?.into(),
            Form::SchemaOrFlag => match wire.parts()? {
                [allows, Wire::Absent] => self.value(&Form::Flag, allows, levels)?,
                [_, schema] => self.value(&Form::Schema, schema, levels)?,
            },
            Form::Items => {
                let [schema] = wire.parts()?;
                self.value(&Form::Schema, schema, levels)?
            }
            Form::Properties => {
                let [name, schema] = wire.parts()?;
                Value::from_iter([(name.text()?, self.value(&Form::Schema, schema, levels)?)])
            }
        })
    }
}
