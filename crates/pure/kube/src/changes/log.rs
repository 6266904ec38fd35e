//! The buffer of recent changes that Kubernetes watches read. It keeps the newest changes, within limits of age and
//! memory.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use skep_kubeapi::{Resource, Status};
use skep_model::kubernetes::WriteCount;
use skep_store::{Event, View};

use super::step::{KindKey, Step, key_of, locked};
use super::versions::Versions;

const LIFE: Duration = Duration::from_secs(300);
pub(super) const MAX_BYTES: usize = 64 << 20;

#[derive(Default)]
pub struct ChangeLog {
    recent: Mutex<Recent>,
    /// The estimated memory of all steps. Each adds what it computes.
    bytes: Arc<AtomicUsize>,
    versions: Mutex<BTreeMap<KindKey, Arc<Versions>>>,
}

#[derive(Default)]
struct Recent {
    newest: View,
    /// Each with the time at which it was recorded.
    steps: VecDeque<(Arc<Step>, Duration)>,
    is_rewound: bool,
}

/// The error after which a client lists again.
pub fn expired(index: u64) -> Status {
    Status::new(410, "Expired", format!("the resource version has expired: this manager has no state at index {index}"))
}

impl ChangeLog {
    /// Without `events` the way to this View is not known, and the log begins anew. `now` is on a monotonic clock.
    pub fn record(&self, view: &View, events: Option<Arc<[Event]>>, now: Duration) {
        let mut recent = locked(&self.recent);
        let before = std::mem::replace(&mut recent.newest, view.without_cache());
        recent.is_rewound |= view.index() < before.index();
        match events {
            Some(events) => {
                let step = Step::new(before, view.without_cache(), events, self.bytes.clone());
                recent.steps.push_back((Arc::new(step), now));
            }
            None => recent.steps.drain(..).for_each(|(step, _)| step.retire()),
        }
        drop(recent);
        self.trim(now);
    }

    /// The newest step stays whatever its size, so that a watch that keeps up never expires.
    pub fn trim(&self, now: Duration) {
        let steps = &mut locked(&self.recent).steps;
        while let Some((oldest, recorded_at)) = steps.front() {
            let is_full = steps.len() > 1 && self.bytes.load(Ordering::Relaxed) > MAX_BYTES;
            if !is_full && now.saturating_sub(*recorded_at) <= LIFE {
                break;
            }
            oldest.retire();
            steps.pop_front();
        }
    }

    /// Whether the Raft log has gone back, as when a backup is restored. Versions then belong to another history.
    pub fn is_rewound(&self) -> bool {
        locked(&self.recent).is_rewound
    }

    /// Returns up to `limit` steps after this index, oldest first. Fails if one of them is gone.
    pub fn steps_after(&self, index: u64, limit: usize) -> Result<Vec<Arc<Step>>, Status> {
        let recent = locked(&self.recent);
        if index < recent.steps.front().map_or(&recent.newest, |(oldest, _)| &oldest.before).index() {
            return Err(expired(index));
        }
        let first = recent.steps.partition_point(|(step, _)| step.index() <= index);
        Ok(recent.steps.range(first..).take(limit).map(|(step, _)| step.clone()).collect())
    }

    pub fn view_at(&self, index: u64) -> Result<View, Status> {
        let newest = locked(&self.recent).newest.without_cache();
        Ok(self.steps_after(index, 1)?.first().map_or(newest, |next| next.before.without_cache()))
    }

    /// The View right after a write that was decided at this index. Writes of this API are serial, so it is the next.
    pub fn view_after_write(&self, index: u64) -> Option<View> {
        let steps = self.steps_after(index, usize::MAX).ok()?;
        let written = steps.iter().find(|step| step.events.iter().any(Event::is_about::<WriteCount>))?;
        Some(written.after.without_cache())
    }

    /// Returns the versions of a kind's objects, which are known at least up to this index.
    pub fn versions(&self, resource: &'static Resource, index: u64) -> Arc<Versions> {
        let begin = || Arc::new(Versions::new(index));
        let versions = locked(&self.versions).entry(key_of(resource)).or_insert_with(begin).clone();
        versions.advance(resource, index, &|known| self.steps_after(known, usize::MAX).ok());
        versions
    }

    /// Gives objects that were read from `view` their resourceVersion.
    pub fn stamp(&self, view: &View, resource: &'static Resource, objects: &mut [serde_json::Value]) {
        let mut versions = None;
        for object in objects.iter_mut().filter(|object| !super::reach::is_only_written(view, resource, object)) {
            versions.get_or_insert_with(|| self.versions(resource, view.index())).stamp(object, view.index());
        }
    }
}
