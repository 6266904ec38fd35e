//! `skep down`: stops a stack's services in dependency order, and removes them. On request, it also makes the
//! swarm forget the data in the stack's own volumes (`skep volume forget`).

use anyhow::ensure;
use bytes::Bytes;
use clap::Args;
use hyper::StatusCode;
use serde_json::Value;
use skep_model::monitoring::overview::{HealthState, StackDetail, VolumeRow, VolumeState};

use super::lifecycle::{self, StopFlags};
use crate::api::{Api, refusal};
use crate::consent;
use crate::stack::{path, removal, warn};
use crate::volume::DestructiveCommand;

#[derive(Args)]
pub struct DownFlags {
    /// Also give up the data in the stack's own volumes, as `skep volume forget` does; it needs an admin
    #[arg(short, long)]
    volumes: bool,
    /// Time after which a task is killed [default: its stop_grace_period]
    #[arg(short, long, value_name = "SECONDS", value_parser = lifecycle::timeout)]
    timeout: Option<u64>,
    /// Do not ask for confirmation
    #[arg(short = 'y', long = "yes", alias = "force")]
    force: bool,
    /// Also remove the services that the file no longer has, which is the default
    #[arg(long, hide = true)]
    remove_orphans: bool,
    #[arg(hide = true)]
    services: Vec<String>,
}

pub(super) async fn run(api: &Api, stack: &str, flags: DownFlags) -> anyhow::Result<()> {
    ensure!(
        flags.services.is_empty(),
        "`skep down` removes the whole stack. Use `skep stop {}`, or deploy a file without that service",
        flags.services.join(" ")
    );
    let stacks = [stack.to_owned()];
    if removal::is_preview(api, stack).await {
        removal::confirm(api, &stacks, flags.force).await?;
        return removal::remove(api, &stacks, false).await;
    }
    let detail: StackDetail = match api.get(&path(stack)).await {
        Err(error) if refusal(&error) == Some(StatusCode::NOT_FOUND) => {
            ensure!(
                !flags.volumes,
                "the swarm has no stack {stack}. `skep volume forget` gives up a volume that is left"
            );
            warn(&[format!("the swarm has no stack {stack}")]);
            return Ok(());
        }
        detail => detail?,
    };
    let (volumes, kept) = if flags.volumes { split_volumes(api, &detail).await? } else { Default::default() };
    let is_down = detail.stack.health.state == HealthState::TakenDown;
    if volumes.is_empty() {
        removal::confirm(api, &stacks, flags.force || is_down).await?;
    } else if !flags.force {
        consent::explain(&[format!("This removes the stack {stack}, and THE DATA in {}.", volumes.join(", "))]);
        consent::ask()?;
    }
    if !is_down {
        let stop = StopFlags { timeout: flags.timeout, ..StopFlags::default() };
        match lifecycle::stop(api, stack, stop).await {
            Err(error) if refusal(&error) != Some(StatusCode::FORBIDDEN) => {
                warn(&[format!("the services end in no order: {error:#}")])
            }
            stopped => stopped?,
        }
        removal::remove(api, &stacks, false).await?;
    } else if volumes.is_empty() {
        warn(&[format!("{stack} is taken down already")]);
    }
    for volume in &volumes {
        consent::explain(&[format!(
            "{volume}: {}",
            DestructiveCommand::Forget.submit(api, volume, false).await?.join(" ")
        )]);
    }
    // Without its volumes, the stack loses its history too. That must have ended before a next deploy.
    if !volumes.is_empty()
        && let Err(error) = api.call_with_logins("DELETE", &(path(stack) + "?wait=1"), "", Bytes::new()).await
        && refusal(&error) != Some(StatusCode::NOT_FOUND)
    {
        return Err(error);
    }
    if !kept.is_empty() {
        consent::explain(&[format!(
            "These volumes stay, because they are folders, were made outside the stack, or were not mounted: {}. \
             `skep volume rm VOLUME` removes a volume.",
            kept.join(", ")
        )]);
    }
    Ok(())
}

/// Returns the volumes to give up, and the volumes that stay. As under Compose, external volumes and mounted folders
/// stay.
async fn split_volumes(api: &Api, detail: &StackDetail) -> anyhow::Result<(Vec<String>, Vec<String>)> {
    let (session, rows): (Value, Vec<VolumeRow>) =
        tokio::try_join!(api.get("/skep/session"), api.get("/skep/volumes"))?;
    ensure!(session["Role"].as_str().is_none_or(|role| role == "admin"), "--volumes needs the role admin");
    let stack = &detail.stack.name;
    // The volume of the project's own folder has only a hash after `_files`.
    let is_of_project =
        |rest: &str| rest.strip_prefix("_files-").is_some_and(|hash| u32::from_str_radix(hash, 16).is_ok());
    let is_folder = |name: &str| {
        let rest = name.strip_prefix(stack.as_str()).unwrap_or_default();
        rest.starts_with("_files.") || rest.starts_with("_host-") || is_of_project(rest)
    };
    let is_mounted = |name: &str| detail.volumes.iter().any(|volume| volume.name == name && !volume.home.is_empty());
    let (mut given_up, mut kept) = (Vec::new(), Vec::new());
    for row in rows.into_iter().filter(|row| !row.home.is_empty() && row.state != VolumeState::Forgotten) {
        let is_own = row.stack == *stack;
        if is_own && is_mounted(&row.name) && !is_folder(&row.name) {
            given_up.push(row.name);
        } else if is_own || is_mounted(&row.name) {
            kept.push(row.name);
        }
    }
    Ok((given_up, kept))
}
