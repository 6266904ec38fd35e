//! Alerts as the replicated state keeps them. The crate `monitor` decides which there are.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Descriptions of problems, by key. A key is `KIND/NAME`, such as `node-down/node2`.
pub type Problems = BTreeMap<String, String>;

/// The alerts that each channel was told of, by the channel's setting. With it a new leader repeats no message.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SentAlerts(pub BTreeMap<String, Problems>);
