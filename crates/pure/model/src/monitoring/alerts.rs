//! The stored state of alerts: which alerts were already sent to each notification channel, and which alerts a user has
//! silenced. The crate `monitor` decides which alerts exist.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Descriptions of problems, by key. A key is `KIND/NAME`, such as `node-down/node2`.
pub type Problems = BTreeMap<String, String>;

/// The alerts that each channel was told of, by the channel's setting. With it a new leader repeats no message.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SentAlerts(pub BTreeMap<String, Problems>);

/// The subject of a silence that covers every alert.
pub const ALL_ALERTS: &str = "all";

/// Keeps alerts from being sent. The leader removes it at its end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Silence {
    /// An alert's key, its kind, its object, or the stack of that.
    pub subject: String,
    pub until: crate::Timestamp,
}

impl Silence {
    /// Returns the end of the subject, in the letters that the name of a resource may have.
    pub fn resource_name(subject: &str) -> String {
        const MAX_NAME: usize = 64;
        let name = subject
            .to_ascii_lowercase()
            .replace(|letter: char| !letter.is_ascii_alphanumeric() && !"-_".contains(letter), ".");
        name[name.len().saturating_sub(MAX_NAME)..].trim_start_matches(['.', '-', '_']).to_owned()
    }

    pub fn covers(&self, key: &str) -> bool {
        let (kind, object) = key.split_once('/').unwrap_or((key, ""));
        let is_of_stack = object.strip_prefix(&self.subject).is_some_and(|rest| rest.starts_with('_'));
        is_of_stack || [ALL_ALERTS, key, kind, object].contains(&self.subject.as_str())
    }
}
