//! The types that describe the schema of Compose files.
//!
//! One table, built from these types, says which keys exist, which syntax each key accepts, how two files' values
//! merge, and which type the result has.

use crate::tree::{Node, Value};

pub(crate) mod check;
mod table;

pub(crate) use table::{INCLUDE, PROJECT, SERVICE};

#[derive(Clone, Copy)]
pub(crate) enum Shape {
    /// Anything, such as the value of an `x-` key.
    Any,
    /// A scalar with its type in the result, and the kinds of value that a file may have for it.
    Scalar(Type, Kinds),
    List(&'static Shape, Duplicates),
    /// A mapping with fixed keys.
    Object(&'static [Field], OtherKeys),
    /// A mapping whose keys the user chooses.
    Named(&'static Shape, Names),
    /// A list of `KEY=VALUE`, or a mapping of scalars.
    Pairs(Pairs),
    /// A value with a short spelling (the first shape) and a long one (the second).
    Either(Form, &'static Shape, &'static Shape),
    OrNull(&'static Shape),
    /// A mapping that a later one replaces if it names another `driver`.
    ByDriver(&'static Shape),
}

#[derive(Clone, Copy)]
pub(crate) enum Type {
    Text,
    Choice(&'static [&'static str]),
    ContainerName,
    PullPolicy,
    Bool,
    /// An integer from the first number to the second.
    Int(i64, i64),
    Float,
    Bytes,
    Duration,
    Mode,
    /// A number of devices, or `all`.
    Count,
}

/// Set of kinds of YAML values.
pub(crate) type Kinds = u8;
pub(crate) const STRING: Kinds = 1;
pub(crate) const INTEGER: Kinds = 2;
pub(crate) const FRACTION: Kinds = 4;
pub(crate) const BOOLEAN: Kinds = 8;
pub(crate) const NULL: Kinds = 16;
pub(crate) const LIST: Kinds = 32;
pub(crate) const MAPPING: Kinds = 64;

/// Treatment of items of a list that mean the same thing. Where an identity is named, the later item takes the place
/// of the earlier one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Duplicates {
    Kept,
    Refused,
    /// The identity is the text before `=`, or all of it.
    ByKey,
    ByText,
    ByPort,
    ByVolumeTarget,
    ByDeviceTarget,
    /// The identity is the target, which by default is the source's name in this folder.
    ByFileTarget(&'static str),
    ByPath,
    /// A later file's pools of addresses replace the earlier ones, and are merged with those of the same subnet.
    BySubnet,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum OtherKeys {
    Refused,
    /// Only `x-` keys are allowed.
    Extensions,
    Ignored,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Names {
    /// Letters, digits, `.`, `_` and `-`.
    Strict,
    Any,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pairs {
    /// A key without a value has the empty text.
    Labels,
    /// A key without a value is null.
    Variables,
    /// Named build contexts.
    Contexts,
    /// SSH keys of a build. The result is a list.
    Keys,
    /// Host names, each with one address or several. The result is a list.
    Hosts,
}

/// Short spellings. `expand.rs` turns each into its long one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    /// A single item for a list.
    OneItem,
    /// A text for a mapping with this one key.
    OneKey(&'static str),
    /// A list of names for a mapping.
    Names,
    DependsOn,
    Command,
    HealthTest,
    Port,
    Volume,
    Device,
    Gpus,
    External,
    /// A single number for the soft and the hard limit. It stays short.
    Ulimit,
}

pub(crate) struct Field {
    pub(crate) name: &'static str,
    pub(crate) shape: Shape,
    pub(crate) is_required: bool,
    /// True if `false`, 0 or an empty value differs from an absent key, and so stays in the result.
    pub(crate) keeps_zero: bool,
}

impl Shape {
    /// Returns the kinds of value that a file may have here.
    pub(crate) fn kinds(&self) -> Kinds {
        match self {
            Shape::Any => Kinds::MAX,
            Shape::Scalar(_, kinds) => *kinds,
            Shape::List(..) => LIST,
            Shape::Object(..) | Shape::Named(..) => MAPPING,
            Shape::Pairs(_) => LIST | MAPPING,
            Shape::Either(_, short, long) => short.kinds() | long.kinds(),
            Shape::OrNull(shape) => shape.kinds() | NULL,
            Shape::ByDriver(shape) => shape.kinds(),
        }
    }

    pub(crate) fn accepts(&self, node: &Node) -> bool {
        self.kinds() & kind_of(node) != 0
    }

    /// Returns the alternative in which `node` is written.
    pub(crate) fn alternative(&self, node: &Node) -> &Shape {
        match self {
            Shape::Either(_, short, _) if short.accepts(node) => short.alternative(node),
            Shape::Either(_, _, shape) | Shape::OrNull(shape) | Shape::ByDriver(shape) => shape.alternative(node),
            shape => shape,
        }
    }

    /// Returns the shape of the value under `key`.
    pub(crate) fn child(&self, key: &str) -> &Shape {
        match self {
            Shape::Object(fields, _) => field(fields, key).map_or(&Shape::Any, |field| &field.shape),
            Shape::Named(shape, _) => shape,
            _ => &Shape::Any,
        }
    }

    /// Returns the shape of the items of a list.
    pub(crate) fn item(&self) -> &Shape {
        match self {
            Shape::List(shape, _) => shape,
            _ => &Shape::Any,
        }
    }
}

pub(crate) fn field(fields: &'static [Field], key: &str) -> Option<&'static Field> {
    fields.iter().find(|field| field.name == key)
}

pub(crate) fn kind_of(node: &Node) -> Kinds {
    match node.value {
        Value::Null => NULL,
        Value::Bool(_) => BOOLEAN,
        Value::Int(_) => INTEGER,
        Value::Float(number) if number.fract() == 0.0 => INTEGER,
        Value::Float(_) => FRACTION,
        Value::Text(_) => STRING,
        Value::List(_) => LIST,
        Value::Map(_) => MAPPING,
    }
}

/// Keys that a load carries out, so that no project has them.
const CARRIED_OUT: [&str; 4] = ["version", "include", "services.*.extends", "services.*.env_file"];

/// Returns every key that the tree of a project can have, such as `services.*.ports.[].target`. `*` stands for a name
/// and `[]` for an item. A list or mapping of scalars, such as `services.*.environment`, is one key.
pub fn keys() -> Vec<String> {
    let mut keys = Vec::new();
    collect_keys(&PROJECT, "", &mut keys);
    keys
}

fn collect_keys(shape: &Shape, path: &str, keys: &mut Vec<String>) {
    let below = |part: &str| if path.is_empty() { part.to_owned() } else { format!("{path}.{part}") };
    match shape {
        _ if CARRIED_OUT.contains(&path) => {}
        _ if !has_fields(shape) => keys.push(path.to_owned()),
        Shape::Object(fields, _) => {
            fields.iter().for_each(|field| collect_keys(&field.shape, &below(field.name), keys))
        }
        Shape::List(item, _) => collect_keys(item, &below("[]"), keys),
        Shape::Named(value, _) => collect_keys(value, &below("*"), keys),
        Shape::Either(_, _, long) | Shape::OrNull(long) | Shape::ByDriver(long) => collect_keys(long, path, keys),
        Shape::Any | Shape::Scalar(..) | Shape::Pairs(_) => {}
    }
}

fn has_fields(shape: &Shape) -> bool {
    match shape {
        Shape::Object(..) => true,
        Shape::Any | Shape::Scalar(..) | Shape::Pairs(_) | Shape::Either(Form::External, ..) => false,
        Shape::List(inner, _)
        | Shape::Named(inner, _)
        | Shape::Either(_, _, inner)
        | Shape::OrNull(inner)
        | Shape::ByDriver(inner) => has_fields(inner),
    }
}
