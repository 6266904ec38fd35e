//! `skep backup target …`: sets and shows the backup target, which is the place where the swarm stores its backups.

use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use hyper::StatusCode;
use skep_api::backup::{KeyChange, SetTargetRequest, TargetSet};
use skep_api::volume_home::Effect;
use skep_model::data::backup::{RecoveryKey, check_word, later_folder};
use skep_model::monitoring::overview::{BackupStatus, TargetRow};

use crate::api::{Api, refusal};
use crate::consent::{self, Consent};
use crate::context::Daemon;
use crate::credentials::{Credentials, read_recovery_key};
use crate::format::Format;
use crate::volume::backups::Which;
use crate::volume::words;
use crate::{complete, recovery_copy};

pub(crate) const TARGET: &str = "/skep/backup-target";
const NO_KEY: &str = "no key was printed";

#[derive(Subcommand)]
pub enum TargetCommand {
    /// Set the place of the backups; a new recovery key is printed, only once
    ///
    /// Backups are encrypted, and cannot be read without the recovery key. Store the key outside the swarm: with it and
    /// the target, a new swarm restores everything.
    ///
    /// The folder or bucket must exist. A folder must be the same on every node, such as a mount of NFS. SFTP's PATH
    /// begins in the user's home; //PATH is absolute. With the present URL, the command changes only what its flags
    /// name.
    #[command(after_help = "Examples:
  skep backup target set /mnt/backups >recovery.key
  skep backup target set s3:https://s3.example.com/backups \\
    --access-key-file id --secret-key-file secret
  skep backup target set sftp://skep@nas.example.com/backups \\
    --ssh-key-file id_ed25519 --host-key 'ssh-ed25519 AAAA…'")]
    Set(Box<SetArgs>),
    /// Show the target, its schedule, and the last backup of the swarm's state
    Inspect {
        #[command(flatten)]
        which: Which,
        #[command(flatten)]
        format: Format,
    },
    /// Put all backups under a new recovery key, and print it; the old key is not needed
    ///
    /// Do this if the key is lost, or if somebody who knew it has left. The next backup uploads all data again, so that
    /// the old key opens none of it. Another swarm that uses the target then needs the new key.
    ChangeKey,
    /// Stop using the target; the backups in it stay
    #[command(visible_alias = "remove")]
    Rm {
        #[command(flatten)]
        which: Which,
        #[command(flatten)]
        consent: Consent,
    },
    /// Print the password with which restic opens a volume's backups; needs no daemon
    #[command(after_help = "Example:
  export RESTIC_PASSWORD=$(skep backup target password shop_data --recovery-key-file recovery.key)
  restic --repo /mnt/backups/shop_data snapshots")]
    Password {
        /// Name of the volume, or _swarm for the swarm's state
        #[arg(add = complete::volumes())]
        volume: String,
        /// File with the target's recovery key
        #[arg(long, value_name = "FILE")]
        recovery_key_file: PathBuf,
    },
}

#[derive(Args)]
pub struct SetArgs {
    #[arg(help = "/FOLDER, s3:https://HOST[:PORT]/BUCKET[/PREFIX] or sftp://USER@HOST[:PORT]/PATH")]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    url: String,
    /// Schedule for all volumes without the label skep.backup: '30 2 * * *' (UTC), @daily, '@every 6h' or off
    /// [default: daily, for the swarm's first target]
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    schedule: Option<String>,
    /// Retention for all volumes without the label skep.backup.keep [default: last=10,daily=7,weekly=4,monthly=6]
    #[arg(long, value_name = "COUNTS", value_parser = NonEmptyStringValueParser::new())]
    keep: Option<String>,
    /// File with the recovery key of a target that has backups already
    #[arg(long, value_name = "FILE")]
    recovery_key_file: Option<PathBuf>,
    #[command(flatten)]
    credentials: Credentials,
    /// Set the second target, which gets backups of its own with the same schedules and key
    #[arg(long)]
    second: bool,
}

pub(crate) async fn run(daemon: &Daemon, command: TargetCommand) -> anyhow::Result<()> {
    match command {
        TargetCommand::Set(arguments) => {
            let reason = if arguments.second { "the second target has no key of its own to print" } else { NO_KEY };
            let outcome = async { set(&Api::of(daemon)?, *arguments).await }.await;
            recovery_copy::warn_if_output_was_emptied(reason);
            outcome
        }
        TargetCommand::ChangeKey => {
            let outcome = change_key(daemon).await;
            recovery_copy::warn_if_output_was_emptied(NO_KEY);
            outcome
        }
        TargetCommand::Inspect { which, format } => {
            let api = Api::of(daemon)?;
            let target: TargetRow = api.get(&format!("{TARGET}?{which}")).await?;
            recovery_copy::warn_if_outdated(&api).await;
            let mut lines = words::target(&target);
            // A manager of release 0.2.0 answers with its only target.
            let second = api.get::<TargetRow>(&format!("{TARGET}?{}", Which { second: true })).await.ok();
            if let Some(second) = second.filter(|second| second.url != target.url) {
                lines.extend([String::new(), "The second target:".to_owned()]);
                lines.extend(words::target(&second));
            }
            format.report(&target, || writeln!(io::stdout(), "{}", lines.join("\n")))
        }
        TargetCommand::Rm { which, consent } => remove(&Api::of(daemon)?, which, &consent).await,
        TargetCommand::Password { volume, recovery_key_file } => {
            check_word("volume name", &volume, "._-")?;
            let password = read_recovery_key(&recovery_key_file)?.restic_password(&volume);
            println!("{}", password.expose());
            let later = later_folder(&volume, &password);
            eprintln!("If the target has the folder {later}, the newest backups are there, and not in {volume}.");
            Ok(())
        }
    }
}

async fn set(api: &Api, arguments: SetArgs) -> anyhow::Result<()> {
    let given_key = arguments.recovery_key_file.as_deref().map(read_recovery_key).transpose()?;
    let request = SetTargetRequest {
        access: arguments.credentials.read(&arguments.url)?,
        url: arguments.url,
        second: arguments.second,
        schedule: arguments.schedule.unwrap_or_default(),
        keep: arguments.keep.unwrap_or_default(),
        recovery_key: given_key.as_ref().map(|key| key.printable().expose().to_owned()).unwrap_or_default(),
    };
    let TargetSet { recovery_key, warnings } = api.call_patiently("PUT", TARGET, &request).await?;
    eprintln!("The backup target is set.");
    consent::explain(&warnings);
    match given_key {
        _ if !recovery_key.is_empty() => hand_over(&recovery_key.parse()?),
        Some(key) if !request.second => recovery_copy::update(&key),
        Some(_) | None => Ok(()),
    }
}

/// The user has the new key before the swarm has heard of it, so a lost client cannot take it along.
async fn change_key(daemon: &Daemon) -> anyhow::Result<()> {
    daemon.announce()?;
    let api = Api::of(daemon)?;
    api.get::<TargetRow>(TARGET).await?;
    let key = RecoveryKey::new(rand::random());
    let request = KeyChange { recovery_key: key.printable().expose().to_owned() };
    let printed = writeln!(io::stdout(), "{}", request.recovery_key).map_err(anyhow::Error::from);
    printed
        .and_then(|()| recovery_copy::offer(&key))
        .context("nothing was changed, because the new key cannot be saved")?;
    let TargetSet { warnings, .. } =
        put_key_when_idle(&api, &request).await.map_err(|error| match refusal(&error) {
            Some(status) if status.is_client_error() => {
                recovery_copy::end_offer(&key);
                error.context("the printed key is NOT the swarm's")
            }
            _ => error.context("the swarm may still take the printed key: keep both keys, and run this command again"),
        })?;
    eprintln!("All backups have the new recovery key. Keep it outside the swarm: it is shown only now.");
    consent::explain(&warnings);
    recovery_copy::update(&key)
}

async fn put_key_when_idle(api: &Api, request: &KeyChange) -> anyhow::Result<TargetSet> {
    const PAUSE: Duration = Duration::from_secs(1);
    let mut has_told = false;
    loop {
        match api.call_patiently("PUT", &format!("{TARGET}/key"), request).await {
            Err(error) if refusal(&error) == Some(StatusCode::CONFLICT) => {
                if !std::mem::replace(&mut has_told, true) {
                    eprintln!(
                        "Waiting until the target is idle: `skep backup status` shows its work. If another command \
                         changes the key too, keep both keys: the swarm has that of the command that ends last."
                    );
                }
                tokio::time::sleep(PAUSE).await;
            }
            answer => return answer,
        }
    }
}

/// The daemon never sends the key again, so it must reach the user even if a disk is full.
fn hand_over(key: &RecoveryKey) -> anyhow::Result<()> {
    let text = key.printable();
    let printed = writeln!(io::stdout(), "{}", text.expose()).map_err(anyhow::Error::from);
    let stored = printed.and(recovery_copy::update(key));
    stored.with_context(|| format!("cannot write the recovery key {}: copy it from here", text.expose()))
}

async fn remove(api: &Api, which: Which, consent: &Consent) -> anyhow::Result<()> {
    let target = format!("{TARGET}?{which}");
    // A manager of release 0.2.0 lacks this route, and would remove its only target.
    if which.second {
        api.get::<BackupStatus>("/skep/backup-status").await?;
    }
    let path = format!("{target}&dryRun={}", !consent.force);
    let effect: Effect = api.call_patiently("DELETE", &path, &()).await?;
    consent::explain(&effect.consequences);
    if !consent.force {
        consent::ask()?;
        api.call_patiently::<Effect>("DELETE", &target, &()).await?;
    }
    println!("The backup target is removed.");
    Ok(())
}
