//! The snapshots that all watches of one kind and scope share.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use skep_kube::serving::target::Target;
use skep_kube::serving::watch::Snapshot;
use skep_os::locked;
use tokio::time::Instant;

/// Watches that are this many Views apart still share their work.
const KEPT_SNAPSHOTS: usize = 4;
/// Computing time that a watch may spend on the Views before the newest. One that would need more skips them.
const CATCH_UP_BUDGET: Duration = Duration::from_millis(20);
/// After a snapshot, a feed rests this many times as long as that took, so that watches do not slow a rollout.
const REST_FACTOR: u32 = 3;
const MAX_REST: Duration = Duration::from_secs(1);

pub(super) type SharedFeed = tokio::sync::Mutex<Feed>;

/// A feed lives as long as its watches.
#[derive(Default)]
pub(super) struct Feeds(Mutex<BTreeMap<String, Weak<SharedFeed>>>);

impl Feeds {
    pub(super) fn join(&self, target: &Target) -> Arc<SharedFeed> {
        let Target { resource, namespace, name, .. } = target;
        let key = [resource.group, resource.version, resource.plural, namespace, name].join("/");
        let mut feeds = locked(&self.0);
        feeds.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            let feed = Feed { recent: VecDeque::new(), cost: Duration::ZERO, rests_until: Instant::now() };
            let feed = Arc::new(SharedFeed::new(feed));
            feeds.retain(|_, other| other.strong_count() > 0);
            feeds.insert(key, Arc::downgrade(&feed));
            feed
        })
    }
}

pub(super) struct Feed {
    /// The last one that was computed comes first.
    recent: VecDeque<Arc<Snapshot>>,
    cost: Duration,
    pub(super) rests_until: Instant,
}

impl Feed {
    pub(super) fn latest(&self) -> Option<Arc<Snapshot>> {
        self.recent.front().cloned()
    }

    /// Returns the oldest snapshot from this index on.
    pub(super) fn first_from(&self, index: u64) -> Option<Arc<Snapshot>> {
        self.recent.iter().filter(|snapshot| snapshot.index() >= index).min_by_key(|snapshot| snapshot.index()).cloned()
    }

    pub(super) fn affordable_steps(&self) -> usize {
        CATCH_UP_BUDGET.div_duration_f64(self.cost) as usize
    }

    pub(super) fn add(&mut self, snapshot: Arc<Snapshot>, cost: Duration) {
        self.recent.push_front(snapshot);
        self.recent.truncate(KEPT_SNAPSHOTS);
        self.cost = cost;
        self.rests_until = Instant::now() + (cost * REST_FACTOR).min(MAX_REST);
    }
}
