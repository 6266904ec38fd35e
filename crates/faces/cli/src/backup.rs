//! `skep backup …`: all commands about backups. Some are also available under an older name in `skep volume`,
//! `skep swarm` or `skep backup-target`.

mod check;
mod files;
mod recover;
mod status;

use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Subcommand};
use skep_api::backup::PolicyRequest;
use skep_api::volume_home::Effect;

use crate::api::Api;
use crate::backup_target::{self, TargetCommand};
use crate::consent::{self, Consent};
use crate::context::Daemon;
use crate::format::List;
use crate::names::{self, Kind};
use crate::swarm_backup::{self, RECOVERY};
use crate::volume::backups::{self, BackupArgs, RestoreArgs, SnapshotsArgs};
use crate::{complete, volume};

pub(crate) const EXAMPLES: &str = "Examples:
  skep backup target set /mnt/backups >recovery.key
  skep backup now
  skep backup status
  skep backup check                                                   start the application from its backup
  skep backup restore data                                            the newest snapshot of a volume
  skep backup recover /mnt/backups --recovery-key-file recovery.key   on an empty host";

#[derive(Subcommand)]
pub enum BackupCommand {
    /// List all data with its last backup, and what would be lost now; unprotected data comes first
    Status(List),
    /// Manage the places of the backups: a folder, an S3 bucket or an SFTP server
    #[command(subcommand)]
    Target(TargetCommand),
    /// Set or end a volume's schedule, retention and standby
    ///
    /// They stay with the volume, whatever uses it. The labels skep.backup, skep.backup.keep and skep.volume.standby
    /// set them, too, but removing a label ends nothing.
    #[command(group(ArgGroup::new("change").required(true).multiple(true).args(["schedule", "keep", "standby"])))]
    Policy {
        #[arg(value_parser = NonEmptyStringValueParser::new(), add = complete::volumes())]
        volume: String,
        /// '30 2 * * *' (UTC), @daily, '@every 6h', off, or default for the target's
        #[arg(long, value_parser = NonEmptyStringValueParser::new())]
        schedule: Option<String>,
        /// Counts such as daily=7,weekly=4, or default for the target's
        #[arg(long, value_name = "COUNTS", value_parser = NonEmptyStringValueParser::new())]
        keep: Option<String>,
        /// Time between the updates of a standby, or off
        #[arg(long, value_name = "DURATION", value_parser = NonEmptyStringValueParser::new())]
        standby: Option<String>,
    },
    /// Back volumes up now, at one moment
    ///
    /// The data is uploaded while the tasks run. They are frozen only while the files that changed meanwhile are
    /// copied, unless a label names another method (skep.backup.hook, skep.backup.consistency). Other volumes of the
    /// same stack are backed up, too. The exit code is 0 only if all were saved. Interrupting this command does not end
    /// the backup; `skep backup cancel` does. `skep backup target set` chooses the place and the schedule.
    #[command(after_help = "Examples:
  skep backup now shop_data
  skep backup now --stack shop")]
    #[command(aliases = ["create", "run"])]
    Now(BackupArgs),
    /// List the snapshots in the backup target, oldest first
    ///
    /// A snapshot's consistency is paused (the files of one instant, as after a power failure), hook (the output of a
    /// command such as pg_dump) or live (files that may be of different instants).
    #[command(aliases = ["list", "snapshots"])]
    Ls(SnapshotsArgs),
    /// Restore volumes from the backup target, in place or under a new name
    ///
    /// The command says what it would replace, and asks. The snapshot is downloaded beside the present data while the
    /// tasks run. Then they are stopped, and start on the restored data. The replaced data is set aside. After a
    /// failure the present data stays in use. Interrupting this command does not end the restore; `skep backup cancel`
    /// does.
    ///
    /// A hook's dump is loaded into a new database that no client reaches, whose files then replace the present ones.
    #[command(after_help = "Examples:
  skep backup restore shop_data                                   the newest snapshot, in place
  skep backup restore shop_data --snapshot 4f2a91c0 --as monday   an older one, as a new volume
  skep backup restore --stack shop                                all volumes of a stack
  skep backup restore shop_uploads --path 2026/logo.png           one file")]
    #[command(alias = "load")]
    Restore(RestoreArgs),
    Check(check::CheckArgs),
    /// List a folder in a snapshot
    Files {
        #[command(flatten)]
        place: files::Place,
        #[command(flatten)]
        list: List,
    },
    /// Print a file of a snapshot
    Cat(files::Place),
    /// End a volume's backup or restore
    Cancel {
        #[arg(value_parser = NonEmptyStringValueParser::new(), add = complete::volumes())]
        volume: String,
    },
    Recover(Box<recover::RecoverArgs>),
    /// Tell a restored swarm that it is production
    EndRehearsal(Consent),
    /// Copy the swarm's state, without its data, to a file or back
    #[command(subcommand)]
    State(swarm_backup::BackupCommand),
}

impl BackupCommand {
    fn volumes(&mut self) -> Vec<&mut String> {
        match self {
            Self::Policy { volume, .. } | Self::Cancel { volume } => vec![volume],
            Self::Files { place, .. } | Self::Cat(place) => vec![&mut place.volume],
            Self::Now(BackupArgs { volumes, give_up, .. }) => volumes.iter_mut().chain(give_up).collect(),
            Self::Ls(SnapshotsArgs { volumes, .. }) => volumes.iter_mut().collect(),
            Self::Restore(RestoreArgs { volume, .. }) => volume.iter_mut().collect(),
            Self::Status(_)
            | Self::Check(_)
            | Self::Target(_)
            | Self::Recover(_)
            | Self::EndRehearsal(_)
            | Self::State(_) => Vec::new(),
        }
    }
}

pub(crate) async fn run(daemon: Daemon, command: BackupCommand) -> anyhow::Result<()> {
    let mut command = match command {
        BackupCommand::Target(command) => return backup_target::run(&daemon, command).await,
        BackupCommand::State(command) => return swarm_backup::run(daemon, command).await,
        other => other,
    };
    if matches!(command, BackupCommand::Restore(_) | BackupCommand::Recover(_) | BackupCommand::EndRehearsal(_)) {
        daemon.announce()?;
    }
    let api = &Api::of(&daemon)?;
    names::read(api, Kind::Volume, command.volumes()).await?;
    match command {
        BackupCommand::Status(list) => status::print(api, &list).await,
        BackupCommand::Target(_) | BackupCommand::State(_) => unreachable!("they choose their daemon, above"),
        BackupCommand::Policy { volume, schedule, keep, standby } => {
            let [schedule, keep, standby] = [schedule, keep, standby].map(Option::unwrap_or_default);
            let effect = volume::post(api, &volume, "policy", &PolicyRequest { schedule, keep, standby }).await?;
            consent::explain(&effect.consequences);
            Ok(())
        }
        BackupCommand::Now(arguments) => backups::back_up(api, arguments).await,
        BackupCommand::Ls(arguments) => backups::list(api, arguments).await,
        BackupCommand::Restore(arguments) => backups::restore(api, arguments).await,
        BackupCommand::Check(arguments) => arguments.run(api).await,
        BackupCommand::Files { place, list } => place.list(api, &list).await,
        BackupCommand::Cat(place) => place.print(api).await,
        BackupCommand::Cancel { volume } => volume::cancel(api, &volume).await.map(|ended| consent::explain(&ended)),
        BackupCommand::Recover(arguments) => arguments.run(api).await,
        BackupCommand::EndRehearsal(consent) => end_rehearsal(api, &consent).await,
    }
}

async fn end_rehearsal(api: &Api, consent: &Consent) -> anyhow::Result<()> {
    let path = format!("{RECOVERY}/end-rehearsal");
    if !consent.force {
        consent::explain(&api.call_patiently::<Effect>("POST", &format!("{path}?dryRun=1"), &()).await?.consequences);
        consent::ask()?;
    }
    api.post(&path, &()).await?;
    println!("This swarm is production.");
    Ok(())
}
