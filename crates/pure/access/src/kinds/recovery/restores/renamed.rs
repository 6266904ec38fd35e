//! Finds the snapshots that a volume got before it was renamed. The backup target stores them under the volume's former
//! name.

use std::collections::BTreeMap;

use skep_model::data::volume::Volume;
use skep_store::View;

use crate::facts::Listing;
use crate::intent::VolumeRestoreRequest;
use crate::kinds::recovery::transfers::former_names::former_names;
use crate::selection::Selection;

/// The listings by the volumes' present names.
pub(super) struct Renamed {
    pub(super) listings: Vec<Listing>,
    /// The repository of each snapshot that has moved to another listing, by the snapshot's id.
    pub(super) repositories: BTreeMap<String, String>,
}

impl Renamed {
    /// A former name that the user has typed keeps its snapshots. A path is read from the volume's own repository.
    pub(super) fn of(view: &View, requested: &VolumeRestoreRequest, listings: &[Listing]) -> Self {
        let is_typed = |name: &str| matches!(&requested.selection, Selection::Volumes(names) if names.contains(name));
        let mut present_names = BTreeMap::new();
        for volume in view.all::<Volume>().filter(|it| it.status.home.node().is_some() && requested.path.is_empty()) {
            let formers = former_names(view, volume.name).into_iter().filter(|former| !is_typed(former));
            present_names.extend(formers.map(|former| (former, volume.name)));
        }
        let present = |name: &str| present_names.get(name).copied().unwrap_or(name).to_owned();
        let (mut merged, mut repositories) = (BTreeMap::<String, Listing>::new(), BTreeMap::new());
        for mut listing in listings.iter().cloned() {
            let name = present(&listing.name);
            for snapshot in &mut listing.snapshots {
                let details = &mut snapshot.details;
                details.companions.iter_mut().chain(&mut details.stack_volumes).for_each(|it| *it = present(it));
                repositories.extend((name != listing.name).then(|| (snapshot.id.clone(), listing.name.clone())));
            }
            let own = merged.entry(name.clone()).or_insert_with(|| Listing { name, ..Listing::default() });
            own.snapshots.append(&mut listing.snapshots);
            own.snapshots.sort_by_key(|snapshot| snapshot.moment);
            own.damaged.append(&mut listing.damaged);
            own.problem = own.problem.take().or(listing.problem);
        }
        Self { listings: merged.into_values().collect(), repositories }
    }
}
