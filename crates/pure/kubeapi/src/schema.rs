//! Describes the fields of every Kubernetes kind: each field's type, how a patch merges the field, and its field number
//! in protobuf.

mod open;
pub(crate) mod table;

use serde_json::Value;

pub(crate) use self::open::merge_rules;
pub use self::table::ListType;
use self::table::{Field, Shape, TABLE, Type};
use crate::catalog::Resource;

/// The type of an object, or of a part of one.
#[derive(Clone, Copy, Debug)]
pub struct Schema(&'static Type);

pub fn of(resource: &Resource) -> Schema {
    match resource.custom {
        Some(custom) => Schema(open::of_rules(&custom.merge_rules)),
        None => of_kind(&resource.api_version(), resource.kind).unwrap_or_else(|| Schema(&open::OBJECT)),
    }
}

pub(crate) fn of_kind(api_version: &str, kind: &str) -> Option<Schema> {
    // Every group has these options under its own name.
    let api_version = if kind == "DeleteOptions" { "v1" } else { api_version };
    TABLE.kinds.get(&format!("{api_version} {kind}")).copied().map(Schema::at)
}

impl Schema {
    fn at(index: usize) -> Self {
        Self(&TABLE.types[index])
    }

    /// Whether the table lacks this type, so that it takes any member.
    pub fn is_open(self) -> bool {
        self.0.shape == Shape::Open
    }

    pub fn field(self, name: &str) -> Option<Self> {
        self.declaration(name).map(Field::schema).or_else(|| self.is_open().then(|| self.element()))
    }

    /// Empty unless it is a struct.
    pub fn fields(self) -> Vec<(&'static str, Self)> {
        self.0.fields.iter().map(|field| (field.name.as_str(), field.schema())).collect()
    }

    /// The type of a list's items.
    pub fn items(self) -> Option<Self> {
        matches!(self.0.shape, Shape::List | Shape::Open).then(|| self.element())
    }

    /// The type of a map's values.
    pub fn values(self) -> Option<Self> {
        matches!(self.0.shape, Shape::Map | Shape::Open).then(|| self.element())
    }

    /// The field by which a strategic patch finds an item of this list.
    pub fn merge_key(self) -> Option<&'static str> {
        self.0.merge_key.as_deref()
    }

    /// Whether a strategic patch adds to this list.
    pub fn patch_merges(self) -> bool {
        self.0.patch_merges
    }

    /// Whether a strategic patch replaces this struct as a whole.
    pub fn patch_replaces(self) -> bool {
        self.0.patch_replaces
    }

    pub fn list_type(self) -> ListType {
        self.0.list_type
    }

    /// The fields by which server-side apply finds an item of this list.
    pub fn list_keys(self) -> &'static [String] {
        &self.0.list_keys
    }

    /// Whether server-side apply replaces this struct or map as a whole.
    pub fn is_atomic(self) -> bool {
        self.0.is_atomic
    }

    /// The default that OpenAPI states. Most defaults of built-in kinds are not stated there.
    pub fn default_value(self) -> Option<Value> {
        self.0.default.clone()
    }

    pub(crate) fn shape(self) -> Shape {
        self.0.shape
    }

    /// The type of a list's items or of a map's values.
    pub(crate) fn element(self) -> Self {
        if self.is_open() { Self(self.0.own_element.unwrap_or(&open::VALUE)) } else { Self::at(self.0.element) }
    }

    pub(crate) fn declarations(self) -> &'static [Field] {
        &self.0.fields
    }

    pub(crate) fn declaration(self, name: &str) -> Option<&'static Field> {
        self.0.fields.iter().find(|field| field.name == name)
    }
}

impl Field {
    pub(crate) fn schema(&self) -> Schema {
        self.own_type.map_or_else(|| Schema::at(self.type_index), Schema)
    }
}
