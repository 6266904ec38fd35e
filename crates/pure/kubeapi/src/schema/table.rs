//! Reads the table of Kubernetes schemas that `scripts/kubernetes/schema.py` generates. The `README.md` beside the
//! table names the table's sources and licence.
//!
//! The first line of the table has all the types. They are loaded at their first use, and stay in memory. Each further
//! line has one OpenAPI schema with its descriptions. These lines are large, so they are read again whenever an OpenAPI
//! document is built.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::sync::LazyLock;

use flate2::bufread::GzDecoder;
use serde::Deserialize;
use serde_json::Value;

static DEFLATED: &[u8] = include_bytes!("table.gz");
pub(super) static TABLE: LazyLock<Table> = LazyLock::new(|| {
    serde_json::from_str(&lines().next().unwrap_or_default()).expect("the built-in table is well-formed")
});

#[derive(Deserialize)]
pub(super) struct Table {
    /// Indexes into `types`, under names such as `apps/v1 Deployment`.
    pub kinds: BTreeMap<String, usize>,
    pub types: Box<[Type]>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Type {
    pub shape: Shape,
    pub fields: Box<[Field]>,
    pub element: usize,
    /// Stands in for `element` in a type that is not of the table.
    #[serde(skip)]
    pub own_element: Option<&'static Type>,
    pub merge_key: Option<String>,
    pub patch_merges: bool,
    pub patch_replaces: bool,
    pub list_type: ListType,
    pub list_keys: Box<[String]>,
    pub is_atomic: bool,
    pub default: Option<Value>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Field {
    pub name: String,
    pub type_index: usize,
    /// Stands in for `type_index` in a type that is not of the table.
    #[serde(skip)]
    pub(super) own_type: Option<&'static Type>,
    /// Its number in protobuf, after those of the messages that JSON inlines. Empty if it is only in JSON.
    pub numbers: Box<[u64]>,
    pub when_empty: WhenEmpty,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub(crate) enum Shape {
    #[default]
    Anything,
    /// A part of a custom resource: any value, whose members can have different owners.
    Open,
    Struct,
    List,
    Map,
    Text,
    Bytes,
    Bool,
    Int32,
    Int64,
    IntOrText,
    Quantity,
    Time,
    MicroTime,
}

/// What becomes of `0`, `false`, `""`, `[]` or `{}` in a field. That follows from its declaration in Go.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub(crate) enum WhenEmpty {
    /// It means something, as `replicas: 0` does.
    Kept,
    /// It is the same as leaving the field out.
    Dropped,
    /// The field is a struct that is there even if it was left out.
    Added,
}

/// How server-side apply merges a list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub enum ListType {
    #[default]
    Atomic,
    Set,
    Map,
}

fn lines() -> impl Iterator<Item = String> {
    BufReader::new(GzDecoder::new(DEFLATED)).lines().map_while(Result::ok)
}

/// The JSON text of each member of `components.schemas` in the OpenAPI document of a group's version.
pub(crate) fn openapi_schemas(api_version: &str) -> Vec<String> {
    let members = lines().skip(1).filter_map(|line| {
        let (users, member) = line.split_once('\t')?;
        users.split(' ').any(|user| user == api_version).then(|| member.to_owned())
    });
    members.collect()
}
