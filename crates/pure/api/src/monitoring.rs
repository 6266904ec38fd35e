//! JSON bodies of the monitoring routes, such as `/skep/alerts`, `/skep/usage` and `/skep/metrics/targets`.

use serde::{Deserialize, Serialize};
use skep_model::monitoring::usage::{RequestCounts, Usage};

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Alert {
    /// The same as long as the problem lasts.
    #[serde(rename = "ID")]
    pub id: String,
    pub message: String,
    /// The end of the silence that keeps it from being sent, in RFC 3339; or empty.
    #[serde(default)]
    pub silenced_until: String,
    /// The path of its cause in the dashboard, such as `#/services/ID`.
    #[serde(default)]
    pub page: String,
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

/// Requests over time.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TrafficChart {
    /// Time of the first point, in seconds since 1970.
    pub start: u64,
    /// Seconds between two points.
    pub step: u64,
    /// Mean rates per second; null where there was no sample.
    pub points: Vec<Option<RequestCounts>>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "PascalCase")]
pub struct NewSilence {
    /// `all`, an alert's id or kind, or the name of a stack, service, node or volume.
    pub subject: String,
    /// At most 30 days.
    pub seconds: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SilenceRow {
    pub subject: String,
    /// RFC 3339.
    pub until: String,
}
