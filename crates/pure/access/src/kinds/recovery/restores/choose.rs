//! Chooses the snapshots to restore, from the lists of snapshots in the backup repositories.
//!
//! The volumes of one backup were saved at the same moment. A restore over existing volumes must take all of them from
//! one such moment, because a database does not start if its data and its log are from different moments.

use std::collections::{BTreeMap, BTreeSet};

use skep_model::Timestamp;
use skep_model::data::backup::{Lineage, SWARM_STATE, Snapshot, dependable, volume_of};

use crate::facts::Listing;
use crate::kinds::recovery::backups::list;

/// The error is the reason why nothing can be restored.
type Result<T> = std::result::Result<T, String>;
/// Snapshots by the name of their volume.
type Snapshots<'a> = BTreeMap<&'a str, &'a Snapshot>;

#[derive(Debug, Default)]
pub(super) struct Choice<'a> {
    pub(super) snapshots: Snapshots<'a>,
    /// Sentences on the snapshots and volumes that were passed over.
    pub(super) notes: Vec<String>,
}

/// The listings of volumes, by name.
pub(super) struct Catalog<'a> {
    listings: BTreeMap<&'a str, &'a Listing>,
    /// The swarms whose snapshots are chosen without an id.
    lineage: Lineage,
    now: Timestamp,
}

impl<'a> Catalog<'a> {
    pub(super) fn new(listings: &'a [Listing], lineage: Lineage, now: Timestamp) -> Self {
        let of_volumes = listings.iter().filter(|listing| listing.name != SWARM_STATE);
        Self { listings: of_volumes.map(|listing| (listing.name.as_str(), listing)).collect(), lineage, now }
    }

    /// Returns the group members that a snapshot names, and that have no listing here.
    pub(super) fn unlisted_group_members(&self) -> BTreeSet<&'a str> {
        let snapshots = self.listings.values().flat_map(|listing| &listing.snapshots);
        let companions = snapshots.flat_map(|snapshot| &snapshot.details.companions).map(String::as_str);
        companions.filter(|name| !self.listings.contains_key(name)).collect()
    }

    /// Chooses one snapshot for a new volume. `id` is the beginning of an id, or empty for the newest.
    pub(super) fn for_new_name(&self, name: &'a str, id: &str) -> Result<Choice<'a>> {
        let snapshot = self.one(name, id)?;
        let mut notes = self.troubles([name]);
        if !snapshot.details.companions.is_empty() {
            let companions = list(&snapshot.details.companions);
            notes.push(format!("{name} was backed up together with {companions}, which this does not restore."));
        }
        Ok(Choice { snapshots: [(name, snapshot)].into(), notes })
    }

    /// Chooses a volume's snapshot, with its group members.
    pub(super) fn in_place(&self, name: &'a str, id: &str) -> Result<Choice<'a>> {
        let snapshot = self.one(name, id)?;
        let mut choice = if id.is_empty() { self.newest_whole(&[name])? } else { self.whole(&[name], snapshot)? };
        choice.notes.extend(self.troubles(choice.snapshots.keys().copied()));
        Ok(choice)
    }

    /// Chooses a moment for the volumes of `stack`, or for those of each stack. `id` gives the moment instead.
    /// Without an id, the volumes in `removed` are left out.
    pub(super) fn of_stacks(&self, stack: Option<&str>, id: &str, removed: &BTreeSet<&str>) -> Result<Choice<'a>> {
        let groups = self.groups(stack)?;
        let names = groups.concat();
        if names.is_empty() {
            return Err(format!("the target has no such backups{}", self.advice(self.listings.keys().copied())));
        }
        let mut choice = Choice::default();
        if id.is_empty() {
            for group in &groups {
                let (mut used, mut retired) = self.split_off_retired(group);
                if used.iter().any(|name| !removed.contains(name)) {
                    retired.extend(used.extract_if(.., |name| removed.contains(*name)));
                }
                choice.add(self.newest_whole(&used).or_else(|_| self.each_newest(&used))?)?;
                if !retired.is_empty() {
                    choice.notes.push(format!("Not restored, since their stack had given them up: {}.", list(retired)));
                }
            }
        } else {
            let snapshot = self.by_id(&names, id)?;
            let (present, absent): (Vec<&str>, Vec<&str>) =
                names.iter().partition(|name| self.at(name, snapshot.moment).is_some());
            choice = self.whole(&present, snapshot)?;
            if !absent.is_empty() {
                choice.notes.push(format!("Not restored, for lack of a snapshot of that moment: {}.", list(absent)));
            }
        }
        let unreadable = self.listings.iter().filter(|(_, listing)| listing.problem.is_some()).map(|(name, _)| *name);
        choice.notes.extend(self.troubles(unreadable.chain(choice.snapshots.keys().copied())));
        Ok(choice)
    }

    /// Returns the volumes of each stack. A volume has the stack of its newest snapshot; one without is alone.
    fn groups(&self, wanted: Option<&str>) -> Result<Vec<Vec<&'a str>>> {
        let mut stacks = BTreeMap::<&str, Vec<&str>>::new();
        let mut alone = Vec::new();
        // A node's own copy is restored only under a new name.
        for (&name, listing) in self.listings.iter().filter(|(name, _)| volume_of(name) == **name) {
            // Only the name of an unreadable repository hints at its stack.
            if listing.problem.is_some() && wanted.is_none_or(|stack| name.starts_with(&format!("{stack}_"))) {
                self.check_readable(name)?;
            }
            let Some(newest) = self.newest_first(name).into_iter().next() else { continue };
            match newest.details.stack.as_deref() {
                stack if wanted.is_some() && stack != wanted => {}
                Some(stack) => stacks.entry(stack).or_default().push(name),
                None => alone.push(vec![name]),
            }
        }
        Ok(stacks.into_values().chain(alone).collect())
    }

    /// Returns the volumes that a stack had at its last backup, and the others. Their moments would hold it back.
    fn split_off_retired(&self, names: &[&'a str]) -> (Vec<&'a str>, Vec<&'a str>) {
        let snapshots = names.iter().flat_map(|name| self.newest_first(name));
        let telling = snapshots.filter(|snapshot| names.iter().any(|name| has_volume(snapshot, name)));
        let newest = telling.max_by_key(|snapshot| snapshot.moment);
        names.iter().partition(|name| newest.is_none_or(|snapshot| has_volume(snapshot, name)))
    }

    /// Returns the newest moment that all the volumes and their group members have. Each volume has a snapshot.
    fn newest_whole(&self, names: &[&'a str]) -> Result<Choice<'a>> {
        let snapshots = names.iter().flat_map(|name| self.newest_first(name));
        let by_moment = BTreeMap::from_iter(snapshots.map(|snapshot| (snapshot.moment, snapshot)));
        let mut newest_partial = None;
        for (moment, snapshot) in by_moment.into_iter().rev() {
            match self.with_group_members(names, moment) {
                Ok(snapshots) => {
                    let passed_over = newest_partial.map(|(newer, lacking)| self.passed_over(names, newer, lacking));
                    return Ok(Choice { snapshots, notes: Vec::from_iter(passed_over) });
                }
                Err(lacking) => {
                    self.check_readable(lacking)?;
                    newest_partial.get_or_insert((snapshot, lacking));
                }
            }
        }
        let involved = BTreeSet::from_iter(names.iter().copied().chain(newest_partial.map(|(_, lacking)| lacking)));
        Err(format!(
            "no backup has all of {}. Choose a moment with --snapshot, or restore the volumes one by one, if need be \
             with --as",
            list(involved)
        ))
    }

    /// For a stack without any common moment, which release 0.2.0 allowed.
    fn each_newest(&self, names: &[&'a str]) -> Result<Choice<'a>> {
        let mut choice = Choice::default();
        names.iter().try_for_each(|name| choice.add(self.newest_whole(&[name])?))?;
        choice.notes.push(format!("No backup has all of {}, so each gets its newest snapshot.", list(names)));
        Ok(choice)
    }

    /// The end of a refusal for lack of a snapshot.
    fn advice<'b>(&self, names: impl IntoIterator<Item = &'b str>) -> String {
        let all = names.into_iter().flat_map(|name| self.snapshots(name));
        let foreign = all.filter(|it| it.consistency.is_some() && !self.lineage.includes(it));
        match list(BTreeSet::from_iter(foreign.map(|it| format!("{:.8}", it.details.swarm)))).as_str() {
            "" => "; `skep backup ls` lists what it has".to_owned(),
            swarms => format!(" by this swarm; to take those of another, name it with --from-swarm: {swarms}"),
        }
    }

    /// A volume that a stack no longer uses holds the others back for ever, so the sentence has the way round it.
    fn passed_over(&self, names: &[&'a str], newer: &Snapshot, lacking: &str) -> String {
        let moment = newer.moment.whole_seconds();
        let mut sentence =
            format!("Newer snapshots, up to {moment}, are passed over, because {lacking} lacks their moment.");
        let present = Vec::from_iter(names.iter().copied().filter(|name| self.at(name, newer.moment).is_some()));
        if self.with_group_members(&present, newer.moment).is_ok() {
            sentence += &format!(" `--snapshot {}` restores them without it.", newer.short_id());
        }
        sentence
    }

    /// Returns the volumes and their group members at the moment of a snapshot that the user chose.
    fn whole(&self, names: &[&'a str], chosen: &'a Snapshot) -> Result<Choice<'a>> {
        let mut snapshots = self.with_group_members(names, chosen.moment).or_else(|lacking| {
            self.check_readable(lacking)?;
            Err(format!(
                "{lacking} belongs with snapshot {}, but has none of that moment. Choose another, or restore under a \
                 new name with --as",
                chosen.short_id()
            ))
        })?;
        // A repository can have two snapshots of one moment, if restic has copied or rewritten one.
        for (name, snapshot) in &mut snapshots {
            if self.snapshots(name).any(|own| own.id == chosen.id) {
                *snapshot = chosen;
            }
        }
        Ok(Choice { snapshots, notes: Vec::new() })
    }

    /// The error is the name of a volume that lacks the moment.
    fn with_group_members(&self, names: &[&'a str], moment: Timestamp) -> std::result::Result<Snapshots<'a>, &'a str> {
        let mut found = Snapshots::new();
        let mut wanted = names.to_vec();
        while let Some(name) = wanted.pop() {
            let snapshot = self.at(name, moment).ok_or(name)?;
            if found.insert(name, snapshot).is_none() {
                wanted.extend(snapshot.details.companions.iter().map(String::as_str));
            }
        }
        Ok(found)
    }

    fn one(&self, name: &'a str, id: &str) -> Result<&'a Snapshot> {
        self.check_readable(name)?;
        if !id.is_empty() {
            return self.by_id(&[name], id);
        }
        let newest = self.newest_first(name).into_iter().next();
        newest.ok_or_else(|| format!("the target has no backup of it{}", self.advice([name])))
    }

    fn by_id(&self, names: &[&str], id: &str) -> Result<&'a Snapshot> {
        let all = names.iter().flat_map(|name| self.snapshots(name));
        match Vec::from_iter(all.filter(|snapshot| snapshot.id.starts_with(id)))[..] {
            [snapshot] => Ok(snapshot),
            [] => Err(format!("no snapshot's id begins with {id:.64}; `skep backup ls` lists them")),
            _ => Err(format!("the ids of several snapshots begin with {id}; give more of it")),
        }
    }

    fn snapshots(&self, name: &str) -> impl Iterator<Item = &'a Snapshot> + use<'a> {
        self.listings.get(name).copied().into_iter().flat_map(|listing| &listing.snapshots)
    }

    /// Leaves out the snapshots that only their id chooses.
    fn newest_first(&self, name: &str) -> Vec<&'a Snapshot> {
        let mut own = self.listings.get(name).map_or_else(Vec::new, |listing| dependable(&listing.snapshots, self.now));
        own.retain(|snapshot| self.lineage.includes(snapshot));
        own
    }

    fn at(&self, name: &str, moment: Timestamp) -> Option<&'a Snapshot> {
        self.snapshots(name).find(|snapshot| snapshot.moment == moment)
    }

    fn check_readable(&self, name: &str) -> Result<()> {
        match self.listings.get(name).and_then(|listing| listing.problem.as_ref()) {
            Some(problem) => Err(format!("the backups of {name} cannot be read: {problem}")),
            None => Ok(()),
        }
    }

    fn troubles(&self, names: impl IntoIterator<Item = &'a str>) -> Vec<String> {
        let listings = names.into_iter().filter_map(|name| self.listings.get(name));
        listings.flat_map(|listing| listing.trouble().into_iter().chain(listing.misdated(self.now))).collect()
    }
}

impl Choice<'_> {
    /// Stacks that share a volume can be restored together only at one moment.
    fn add(&mut self, other: Self) -> Result<()> {
        for (name, snapshot) in other.snapshots {
            if self.snapshots.insert(name, snapshot).is_some_and(|earlier| earlier.id != snapshot.id) {
                return Err(format!("{name} belongs to backups of different moments; restore by stack or by volume"));
            }
        }
        self.notes.extend(other.notes);
        Ok(())
    }
}

/// Whether the snapshot's stack had this volume.
fn has_volume(snapshot: &Snapshot, name: &str) -> bool {
    snapshot.details.stack_volumes.iter().any(|own| own == name)
}
