//! Lists the earlier states to which a volume can return: replaced data that a node still keeps, standby copies on
//! other nodes, and backup snapshots (ADR 0057).
//!
//! Every command that brings old data back reads this list, so that no command skips a newer state without saying so.

use std::time::Duration;

use skep_model::Timestamp;
use skep_model::data::backup::{Snapshot, TargetSlot};
use skep_model::data::volume::{HostVolumes, Marker, Volume};
use skep_model::monitoring::overview::EarlierStateKind;
use skep_model::time::in_words;
use skep_store::View;

use crate::facts::Listing;
use crate::kinds::storage::volume_facts::{hostname, is_at_home, is_up};

/// The id of a volume's standby in the list.
pub const STANDBY: &str = "standby";

/// Time within which the two targets get one backup, in turn.
const SAME_BACKUP: Duration = Duration::from_mins(10);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EarlierState {
    /// The key of a copy, the beginning of a snapshot's id, or [`STANDBY`].
    pub id: String,
    pub kind: StateKind,
    /// It has no later write.
    pub moment: Timestamp,
    /// A node's hostname, or the name of a target.
    pub place: String,
    pub bytes: Option<u64>,
    /// False if its node is down.
    pub is_within_reach: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateKind {
    /// Data that was removed or replaced, or that a move has left behind.
    Copy,
    Standby,
    Snapshot(TargetSlot),
}

impl StateKind {
    pub fn noun(self) -> &'static str {
        match self {
            Self::Copy => "copy",
            Self::Standby => "standby",
            Self::Snapshot(_) => "snapshot",
        }
    }
}

impl From<StateKind> for EarlierStateKind {
    fn from(kind: StateKind) -> Self {
        match kind {
            StateKind::Copy => Self::Copy,
            StateKind::Standby => Self::Standby,
            StateKind::Snapshot(_) => Self::Snapshot,
        }
    }
}

impl EarlierState {
    fn of_snapshot(slot: TargetSlot, snapshot: &Snapshot) -> Self {
        Self {
            id: snapshot.short_id().to_owned(),
            kind: StateKind::Snapshot(slot),
            moment: snapshot.moment,
            place: if slot.is_first() { "the backup target" } else { "the second target" }.to_owned(),
            bytes: Some(snapshot.bytes),
            is_within_reach: true,
        }
    }

    fn sentence(&self, volume: &str, now: Timestamp) -> String {
        let Self { id, kind, moment, place, .. } = self;
        format!(
            "{volume} has a NEWER state: a {} from {} ({} ago), at {place}. `skep volume undo {volume} {id}` takes it",
            kind.noun(),
            moment.whole_seconds(),
            in_words(now.since(*moment))
        )
    }
}

/// Returns the states that the swarm knows without asking a target, the newest first.
pub fn earlier_states(view: &View, name: &str) -> Vec<EarlierState> {
    let volume = view.get::<Volume>(name);
    let mut states = Vec::new();
    for node in view.nodes().map(|node| &node.id) {
        let Some(report) = view.get::<HostVolumes>(node.as_str()).map(|stored| stored.spec) else { continue };
        let on_node = |id: &str, kind, moment, bytes| {
            let (place, is_within_reach) = (hostname(view, node), is_up(view, node));
            EarlierState { id: id.to_owned(), kind, moment, place, bytes, is_within_reach }
        };
        for (key, copy) in report.set_aside_of(name) {
            let mut spent = volume.iter().flat_map(|volume| &volume.status.spent);
            let spent = spent.find(|spent| spent.node == *node && spent.key == *key);
            // The files of a transfer that has failed have never been the data.
            let is_abandoned = spent.is_none() && copy.marker.as_ref().is_some_and(Marker::is_staged);
            if !is_abandoned && spent.is_none_or(|spent| spent.kept_until.is_some()) {
                let moment = volume.as_ref().map_or(copy.since, |volume| volume.status.in_use_until(copy));
                states.push(on_node(key, StateKind::Copy, moment, copy.bytes));
            }
        }
        let standby = volume.as_ref().and_then(|volume| {
            let standby = volume.status.standby.as_ref().filter(|standby| standby.node == *node)?;
            report.standby(name, &volume.spec.marker(standby.epoch))?.moment
        });
        states.extend(standby.map(|moment| on_node(STANDBY, StateKind::Standby, moment, None)));
    }
    for slot in TargetSlot::BOTH {
        let last_good = view.backup_history(slot, name).and_then(|history| history.last_good.as_ref());
        states.extend(last_good.filter(|last| !last.is_hollow()).map(|last| EarlierState::of_snapshot(slot, last)));
    }
    states.sort_by_key(|state| std::cmp::Reverse(state.moment));
    states
}

/// Returns a sentence on the newest copy. After a removal by mistake, the newest snapshot may be of an empty volume.
pub(crate) fn name_older_copy(view: &View, name: &str, chosen: Timestamp, now: Timestamp) -> Option<String> {
    let copy = earlier_states(view, name).into_iter().find(|state| state.kind == StateKind::Copy)?;
    let (id, place, age) = (&copy.id, &copy.place, in_words(now.since(copy.moment)));
    (copy.moment <= chosen).then(|| {
        format!("{place} also keeps the data that {name} had until {age} ago: `skep volume undo {name} {id}` takes it.")
    })
}

/// The state that a command is about to make the volume's data.
pub(crate) struct Choice<'a> {
    pub(crate) volume: &'a str,
    pub(crate) id: &'a str,
    pub(crate) moment: Timestamp,
    /// False if the user has left the choice to skep.
    pub(crate) is_named: bool,
}

/// Returns a sentence on the newest state, if that is newer than the chosen one. `listed` has snapshots of the target
/// in that slot, of which those of related swarms and of set-aside data count too.
///
/// # Errors
///
/// If the data is lost, nobody wants an older state than the newest without saying so. The error is the reason.
pub(crate) fn name_newer(
    view: &View,
    choice: &Choice<'_>,
    listed: Option<(TargetSlot, &[Listing])>,
    now: Timestamp,
) -> Result<Option<String>, String> {
    let Choice { volume: name, id, moment, is_named } = *choice;
    let lineage = view.lineage();
    let mut states = earlier_states(view, name);
    if let Some((slot, listings)) = listed {
        let snapshots = listings.iter().filter(|listing| listing.name == name).flat_map(|listing| &listing.snapshots);
        let related = snapshots.filter(|it| match lineage.includes(it) {
            true => it.details.is_set_aside,
            false => lineage.ancestors.contains_key(&it.details.swarm),
        });
        states.extend(related.filter(|it| !it.is_hollow()).map(|it| EarlierState::of_snapshot(slot, it)));
    }
    let has_missed_backup =
        listed.and_then(|(slot, _)| view.backup_history(slot, name)).is_some_and(|history| history.failure.is_some());
    let is_same_backup = |state: &EarlierState| {
        let is_of_other = listed.is_some_and(|(slot, _)| state.kind == StateKind::Snapshot(slot.other()));
        is_of_other && !has_missed_backup && state.moment.since(moment) < SAME_BACKUP
    };
    let volume = view.get::<Volume>(name);
    let home = volume.as_ref().and_then(|it| it.status.home.node()).map(|node| hostname(view, node));
    let is_lost = home.is_some() && volume.is_some_and(|it| !is_at_home(view, &it));
    if !is_lost {
        // Where the present data has replaced the chosen copy, later snapshots and standbys have the present data,
        // which the user is leaving.
        let is_undo =
            states.iter().any(|it| it.id == id && it.kind == StateKind::Copy && Some(&it.place) == home.as_ref());
        states.retain(|state| !is_same_backup(state) && (!is_undo || state.kind == StateKind::Copy));
    }
    states.retain(|state| state.is_within_reach && state.id != id && !state.moment.is_ahead_of(now));
    let newer = states.iter().filter(|state| state.moment > moment).max_by_key(|state| state.moment);
    let Some(newer) = newer else { return Ok(None) };
    let sentence = newer.sentence(name, now);
    if is_lost && !is_named && !is_same_backup(newer) {
        return Err(format!("{sentence}, and `skep volume undo {name} {id}` the older one"));
    }
    Ok(Some(format!("{sentence}.")))
}
