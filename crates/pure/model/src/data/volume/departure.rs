//! Builds the error with which `docker node rm` and `docker swarm leave` refuse to drop a node that holds data. The
//! error lists the node's volumes and bind-mounted folders.

use std::collections::BTreeSet;

use super::HostVolumes;
use super::mounts::FOLDER_LABEL;
use super::writers::described;
use crate::Labels;

/// Most volumes that are named. The rest are counted.
const MAX_NAMED: usize = 10;

/// Returns the reason why a node leaves only with `--force`. `homes` has the names and labels of the volumes whose home
/// it is. Those that its report shows as empty do not count. `folders` are further ones that tasks write to.
pub fn objection<'a>(
    host: &str,
    homes: impl IntoIterator<Item = (&'a str, &'a Labels)>,
    mut folders: BTreeSet<String>,
    report: Option<&HostVolumes>,
) -> Option<String> {
    let is_empty = |name: &str| report.and_then(|report| report.volumes.get(name)).is_some_and(|found| found.is_empty);
    let mut data = Vec::new();
    for (name, labels) in homes {
        match labels.get(FOLDER_LABEL) {
            Some(folder) => _ = folders.insert(folder.clone()),
            None if is_empty(name) => {}
            None => data.push(described(name)),
        }
    }
    data.extend(folders.iter().map(|folder| described(folder)));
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
