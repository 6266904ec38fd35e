//! Reads the query parameters of a request to the Kubernetes API.

use std::collections::BTreeMap;

use skep_kubeapi::Status;

#[derive(Clone, Debug, Default)]
pub struct Query(pub BTreeMap<String, Vec<String>>);

impl Query {
    pub fn all(&self, key: &str) -> &[String] {
        self.0.get(key).map_or(&[], Vec::as_slice)
    }

    /// Returns the first value; empty if the key is absent.
    pub fn text(&self, key: &str) -> &str {
        self.all(key).first().map_or("", String::as_str)
    }

    /// As in Kubernetes, a key without a value is true.
    pub fn flag(&self, key: &str) -> bool {
        self.all(key).first().is_some_and(|value| value != "0" && !value.eq_ignore_ascii_case("false"))
    }

    pub fn number(&self, key: &str) -> Result<Option<u64>, Status> {
        let text = self.text(key);
        let invalid = |_| Status::bad_request(format!("invalid {key} {text:?}: use a whole number from 0"));
        (!text.is_empty()).then(|| text.parse().map_err(invalid)).transpose()
    }

    /// The parameter `resourceVersion`. `None` means that any will do.
    pub fn version(&self) -> Result<Option<u64>, Status> {
        Ok(self.number("resourceVersion")?.filter(|version| *version != 0))
    }
}
