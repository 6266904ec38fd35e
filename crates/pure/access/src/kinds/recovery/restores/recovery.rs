//! Chooses the snapshots from which a lost swarm is recovered: a snapshot of its state, and a snapshot of each volume.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skep_model::Timestamp;
use skep_model::data::backup::{Lineage, Restoration, SWARM_STATE, Snapshot, dependable};
use skep_model::data::volume::Volume;
use skep_model::data::volume::mounts::FOLDER_LABEL;
use skep_model::deploys::stack::{DataStep, Stack};
use skep_model::resource::Stored;
use skep_model::size::format_bytes;
use skep_store::View;

use super::choose::Catalog;
use super::source::in_place;
use crate::facts::Listing;
use crate::kinds::recovery::backups::list;
use crate::volume_use::written_mounts;

/// Time after a state in which snapshots of volumes belong to it. They get their moment after their upload.
const SAME_BACKUP: Duration = Duration::from_mins(30);

/// A snapshot of a swarm's state.
pub struct StateChoice {
    pub snapshot: Snapshot,
    /// Later snapshots of volumes belong to a later state. `None` for the last.
    pub until: Option<Timestamp>,
    /// The last state of that swarm or of one that has replaced it, if it is later than the chosen one.
    pub newest: Option<Snapshot>,
    pub notes: Vec<String>,
}

impl StateChoice {
    /// `id` and `swarm` are beginnings, or empty. A swarm is only chosen by itself if it is alone, or if it has
    /// replaced all others.
    pub fn of(listing: &Listing, id: &str, swarm: &str, now: Timestamp) -> Result<Self, String> {
        let all = dependable(&listing.snapshots, now);
        let notes = Vec::from_iter(listing.trouble().into_iter().chain(listing.misdated(now)));
        let mut found = Vec::from_iter(listing.snapshots.iter().filter(|it| it.id.starts_with(id)));
        if id.is_empty() {
            let mut seen = BTreeSet::new();
            found = all.iter().copied().filter(|it| seen.insert(&it.details.swarm)).collect();
            let is_replaced = |last: &Snapshot| {
                let first_of_heirs = all.iter().rfind(|it| it.details.ancestors.contains(&last.details.swarm));
                first_of_heirs.is_some_and(|first| first.moment > last.moment)
            };
            found.retain(|last| !swarm.is_empty() || !is_replaced(last));
        }
        found.retain(|it| it.details.swarm.starts_with(swarm));
        let describe =
            |it: &&Snapshot| format!("{:.8} (host {}, {})", it.details.swarm, it.host, it.moment.whole_seconds());
        let snapshot = match found[..] {
            [only] => only.clone(),
            [] if listing.snapshots.is_empty() => return Err(
                "it has no snapshot of a swarm's state; create a swarm, set this target with its recovery key, and \
                 restore the volumes"
                    .to_owned(),
            ),
            [] => return Err(format!("it has no such snapshot of a swarm's state. {}", notes.join(" "))),
            _ if id.is_empty() => {
                return Err(format!(
                    "several swarms back up there; choose one with --from-swarm: {}",
                    list(found.iter().map(describe))
                ));
            }
            _ => return Err(format!("the ids of several snapshots begin with {id}; give more of it")),
        };
        let next = all.iter().rfind(|it| it.details.swarm == snapshot.details.swarm && it.moment > snapshot.moment);

        let until = next.map(|next| next.moment.min(snapshot.moment.plus(SAME_BACKUP)));
        let swarm = &snapshot.details.swarm;
        let last = all.iter().find(|it| it.details.swarm == *swarm || it.details.ancestors.contains(swarm));
        let newest = last.filter(|last| last.moment > snapshot.moment).map(|last| (*last).clone());
        Ok(Self { snapshot, until, newest, notes })
    }
}

/// How the backups in a lost swarm's other target compare with those in the target that the user has named.
#[derive(Debug, PartialEq, Eq)]
pub enum OtherTarget {
    /// It has a newer state, and no volume is older there.
    IsAhead,
    /// It has newer backups of these volumes, which may be none.
    HasNewer(Vec<String>),
}

impl OtherTarget {
    /// Returns the volumes of a lost swarm that count in the comparison.
    pub fn wanted_volumes(lost: &View) -> Vec<&str> {
        let is_off = crate::volume_use::left_out_of_backups(lost);
        let homed = lost.all::<Volume>().filter(|volume| volume.status.home.node().is_some());
        homed.map(|volume| volume.name).filter(|name| !is_off.contains(*name)).collect()
    }

    /// `state` is the chosen state in the named target. Swarms that have replaced its own count, too.
    pub fn compare(state: &Snapshot, volumes: &[&str], named: &[Listing], other: &[Listing], now: Timestamp) -> Self {
        let swarm = &state.details.swarm;
        let newest = |listings: &[Listing], name: &str| {
            let snapshots = listings.iter().filter(|it| it.name == name).flat_map(|it| dependable(&it.snapshots, now));
            let own = snapshots.filter(|it| it.details.swarm == *swarm || it.details.ancestors.contains(swarm));
            own.map(|snapshot| snapshot.moment).max()
        };
        let is_newer = |name: &str| newest(other, name) > newest(named, name);
        if is_newer(SWARM_STATE) && volumes.iter().all(|name| newest(other, name) >= newest(named, name)) {
            return Self::IsAhead;
        }
        Self::HasNewer(volumes.iter().copied().filter(|name| is_newer(name)).map(str::to_owned).collect())
    }
}

/// The snapshots of a lost swarm's volumes. Each gets its newest, as `skep backup status` has said.
#[derive(Default)]
pub struct RecoveryChoice {
    /// The volumes of one task come back together or not at all.
    pub groups: Vec<BTreeMap<String, Restoration>>,
    /// Volumes that were left out of backups on purpose, and have none.
    pub empty: BTreeSet<String>,
    pub plan: Vec<String>,
    pub missing: Vec<String>,
}

impl RecoveryChoice {
    /// The volumes in `at_hand` need none, because the host has their data.
    pub fn of(view: &View, listings: &[Listing], lineage: &Lineage, at_hand: &[&str], now: Timestamp) -> Self {
        let catalog = Catalog::new(listings, lineage.clone(), now);
        let mut open =
            BTreeSet::from_iter(view.all::<Volume>().filter(|it| it.status.home.node().is_some()).map(|it| it.name));
        open.retain(|name| !at_hand.contains(name));
        // The newest first, so that the old snapshot of a former companion holds no volume back.
        let returned = rolled_back(view);
        let mut choices =
            Vec::from_iter(open.iter().map(|name| match (catalog.in_place(name, ""), returned.get(name)) {
                (Ok(newest), Some((at, id))) if newest.snapshots[name].moment < *at => {
                    (*name, catalog.in_place(name, id))
                }
                (newest, _) => (*name, newest),
            }));
        choices
            .sort_by_key(|(name, choice)| std::cmp::Reverse(choice.as_ref().ok().map(|it| it.snapshots[name].moment)));
        let is_off = crate::volume_use::left_out_of_backups(view);
        let mut chosen = Self::default();
        for (name, choice) in choices {
            let is_saved =
                listings.iter().any(|it| it.name == name && (it.problem.is_some() || !it.snapshots.is_empty()));
            let is_folder = view.get::<Volume>(name).is_some_and(|it| it.spec.labels.contains_key(FOLDER_LABEL));
            if is_off.contains(name) && !is_saved && is_folder {
                // Its service may take an empty folder for the removal of all its files.
                chosen.missing.push(format!(
                    "The folder of {name} was left out of backups, so its services wait. Put its files in place if you \
                     have them, and run `skep volume forget {name}`."
                ));
            } else if is_off.contains(name) && !is_saved {
                chosen.plan.push(format!("{name} starts empty, because its backups were switched off."));
                chosen.empty.insert(name.to_owned());
            } else if open.contains(name) {
                let group = choice.and_then(|choice| {
                    chosen.plan.extend(choice.notes);
                    let wanted = choice.snapshots.into_iter().filter(|(name, _)| open.contains(name));
                    wanted
                        .map(|(name, snapshot)| Ok((name.to_owned(), in_place(view, name, snapshot, "", None)?)))
                        .collect()
                });
                match group.and_then(|group| check_folders(view, &group, at_hand).map(|()| group)) {
                    Ok(group) => chosen.add(group, &mut open),
                    Err(reason) => chosen.missing.push(format!("The volume {name} cannot come back: {reason}.")),
                }
            }
        }
        // Where folders overlap, the newest files must arrive last.
        chosen.groups.reverse();
        chosen
    }

    fn add(&mut self, mut group: BTreeMap<String, Restoration>, open: &mut BTreeSet<&str>) {
        // Several stacks can have one folder, as after a rename. All get its newest snapshot, which was chosen first.
        for source in group.values_mut().filter(|source| source.folder.is_some() && source.loader.is_none()) {
            let mut chosen = self.groups.iter().flat_map(BTreeMap::values);
            if let Some(newer) = chosen.find(|other| other.folder == source.folder) {
                source.clone_from(newer);
            }
        }
        for (name, Restoration { snapshot, folder, .. }) in &mut group {
            // With this list in every step, the record would grow with the square of the volumes.
            snapshot.details.stack_volumes.clear();
            open.remove(name.as_str());
            let (size, moment) = (format_bytes(snapshot.bytes), snapshot.moment.whole_seconds());
            self.plan.push(format!(
                "{} is snapshot {} ({size}), from {moment}.",
                folder.as_ref().map_or_else(|| name.clone(), |folder| format!("{name}, the folder {folder},")),
                snapshot.short_id()
            ));
        }
        self.groups.push(group);
    }
}

/// The volumes to which a stack's last revision has given old data, with the time and the snapshot's id. An earlier
/// backup has the data of the release that was undone.
fn rolled_back(view: &View) -> BTreeMap<&str, (Timestamp, &str)> {
    let of_stack = |stack: Stored<'_, Stack>| {
        let number = stack.status.has_data_of.or_else(|| Some(view.last_good(stack.name)?.number))?;
        let DataStep::Restore(volumes) = &view.revision(stack.name, number)?.data_step else { return None };
        let at = stack.status.ended.get(&number).map(|ended| ended.at).or(stack
            .status
            .rollout
            .as_ref()
            .map(|it| it.since))?;
        let in_target = volumes.iter().filter(|(_, source)| source.kept_on.is_none());
        Some(in_target.map(move |(name, source)| (name.as_str(), (at, source.snapshot.id.as_str()))))
    };
    view.all::<Stack>().filter_map(of_stack).flatten().collect()
}

/// Refuses a folder whose path gets another host's files. The folder that this host has goes first, and then one that a
/// service uses.
fn check_folders(view: &View, group: &BTreeMap<String, Restoration>, at_hand: &[&str]) -> Result<(), String> {
    let home = |name: &str| view.get::<Volume>(name).and_then(|volume| volume.status.home.node());
    let is_unused =
        |name: &str| view.services().flat_map(|it| written_mounts(view, it)).all(|mount| mount.name != name);
    let rank = |name: &str| (!at_hand.contains(&name), is_unused(name), home(name));
    for (name, folder) in group.iter().filter_map(|(name, source)| Some((name.as_str(), source.folder.as_ref()?))) {
        let mut others =
            view.volumes_of_folder(folder).filter(|other| home(other).is_some() && home(other) != home(name));
        if let Some(other) = others.find(|other| rank(other) < rank(name)) {
            return Err(format!(
                "{other} has the files of another host in {folder}. Join a further host, and run `skep backup restore \
                 {name} --node NODE`"
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use skep_model::data::backup::Details;

    use super::*;

    /// A target with one snapshot of the state, of `a` and of `b`. The moment 0 stands for none.
    fn target(moments: [i64; 3]) -> Vec<Listing> {
        let snapshot = |moment| Snapshot {
            id: format!("{moment}"),
            moment: Timestamp(moment),
            host: String::new(),
            consistency: Some(skep_model::data::backup::Consistency::Paused),
            details: Details { swarm: "lost".to_owned(), ..Details::default() },
            files: 1,
            bytes: 1,
        };
        let listing = |(name, moment): (&str, i64)| Listing {
            name: name.to_owned(),
            snapshots: Vec::from_iter((moment > 0).then(|| snapshot(moment))),
            ..Listing::default()
        };
        [SWARM_STATE, "a", "b"].into_iter().zip(moments).map(listing).collect()
    }

    #[test]
    fn the_other_target_is_taken_only_if_no_volume_loses_by_it() {
        let compare = |named, other| {
            let named = target(named);
            OtherTarget::compare(&named[0].snapshots[0], &["a", "b"], &named, &target(other), Timestamp(100))
        };
        let has_newer = |names: &[&str]| OtherTarget::HasNewer(names.iter().map(|name| (*name).to_owned()).collect());
        assert_eq!(compare([10, 11, 11], [20, 21, 21]), OtherTarget::IsAhead);
        assert_eq!(compare([20, 21, 21], [10, 11, 11]), has_newer(&[]));
        assert_eq!(compare([10, 11, 11], [20, 21, 0]), has_newer(&["a"]));
        assert_eq!(compare([10, 11, 9], [20, 21, 5]), has_newer(&["a"]));
        assert_eq!(compare([10, 11, 9], [20, 21, 0]), has_newer(&["a"]));
    }
}
