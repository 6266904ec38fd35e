//! Follows `skep volume undo` and `purge` until the hosts have done their part.

use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use skep_model::overview::VolumeRow;
use skep_model::text::plain;

use super::progress::Poller;
use super::{Sacrifice, VOLUMES, path};
use crate::api::Api;
use crate::consent;

/// Time for which a purge waits for the nodes. A node that is down deletes its copies when it returns.
const PURGE_AWAITED: Duration = Duration::from_secs(10);

pub(super) async fn undo(api: &Api, name: &str, copy: Option<String>, dry_run: bool) -> anyhow::Result<()> {
    consent::explain(&Sacrifice::Undo { copy }.submit(api, name, dry_run).await?);
    if dry_run {
        return Ok(());
    }
    let mut poller = Poller::new(api, path(name));
    loop {
        let volume: VolumeRow = poller.next().await.context("cannot follow the undo: see `skep volume inspect`")?;
        match volume.state.as_str() {
            "preparing" => {}
            "ready" | "moving" => break,
            _ => bail!(plain(&format!("the data of {name} is not back yet, and the undo goes on. {}", volume.summary))),
        }
    }
    println!("{name}");
    Ok(())
}

pub(super) async fn await_purge(api: &Api, name: &str) -> anyhow::Result<()> {
    // The list is read, because a volume's record may end with its last copy.
    let (mut poller, began) = (Poller::new(api, VOLUMES.to_owned()), Instant::now());
    loop {
        let volumes: Vec<VolumeRow> = poller.next().await.context("cannot follow the purge: see `skep volume ls`")?;
        let mut copies = volumes.iter().filter(|volume| volume.name == name).flat_map(|volume| &volume.copies);
        let Some(left) = copies.find(|copy| !copy.key.is_empty() && !copy.is_set_aside()) else { return Ok(()) };
        if began.elapsed() > PURGE_AWAITED {
            bail!(plain(&format!("{} still has a copy, and deletes it when it can ({})", left.node, left.state)));
        }
    }
}
