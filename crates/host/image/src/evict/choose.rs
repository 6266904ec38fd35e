//! Decides which images are evicted when the disk is nearly full. Pure: it reads neither the disk nor the clock.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skep_model::Timestamp;

use crate::id::{DiffId, ImageId};

/// Time for which a new image waits for its first container: `docker run` pulls and creates in two requests.
const FIRST_USE_GRACE: Duration = Duration::from_secs(120);

/// Use of an image by services and containers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Demand {
    Unused,
    /// Only the stopped containers of old tasks have it. The last of them ended at this time.
    OldTasks(Timestamp),
    /// A service or another container has it.
    Needed,
}

#[derive(Clone, Debug)]
pub(super) struct Facts {
    pub(super) id: ImageId,
    /// Time of its last pull or fetch; `None` if it cannot be had again.
    pub(super) obtained: Option<Timestamp>,
    /// Time at which its last container was removed.
    pub(super) released: Option<Timestamp>,
    pub(super) demand: Demand,
    /// Its layers, each with its size on disk.
    pub(super) layers: BTreeMap<DiffId, u64>,
}

impl Facts {
    /// Returns its place in the order of removal, or `None` if it stays. The images of old tasks come last, because
    /// the logs of those tasks go with them.
    fn rank(&self, now: Timestamp) -> Option<(bool, Timestamp)> {
        let obtained = self.obtained?;
        let ended = match self.demand {
            Demand::Needed => return None,
            Demand::Unused => None,
            Demand::OldTasks(ended) => Some(ended),
        };
        let used = self.released.max(ended).filter(|used| *used >= obtained);
        let awaits_first_use = used.is_none() && now.since(obtained) < FIRST_USE_GRACE;
        (!awaits_first_use).then_some((ended.is_some(), used.unwrap_or(obtained)))
    }
}

/// Returns the images whose removal frees `wanted_bytes`, or as much as possible, least recently used first.
pub(super) fn choose(images: &[Facts], wanted_bytes: u64, now: Timestamp) -> Vec<ImageId> {
    let (mut spare, staying): (Vec<_>, Vec<_>) = images.iter().partition(|image| image.rank(now).is_some());
    let staying_layers: BTreeSet<&DiffId> = staying.iter().flat_map(|image| image.layers.keys()).collect();
    // The base of an image that stays frees nothing.
    spare.retain(|image| image.layers.keys().any(|layer| !staying_layers.contains(layer)));
    spare.sort_by_key(|image| image.rank(now));

    let mut owners: BTreeMap<&DiffId, usize> = BTreeMap::new();
    for layer in images.iter().flat_map(|image| image.layers.keys()) {
        *owners.entry(layer).or_default() += 1;
    }
    let mut chosen = Vec::new();
    let mut missing_bytes = wanted_bytes;
    for image in spare {
        if missing_bytes == 0 {
            break;
        }
        for (layer, bytes) in &image.layers {
            if *owners.entry(layer).and_modify(|count| *count -= 1).or_default() == 0 {
                missing_bytes = missing_bytes.saturating_sub(*bytes);
            }
        }
        chosen.push(image.id.clone());
    }
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::Digest;

    const NOW: i64 = 10_000;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_secs(second)
    }

    /// An unused image. Each letter of its name is a layer of 10 bytes.
    fn pulled(name: &str, second: i64) -> Facts {
        Facts {
            id: Digest::of(name.as_bytes()),
            obtained: Some(at(second)),
            released: None,
            demand: Demand::Unused,
            layers: name.bytes().map(|letter| (Digest::of(&[letter]), 10)).collect(),
        }
    }

    #[track_caller]
    fn check(images: &[Facts], wanted_bytes: u64, expected: &[&str]) {
        let expected: Vec<_> = expected.iter().map(|name| Digest::of(name.as_bytes())).collect();
        assert_eq!(choose(images, wanted_bytes, at(NOW)), expected);
    }

    #[test]
    fn the_least_recently_used_images_go_until_enough_is_free() {
        let images = [Facts { released: Some(at(9)), ..pulled("a", 1) }, pulled("b", 3), pulled("c", 2)];
        check(&images, 0, &[]);
        check(&images, 10, &["c"]);
        check(&images, 11, &["c", "b"]);
        check(&images, u64::MAX, &["c", "b", "a"]);
    }

    #[test]
    fn images_that_are_needed_or_were_made_here_never_go() {
        let images = [Facts { demand: Demand::Needed, ..pulled("a", 1) }, Facts { obtained: None, ..pulled("b", 1) }];
        check(&images, u64::MAX, &[]);
    }

    #[test]
    fn the_images_of_old_tasks_go_last() {
        let of_task = |name, ended| Facts { demand: Demand::OldTasks(at(ended)), ..pulled(name, 1) };
        check(&[of_task("a", 3), of_task("b", 2), pulled("c", 9)], u64::MAX, &["c", "b", "a"]);
    }

    #[test]
    fn a_new_image_waits_for_its_first_container() {
        let new = pulled("a", NOW - 5);
        check(std::slice::from_ref(&new), 10, &[]);
        check(&[Facts { released: Some(at(NOW - 6)), ..new.clone() }], 10, &[]);
        check(&[Facts { released: Some(at(NOW - 4)), ..new.clone() }], 10, &["a"]);
        check(&[Facts { demand: Demand::OldTasks(at(NOW - 4)), ..new }], 10, &["a"]);
    }

    #[test]
    fn a_shared_layer_counts_when_its_last_image_goes() {
        check(&[pulled("ab", 1), pulled("ac", 2), pulled("d", 3)], 20, &["ab", "ac"]);
        check(&[pulled("ab", 1), pulled("ac", 2), pulled("d", 3)], 30, &["ab", "ac"]);
        check(&[pulled("a", 1), Facts { obtained: None, ..pulled("ab", 2) }], u64::MAX, &[]);
    }
}
