//! Times as the API writes them: in UTC, in whole seconds or microseconds.

use jiff::Timestamp;

use crate::schema::table::Shape;

pub(super) fn text(time: Timestamp, shape: Shape) -> String {
    let digits = if shape == Shape::MicroTime { 6 } else { 0 };
    format!("{time:.digits$}")
}

/// `None` also for a year before 0, with which clients could not read any list that holds the object.
pub(super) fn normalised(written: &str, shape: Shape) -> Option<String> {
    Some(text(written.parse().ok()?, shape)).filter(|text| !text.starts_with('-'))
}
