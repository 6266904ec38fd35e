//! Decides which backups (snapshots) count as this swarm's own: those that it made, and those from the swarms that it
//! was restored from, up to the restored moment.
//!
//! A restore may choose such a snapshot automatically. Any other snapshot is restored only if the user gives its id.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::Snapshot;
use crate::Timestamp;

/// The swarms whose snapshots count as a swarm's own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Lineage {
    /// The name under which it writes snapshots. It removes no others.
    pub owner: String,
    /// The swarms from which it was restored, each with the time of that. They may have gone on since.
    pub ancestors: BTreeMap<String, Timestamp>,
}

impl Lineage {
    pub fn of(owner: &str) -> Self {
        Self { owner: owner.to_owned(), ancestors: BTreeMap::new() }
    }

    /// The lineage of a swarm that is restored from this one's backups up to `until`.
    #[must_use]
    pub fn successor(mut self, owner: String, until: Timestamp) -> Self {
        self.ancestors.insert(std::mem::replace(&mut self.owner, owner), until);
        self
    }

    pub fn includes(&self, snapshot: &Snapshot) -> bool {
        let maker = &snapshot.details.swarm;
        *maker == self.owner || self.ancestors.get(maker).is_some_and(|until| snapshot.moment <= *until)
    }
}

/// Returns the snapshots of one repository that skep made, that hold data in use, and whose time can be true, the
/// newest first. A time is wrong if it is ahead of `now`, or after that of a snapshot which the same swarm made later.
pub fn dependable(snapshots: &[Snapshot], now: Timestamp) -> Vec<&Snapshot> {
    let mut found = Vec::from_iter(snapshots.iter().filter(|it| it.consistency.is_some() && !it.is_hollow()));
    found.retain(|snapshot| !snapshot.is_from_future(now) && !snapshot.details.is_set_aside);
    let superseded = BTreeSet::from_iter(found.iter().flat_map(|snapshot| &snapshot.details.supersedes));
    found.retain(|snapshot| !superseded.contains(&snapshot.id));
    found.sort_by_key(|snapshot| snapshot.moment);
    found.reverse();
    found
}
