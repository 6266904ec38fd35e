//! Records: accounts, tokens and settings in the replicated state (ADR 0021).
//!
//! A record is a secret with the name `skep:KIND:KEY` and JSON as its data. No user's secret can have such a name.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::secret::{Secret, SecretBytes};
use crate::{Labels, Meta, SecretId};

pub trait Record: Serialize + DeserializeOwned {
    const KIND: &'static str;

    /// A kind with a single record has the empty key.
    fn secret_name(key: &str) -> String {
        format!("skep:{}:{key}", Self::KIND)
    }

    fn to_secret(&self, key: &str, id: SecretId) -> Secret {
        let data = SecretBytes(serde_json::to_vec(self).unwrap_or_default());
        Secret {
            id,
            meta: Meta::default(),
            name: Self::secret_name(key),
            labels: Labels::new(),
            data,
            templating: None,
        }
    }

    fn from_secret(secret: &Secret) -> Option<Self> {
        serde_json::from_slice(&secret.data.0).ok()
    }
}

impl Secret {
    pub fn is_record(&self) -> bool {
        self.name.starts_with("skep:")
    }
}
