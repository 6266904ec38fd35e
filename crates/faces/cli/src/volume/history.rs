//! `skep volume history`: lists the backups and old copies from which a volume's earlier data can be restored.

use serde_json::{Value, json};
use skep_api::backup::SnapshotList;
use skep_model::monitoring::overview::{EarlierStateKind, SnapshotRow, StateRow, VolumeRow};
use skep_model::size::format_bytes;
use skep_model::text::plain;

use super::backups::Which;
use super::path;
use crate::api::{Api, snapshots_path};
use crate::format::List;
use crate::time::relative;

pub(super) const SECOND_TARGET: &str = "the second target";

/// Returns the states that the swarm knows with all snapshots of both targets, the newest first. A target that cannot
/// be read gets a warning.
pub(super) async fn all_states(api: &Api, volume: VolumeRow) -> Vec<StateRow> {
    let VolumeRow { name, former_names, mut earlier_states, backup, second_backup, .. } = volume;
    let names = [vec![name.clone()], former_names].concat();
    for (second, place) in [(false, "the backup target"), (true, SECOND_TARGET)] {
        let listing = format!("{}&{}", snapshots_path(&names, None), Which { second });
        let SnapshotList { snapshots, problems } = match api.call_patiently("GET", &listing, &()).await {
            Ok(list) => list,
            // The swarm may have no such target.
            Err(_) if [&backup, &second_backup][usize::from(second)].is_none() => continue,
            Err(error) => SnapshotList { snapshots: Vec::new(), problems: vec![format!("{error:#}")] },
        };
        problems.iter().for_each(|problem| eprintln!("WARNING: {place} may have more states: {}", plain(problem)));
        for snapshot in snapshots {
            let id = format!("{:.8}", snapshot.id);
            earlier_states.retain(|known| known.id != id);
            let remarks = remarks(&name, &snapshot).join(", ");
            let place = if remarks.is_empty() { place.to_owned() } else { format!("{place} ({remarks})") };
            let (kind, bytes) = (EarlierStateKind::Snapshot, Some(snapshot.bytes));
            earlier_states.push(StateRow { id, kind, moment: snapshot.moment, place, bytes });
        }
    }
    earlier_states.sort_by_key(|state| std::cmp::Reverse(state.moment.parse::<jiff::Timestamp>().ok()));
    earlier_states
}

fn remarks(name: &str, snapshot: &SnapshotRow) -> Vec<String> {
    let revision = (snapshot.revision > 0).then(|| format!("under revision {}", snapshot.revision));
    let former_name = (snapshot.volume != name).then(|| format!("as {}", snapshot.volume));
    let remark = Some(snapshot.remark.clone()).filter(|remark| !remark.is_empty());
    [revision, former_name, remark].into_iter().flatten().collect()
}

pub(super) async fn print(api: &Api, name: &str, list: List) -> anyhow::Result<()> {
    let row = |StateRow { id, kind, moment, place, bytes }| -> Value {
        let size = bytes.map_or_else(|| "-".to_owned(), format_bytes);
        let (time, age) = (format!("{:.19} UTC", moment.replace('T', " ")), relative(&moment));
        json!({ "ID": id, "Kind": kind, "Time": time, "Age": age, "Size": size, "Place": place, "Moment": moment })
    };
    let states = all_states(api, api.get(&path(name)).await?).await;
    let is_empty = states.is_empty();
    list.print_values(&["ID", "Kind", "Time", "Age", "Size", "Place"], states.into_iter().map(row).collect())?;
    if list.is_for_people() && !is_empty {
        eprintln!("\n`skep volume undo {name} ID` goes back to one.");
    }
    Ok(())
}
