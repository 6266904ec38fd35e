//! `skep backup check`: starts a stack from its last backup on a sealed copy, and shows whether it came up.

use anyhow::{Context, bail};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use skep_model::deploys::stack::sealed::{BackupCheckRequest, CheckCommand};
use skep_model::monitoring::overview::{BackupCheckRow, Tone};

use crate::api::{Api, decode, escaped};
use crate::output::{Line, to_stderr, to_stdout};
use crate::stack::{StackChoice, words};
use crate::volume::progress::{Display, Poller, Step};

/// Prove a stack's backup by starting the application from it
///
/// The stack's last backup is restored into a sealed copy, which has production's variables and can reach nothing. The
/// check succeeds if all services come up there, and if the command succeeds. The command runs in the service's
/// container there, as with `skep exec`. The copy is then removed. A failure is an alert until a later check succeeds.
#[derive(Args)]
#[command(after_help = "Examples:
  skep backup check
  skep backup check web ./manage.py check_orders     with a command that must succeed
  skep backup check db psql -U postgres -c 'table orders limit 1'
  skep backup check --schedule @weekly web ./manage.py check_orders")]
pub struct CheckArgs {
    /// Check at these times, and not now: '30 2 * * 0' (UTC), @weekly, or off
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    schedule: Option<String>,
    /// Start the check, and do not wait for its end
    #[arg(short, long, conflicts_with = "schedule")]
    detach: bool,
    /// The service in which the command runs [default: the schedule's, with its command]
    #[arg(requires = "command")]
    service: Option<String>,
    /// The command, with its arguments
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    command: Vec<String>,
    #[command(flatten)]
    stack: StackChoice,
}

impl CheckArgs {
    pub(super) async fn run(self, api: &Api) -> anyhow::Result<()> {
        let stack = self.stack.name()?;
        let path = format!("/skep/stacks/{}/backup-check", escaped(&stack));
        let command = self.service.map(|service| CheckCommand { service, words: self.command });
        let request = BackupCheckRequest { schedule: self.schedule.unwrap_or_default(), command };
        let row: BackupCheckRow = decode(&api.post(&path, &request).await?)?;
        if self.detach || !request.schedule.is_empty() {
            to_stdout(&[Line::text(&format!("{stack}: {}", row.summary))]);
            return Ok(());
        }
        let row = follow(api, path, row).await.context("cannot follow the check: see `skep backup status`")?;
        to_stderr(&Vec::from_iter(row.notes.iter().map(|note| Line::text(note))));
        to_stdout(&Vec::from_iter(row.output.iter().map(|line| Line::text(&format!("  | {line}")))));
        if let Some(failure) = &row.failure {
            to_stderr(&words::failure(failure));
            bail!("the backup check of {stack} has failed");
        }
        anyhow::ensure!(!row.passed_at.is_empty(), "the check of {stack} was cancelled");
        let result = format!("{stack} started from its backup in {} s.", row.took_seconds);
        to_stdout(&[Line::new(Tone::Good, &result, "")]);
        Ok(())
    }
}

/// Returns the row once the check has ended.
async fn follow(api: &Api, path: String, mut row: BackupCheckRow) -> anyhow::Result<BackupCheckRow> {
    let (mut poller, mut display) = (Poller::new(api, path), Display::new(false));
    while !row.progress.is_empty() {
        display.show(&[Step { phase: row.progress.clone(), text: row.progress, done_bytes: 0, total_bytes: 0 }]);
        row = poller.next().await?;
    }
    Ok(row)
}
