//! JSON bodies for importing, exporting, copying and renaming volumes.

use serde::{Deserialize, Serialize};
use skep_model::Labels;

use crate::volume_home::Effect;

/// Header of an export: the estimated size of its tar in bytes.
pub const SIZE_HEADER: &str = "x-skep-estimated-size";

/// The volume that gets the files.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "PascalCase")]
pub struct TransferTarget {
    pub name: String,
    /// Hostname or id of its home. Without it, the swarm chooses.
    pub node: String,
    pub labels: Labels,
    /// Consent to replace the data that it has.
    pub replace: bool,
    /// The files are for a deploy. Until a service mounts the volume, another such import may replace them.
    pub provisional: bool,
}

/// A line of the answer to a copy or a rename. The last one has `Effect` or `Error`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TransferLine {
    pub done_bytes: u64,
    pub total_bytes: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub effect: Option<Effect>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}
