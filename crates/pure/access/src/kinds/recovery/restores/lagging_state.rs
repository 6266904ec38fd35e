//! Names the data that is ahead of a lost swarm's last state. The state is saved only after its images, so a server
//! that dies soon after a deploy can leave backups of volumes whose release the state does not have.

use skep_model::Timestamp;
use skep_model::data::backup::{IMAGES, Lineage, SWARM_STATE, Snapshot, dependable};
use skep_model::data::volume::Volume;
use skep_model::deploys::stack::Stack;
use skep_store::View;

use crate::facts::Listing;
use crate::plain_copies;

/// Returns a sentence for each such volume. `lost` is the content of the snapshot `state`.
pub fn ahead_of_state(
    lost: &View,
    state: &Snapshot,
    listings: &[Listing],
    lineage: &Lineage,
    now: Timestamp,
) -> Vec<String> {
    let plain = plain_copies::all(lost);
    let of_volumes = listings.iter().filter(|listing| ![SWARM_STATE, IMAGES].contains(&listing.name.as_str()));
    let sentences = of_volumes.filter(|listing| !plain.contains_key(&listing.name)).filter_map(|listing| {
        let newest = dependable(&listing.snapshots, now).into_iter().find(|snapshot| lineage.includes(snapshot))?;
        let (name, details) = (&listing.name, &newest.details);
        if newest.moment <= state.moment {
            return None;
        }
        if lost.get::<Volume>(name).is_none_or(|volume| volume.status.home.node().is_none()) {
            return Some(format!(
                "The volume {name} is newer than the saved state, which lacks it and its services. Run `skep backup \
                 restore {name}`, and then deploy them again."
            ));
        }
        let stack = details.stack.as_ref()?;
        let saved = lost.get::<Stack>(stack).map_or(0, |stored| stored.spec.wanted);
        (details.revision > saved).then(|| {
            format!(
                "{name} has the data of revision {} of {stack}, but the saved state ends at revision {saved}, which may \
                 be unable to read it. Deploy the newer release again.",
                details.revision
            )
        })
    });
    sentences.collect()
}
