//! Keeps the data of a removed volume on its node for a day or more, so that `skep volume undo` can bring it back.

use skep_model::Timestamp;
use skep_model::data::volume::SpentCopy;
use skep_store::View;

use super::record::{Record, report};

/// Starts the day of the copy that the home has set aside. It runs before the record gives the home up.
pub(super) fn keep_for_a_day(view: &View, record: &mut Record, now: Timestamp) {
    let Some((home, marker)) = record.home() else { return };
    let Some(report) = report(view, home) else { return };
    if report.removed.contains(&marker) && record.status.replication.pair.is_some() {
        let sides = record.status.block_copies_as_spent(now).into_iter();
        let sides = Vec::from_iter(sides.map(|side| if side.node == *home { view.as_only_copy(side) } else { side }));
        record.status.spent.extend(sides);
        return record.retire_standby(now);
    }
    let key = marker.key();
    let is_removed = report.removed.contains(&marker) && report.set_aside.contains_key(&key);
    let has_its_time = record.status.spent.iter().any(|copy| copy.node == *home && copy.key == key);
    if is_removed && !has_its_time {
        let spent = view.as_only_copy(SpentCopy::for_a_day(home.clone(), &marker, now));
        record.status.spent.push(spent);
        record.retire_standby(now);
    }
}
