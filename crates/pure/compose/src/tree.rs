//! The tree of values in a Compose project. Each value records its position in its file, and whether a variable was
//! substituted into it.

use std::collections::{BTreeMap, btree_map};
use std::time::Duration;

use crate::problem::{Position, Problem};
use crate::units;

/// A mapping, sorted by key.
pub type Map = BTreeMap<String, Node>;

#[derive(Clone, Debug, Default, PartialEq)]
pub enum Value {
    #[default]
    Null,
    Bool(bool),
    Int(i64),
    Float(f64),
    Text(String),
    List(Vec<Node>),
    Map(Map),
}

/// A value with its origin. A default, or a part of a short form such as `80:80`, has the position of its cause.
#[derive(Clone, Debug, Default)]
pub struct Node {
    pub value: Value,
    /// Position of the value. It is in a Compose file even if the value came from an env file.
    pub at: Position,
    /// Position of the key under which the value was written.
    pub key_at: Option<Position>,
    /// True for a scalar that holds the value of a variable or came from an env file. No message may show it.
    pub is_private: bool,
    /// True for a path that was written relative to its project, such as `./data` or `../conf`, but not `~/data`.
    pub was_relative: bool,
    pub(crate) tag: Tag,
}

/// Fact about the spelling of a value that a later step needs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Tag {
    #[default]
    None,
    /// `!reset`
    Reset,
    /// `!override`
    Override,
    /// A number or boolean that prints otherwise than it was written, such as `1.10`.
    Respelled,
    /// A date without quotes. The value is its text as Go prints it.
    Timestamp,
}

/// Nodes are equal if their values are, wherever they were written.
impl PartialEq for Node {
    fn eq(&self, other: &Node) -> bool {
        self.value == other.value
    }
}

impl Node {
    pub fn new(value: Value, at: &Position) -> Node {
        Node { value, at: at.clone(), ..Node::default() }
    }

    /// Returns the value under `key` if this is a mapping that has it. The value may be null.
    pub fn get(&self, key: &str) -> Option<&Node> {
        self.as_map()?.get(key)
    }

    /// Returns the value at a path of keys, such as `["deploy", "replicas"]`.
    pub fn find(&self, keys: &[&str]) -> Option<&Node> {
        keys.iter().try_fold(self, |node, key| node.get(key))
    }

    /// Returns the text under `key`.
    pub fn text(&self, key: &str) -> Option<&str> {
        self.get(key)?.as_str()
    }

    /// Returns true if the value under `key` is `true`.
    pub fn flag(&self, key: &str) -> bool {
        self.get(key).and_then(Node::as_bool) == Some(true)
    }

    /// Returns the items of the list under `key`, or none.
    pub fn list(&self, key: &str) -> &[Node] {
        self.get(key).map_or(&[], Node::items)
    }

    /// Returns the entries of the mapping under `key`, or none.
    pub fn map(&self, key: &str) -> impl Iterator<Item = (&str, &Node)> + use<'_> {
        entries_of(self.get(key).and_then(Node::as_map))
    }

    /// Returns the items of a list, and none for any other value.
    pub fn items(&self) -> &[Node] {
        match &self.value {
            Value::List(items) => items,
            _ => &[],
        }
    }

    /// Returns the entries of a mapping in the order of their keys, and none for any other value.
    pub fn entries(&self) -> impl Iterator<Item = (&str, &Node)> {
        entries_of(self.as_map())
    }

    pub fn is_null(&self) -> bool {
        matches!(self.value, Value::Null)
    }

    pub fn as_map(&self) -> Option<&Map> {
        match &self.value {
            Value::Map(map) => Some(map),
            _ => None,
        }
    }

    pub fn as_str(&self) -> Option<&str> {
        match &self.value {
            Value::Text(text) => Some(text),
            _ => None,
        }
    }

    pub fn as_bool(&self) -> Option<bool> {
        match self.value {
            Value::Bool(value) => Some(value),
            _ => None,
        }
    }

    /// Returns an integer, or a size in bytes, which the tree holds as a text of digits.
    pub fn as_int(&self) -> Option<i64> {
        match &self.value {
            Value::Int(value) => Some(*value),
            Value::Text(text) => text.parse().ok(),
            _ => None,
        }
    }

    pub fn as_float(&self) -> Option<f64> {
        match &self.value {
            Value::Int(value) => Some(*value as f64),
            Value::Float(value) => Some(*value),
            Value::Text(text) => text.parse().ok(),
            _ => None,
        }
    }

    /// Returns a duration, which the tree holds as a text such as `1m30s`. A negative one gives `None`.
    pub fn as_duration(&self) -> Option<Duration> {
        let nanoseconds = units::parse_duration(self.as_str()?)?;
        Some(Duration::from_nanos(u64::try_from(nanoseconds).ok()?))
    }

    /// Returns the mode of a file, which the tree holds as an octal text such as `0440`, and for tmpfs as an integer.
    pub fn as_mode(&self) -> Option<u32> {
        match &self.value {
            Value::Int(value) => u32::try_from(*value).ok(),
            Value::Text(text) => u32::from_str_radix(text, 8).ok(),
            _ => None,
        }
    }

    /// Returns the position of the key, or that of the value if it has no key.
    pub fn key_position(&self) -> &Position {
        self.key_at.as_ref().unwrap_or(&self.at)
    }

    /// Returns true if this value or one inside it is private.
    pub fn has_private(&self) -> bool {
        self.is_private
            || self.items().iter().any(Node::has_private)
            || self.entries().any(|(_, node)| node.has_private())
    }

    /// Returns the value for a message: in quotes, or a description if it is private or no scalar.
    pub fn shown(&self) -> String {
        match &self.value {
            _ if self.is_private => "(the value of a variable)".to_owned(),
            Value::Null => "null".to_owned(),
            Value::Bool(value) => value.to_string(),
            Value::Int(value) => value.to_string(),
            Value::Float(value) => value.to_string(),
            Value::Text(text) if text.chars().count() > 80 => {
                format!("{:?}…", text.chars().take(80).collect::<String>())
            }
            Value::Text(text) => format!("{text:?}"),
            Value::List(_) => "a list".to_owned(),
            Value::Map(_) => "a mapping".to_owned(),
        }
    }

    /// Returns `key`, under which this value stands, for a message. A list such as `[$NETWORK]` makes private keys.
    pub fn shown_key(&self, key: &str) -> String {
        self.derive_text(key).shown()
    }
}

/// Editing, for the steps of a load. A method does nothing to a value of another type.
impl Node {
    pub(crate) fn problem(&self, message: impl Into<String>) -> Problem {
        Problem::at(&self.at, message)
    }

    /// Returns another value with the position and the privacy of this one.
    pub(crate) fn derive(&self, value: Value) -> Node {
        Node { key_at: self.key_at.clone(), is_private: self.is_private, ..Node::new(value, &self.at) }
    }

    pub fn derive_text(&self, text: &str) -> Node {
        self.derive(Value::Text(text.to_owned()))
    }

    /// Returns an empty mapping at the position of this value.
    pub fn empty_map(&self) -> Node {
        Node { is_private: false, ..self.derive(Value::Map(Map::new())) }
    }

    pub fn get_mut(&mut self, key: &str) -> Option<&mut Node> {
        match &mut self.value {
            Value::Map(map) => map.get_mut(key),
            _ => None,
        }
    }

    pub(crate) fn find_mut(&mut self, keys: &[&str]) -> Option<&mut Node> {
        keys.iter().try_fold(self, |node, key| node.get_mut(key))
    }

    pub(crate) fn items_mut(&mut self) -> &mut [Node] {
        match &mut self.value {
            Value::List(items) => items,
            _ => &mut [],
        }
    }

    pub(crate) fn entries_mut(&mut self) -> btree_map::IterMut<'_, String, Node> {
        match &mut self.value {
            Value::Map(map) => map.iter_mut(),
            _ => btree_map::IterMut::default(),
        }
    }

    pub fn list_mut(&mut self, key: &str) -> &mut [Node] {
        self.get_mut(key).map_or(&mut [], Node::items_mut)
    }

    pub fn map_mut(&mut self, key: &str) -> btree_map::IterMut<'_, String, Node> {
        self.get_mut(key).map(Node::entries_mut).unwrap_or_default()
    }

    /// Adds or replaces an entry. Null becomes a mapping first.
    pub fn insert(&mut self, key: &str, node: Node) {
        if self.is_null() {
            self.value = Value::Map(Map::new());
        }
        if let Value::Map(map) = &mut self.value {
            map.insert(key.to_owned(), node);
        }
    }

    /// Adds an entry at the position of this value, unless the key has a value other than null.
    pub(crate) fn set_default(&mut self, key: &str, value: Value) {
        if self.get(key).is_none_or(Node::is_null) {
            self.insert(key, Node::new(value, self.key_position()));
        }
    }

    pub fn remove(&mut self, key: &str) -> Option<Node> {
        match &mut self.value {
            Value::Map(map) => map.remove(key),
            _ => None,
        }
    }

    pub fn retain(&mut self, keep: &mut dyn FnMut(&str, &mut Node) -> bool) {
        if let Value::Map(map) = &mut self.value {
            map.retain(|key, node| keep(key, node));
        }
    }

    /// Takes the items out of a list.
    pub(crate) fn take_items(&mut self) -> Vec<Node> {
        match &mut self.value {
            Value::List(items) => std::mem::take(items),
            _ => Vec::new(),
        }
    }

    /// Takes the entries out of a mapping.
    pub(crate) fn take_entries(&mut self) -> Map {
        match &mut self.value {
            Value::Map(map) => std::mem::take(map),
            _ => Map::new(),
        }
    }

    pub(crate) fn is_list(&self) -> bool {
        matches!(self.value, Value::List(_))
    }

    pub(crate) fn is_map(&self) -> bool {
        matches!(self.value, Value::Map(_))
    }

    /// Returns a scalar as Compose prints it into a text. Any other value gives the empty text.
    pub(crate) fn printed(&self) -> String {
        match &self.value {
            Value::Bool(value) => value.to_string(),
            Value::Int(value) => value.to_string(),
            Value::Float(value) => units::format_float(*value),
            Value::Text(text) => text.clone(),
            Value::Null | Value::List(_) | Value::Map(_) => String::new(),
        }
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Value {
        Value::Text(text.to_owned())
    }
}

fn entries_of(map: Option<&Map>) -> impl Iterator<Item = (&str, &Node)> {
    map.into_iter().flatten().map(|(key, node)| (key.as_str(), node))
}
