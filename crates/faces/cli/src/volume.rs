//! `skep volume …`: the commands for the volumes that services use. They show which node has the data, and copy, move
//! and back up that data.

pub(crate) mod backups;
mod copy;
mod export;
mod history;
pub(crate) mod import;
mod meter;
mod moves;
pub(crate) mod progress;
pub(crate) mod runs;
mod undo;
pub(crate) mod words;

use std::io::{self, Write};
use std::time::{Duration, Instant};

use clap::Subcommand;
use clap::builder::NonEmptyStringValueParser;
use serde::Serialize;
use skep_api::volume_home::{CopyRequest, Effect, ForgetRequest, MoveRequest, SetAsideRequest};
use skep_model::monitoring::overview::{DrainPreview, VolumeRow};
use skep_model::text::plain;

use self::backups::{BackupArgs, RestoreArgs, SnapshotsArgs};
use crate::api::{Api, PATIENCE, decode, escaped};
use crate::consent::{self, Consent};
use crate::format::{Format, List};
use crate::names::{self, Kind};
use crate::output::{Line, to_stderr};
use crate::{comeback, complete};

const VOLUMES: &str = "/skep/volumes";

#[derive(Subcommand)]
pub enum VolumeCommand {
    /// List the volumes of services, with the node that has the data of each
    #[command(visible_alias = "list")]
    Ls {
        /// List what a drain of this node would move, and what would stay
        #[arg(long, value_name = "NODE", add = complete::nodes())]
        drain: Option<String>,
        #[command(flatten)]
        list: List,
    },
    /// Show a volume's home, users, other copies, backups and standby, and the work under way
    Inspect {
        #[arg(value_parser = NonEmptyStringValueParser::new(), add = complete::volumes())]
        volume: String,
        #[command(flatten)]
        format: Format,
    },
    /// Move a volume and its tasks to another node
    ///
    /// The data is copied while the tasks run. They are stopped for the final copy, which reads each changed file
    /// whole. After a failure they run on the old node again. The old node keeps its copy for a day. Other volumes of
    /// the same tasks move, too. Interrupting this command does not end the move; `skep volume cancel` does.
    Move {
        #[arg(value_parser = NonEmptyStringValueParser::new(), add = complete::volumes())]
        volume: String,
        /// Hostname or id of the new home
        #[arg(add = complete::nodes())]
        node: String,
        /// Return at once, without waiting for the move
        #[arg(short, long)]
        detach: bool,
        /// Show no progress
        #[arg(short, long)]
        quiet: bool,
    },
    /// The same as `skep backup now`
    #[command(hide = true)]
    Backup(BackupArgs),
    /// The same as `skep backup ls`
    #[command(hide = true)]
    Snapshots(SnapshotsArgs),
    /// The same as `skep backup restore`
    #[command(hide = true)]
    Restore(RestoreArgs),
    Import(import::ImportArgs),
    Export(export::ExportArgs),
    /// Copy a volume to another name, at one moment
    ///
    /// The source's tasks go on. They are frozen only while the files that changed during the copy are copied again.
    /// Interrupting this command does not end the copy.
    #[command(
        visible_alias = "cp",
        after_help = "Examples:
  skep volume copy shop_data shop_before-upgrade
  skep volume copy shop_data staging_data --give-up staging_data"
    )]
    Copy(copy::CopyArgs),
    /// Give a volume that no service mounts another name
    ///
    /// The files are copied, and stay set aside under the old name for a day. From then on a service that mounts the
    /// old name is refused, because it would start empty. Interrupting this command does not end the rename.
    Rename(copy::CopyArgs),
    /// End a volume's requested move, import or copy
    Cancel {
        #[arg(value_parser = NonEmptyStringValueParser::new(), add = complete::volumes())]
        volume: String,
    },
    /// Make the standby or another copy the volume's data, when its home is lost or there are several copies
    ///
    /// Everything that is not in that copy is given up, so the command prints the copy's age, and asks. Volumes that
    /// have their standby together are promoted together. `skep volume inspect` lists the copies.
    Promote {
        #[arg(value_parser = NonEmptyStringValueParser::new(), add = complete::volumes())]
        volume: String,
        /// Hostname or id of the node that has the copy [default: that of a replicated copy, or the standby's]
        #[arg(value_parser = NonEmptyStringValueParser::new(), add = complete::nodes())]
        node: Option<String>,
        /// Take the set-aside copy with this key [default: the node's standby, its volume, or else its newest copy]
        #[arg(long, value_name = "KEY", requires = "node")]
        copy: Option<String>,
        #[command(flatten)]
        consent: Consent,
    },
    /// List a volume's earlier states: copies that are set aside, its standby, and its snapshots in both targets
    History {
        #[arg(value_parser = NonEmptyStringValueParser::new(), add = complete::volumes())]
        volume: String,
        #[command(flatten)]
        list: List,
    },
    /// Take a volume back to an earlier state
    ///
    /// Data that was removed or replaced is set aside for a day, and until a backup has it. Without a state, the newest
    /// such copy becomes the volume's data, and its tasks restart on it. The present data is set aside in turn, so a
    /// second undo reverses the first.
    Undo(undo::UndoArgs),
    /// Delete a volume's set-aside copies and local snapshots, on all nodes, to free their room at once
    ///
    /// The data that is in use stays, as do its standby and its backups. This cannot be undone.
    Purge {
        #[arg(value_parser = NonEmptyStringValueParser::new(), add = complete::volumes())]
        volume: String,
        /// Delete only the copy with this key
        #[arg(long, value_name = "KEY")]
        copy: Option<String>,
        #[command(flatten)]
        consent: Consent,
    },
    /// Remove volumes that no service mounts; their data is set aside until `skep volume purge`
    #[command(visible_alias = "remove")]
    Rm {
        #[arg(required = true, value_parser = NonEmptyStringValueParser::new(), add = complete::volumes())]
        volumes: Vec<String>,
        #[command(flatten)]
        consent: Consent,
    },
    /// Give a volume's data up, so that the next task starts empty; or delete copies that are set aside
    ///
    /// Without --node no data is deleted: its host sets it aside, and `skep volume undo` can bring it back.
    Forget {
        #[arg(value_parser = NonEmptyStringValueParser::new(), add = complete::volumes())]
        volume: String,
        /// Keep the volume, and delete the copies that this node has set aside
        #[arg(long, add = complete::nodes())]
        node: Option<String>,
        /// Delete only the copy with this key
        #[arg(long, value_name = "KEY", requires = "node")]
        copy: Option<String>,
        #[command(flatten)]
        consent: Consent,
    },
}

impl VolumeCommand {
    fn volumes(&mut self) -> Vec<&mut String> {
        match self {
            Self::Ls { .. } => Vec::new(),
            Self::Rm { volumes, .. } => volumes.iter_mut().collect(),
            Self::Inspect { volume, .. }
            | Self::Move { volume, .. }
            | Self::Cancel { volume }
            | Self::Promote { volume, .. }
            | Self::Undo(undo::UndoArgs { volume, .. })
            | Self::Purge { volume, .. }
            | Self::Forget { volume, .. }
            | Self::History { volume, .. }
            | Self::Export(export::ExportArgs { volume, .. }) => vec![volume],
            Self::Import(import::ImportArgs { volume, flags, .. }) => {
                [volume].into_iter().chain(&mut flags.give_up).collect()
            }
            Self::Copy(copy::CopyArgs { from, to, flags }) | Self::Rename(copy::CopyArgs { from, to, flags }) => {
                [from, to].into_iter().chain(&mut flags.give_up).collect()
            }
            Self::Backup(BackupArgs { volumes, give_up, .. }) => volumes.iter_mut().chain(give_up).collect(),
            Self::Snapshots(SnapshotsArgs { volumes, .. }) => volumes.iter_mut().collect(),
            Self::Restore(RestoreArgs { volume, .. }) => volume.iter_mut().collect(),
        }
    }
}

/// A change that gives data up.
pub(crate) enum DestructiveCommand {
    /// An empty `node` stands for that of the standby.
    Promote {
        node: String,
        copy: Option<String>,
    },
    Forget,
    Undo {
        copy: Option<String>,
    },
    Purge {
        copy: Option<String>,
    },
    Discard {
        node: String,
        copy: Option<String>,
    },
}

pub(crate) async fn run(api: &Api, mut command: VolumeCommand) -> anyhow::Result<()> {
    names::read(api, Kind::Volume, command.volumes()).await?;
    match command {
        VolumeCommand::Ls { drain: None, list } => {
            let volumes: Vec<VolumeRow> = api.get(VOLUMES).await?;
            let columns = ["Name", "Home", "State", "Size", "UsedBy", "Copies", "LastBackup", "Standby", "SetAside"];
            let row = if list.is_for_people() { words::Listed::for_people } else { words::Listed::from };
            list.print(&columns, volumes.iter().map(row))?;
            if list.is_for_people() {
                volumes.iter().filter_map(words::replication_note).for_each(|note| eprintln!("\n{}", plain(&note)));
            }
            Ok(())
        }
        VolumeCommand::Ls { drain: Some(node), list } => {
            let preview = drain_preview(api, &node).await?;
            list.print(&["Name", "Size", "Outcome"], preview.volumes.iter().map(words::Drained::from))?;
            if list.is_for_people() {
                preview.notes.iter().for_each(|note| eprintln!("\n{}", plain(note)));
            }
            Ok(())
        }
        VolumeCommand::Inspect { volume, format } => {
            let volume: VolumeRow = api.get(&path(&volume)).await?;
            format.report(&volume, || writeln!(io::stdout(), "{}", words::details(&volume).join("\n")))
        }
        VolumeCommand::Move { volume, node, detach, quiet } => {
            let users = api.get::<VolumeRow>(&path(&volume)).await.map(|row| row.users).unwrap_or_default();
            let well = comeback::well_ones(api, users.into_iter().map(|user| user.service_id)).await;
            let target = request_move(api, &volume, node).await?;
            if detach {
                println!("{volume}");
                return Ok(());
            }
            println!("{}", moves::follow(api, path(&volume), &target, quiet).await?);
            // The result is known, so a service that stays away is no failure of the move.
            if let Err(error) = comeback::await_return(api, well, quiet).await {
                to_stderr(&Line::warning(&format!("a service has not come back: {error:#}")));
            }
            Ok(())
        }
        VolumeCommand::Backup(arguments) => backups::back_up(api, arguments).await,
        VolumeCommand::Snapshots(arguments) => backups::list(api, arguments).await,
        VolumeCommand::Restore(arguments) => backups::restore(api, arguments).await,
        VolumeCommand::Import(arguments) => import::run(api, arguments).await,
        VolumeCommand::Export(arguments) => export::run(api, arguments).await,
        VolumeCommand::Copy(arguments) => copy::run(api, "copy", arguments).await,
        VolumeCommand::Rename(arguments) => copy::run(api, "rename", arguments).await,
        VolumeCommand::Cancel { volume } => {
            consent::explain(&cancel(api, &volume).await?);
            println!("{volume}");
            Ok(())
        }
        VolumeCommand::Promote { volume, node, copy, consent } => {
            with_consent(api, &volume, &DestructiveCommand::Promote { node: node.unwrap_or_default(), copy }, &consent)
                .await
        }
        VolumeCommand::History { volume, list } => history::print(api, &volume, list).await,
        VolumeCommand::Undo(arguments) => undo::run(api, arguments).await,
        VolumeCommand::Purge { volume, copy, consent } => {
            with_consent(api, &volume, &DestructiveCommand::Purge { copy }, &consent).await?;
            undo::await_purge(api, &volume).await
        }
        VolumeCommand::Rm { volumes, consent } => {
            for volume in &volumes {
                let is_used = !api.get::<VolumeRow>(&path(volume)).await?.users.is_empty();
                anyhow::ensure!(!is_used, "a service mounts {volume}: deploy without it, or remove its stack first");
                await_last_task(api, volume).await;
                with_consent(api, volume, &DestructiveCommand::Forget, &consent).await?;
            }
            Ok(())
        }
        VolumeCommand::Forget { volume, node, copy, consent } => {
            let destructive_command =
                node.map_or(DestructiveCommand::Forget, |node| DestructiveCommand::Discard { node, copy });
            with_consent(api, &volume, &destructive_command, &consent).await
        }
    }
}

/// Waits while a task of a service that was just removed or changed still has the volume. The removal reports any other
/// refusal.
async fn await_last_task(api: &Api, volume: &str) {
    const POLL_PERIOD: Duration = Duration::from_millis(200);
    let began = Instant::now();
    let mut has_told = false;
    while let Err(error) = DestructiveCommand::Forget.submit(api, volume, true).await
        && error.to_string().contains("uses it; stop it first")
        && began.elapsed() < PATIENCE
    {
        if !std::mem::replace(&mut has_told, true) {
            eprintln!("Waiting until the last task that uses {volume} has stopped.");
        }
        tokio::time::sleep(POLL_PERIOD).await;
    }
}

fn path(volume: &str) -> String {
    format!("{VOLUMES}/{}", escaped(volume))
}

pub(crate) async fn drain_preview(api: &Api, node: &str) -> anyhow::Result<DrainPreview> {
    api.get(&format!("/skep/drain-preview/{}", escaped(node))).await
}

pub(crate) async fn post(api: &Api, volume: &str, verb: &str, body: &impl Serialize) -> anyhow::Result<Effect> {
    decode(&api.post(&format!("{}/{verb}", path(volume)), body).await?)
}

/// Returns the id of the target.
pub(crate) async fn request_move(api: &Api, volume: &str, node: String) -> anyhow::Result<String> {
    Ok(post(api, volume, "move", &MoveRequest { node }).await?.node_id)
}

/// Returns sentences on the work that is ended.
pub(crate) async fn cancel(api: &Api, volume: &str) -> anyhow::Result<Vec<String>> {
    Ok(post(api, volume, "cancel", &()).await?.consequences)
}

impl DestructiveCommand {
    /// Returns the consequences, in sentences that are safe for a terminal.
    pub(crate) async fn submit(&self, api: &Api, volume: &str, dry_run: bool) -> anyhow::Result<Vec<String>> {
        let about = |node: &str, copy: &Option<String>| CopyRequest {
            node: node.to_owned(),
            copy: copy.clone().unwrap_or_default(),
            dry_run,
        };
        let effect = match self {
            Self::Promote { node, copy } => post(api, volume, "promote", &about(node, copy)).await?,
            Self::Forget => post(api, volume, "forget", &ForgetRequest { dry_run }).await?,
            Self::Undo { copy } => post(api, volume, "undo", &SetAsideRequest { copy: copy.clone(), dry_run }).await?,
            Self::Purge { copy } => {
                post(api, volume, "purge", &SetAsideRequest { copy: copy.clone(), dry_run }).await?
            }
            Self::Discard { node, copy } => post(api, volume, "discard", &about(node, copy)).await?,
        };
        Ok(effect.consequences.iter().map(|sentence| plain(sentence)).collect())
    }
}

async fn with_consent(
    api: &Api,
    volume: &str,
    destructive_command: &DestructiveCommand,
    consent: &Consent,
) -> anyhow::Result<()> {
    consent::explain(&destructive_command.submit(api, volume, !consent.force).await?);
    if !consent.force {
        consent::ask()?;
        destructive_command.submit(api, volume, false).await?;
    }
    println!("{volume}");
    Ok(())
}
