//! Reads the service labels that configure automation, such as autoscaling. The error for an invalid value names the
//! label and the expected form.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::Labels;
use crate::error::Invalid;
use crate::time::duration_within;

pub(super) const SECOND: Duration = Duration::from_secs(1);
pub(super) const DAY: Duration = Duration::from_hours(24);

/// The settings of one feature.
pub trait Policy: Sized {
    /// Returns `None` if the labels do not ask for the feature.
    fn read(labels: &Labels) -> Result<Option<Self>, Invalid>;
}

/// Parses a label if it is present. `form` continues the sentence "must be".
pub(super) fn value<T>(
    labels: &Labels,
    key: &str,
    form: &str,
    parse: impl Fn(&str) -> Option<T>,
) -> Result<Option<T>, Invalid> {
    let read =
        |text: &String| parse(text.trim()).ok_or_else(|| Invalid(format!("label {key}={text:.200}: must be {form}")));
    labels.get(key).map(read).transpose()
}

/// Parses a duration as Go writes it, or whole days such as `3d`.
pub(super) fn duration(text: &str, range: RangeInclusive<Duration>) -> Option<Duration> {
    match text.strip_suffix('d') {
        Some(days) => Some(DAY * days.parse().ok()?).filter(|time| range.contains(time)),
        None => duration_within(text, range),
    }
}
