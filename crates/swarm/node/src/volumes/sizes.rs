//! Measures the sizes of this host's volumes, of the old copies that it still keeps, and of the room that is left.
//!
//! Sizes are measured rarely, because measuring reads every folder, and each new size is a write to the Raft log.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use skep_engine::volume::VolumeStore;
use skep_model::data::volume::{HostVolumes, Marker, ReplacedFiles};
use skep_model::nodes::disk::{Mark, Space};

/// A new volume is measured after its task has started, which the walk would slow down.
const FIRST_DELAY: Duration = Duration::from_secs(2);
const SHORTEST_PERIOD: Duration = Duration::from_secs(60);
/// The period is at least this multiple of the time that a walk took.
const REST_FACTOR: u32 = 100;
/// A size changes in the report if it differs by more than one part in this many.
const TOLERANCE: u64 = 20;
/// The same for the room.
const ROOM_TOLERANCE: u64 = 10;
/// Smaller changes of the room are ignored, so that a full disk causes no stream of reports.
const LEAST_ROOM_CHANGE: u64 = 16 << 20;

/// Returns the room to report: the earlier figure, unless it has really changed.
pub(super) fn room(space: Space, reported: Option<u64>) -> u64 {
    let room = space.free.saturating_sub(space.bytes_at(Mark::Pressure));
    reported.filter(|old| old.abs_diff(room) <= LEAST_ROOM_CHANGE.max(old / ROOM_TOLERANCE)).unwrap_or(room)
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    Volume(String, Option<Marker>),
    SetAside(String),
}

pub(super) struct Measured {
    subject: Subject,
    /// `None` if the walk failed, as when a folder vanishes under it.
    bytes: Option<u64>,
    replaced: ReplacedFiles,
    took: Duration,
}

struct Size {
    bytes: Option<u64>,
    replaced: ReplacedFiles,
    due: Instant,
    /// The end of the rest after the last walk.
    rested: Instant,
}

#[derive(Default)]
pub(super) struct Sizes(BTreeMap<Subject, Size>);

impl Subject {
    /// Blocks.
    pub(super) fn measure(self, store: &VolumeStore) -> Measured {
        let began = Instant::now();
        let found = match &self {
            Self::Volume(name, _) => store.examine(name),
            Self::SetAside(key) => store.measure_set_aside(key).map(|bytes| (bytes, ReplacedFiles::default())),
        };
        let (bytes, replaced) = found.ok().unzip();
        Measured { subject: self, bytes, replaced: replaced.unwrap_or_default(), took: began.elapsed() }
    }
}

impl Sizes {
    /// Adds the copies that are new on the disk, and drops those that are gone.
    pub(super) fn follow(&mut self, disk: &HostVolumes, now: Instant) {
        let local = disk.volumes.iter().filter(|(_, it)| it.marker.is_some() || (it.plain.is_some() && !it.is_empty));
        let set_aside = disk.set_aside.keys().cloned().map(Subject::SetAside);
        let subjects: BTreeSet<_> =
            local.map(|(name, volume)| Subject::Volume(name.clone(), volume.marker.clone())).chain(set_aside).collect();
        self.0.retain(|subject, _| subjects.contains(subject));
        for subject in subjects {
            self.0.entry(subject).or_insert(Size {
                bytes: None,
                replaced: ReplacedFiles::default(),
                due: now + FIRST_DELAY,
                rested: now + FIRST_DELAY,
            });
        }
    }

    /// Measures again as soon as the rest allows, because the disk's room has changed.
    pub(super) fn hasten(&mut self) {
        self.0.values_mut().for_each(|size| size.due = size.due.min(size.rested));
    }

    pub(super) fn next_due(&self) -> Option<Instant> {
        self.0.values().map(|size| size.due).min()
    }

    /// Returns the copies to measure now. They are not due again for a period, even if no result comes.
    pub(super) fn take_due(&mut self, now: Instant) -> Vec<Subject> {
        let due = self.0.iter_mut().filter(|(_, size)| size.due <= now).map(|(subject, size)| {
            size.due = now + SHORTEST_PERIOD;
            subject.clone()
        });
        due.collect()
    }

    /// Takes the results of walks that ran one after another. Their common period keeps the host's whole share of
    /// time for measuring small, however many copies it has.
    pub(super) fn note(&mut self, results: Vec<Measured>, now: Instant) {
        let took: Duration = results.iter().map(|measured| measured.took).sum();
        for Measured { subject, bytes, replaced, .. } in results {
            let Some(size) = self.0.get_mut(&subject) else { continue };
            size.rested = now + took * REST_FACTOR;
            size.due = size.rested.max(now + SHORTEST_PERIOD);
            let is_news = |new: &u64| size.bytes.is_none_or(|old| old.abs_diff(*new) > old / TOLERANCE);
            size.bytes = bytes.filter(is_news).or(size.bytes);
            if bytes.is_some() {
                size.replaced = replaced;
            }
        }
    }

    pub(super) fn fill_in(&self, report: &mut HostVolumes) {
        for (subject, size) in &self.0 {
            if let Subject::Volume(name, _) = subject
                && size.replaced.count > 0
            {
                report.replaced.insert(name.clone(), size.replaced.clone());
            }
            let bytes = match subject {
                Subject::Volume(name, _) => report.volumes.get_mut(name).map(|volume| &mut volume.bytes),
                Subject::SetAside(key) => report.set_aside.get_mut(key).map(|copy| &mut copy.bytes),
            };
            if let Some(bytes) = bytes {
                *bytes = size.bytes;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use skep_model::data::volume::{LocalVolume, SetAsideCopy};

    use super::*;

    #[test]
    fn a_size_is_measured_rarely_and_reported_only_after_a_real_change() {
        let mut disk = HostVolumes::default();
        disk.volumes.insert("unmarked".into(), LocalVolume::default());
        let (mut sizes, start) = (Sizes::default(), Instant::now());
        sizes.follow(&disk, start);
        assert_eq!(sizes.next_due(), None);

        disk.set_aside.insert("key".into(), SetAsideCopy::default());
        sizes.follow(&disk, start);
        let mut measure = |bytes, took_ms| {
            let now = sizes.next_due().unwrap();
            let [subject] = sizes.take_due(now).try_into().unwrap();
            sizes.note(
                vec![Measured {
                    subject,
                    bytes,
                    replaced: ReplacedFiles::default(),
                    took: Duration::from_millis(took_ms),
                }],
                now,
            );
            sizes.fill_in(&mut disk);
            (disk.set_aside["key"].bytes, (sizes.next_due().unwrap() - now).as_secs())
        };
        assert_eq!(measure(Some(1_000), 1), (Some(1_000), 60));
        assert_eq!(measure(Some(1_040), 3_000), (Some(1_000), 300));
        assert_eq!(measure(None, 1), (Some(1_000), 60));
        assert_eq!(measure(Some(1_060), 1), (Some(1_060), 60));
        let usual = sizes.next_due().unwrap();
        sizes.hasten();
        assert_eq!(usual - sizes.next_due().unwrap(), Duration::from_millis(59_900));
    }
}
