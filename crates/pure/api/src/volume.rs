//! JSON types of the Docker API for the volumes of one host.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use skep_model::Labels;
use skep_model::data::backup::policy;
use skep_model::data::volume::replication;

use crate::{ConvertError, GoTime};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Volume {
    pub created_at: GoTime,
    pub driver: String,
    pub labels: Option<Labels>,
    pub mountpoint: String,
    pub name: String,
    pub options: Option<BTreeMap<String, String>>,
    pub scope: String,
    /// Only in `/system/df`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub usage_data: Option<UsageData>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct UsageData {
    pub ref_count: i64,
    pub size: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ListResponse {
    pub volumes: Vec<Volume>,
    pub warnings: Option<Vec<String>>,
}

/// Body of `POST /volumes/create`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct CreateRequest {
    pub name: String,
    pub driver: String,
    pub driver_opts: BTreeMap<String, String>,
    pub labels: Labels,
    pub cluster_volume_spec: Option<serde_json::Value>,
}

impl CreateRequest {
    pub fn check(&self) -> Result<(), ConvertError> {
        if self.cluster_volume_spec.is_some() {
            return ConvertError::unserved("a cluster (CSI) volume");
        }
        // The leader reads these labels only in a service's spec.
        match policy::LABELS.into_iter().chain(replication::labels::LABELS).find(|key| self.labels.contains_key(*key)) {
            Some(key) => ConvertError::invalid(format!(
                "label {key} has no effect on a volume that is created this way: put it on the service that writes to \
                 the volume, or under `volumes:` in its stack file"
            )),
            None => skep_model::labels::check(skep_model::labels::Object::Volume, &self.labels)
                .or_else(|invalid| ConvertError::invalid(invalid.0)),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct PruneReport {
    pub volumes_deleted: Option<Vec<String>>,
    pub space_reclaimed: u64,
}

/// An entry of a directory in a volume.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct VolumeFile {
    pub name: String,
    /// `directory`, `file`, `link` or `special`.
    pub r#type: String,
    pub size: u64,
    /// RFC 3339.
    pub modified_at: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_for_backups_is_refused_where_it_would_be_ignored() {
        let with = |key: &str| CreateRequest { labels: [(key.into(), "1m".into())].into(), ..CreateRequest::default() };
        assert!(matches!(with("skep.volume.standby").check(), Err(ConvertError::Invalid(_))));
        assert!(matches!(with("skep.volume.copies").check(), Err(ConvertError::Invalid(_))));
        assert_eq!(with("skep.volume.scope").check(), Ok(()));
    }
}
