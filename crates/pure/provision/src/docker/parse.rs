//! The parser of Docker's objects, and the wrapper that keeps an object's JSON beside its parsed fields.

use std::fmt;
use std::ops::Deref;

use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;
use skep_api::go_json;

use crate::json::{name, text};

#[derive(Debug, thiserror::Error)]
#[error("cannot parse {subject}: {reason}")]
pub struct ParseError {
    subject: String,
    reason: String,
}

/// Parses the answer to a request for `path`, which must be an object.
pub fn parse<T: DeserializeOwned>(path: &str, json: &Value) -> Result<T, ParseError> {
    let parsed = if json.is_object() { decode(json) } else { Err("it is not a JSON object".to_owned()) };
    parsed.map_err(|reason| ParseError { subject: format!("{} from {path}", describe(json)), reason })
}

/// Parses the answer to a request for `path`, which must be a list of objects. Go writes an empty list as null.
pub fn parse_list<T: DeserializeOwned>(path: &str, json: &Value) -> Result<Vec<T>, ParseError> {
    match json {
        Value::Null => Ok(Vec::new()),
        Value::Array(objects) => objects.iter().map(|object| parse(path, object)).collect(),
        _ => Err(ParseError { subject: format!("the answer from {path}"), reason: "it is not a JSON list".to_owned() }),
    }
}

fn decode<T: DeserializeOwned>(json: &Value) -> Result<T, String> {
    go_json::decode(json.to_string().as_bytes()).map_err(|error| error.to_string())
}

/// Returns the words for an object in an error: its name or its id, if it has one.
fn describe(json: &Value) -> String {
    let known = [name(json), text(&json["ID"]), text(&json["Id"])].into_iter().find(|word| !word.is_empty());
    known.map_or_else(|| "an object".to_owned(), |word| format!("the object {word}"))
}

/// An object's parsed fields together with its JSON. It is written and compared as that JSON, so the fields that skep
/// does not know survive. The default is JSON's null.
#[derive(Clone, Default)]
pub struct Whole<T> {
    fields: Box<T>,
    json: Value,
}

impl<T> Whole<T> {
    pub fn json(&self) -> &Value {
        &self.json
    }
}

impl<T: DeserializeOwned> Whole<T> {
    pub fn new(json: Value) -> Result<Self, ParseError> {
        let fields = decode(&json).map_err(|reason| ParseError { subject: describe(&json), reason })?;
        Ok(Self { fields: Box::new(fields), json })
    }

    /// Changes the JSON and parses it again, so that the fields always agree with the JSON.
    pub(crate) fn edit(&mut self, change: impl FnOnce(&mut Value)) -> Result<(), ParseError> {
        let mut json = self.json.clone();
        change(&mut json);
        *self = Self::new(json)?;
        Ok(())
    }
}

impl<T> Deref for Whole<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.fields
    }
}

impl<T> PartialEq for Whole<T> {
    fn eq(&self, other: &Self) -> bool {
        self.json == other.json
    }
}

impl<T> Eq for Whole<T> {}

impl<T> fmt::Debug for Whole<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.json, formatter)
    }
}

impl<T> Serialize for Whole<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.json.serialize(serializer)
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Whole<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::new(Value::deserialize(deserializer)?).map_err(D::Error::custom)
    }
}
