//! Describes one version of a custom resource kind for the catalog of served kinds: its names, its scope, its
//! subresources and its table columns.

use serde::Deserialize;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CustomKind {
    /// The name of its CustomResourceDefinition, such as `backups.example.com`.
    pub definition: String,
    pub version: String,
    pub kind: String,
    pub list_kind: String,
    pub singular: String,
    pub short_names: Vec<String>,
    pub categories: Vec<String>,
    pub is_namespaced: bool,
    pub has_status: bool,
    pub scale: Option<ScalePaths>,
    pub columns: Vec<PrinterColumn>,
    /// The fields that a field selector may name, such as `spec.color`.
    pub selectable_fields: Vec<String>,
    /// The parts of its schema that server-side apply needs, as JSON.
    pub(crate) merge_rules: String,
}

/// Paths such as `.spec.replicas`.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ScalePaths {
    pub spec_replicas_path: String,
    pub status_replicas_path: String,
    pub label_selector_path: String,
}

#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PrinterColumn {
    pub name: String,
    #[serde(rename = "type")]
    pub value_type: String,
    pub priority: i32,
    pub json_path: String,
}
