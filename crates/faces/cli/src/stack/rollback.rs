//! `skep rollback`: returns a stack to the state of an earlier deploy.

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, value_parser};
use skep_model::monitoring::overview::StackDetail;

use super::change::Change;
use super::choice::StackName;
use super::flags::{LeaveFlag, WaitFlags};
use super::path;
use crate::api::Api;
use crate::complete;
use crate::format::Format;
use crate::output::{Line, to_stdout};

#[derive(Args)]
pub struct RollbackFlags {
    #[command(flatten)]
    stack: StackName,
    /// Number of the revision [default: the last good one before the current one]
    #[arg(value_parser = value_parser!(u64).range(1..), add = complete::revisions())]
    revision: Option<u64>,
    /// Print the plan, and change nothing
    #[arg(long, conflicts_with_all = ["detach", "quiet", "progress", "basis"])]
    dry_run: bool,
    /// After a failure, also roll back services whose other version has run on a volume
    #[arg(long, hide = true, conflicts_with = "dry_run")]
    rollback_writers: bool,
    /// Also return the volumes to the backup or snapshot that the next deploy took; later writes are set aside
    #[arg(long)]
    with_data: bool,
    /// Do not ask before the data is replaced
    #[arg(short = 'y', long = "yes", alias = "force", short_alias = 'f')]
    force: bool,
    /// Refuse the rollback if the stack has changed since the plan that printed this basis
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    basis: Option<String>,
    #[command(flatten)]
    leave: LeaveFlag,
    #[command(flatten)]
    pub(super) wait: WaitFlags,
}

impl RollbackFlags {
    /// Returns the exit code.
    pub(super) async fn run(self, api: &Api) -> anyhow::Result<u8> {
        let Self { mut stack, revision, dry_run, rollback_writers, with_data, force, basis, leave, wait } = self;
        let revision = if revision.is_none() { stack.take_revision(api).await? } else { revision };
        let choice = stack.choice()?;
        let stack = choice.name()?;
        choice.check_change(api).await?;
        // The default is fixed first, so that a repeated request cannot mean another revision.
        let revision = match revision {
            None => Some(api.get::<StackDetail>(&path(&stack)).await?.rollback_to).filter(|number| *number > 0),
            given => given,
        };
        if let Some(revision) = revision.filter(|_| !wait.quiet) {
            to_stdout(&[Line::text(&format!("A rollback returns {stack} to revision {revision}."))]);
        }
        let mut parameters = vec![("to", revision.map(|number| number.to_string()).unwrap_or_default())];
        parameters.extend(leave.parameters());
        parameters.extend(with_data.then(|| ("with-data", "1".to_owned())));
        parameters.extend(rollback_writers.then(|| ("rollback-writers", "1".to_owned())));
        let change = Change {
            stack,
            routes: ["rollback/plan", "rollback"],
            parameters,
            asks: with_data && !force,
            ..Change::default()
        };
        match dry_run {
            true => change.show_plan(api, &Format::for_people()).await,
            false => Box::pin(change.carry_out(api, basis.as_deref(), wait)).await,
        }
    }
}
