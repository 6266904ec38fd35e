//! The rules of the timeline, the event history that `skep timeline` shows (ADR 0045). They decide which events are
//! recorded, how each entry is worded, and who may read it.

mod crashes;
pub mod entries;
mod query;

use skep_model::monitoring::overview::Tone;
use skep_model::monitoring::timeline::{EntryKind, TimelineEntry};

pub use self::crashes::{Crash, Crashes};
pub use self::query::Query;

/// Size limit of one day's entries.
pub const DAY_BYTES: u64 = 8 << 20;
/// Number of days that are kept, with the present one.
pub const DAYS: usize = 31;

/// Returns what is stored of an entry when its day has `used` bytes. The output of good builds goes first, and then
/// the entries that are no failures. One entry says that the day has filled up.
pub fn within_budget(mut entry: TimelineEntry, used: u64) -> TimelineEntry {
    /// Room for the largest entry, and for the one about the limit.
    const RESERVE: u64 = 256 << 10;
    let is_failure = entry.tone >= Tone::Warning;
    if used > DAY_BYTES / 2 && entry.kind == EntryKind::Build && !is_failure {
        entry.lines.clear();
    }
    let limit = if is_failure { DAY_BYTES - RESERVE } else { DAY_BYTES / 4 * 3 };
    if used < limit {
        return entry;
    }
    TimelineEntry {
        id: "full".to_owned(),
        time: format!("{:.10}T23:59:59.999999999Z", entry.time),
        kind: EntryKind::Host,
        tone: Tone::Warning,
        text: "This day has reached the timeline's limit, so entries are missing.".to_owned(),
        ..TimelineEntry::default()
    }
}
