//! The API route for `skep node df`, which shows what takes up the disk space in a host's data root.
//! `docs/reference/files.md` describes the data root's folders.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use axum::Json;
use axum::extract::State;
use skep_api::upkeep::{DiskItem, DiskItemKind as Kind, DiskUse};
use skep_engine::container::ListOptions;

use crate::route::{Forward, Need, Route, doc, get};
use crate::state::ServerState;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/skep/disk", Need::Read, disk_use).forward(Forward::ToNamedNode).manual(
            doc("Measures what fills the disk of a host's data root. It reads every folder.").returns::<DiskUse>(),
        ),
    ]
}

async fn disk_use(State(state): State<ServerState>) -> Json<DiskUse> {
    Json(skep_os::blocking(move || measure(&state)).await)
}

fn measure(state: &ServerState) -> DiskUse {
    let root = &state.engine().config().data_root;
    let mut items = BTreeMap::<(Kind, String), DiskItem>::new();
    for (kind, name, path) in parts(state, root) {
        let taken = skep_os::du::measure(&path);
        let item = items.entry((kind, name.clone())).or_insert(DiskItem { kind, name, bytes: 0, inodes: 0 });
        item.bytes += taken.bytes;
        item.inodes += taken.inodes;
    }
    let mut items = Vec::from_iter(items.into_values());
    let disk = skep_os::du::file_system(root);
    items.push(DiskItem {
        kind: Kind::Outside,
        name: String::new(),
        bytes: disk.used.bytes.saturating_sub(items.iter().map(|item| item.bytes).sum()),
        inodes: disk.used.inodes.saturating_sub(items.iter().map(|item| item.inodes).sum()),
    });
    items.sort_by_key(|item| std::cmp::Reverse(item.bytes));
    DiskUse {
        data_root: root.display().to_string(),
        used_bytes: disk.used.bytes,
        free_bytes: disk.free.bytes,
        used_inodes: disk.used.inodes,
        free_inodes: disk.free.inodes,
        items,
    }
}

/// Divides the data root into paths that each belong to one item.
fn parts(state: &ServerState, root: &Path) -> Vec<(Kind, String, PathBuf)> {
    let containers = state.engine().list(ListOptions { all: true });
    let names = BTreeMap::from_iter(containers.iter().map(|record| (record.id.as_str(), &record.name)));
    let mut parts = Vec::new();
    for (name, path) in entries(root) {
        match name.as_str() {
            "volumes" => parts.extend(entries(&path).flat_map(|(name, path)| volume_parts(name, path))),
            "containers" => {
                for (id, folder) in entries(&path) {
                    let container = names.get(id.as_str()).map_or_else(|| id.clone(), |name| (*name).clone());
                    let kind = |file: &str| if file.contains(".log") { Kind::Log } else { Kind::Container };
                    parts.extend(entries(&folder).map(|(file, path)| (kind(&file), container.clone(), path)));
                }
            }
            "layers" | "images" => parts.push((Kind::Images, String::new(), path)),
            "build" | "workspaces" | "git" => parts.push((Kind::BuildCache, String::new(), path)),
            "task-logs" => parts.push((Kind::PastLogs, String::new(), path)),
            _ => parts.push((Kind::State, String::new(), path)),
        }
    }
    parts
}

fn volume_parts(name: String, path: PathBuf) -> Vec<(Kind, String, PathBuf)> {
    let volume_of = |copy: &Path| skep_engine::volume::name_of_set_aside(copy).unwrap_or_default();
    match name.as_str() {
        ".aside" => entries(&path).map(|(_, copy)| (Kind::SetAside, volume_of(&copy), copy)).collect(),
        // `skep volume purge` deletes these, too.
        ".snapshots" => entries(&path).map(|(name, snapshots)| (Kind::SetAside, name, snapshots)).collect(),
        ".standby" => {
            let standbys = entries(&path).filter(|(name, _)| !name.starts_with('.'));
            standbys.map(|(name, copy)| (Kind::Standby, name, copy)).collect()
        }
        _ if name.starts_with('.') => vec![(Kind::State, String::new(), path)],
        _ => vec![(Kind::Volume, name, path)],
    }
}

fn entries(folder: &Path) -> impl Iterator<Item = (String, PathBuf)> + use<> {
    let entries = folder.read_dir().into_iter().flatten().flatten();
    entries.map(|entry| (entry.file_name().to_string_lossy().into_owned(), entry.path()))
}
