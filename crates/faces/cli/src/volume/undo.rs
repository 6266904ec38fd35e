//! `skep volume undo`: returns a volume to an earlier state, from a backup snapshot or from an old copy on a node's
//! disk.
//!
//! This file also has the code with which `skep volume purge` waits until the nodes have deleted such old copies.

use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use skep_api::backup::RestoreRequest;
use skep_model::monitoring::overview::{EarlierStateKind, VolumeRow, VolumeState};
use skep_model::text::plain;

use super::backups::{self, Waiting};
use super::progress::Poller;
use super::{DestructiveCommand, VOLUMES, history, path};
use crate::api::Api;
use crate::complete;
use crate::consent::{self, Consent};

/// Time for which a purge waits for the nodes. A node that is down deletes its copies when it returns.
const PURGE_AWAITED: Duration = Duration::from_secs(10);

#[derive(Args)]
pub struct UndoArgs {
    #[arg(value_parser = NonEmptyStringValueParser::new(), add = complete::volumes())]
    pub(super) volume: String,
    /// Id from `skep volume history` [default: the newest copy that is set aside]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    state: Option<String>,
    /// An earlier form of the state
    #[arg(long, hide = true, conflicts_with = "state")]
    copy: Option<String>,
    /// Say which state would be taken, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    consent: Consent,
}

/// A copy comes back without a question, because the next undo reverses that at once.
pub(super) async fn run(api: &Api, UndoArgs { volume, state, copy, dry_run, consent }: UndoArgs) -> anyhow::Result<()> {
    let Some(id) = state else { return bring_copy_back(api, &volume, copy, dry_run).await };
    let row: VolumeRow = api.get(&path(&volume)).await?;
    let known = row.earlier_states.iter().find(|state| state.id == id).cloned();
    let found = match known {
        Some(state) => Some(state),
        None => history::all_states(api, row).await.into_iter().find(|state| id.starts_with(&state.id)),
    };
    let state = found.with_context(|| format!("{volume} has no state {id}: see `skep volume history {volume}`"))?;
    match state.kind {
        EarlierStateKind::Snapshot => {
            let second = state.place.starts_with(history::SECOND_TARGET);
            let request = RestoreRequest { volume, snapshot: id, second, dry_run: true, ..RestoreRequest::default() };
            if dry_run {
                return backups::request_restore(api, &request).await.map(|it| consent::explain(&it.consequences));
            }
            backups::restore_as_asked(api, RestoreRequest { dry_run: !consent.force, ..request }, &Waiting::default())
                .await
        }
        EarlierStateKind::Standby => {
            let promotion = DestructiveCommand::Promote { node: state.place, copy: None };
            if dry_run {
                return promotion.submit(api, &volume, true).await.map(|sentences| consent::explain(&sentences));
            }
            super::with_consent(api, &volume, &promotion, &consent).await
        }
        _ => bring_copy_back(api, &volume, Some(id), dry_run).await,
    }
}

async fn bring_copy_back(api: &Api, name: &str, copy: Option<String>, dry_run: bool) -> anyhow::Result<()> {
    consent::explain(&DestructiveCommand::Undo { copy }.submit(api, name, dry_run).await?);
    if dry_run {
        return Ok(());
    }
    let mut poller = Poller::new(api, path(name));
    loop {
        let volume: VolumeRow = poller.next().await.context("cannot follow the undo: see `skep volume inspect`")?;
        match volume.state {
            VolumeState::Preparing => {}
            VolumeState::Ready | VolumeState::Moving => break,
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
