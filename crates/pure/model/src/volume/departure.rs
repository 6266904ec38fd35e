//! Names the data that the swarm loses with a node, for `docker node rm` and `docker swarm leave`.

use super::HostVolumes;
use super::mounts::FOLDER_LABEL;
use super::writers::described;
use crate::Labels;

/// Most volumes that are named. The rest are counted.
const MAX_NAMED: usize = 10;

/// Returns the reason why a node leaves only with `--force`. `homes` has the names and labels of the volumes whose home
/// it is. Those that its report shows as empty do not count.
pub fn objection<'a>(
    host: &str,
    homes: impl IntoIterator<Item = (&'a str, &'a Labels)>,
    report: Option<&HostVolumes>,
) -> Option<String> {
    let is_empty = |name: &str| report.and_then(|report| report.volumes.get(name)).is_some_and(|found| found.is_empty);
    let mut data = Vec::from_iter(homes.into_iter().filter_map(|(name, labels)| match labels.get(FOLDER_LABEL) {
        Some(folder) => Some(described(folder)),
        None => (!is_empty(name)).then(|| described(name)),
    }));
    if data.is_empty() {
        return None;
    }
    if data.len() > MAX_NAMED {
        let unnamed = data.split_off(MAX_NAMED).len();
        data.push(format!("and {unnamed} more"));
    }
    Some(format!(
        "{host} is the home of {}. Without this node, tasks wait for that data. Move volumes first with `skep volume \
         move`, or use `--force`: the data then stays on the host's disk, and is found if it joins again",
        data.join(", ")
    ))
}
