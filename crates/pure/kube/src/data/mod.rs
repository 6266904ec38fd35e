//! Kubernetes `ConfigMaps` and Secrets. Each is stored as two records of the same name: the object with its keys but
//! without their values, and a `DataSet` with the values.

mod derived;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use skep_kubeapi::Status;
use skep_model::kubernetes::ObjectName;
use skep_model::kubernetes::data_set::{DataSet, ROOT_CA_NAME};
use skep_model::resource::Stored;
use skep_store::View;

use crate::accounts;
use crate::fields::{Fields, Use};
use crate::json::Json;
use crate::kind::{Column, Kind, Scope};
use crate::shared_tls;
use crate::write::Write;

/// Limit of all values of one object.
const MAX_DATA_BYTES: usize = 1 << 20;
const LISTS: [&str; 2] = ["data", "binaryData"];
const TYPE: Column = Column { name: "Type", is_wide: false, cell: |object, _| object["type"].clone() };
const DATA: Column = Column { name: "Data", is_wide: false, cell: |object, _| entries(object).count().into() };

#[derive(PartialEq)]
pub(crate) enum Data {
    ConfigMaps,
    Secrets,
}

/// Each key and value, after the name of the map that has it.
fn entries(object: &Value) -> impl Iterator<Item = (&'static str, &String, &Value)> {
    LISTS
        .into_iter()
        .flat_map(|list| object[list].as_object().into_iter().flatten().map(move |(key, value)| (list, key, value)))
}

/// `value_of` gets the name of the map and the key.
fn replace_values(object: &mut Value, value_of: &dyn Fn(&str, &str) -> String) {
    for list in LISTS {
        for (key, value) in object.get_mut(list).and_then(Value::as_object_mut).into_iter().flatten() {
            *value = value_of(list, key).into();
        }
    }
}

impl Data {
    fn is_base64(&self, list: &str) -> bool {
        *self == Self::Secrets || list == "binaryData"
    }

    fn stored<'a>(&self, view: &'a View, object: &Value) -> Option<Stored<'a, DataSet>> {
        view.get(&ObjectName::new(self.resource(), object.namespace(), object.name()).to_string())
    }
}

impl Kind for Data {
    fn resource(&self) -> &'static str {
        match self {
            Self::ConfigMaps => "configmaps",
            Self::Secrets => "secrets",
        }
    }

    fn fields(&self) -> Fields {
        match self {
            Self::ConfigMaps => &[("data binaryData immutable", Use::Done)],
            Self::Secrets => &[("data stringData type immutable", Use::Done)],
        }
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, old: Option<&Value>) -> Result<(), Status> {
        // An object that is compiled again in one write comes without its values.
        if old == Some(&*object) {
            return Ok(());
        }
        if object["type"] == accounts::TOKEN_TYPE {
            accounts::fill_token_secret(write, object, old)?;
        }
        shared_tls::guard_change(write, object, old);
        let decoded = entries(object).map(|(list, key, value)| {
            let text = value.text();
            let bytes =
                if self.is_base64(list) { STANDARD.decode(text.replace(['\r', '\n'], "")) } else { Ok(text.into()) };
            Ok((key.clone(), bytes.map_err(|_| write.invalid(format!("{list}[{key}]"), "must be base64"))?))
        });
        let data = decoded.collect::<Result<DataSet, Status>>()?;
        if data.entries.values().map(|value| value.0.len()).sum::<usize>() > MAX_DATA_BYTES {
            return Err(write.invalid("data", format!("may not be more than {MAX_DATA_BYTES} bytes")));
        }
        write.put(&write.name.to_string(), data);
        Ok(())
    }

    fn pack(&self, object: &mut Value) {
        replace_values(object, &|_, _| String::new());
    }

    fn unpack(&self, view: &View, object: &mut Value) {
        let Some(stored) = self.stored(view, object) else { return };
        replace_values(object, &|list, key| {
            let bytes = stored.spec.entries.get(key).map_or(&[][..], |value| &value.0);
            if self.is_base64(list) { STANDARD.encode(bytes) } else { String::from_utf8_lossy(bytes).into_owned() }
        });
    }

    /// A new value leaves the document as it is.
    fn add_status(&self, view: &View, object: &mut Value) -> u64 {
        self.stored(view, object).map_or(0, |stored| stored.meta.version)
    }

    fn derived(&self, view: &View, scope: Scope<'_>) -> Vec<Value> {
        match self {
            Self::ConfigMaps => derived::config_maps(view, scope),
            Self::Secrets => derived::secrets(view, scope),
        }
    }

    fn comes_back(&self, object: &Value) -> bool {
        *self == Self::ConfigMaps && object.name() == ROOT_CA_NAME
    }

    fn columns(&self) -> &'static [Column] {
        match self {
            Self::ConfigMaps => &[DATA],
            Self::Secrets => &[TYPE, DATA],
        }
    }
}
