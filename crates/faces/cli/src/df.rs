//! `skep node df`: shows what fills a host's disk, and what can be removed.

use clap::Args;
use serde_json::json;
use skep_api::upkeep::{DiskItem, DiskItemKind as Kind, DiskUse};
use skep_model::size::format_bytes;

use crate::api::{Api, on_node};
use crate::complete;
use crate::format::List;
use crate::output::{Line, to_stdout};

/// The table leaves an item out that has less than this part of the used bytes and of the used inodes.
const SMALLEST_PART: u64 = 1000;
const MAX_ROWS: usize = 25;

#[derive(Args)]
pub struct Df {
    /// Hostname or id of the node; without it, the host that answers
    #[arg(add = complete::nodes())]
    node: Option<String>,
    #[command(flatten)]
    list: List,
}

impl Df {
    pub(crate) async fn run(&self, api: &Api) -> anyhow::Result<()> {
        let path = format!("{}/skep/disk", on_node(self.node.as_deref()));
        let mut disk: DiskUse = api.call_patiently("GET", &path, &()).await?;
        if self.list.is_for_people() {
            to_stdout(&[Line::text(&summary(&disk))]);
            disk.items = largest(&disk);
            if percent(disk.used_inodes, disk.free_inodes) > percent(disk.used_bytes, disk.free_bytes) {
                disk.items.sort_by_key(|item| std::cmp::Reverse(item.inodes));
            }
        }
        let row = |item: &DiskItem| {
            let (what, advice) = words(item);
            json!({
                "What": what,
                "Size": format_bytes(item.bytes),
                "Files": item.inodes,
                "ToFree": advice,
                "Kind": item.kind,
                "Name": item.name,
                "Bytes": item.bytes,
            })
        };
        self.list.print(&["What", "Size", "Files", "ToFree"], disk.items.iter().map(row))
    }
}

fn percent(used: u64, free: u64) -> u128 {
    (u128::from(used) * 100).div_ceil(u128::from(used + free).max(1))
}

fn summary(disk: &DiskUse) -> String {
    let (bytes, free) = (percent(disk.used_bytes, disk.free_bytes), format_bytes(disk.free_bytes));
    let inodes = percent(disk.used_inodes, disk.free_inodes);
    format!("The disk of {} is {bytes}% full, with {free} free; {inodes}% of its inodes are used.", disk.data_root)
}

/// Returns the items that matter, by bytes or by inodes, in their order.
fn largest(disk: &DiskUse) -> Vec<DiskItem> {
    let own = || disk.items.iter().filter(|item| item.kind != Kind::Outside);
    let (bytes, inodes) = (own().map(|item| item.bytes).sum::<u64>(), own().map(|item| item.inodes).sum::<u64>());
    let matters = |(at, item): &(usize, &DiskItem)| {
        (*at < MAX_ROWS && item.bytes * SMALLEST_PART >= bytes) || item.inodes * MAX_ROWS as u64 >= inodes
    };
    disk.items.iter().enumerate().filter(matters).map(|(_, item)| item.clone()).collect()
}

/// Returns what an item is, and how to free it.
fn words(item: &DiskItem) -> (String, String) {
    let name = &item.name;
    let fixed = |what: &str, advice: &str| (what.to_owned(), advice.to_owned());
    match item.kind {
        Kind::Volume => (format!("volume {name}"), "your data: only you remove it".to_owned()),
        Kind::SetAside => (format!("old copies of {name}"), format!("skep volume purge {name}")),
        Kind::Standby => (format!("standby of {name}"), "stays while the volume has this standby".to_owned()),
        Kind::Container => (format!("files of {name}"), "go with the container".to_owned()),
        Kind::Log => (format!("log of {name}"), "goes with the container; max-size limits it".to_owned()),
        Kind::PastLogs => fixed("logs of removed tasks", "go by themselves when room is short"),
        Kind::Images => {
            fixed("images", "old releases go by themselves; on that host: docker images, docker builder prune")
        }
        Kind::BuildCache => fixed("build cache", "docker builder prune, on that host"),
        Kind::State => fixed("skep's own state", "stays; so do files that were put into its folder by hand"),
        Kind::Outside => fixed("outside skep's data root", "find it there: du -xh / | sort -h | tail"),
    }
}
