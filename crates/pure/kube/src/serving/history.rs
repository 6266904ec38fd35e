//! The recent Views of one manager, from which watches and paged lists resume.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_kubeapi::Status;
use skep_store::View;

/// Time for which a View is kept after the next one has come.
const LIFE: Duration = Duration::from_secs(300);
const MAX_VIEWS: usize = 256;

#[derive(Default)]
pub struct History {
    /// By index, with the time at which each was first seen.
    views: BTreeMap<u64, (View, Duration)>,
}

/// The error after which a client lists again.
pub fn expired(index: u64) -> Status {
    Status::new(410, "Expired", format!("the resource version has expired: this manager has no state at index {index}"))
}

impl History {
    /// `now` is on a monotonic clock.
    pub fn remember(&mut self, view: &View, now: Duration) {
        self.views.entry(view.index()).or_insert_with(|| (view.without_cache(), now));
        let is_old = |(_, seen_at): &(View, Duration)| now.saturating_sub(*seen_at) > LIFE;
        while self.views.len() > MAX_VIEWS || self.views.values().nth(1).is_some_and(is_old) {
            self.views.pop_first();
        }
    }

    pub fn newest_index(&self) -> u64 {
        self.views.last_key_value().map_or(0, |(index, _)| *index)
    }

    /// A neighbouring View is no substitute: it may lack an object that the client has seen.
    pub fn at(&self, index: u64) -> Result<View, Status> {
        self.views.get(&index).map(|(view, _)| view.without_cache()).ok_or_else(|| expired(index))
    }

    /// Returns the View that follows `index`, unless it is the newest or more than `max_steps` follow.
    pub fn step_after(&self, index: u64, max_steps: usize) -> Option<View> {
        let mut later = self.views.range(index.saturating_add(1)..);
        let (_, (next, _)) = later.next()?;
        (1..max_steps).contains(&later.count()).then(|| next.without_cache())
    }
}
