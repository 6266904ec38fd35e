//! Generates JSON Schemas of Rust types, in tests only.
//!
//! A type's shape is learned by recording the calls that its `Deserialize` implementation makes. So a type needs no
//! derive besides serde's, and the released binary contains no schema code.

mod comments;
mod trace;

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use self::trace::{Change, Run};

/// Schemas of structs, by the names under which others refer to them.
pub(crate) type Components = BTreeMap<String, Value>;

/// [`describe`] for one type.
pub(crate) type Describe = fn(&mut Components) -> Value;

/// Returns the schema of `T`, and adds those of the structs in it to `components`.
pub(crate) fn describe<T: DeserializeOwned>(components: &mut Components) -> Value {
    let mut run = Run::default();
    let schema = run.trace::<T>().unwrap_or_else(|error| panic!("{}: {error}", std::any::type_name::<T>()));
    for (path, mut fields) in run.structs {
        let refuses = |change| Run { change: Some((path, change)), ..Run::default() }.trace::<T>().is_err();
        let mut object = json!({ "type": "object" });
        let comments = comments::of(path);
        if !comments.of_type.is_empty() {
            object["description"] = json!(comments.of_type);
        }
        assert_eq!(comments.of_fields.len(), fields.len(), "cannot match the fields of {path} to their comments");
        for ((_, field), comment) in fields.iter_mut().zip(comments.of_fields) {
            if !comment.is_empty() {
                field["description"] = json!(comment);
            }
        }
        let required = Vec::from_iter(fields.iter().map(|(name, _)| *name).filter(|name| refuses(Change::Omit(name))));
        object["properties"] = Value::from_iter(fields);
        if !required.is_empty() {
            object["required"] = json!(required);
        }
        if refuses(Change::AddUnknown) {
            object["additionalProperties"] = json!(false);
        }
        let earlier = components.insert(trace::component_name(path), object.clone());
        assert!(earlier.is_none_or(|earlier| earlier == object), "another type has the schema name of {path}");
    }
    schema
}

#[cfg(test)]
mod tests {
    use skep_api::account::NewToken;

    use super::*;

    #[test]
    fn a_schema_has_serdes_names_and_rules_and_the_comments() {
        let mut components = Components::new();
        let schema = describe::<Vec<Option<NewToken>>>(&mut components);
        let item = json!({ "anyOf": [{ "$ref": "#/components/schemas/account.NewToken" }, { "type": "null" }] });
        assert_eq!(schema, json!({ "type": "array", "items": item }));
        let token = &components["account.NewToken"];
        assert_eq!(token["required"], json!(["Name", "Role"]));
        assert_eq!(token["additionalProperties"], false);
        assert_eq!(token["properties"]["TTLSeconds"]["minimum"], 0);
        assert_eq!(token["properties"]["TTLSeconds"]["description"], "Zero for a token that never expires.");
    }
}
