//! JSON bodies of the routes that control a service's automation, such as running a scheduled job now.

use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RunRequested {
    /// The lowest number that the run can get. It is the first run from this number on that has `Started`.
    pub run: u64,
}
