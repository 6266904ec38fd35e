//! JSON types of the Docker API for secrets and configs.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use skep_model::Labels;
use skep_model::containers::secret as model;
use skep_model::containers::secret::SecretBytes;

use crate::{ConvertError, GoTime, ObjectVersion};

/// `SecretSpec` and `ConfigSpec`.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct BlobSpec {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    pub labels: Labels,
    /// Base64. The data of a secret, or of a config with a stack's shipped files, is never shown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub driver: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub templating: Option<Value>,
}

/// `Secret` and `Config`.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Blob {
    #[serde(rename = "ID")]
    pub id: String,
    pub version: ObjectVersion,
    pub created_at: GoTime,
    pub updated_at: GoTime,
    pub spec: BlobSpec,
}

impl From<&model::Secret> for Blob {
    fn from(secret: &model::Secret) -> Self {
        Self {
            id: secret.id.to_string(),
            version: ObjectVersion { index: secret.meta.version },
            created_at: secret.meta.created_at.into(),
            updated_at: secret.meta.updated_at.into(),
            spec: BlobSpec {
                name: secret.name.clone(),
                labels: secret.labels.clone(),
                templating: templating(&secret.templating),
                ..Default::default()
            },
        }
    }
}

impl From<&model::Config> for Blob {
    fn from(config: &model::Config) -> Self {
        Self {
            id: config.id.to_string(),
            version: ObjectVersion { index: config.meta.version },
            created_at: config.meta.created_at.into(),
            updated_at: config.meta.updated_at.into(),
            spec: BlobSpec {
                name: config.name.clone(),
                labels: config.labels.clone(),
                data: (!config.is_shipped()).then(|| STANDARD.encode(&config.data.0)),
                templating: templating(&config.templating),
                ..Default::default()
            },
        }
    }
}

/// Contents of a request, converted to the model's types.
pub struct Parts {
    pub name: String,
    pub labels: Labels,
    pub data: Option<SecretBytes>,
    pub templating: Option<String>,
}

fn driver_name(driver: &Option<Value>) -> Option<&str> {
    let members = driver.as_ref()?.as_object()?;
    // Go accepts any case.
    let (_, name) = members.iter().find(|(key, _)| key.eq_ignore_ascii_case("name"))?;
    name.as_str().filter(|name| !name.is_empty())
}

fn templating(name: &Option<String>) -> Option<Value> {
    name.as_ref().map(|name| serde_json::json!({ "Name": name }))
}

impl BlobSpec {
    pub fn into_parts(self) -> Result<Parts, ConvertError> {
        if driver_name(&self.driver).is_some() {
            return ConvertError::unserved("a secret driver");
        }
        let templating = driver_name(&self.templating).map(str::to_owned);
        if templating.as_deref().is_some_and(|name| name != model::TEMPLATING_GOLANG) {
            return ConvertError::invalid("unrecognized template type: use golang");
        }
        let data = match self.data.as_deref() {
            None | Some("") => None,
            Some(text) => {
                let bytes = STANDARD
                    .decode(text)
                    .map_err(|_| ConvertError::Invalid("invalid JSON: illegal base64 data in Data".into()))?;
                Some(SecretBytes(bytes))
            }
        };
        Ok(Parts { name: self.name, labels: self.labels, data, templating })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::go_json;

    #[test]
    fn a_request_is_read_and_a_secret_is_not_shown() {
        let lower: BlobSpec = go_json::decode(br#"{"Name":"x","Templating":{"name":"golang"}}"#).unwrap();
        assert_eq!(lower.into_parts().unwrap().templating.as_deref(), Some("golang"));
        let spec: BlobSpec = go_json::decode(br#"{"Name":"pw","Labels":{},"Data":"aGVsbG8="}"#).unwrap();
        let Parts { name, labels, data, templating } = spec.into_parts().unwrap();
        assert_eq!((name.as_str(), data.as_ref().map(|d| d.0.as_slice())), ("pw", Some(&b"hello"[..])));
        let id = "a".parse().unwrap();
        let data = data.unwrap();
        let secret = model::Secret { id, meta: Default::default(), name, labels, data, templating, version: None };
        assert!(!serde_json::to_string(&Blob::from(&secret)).unwrap().contains("Data"));
    }

    #[test]
    fn a_config_shows_its_data_unless_it_holds_shipped_files() {
        let data_of = |origin| {
            let config = model::Config {
                id: "a".parse().unwrap(),
                meta: Default::default(),
                name: "site.v2".into(),
                labels: Labels::new(),
                data: SecretBytes(b"hello".to_vec()),
                templating: None,
                version: Some(model::BlobVersion { of: "site".into(), number: 2, origin }),
            };
            Blob::from(&config).spec.data
        };
        assert_eq!(data_of(model::VersionOrigin::Revision).as_deref(), Some("aGVsbG8="));
        assert_eq!(data_of(model::VersionOrigin::Shipped), None);
    }
}
