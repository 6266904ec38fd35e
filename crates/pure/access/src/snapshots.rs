//! Decides which backup snapshots a caller may list. An operator (a user who is limited to some stacks) sees only the
//! snapshots of those stacks.

use skep_model::Timestamp;
use skep_model::data::backup::{SWARM_STATE, Snapshot, TargetSlot};
use skep_store::View;

use crate::caller::Caller;
use crate::denied::{Denied, Result};
use crate::facts::Listing;
use crate::kinds::recovery::backup_target;
use crate::operator::Operator;
use crate::selection::Selection;

/// A listing of snapshots that the caller may ask for.
pub struct SnapshotQuery<'a> {
    selection: &'a Selection,
    operator: Option<Operator<'a>>,
}

#[derive(Debug, Default)]
pub struct VisibleSnapshots {
    /// Each with the name of its volume.
    pub snapshots: Vec<(String, Snapshot)>,
    /// A sentence for each repository that cannot be read in full.
    pub problems: Vec<String>,
}

impl<'a> SnapshotQuery<'a> {
    /// # Errors
    ///
    /// Fails if the selection is not the caller's, or the swarm has no target.
    pub fn new(view: &'a View, caller: &'a Caller, selection: &'a Selection) -> Result<Self> {
        let operator = Operator::of(caller, view)?;
        if let Some(operator) = &operator {
            operator.may_select(selection).map_err(Denied::Forbidden)?;
        }
        backup_target::find(view, TargetSlot::First)?;
        Ok(Self { selection, operator })
    }

    /// Names of the repositories to read; empty for all. Only a snapshot knows its stack for sure.
    pub fn repositories(&self) -> Vec<String> {
        match self.selection {
            Selection::Volumes(names) => names.iter().cloned().collect(),
            Selection::Stack(_) | Selection::All => Vec::new(),
        }
    }

    pub fn select(&self, mut listings: Vec<Listing>) -> VisibleSnapshots {
        listings.sort_by(|a, b| a.name.cmp(&b.name));
        let mut visible = VisibleSnapshots::default();
        for listing in listings {
            let name = &listing.name;
            let is_own = |operator: &Operator<'_>| name != SWARM_STATE && operator.owns_volume(name).is_ok();
            if self.operator.as_ref().is_none_or(is_own) {
                visible.problems.extend(listing.trouble());
            }
            let shown = listing.snapshots.into_iter().filter(|snapshot| self.shows(snapshot));
            visible.snapshots.extend(shown.map(|snapshot| (name.clone(), snapshot)));
        }
        visible
    }

    fn shows(&self, snapshot: &Snapshot) -> bool {
        let is_selected = match self.selection {
            Selection::Stack(stack) => snapshot.details.stack.as_ref() == Some(stack),
            Selection::Volumes(_) | Selection::All => true,
        };
        is_selected && self.operator.as_ref().is_none_or(|operator| operator.may_see(snapshot))
    }
}

impl Listing {
    /// Returns a sentence if a snapshot is dated in the future. It may be this host's clock that is wrong.
    pub(crate) fn misdated(&self, now: Timestamp) -> Option<String> {
        let last = self.snapshots.iter().rfind(|snapshot| snapshot.is_from_future(now))?;
        let (id, name, moment) = (last.short_id(), &self.name, last.moment.whole_seconds());
        Some(format!(
            "Snapshot {id} of {name} is dated {moment}, in the future, so only its id chooses it. Check the clocks."
        ))
    }

    /// Returns a sentence if the listing lacks some of the repository's snapshots.
    pub(crate) fn trouble(&self) -> Option<String> {
        let name = &self.name;
        match (&self.problem, self.damaged.first()) {
            (Some(problem), _) => {
                Some(format!("The backups of {name} cannot be read: {}.", problem.trim_end_matches('.')))
            }
            (None, Some(id)) => Some(format!(
                "The backups of {name} have damaged snapshots, which are left out: {} in all, such as {id:.8}.",
                self.damaged.len()
            )),
            (None, None) => None,
        }
    }
}
