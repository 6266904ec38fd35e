//! `/skep/alerts`, `/skep/usage` and `/skep/metrics/targets`.

use serde::{Deserialize, Serialize};
use skep_model::usage::Usage;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Alert {
    /// The same as long as the problem lasts.
    #[serde(rename = "ID")]
    pub id: String,
    pub message: String,
}

/// The outcome of a test alert on one channel.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Delivery {
    /// Key of the channel's setting.
    pub channel: String,
    /// Empty if the message was sent.
    pub error: String,
}

/// Usage over time.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Chart {
    /// Time of the first point, in seconds since 1970.
    pub start: u64,
    /// Seconds between two points.
    pub step: u64,
    /// Means; null where there was no sample.
    pub points: Vec<Option<Usage>>,
}

/// A node, in the format of Prometheus' HTTP service discovery.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ScrapeTarget {
    /// The address at which the request reached this manager.
    pub targets: Vec<String>,
    pub labels: ScrapeLabels,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ScrapeLabels {
    #[serde(rename = "__metrics_path__")]
    pub metrics_path: String,
    /// The node's hostname.
    pub instance: String,
}
