//! The forms in which a client can ask for objects: whole, as metadata, or as the rows of a table.

use serde_json::{Value, json};
use skep_kubeapi::catalog::PrinterColumn;
use skep_kubeapi::custom::json_path;
use skep_kubeapi::{Resource, Status};
use skep_model::Timestamp;

use super::query::Query;
use crate::json::Json;
use crate::kind::Column;
use crate::{meta, registry};

const META_VERSION: &str = "meta.k8s.io/v1";
static NAME: Column = Column { name: "Name", is_wide: false, cell: |object, _| object.name().into() };
static AGE: Column = Column { name: "Age", is_wide: false, cell: |object, now| meta::age(object, now).into() };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    Whole,
    Metadata,
    Table(RowObject),
}

/// What a row has beside its cells.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowObject {
    Nothing,
    Metadata,
    Whole,
}

impl Shape {
    /// Takes the first form in the header `Accept` that is served.
    pub fn negotiate(accept: &str, query: &Query) -> Result<Self, Status> {
        let row_object = match query.text("includeObject") {
            "" | "Metadata" => RowObject::Metadata,
            "None" => RowObject::Nothing,
            "Object" => RowObject::Whole,
            other => return Err(Status::bad_request(format!("unrecognized includeObject value: {other:?}"))),
        };
        let served = accept.split(',').find_map(|choice| {
            let parts = Vec::from_iter(choice.split(';').map(str::trim));
            let form = parts.iter().find_map(|part| part.strip_prefix("as="));
            match form {
                _ if !matches!(*parts.first()?, "application/json" | "application/*" | "*/*" | "") => None,
                None => Some(Self::Whole),
                Some(_) if !parts.contains(&"v=v1") => None,
                Some("Table") => Some(Self::Table(row_object)),
                Some("PartialObjectMetadata" | "PartialObjectMetadataList") => Some(Self::Metadata),
                Some(_) => None,
            }
        });
        let text = "only the following media types are accepted: application/json";
        served.ok_or_else(|| Status::new(406, "NotAcceptable", text))
    }

    pub fn one(self, resource: &Resource, object: Value, now: Timestamp) -> Value {
        match self {
            Self::Whole => object,
            Self::Metadata => only_metadata(object),
            Self::Table(_) => {
                let metadata = json!({"resourceVersion": object["metadata"]["resourceVersion"]});
                self.list(resource, metadata, vec![object], now)
            }
        }
    }

    pub(super) fn list(self, resource: &Resource, metadata: Value, objects: Vec<Value>, now: Timestamp) -> Value {
        // `json!` would copy the objects, so they are moved in afterwards.
        let head = |kind: &str, version: &str| json!({"kind": kind, "apiVersion": version, "metadata": metadata});
        let mut list;
        match self {
            Self::Whole => {
                list = head(&resource.list_kind(), &resource.api_version());
                list["items"] = Value::Array(objects);
            }
            Self::Metadata => {
                list = head("PartialObjectMetadataList", META_VERSION);
                list["items"] = objects.into_iter().map(only_metadata).collect();
            }
            Self::Table(row_object) => {
                let columns = columns(resource);
                list = head("Table", META_VERSION);
                list["columnDefinitions"] = columns
                    .iter()
                    .map(|column| definition(column))
                    .chain(printer_columns(resource).iter().map(custom_definition))
                    .collect();
                list["rows"] =
                    objects.into_iter().map(|object| row(resource, &columns, object, row_object, now)).collect();
            }
        }
        list
    }
}

fn only_metadata(mut object: Value) -> Value {
    let mut partial = json!({"kind": "PartialObjectMetadata", "apiVersion": META_VERSION});
    partial["metadata"] = object["metadata"].take();
    partial
}

fn columns(resource: &Resource) -> Vec<&'static Column> {
    let own = registry::kind(resource.stored_as()).map_or(&[][..], |kind| kind.columns());
    let lacks = |name: &str| own.iter().all(|column| column.name != name);
    let mut columns = Vec::from_iter(own);
    // Events show when they were last seen instead.
    if lacks(AGE.name) && printer_columns(resource).is_empty() && resource.stored_as() != "events" {
        columns.insert(own.iter().rposition(|column| !column.is_wide).map_or(0, |last| last + 1), &AGE);
    }
    if lacks(NAME.name) {
        columns.insert(0, &NAME);
    }
    columns
}

fn definition(column: &Column) -> Value {
    let format = if column.name == NAME.name { "name" } else { "" };
    let priority = u8::from(column.is_wide);
    json!({"name": column.name, "type": "string", "format": format, "description": "", "priority": priority})
}

fn printer_columns(resource: &Resource) -> &'static [PrinterColumn] {
    resource.custom.map_or(&[], |custom| &custom.columns)
}

fn custom_definition(column: &PrinterColumn) -> Value {
    let PrinterColumn { name, value_type, priority, .. } = column;
    json!({"name": name, "type": value_type, "format": "", "description": "", "priority": priority})
}

fn custom_cell(column: &PrinterColumn, object: &Value, now: Timestamp) -> Value {
    match (json_path::first(object, &column.json_path), column.value_type.as_str()) {
        (None | Some(Value::Null), _) => Value::Null,
        (Some(time), "date") => meta::age(time, now).into(),
        (Some(other), "string") if !other.is_string() => other.to_string().into(),
        (Some(value), _) => value.clone(),
    }
}

fn row(resource: &Resource, columns: &[&Column], object: Value, row_object: RowObject, now: Timestamp) -> Value {
    let mut row = json!({});
    let custom = printer_columns(resource).iter().map(|column| custom_cell(column, &object, now));
    row["cells"] = columns.iter().map(|column| (column.cell)(&object, now)).chain(custom).collect();
    row["object"] = match row_object {
        RowObject::Nothing => Value::Null,
        RowObject::Metadata => only_metadata(object),
        RowObject::Whole => object,
    };
    row
}
