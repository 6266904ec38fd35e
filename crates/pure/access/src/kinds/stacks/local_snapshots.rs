//! Decides which volumes get a *local snapshot* before a deploy, in a swarm that has no backup target (ADR 0064). Such
//! a snapshot is on the volume's own host, so it undoes a migration, but does not outlast that host.

use std::collections::{BTreeMap, BTreeSet};

use skep_model::NodeId;
use skep_model::data::backup::{MAX_VOLUMES_PER_RUN, ReleaseBackup, TargetSlot};
use skep_model::data::volume::{HostVolumes, Volume, database};
use skep_model::deploys::stack::Content;
use skep_model::size::format_bytes;
use skep_store::View;

use super::present::Present;
use crate::kinds::recovery::backups::list;
use crate::kinds::storage::volume_facts::{home, hostname, is_at_home, is_up};
use crate::volume_use::{left_out_of_backups, written_by_stack, written_mounts};

/// A further snapshot is expected to add what the volume has grown by, and one part in this many of the rest.
const CHANGED_PART: u64 = 10;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct LocalSnapshots {
    pub taken: BTreeSet<String>,
    /// The volumes that get none for lack of room.
    lacking: BTreeSet<String>,
    /// A sentence on the node that lacks it.
    shortage: String,
}

/// The room that one volume's snapshot is expected to take.
struct Need<'a> {
    node: &'a NodeId,
    bytes: u64,
    /// The node's room for all snapshots.
    room: u64,
}

impl LocalSnapshots {
    /// Takes all volumes of the stack if they fit, or else those of its databases, which a migration changes.
    pub fn of(view: &View, stack: &str) -> Self {
        let needs = to_save(view, stack).filter_map(|name| Some((name.clone(), need(view, &name)?)));
        let mut needs = BTreeMap::from_iter(needs);
        let all = BTreeSet::from_iter(needs.keys().cloned());
        let Some(shortage) = shortage(view, &needs) else { return Self { taken: all, ..Self::default() } };
        let databases = view.services_of(stack).filter(|service| database::is_server(&service.spec.task.container));
        let of_databases = databases.flat_map(|service| written_mounts(view, service)).map(|mount| mount.name);
        let of_databases = BTreeSet::from_iter(of_databases);
        needs.retain(|name, _| of_databases.contains(name));
        let taken = if self::shortage(view, &needs).is_none() { needs.into_keys().collect() } else { BTreeSet::new() };
        Self { lacking: &all - &taken, taken, shortage }
    }
}

fn to_save(view: &View, stack: &str) -> impl Iterator<Item = String> {
    let (left_out, is_preview) = (left_out_of_backups(view), view.as_preview(stack).is_some());
    written_by_stack(view, stack).into_iter().filter(move |name| !is_preview && !left_out.contains(name))
}

/// Returns `None` if the data is out of reach, or its host makes no local snapshots.
fn need<'a>(view: &'a View, name: &str) -> Option<Need<'a>> {
    let volume = view.get::<Volume>(name).filter(|volume| is_at_home(view, volume))?;
    let node = volume.status.home.node()?;
    let report = view.get::<HostVolumes>(node.as_str())?.spec;
    // A volume is measured seconds after its creation.
    let size = report.volumes.get(name)?.bytes.unwrap_or_default();
    let earlier = view.all::<ReleaseBackup>().filter(|backup| backup.spec.nodes.get(name) == Some(node));
    let stored = earlier.filter_map(|backup| backup.spec.snapshots.get(name)).map(|snapshot| snapshot.bytes).max();
    let stored = stored.unwrap_or_default().min(size);
    Some(Need { node, bytes: size - stored + stored / CHANGED_PART, room: report.room_bytes? })
}

fn shortage(view: &View, needs: &BTreeMap<String, Need<'_>>) -> Option<String> {
    if needs.len() > MAX_VOLUMES_PER_RUN {
        return Some(format!("the stack has more than {MAX_VOLUMES_PER_RUN} volumes"));
    }
    needs.values().find_map(|&Need { node, room, .. }| {
        let bytes = needs.values().filter(|need| need.node == node).map(|need| need.bytes).fold(0, u64::saturating_add);
        let host = hostname(view, node);
        (bytes >= room).then(|| {
            let spare = if room == 0 { "no room".to_owned() } else { format!("only {}", format_bytes(room)) };
            format!("a snapshot needs {} on {host}, which has {spare} to spare", format_bytes(bytes))
        })
    })
}

/// Returns a warning if the deploy can change data that gets no snapshot.
pub(super) fn warn_if_no_way_back(present: &Present<'_>, content: &Content) -> Option<String> {
    let view = present.view;
    let before = |name: &str| present.live_spec(name).or_else(|| Some(&present.good?.content.services.get(name)?.spec));
    let changer = content.data_changer(before).filter(|_| view.backup_target(TargetSlot::First).is_none())?;
    let LocalSnapshots { lacking, shortage, .. } = LocalSnapshots::of(view, present.name);
    let is_away = |name: &String| home(view, name).is_some_and(|node| !is_up(view, node));
    let away = BTreeSet::from_iter(to_save(view, present.name).filter(is_away));
    let causes = [
        (lacking, format!("{shortage}. Free some space, or set a place for backups with `skep backup target set URL`")),
        (away, "skep cannot take a snapshot on a host that is down".to_owned()),
    ];
    let sentences = causes.into_iter().filter(|(volumes, _)| !volumes.is_empty()).map(|(volumes, cause)| {
        format!("there is no way back if {changer} changes the data in {}: {cause}", list(volumes))
    });
    sentences.reduce(|first, second| format!("{first}. Also, {second}"))
}
