//! `skep backup now`, `ls` and `restore`: back up volumes, list their backups, and restore them.

use anyhow::{Context, ensure};
use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args};
use skep_api::backup::{BackupRequest, RestoreRequest, RunStarted, SnapshotList};
use skep_model::data::backup::SWARM_STATE;
use skep_model::monitoring::overview::VolumeRow;

use super::runs::{self, RUNS};
use super::words::ListedSnapshot;
use crate::api::{Api, snapshots_path};
use crate::complete;
use crate::consent::{self, Consent};
use crate::format::List;
use crate::names::{self, Kind};

/// The target that a command reads. It is shown as a part of a query.
#[derive(Args, Clone, Copy)]
pub struct Which {
    /// Use the second target
    #[arg(long)]
    pub(crate) second: bool,
}

impl std::fmt::Display for Which {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "second={}", u8::from(self.second))
    }
}

#[derive(Args)]
#[command(group(ArgGroup::new("choice").args(["volumes", "stack", "all"])))]
pub struct BackupArgs {
    /// Names of volumes, or _swarm for the swarm's state
    #[arg(value_name = "VOLUME", value_parser = NonEmptyStringValueParser::new(), add = complete::volumes())]
    pub(crate) volumes: Vec<String>,
    /// Back up the volumes of this stack
    #[arg(short = 'p', long, alias = "project-name", value_name = "NAME")]
    #[arg(value_parser = NonEmptyStringValueParser::new(), add = complete::stacks())]
    stack: Option<String>,
    /// Back up all volumes that have a home; this is the default
    #[arg(long)]
    all: bool,
    /// Give up what this volume's failure has named: its earlier size, or the snapshots whose data the target has lost
    #[arg(long, value_name = "VOLUME", conflicts_with = "choice", add = complete::volumes())]
    pub(crate) give_up: Vec<String>,
    /// An earlier form of --give-up
    #[arg(long, hide = true, requires = "volumes")]
    accept_smaller: bool,
    #[command(flatten)]
    waiting: Waiting,
}

#[derive(Args)]
pub struct SnapshotsArgs {
    /// Names of volumes, or _swarm for the swarm's state [default: all in the target]
    #[arg(value_name = "VOLUME", value_parser = NonEmptyStringValueParser::new(), add = complete::volumes())]
    pub(crate) volumes: Vec<String>,
    /// List the snapshots of this stack's volumes
    #[arg(short = 'p', long, alias = "project-name", value_name = "NAME")]
    #[arg(conflicts_with = "volumes", value_parser = NonEmptyStringValueParser::new(), add = complete::stacks())]
    stack: Option<String>,
    #[command(flatten)]
    list: List,
    #[command(flatten)]
    which: Which,
}

// No value may be empty: `--as "$UNSET"` would restore in place.
#[derive(Args)]
#[command(group(ArgGroup::new("choice").required(true).args(["volume", "stack", "all"])))]
pub struct RestoreArgs {
    /// Name of the volume that was backed up
    #[arg(value_parser = NonEmptyStringValueParser::new(), add = complete::volumes())]
    pub(crate) volume: Option<String>,
    /// Restore the volumes of this stack
    #[arg(short = 'p', long, alias = "project-name", value_name = "NAME")]
    #[arg(value_parser = NonEmptyStringValueParser::new(), add = complete::stacks())]
    stack: Option<String>,
    /// Restore all volumes in the target
    #[arg(long)]
    all: bool,
    /// Id from `skep backup ls`; with --stack or --all it chooses the moment [default: the newest]
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new(), add = complete::snapshots())]
    snapshot: Option<String>,
    /// Make a new volume with this name, and leave the present data alone
    #[arg(long = "as", value_name = "NAME", conflicts_with_all = ["stack", "all"])]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    new_name: Option<String>,
    /// Node that gets the data [default: the home if it is up, or else a node that can run the services]
    #[arg(long, value_parser = NonEmptyStringValueParser::new(), add = complete::nodes())]
    node: Option<String>,
    /// Restore only this file or folder, from the volume's root; no program may have it open
    #[arg(long, conflicts_with_all = ["stack", "all", "new_name", "node"], value_parser = NonEmptyStringValueParser::new())]
    path: Option<String>,
    /// Command that reads a hook's dump into a new, empty database [default: the label skep.backup.hook.load]
    #[arg(long, value_name = "COMMAND", conflicts_with_all = ["stack", "all", "new_name", "path"])]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    load: Option<String>,
    /// Take the snapshots of another swarm, as `skep backup ls` names it
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    from_swarm: Option<String>,
    #[command(flatten)]
    which: Which,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    waiting: Waiting,
}

#[derive(Args, Default)]
pub(super) struct Waiting {
    /// Print the id of the run and return at once; `skep volume inspect` shows its progress
    #[arg(short, long)]
    detach: bool,
    /// Show no progress
    #[arg(short, long)]
    quiet: bool,
}

impl Waiting {
    /// Returns the volumes of the run, if it was awaited.
    async fn finish(&self, api: &Api, run_id: &str) -> anyhow::Result<Vec<String>> {
        if self.detach {
            println!("{}", skep_model::text::plain(run_id));
            return Ok(Vec::new());
        }
        let run = runs::follow(api, run_id, self.quiet).await?;
        runs::results(&run).iter().for_each(|line| println!("{line}"));
        runs::check(&run).map(|()| run.jobs.into_iter().map(|job| job.volume).collect())
    }
}

pub(crate) async fn request_backup(api: &Api, request: &BackupRequest) -> anyhow::Result<RunStarted> {
    api.call_patiently("POST", RUNS, request).await
}

pub(crate) async fn request_restore(api: &Api, request: &RestoreRequest) -> anyhow::Result<RunStarted> {
    api.call_patiently("POST", &format!("{RUNS}/restore"), request).await
}

pub(crate) async fn snapshots(api: &Api, volumes: &[String], stack: Option<&str>) -> anyhow::Result<SnapshotList> {
    api.call_patiently("GET", &snapshots_path(volumes, stack), &()).await
}

pub(crate) async fn back_up(api: &Api, arguments: BackupArgs) -> anyhow::Result<()> {
    let BackupArgs { volumes, stack, all, give_up, accept_smaller, waiting } = arguments;
    let (volumes, accept_smaller) = if give_up.is_empty() { (volumes, accept_smaller) } else { (give_up, true) };
    let all = all || (volumes.is_empty() && stack.is_none());
    let started =
        request_backup(api, &BackupRequest { volumes, stack: stack.unwrap_or_default(), all, accept_smaller }).await?;
    consent::explain(&started.consequences);
    let first = waiting.finish(api, &started.run_id).await.map(drop);
    if started.second_run_id.is_empty() {
        return first;
    }
    eprintln!("To the second target:");
    first.and(waiting.finish(api, &started.second_run_id).await.map(drop))
}

pub(crate) async fn list(api: &Api, arguments: SnapshotsArgs) -> anyhow::Result<()> {
    let path = format!("{}&{}", snapshots_path(&arguments.volumes, arguments.stack.as_deref()), arguments.which);
    let found: SnapshotList = api.call_patiently("GET", &path, &()).await?;
    let volumes = arguments.volumes.iter().filter(|name| *name != SWARM_STATE);
    for name in volumes.filter(|name| found.problems.is_empty() && found.snapshots.iter().all(|it| it.volume != **name))
    {
        ensure!(
            names::exists(api, Kind::Volume, name).await,
            "no such volume: {name}. `skep backup ls` lists all backups"
        );
    }
    if let Some(stack) = arguments.stack.as_ref().filter(|_| found.snapshots.is_empty()) {
        ensure!(names::is_stack(api, stack).await, "no such stack: {stack}. `skep backup ls` lists all backups");
    }
    let columns = ["ID", "Volume", "Time", "Age", "Consistency", "Size", "Files", "Host", "Swarm", "Remark"];
    arguments.list.print(&columns, found.snapshots.iter().map(ListedSnapshot::from))?;
    ensure!(found.problems.is_empty(), found.problems.join("\n"));
    Ok(())
}

pub(crate) async fn restore(api: &Api, arguments: RestoreArgs) -> anyhow::Result<()> {
    let request = RestoreRequest {
        volume: arguments.volume.unwrap_or_default(),
        stack: arguments.stack.unwrap_or_default(),
        all: arguments.all,
        snapshot: arguments.snapshot.unwrap_or_default(),
        new_name: arguments.new_name.unwrap_or_default(),
        node: arguments.node.unwrap_or_default(),
        dry_run: !arguments.consent.force,
        plan: String::new(),
        second: arguments.which.second,
        from_swarm: arguments.from_swarm.unwrap_or_default(),
        path: arguments.path.unwrap_or_default(),
        load: arguments.load.unwrap_or_default(),
    };
    restore_as_asked(api, request, &arguments.waiting).await
}

/// A request with `dry_run` is shown first, and carried out if the user agrees.
pub(super) async fn restore_as_asked(api: &Api, request: RestoreRequest, waiting: &Waiting) -> anyhow::Result<()> {
    let is_of_path = !request.path.is_empty();
    let mut started = request_restore(api, &request).await?;
    consent::explain(&started.consequences);
    if request.dry_run {
        // The daemon refuses a new name that is taken, so that restore replaces nothing.
        if request.new_name.is_empty() {
            consent::ask()?;
        }
        started = request_restore(api, &RestoreRequest { dry_run: false, plan: started.plan, ..request }).await?;
    }
    let restored = waiting.finish(api, &started.run_id).await?;
    if restored.is_empty() || is_of_path {
        return Ok(());
    }
    let volumes: Vec<VolumeRow> = api.get(super::VOLUMES).await?;
    let users = volumes.into_iter().filter(|volume| restored.contains(&volume.name)).flat_map(|volume| volume.users);
    let comeback = crate::comeback::await_services(api, users.map(|user| user.service_id).collect(), waiting.quiet);
    comeback
        .await
        .context("the data is restored, but a service has not come back (`skep volume undo` reverses a restore)")
}
