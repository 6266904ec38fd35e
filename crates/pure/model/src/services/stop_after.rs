//! The label `skep.stop-after`, which limits how long a task keeps running on a host that is cut off from the managers.

use std::time::Duration;

use crate::Labels;
use crate::error::{Invalid, invalid};

/// Service label with a duration as Go writes it. A host that no manager has answered for so long kills the service's
/// tasks. They are replaced only once that must have happened. A label, because the stock CLI can set one.
pub const STOP_AFTER_LABEL: &str = "skep.stop-after";
/// A shorter time would stop the tasks whenever a new leader is elected.
const STOP_AFTER_MIN: Duration = Duration::from_secs(3);
const STOP_AFTER_MAX: Duration = Duration::from_secs(24 * 3600);

/// Value of [`STOP_AFTER_LABEL`], if it is present.
pub fn stop_after(labels: &Labels) -> Result<Option<Duration>, Invalid> {
    let Some(text) = labels.get(STOP_AFTER_LABEL) else { return Ok(None) };
    match crate::time::duration_within(text, STOP_AFTER_MIN..=STOP_AFTER_MAX) {
        Some(after) => Ok(Some(after)),
        None => {
            invalid(format!("label {STOP_AFTER_LABEL}={text}: must be a duration from 3s to 24h, such as 5s or 1m30s"))
        }
    }
}
