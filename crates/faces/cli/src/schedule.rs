//! `skep schedule …`: the services that have the label `skep.cron`, and their runs.

mod run_log;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::Context;
use clap::{Args, Subcommand};
use serde::Serialize;
use skep_api::automation::RunRequested;
use skep_model::deploys::automation::Feature;
use skep_model::monitoring::overview::{ScheduledRunRow, ScheduledRunState, Tone};

use crate::api::{Api, PATIENCE, decode, escaped, is_temporary};
use crate::format::List;
use crate::names::InStack;
use crate::output::{Line, to_stderr};
use crate::{automation, log_stream, time};

const POLL_PERIOD: Duration = Duration::from_millis(250);
/// Time after which a user is told what the command waits for.
const QUIET_WAIT: Duration = Duration::from_secs(10);

#[derive(Args)]
pub struct Scheduled {
    /// Name or id
    #[arg(add = automation::services_with(Some(Feature::Schedule)))]
    service: String,
    #[command(flatten)]
    stack: InStack,
}

#[derive(Subcommand)]
pub enum ScheduleCommand {
    /// List the scheduled services, with their last and next run
    #[command(visible_alias = "list")]
    Ls {
        #[command(flatten)]
        stack: InStack,
        #[command(flatten)]
        list: List,
    },
    /// List a service's last 20 runs, the newest first
    History {
        #[command(flatten)]
        of: Scheduled,
        #[command(flatten)]
        list: List,
    },
    /// Run a scheduled service now, print its output, and exit with its exit code
    ///
    /// The run starts when no other is under way. It goes on if this command is interrupted.
    Run {
        #[command(flatten)]
        of: Scheduled,
        /// Do not wait; print the lowest number that the run can get
        #[arg(short, long)]
        detach: bool,
    },
    /// Print the output of a run
    ///
    /// It is the whole log while the run's task exists, and afterwards the last 1,024 bytes. Of several tasks, it is
    /// the log of one that failed, or else of the last.
    Logs {
        #[command(flatten)]
        of: Scheduled,
        /// The run's number [default: the last that started]
        run: Option<u64>,
    },
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Row {
    #[serde(flatten)]
    run: ScheduledRunRow,
    when: String,
    trigger: String,
    exit: String,
}

impl From<ScheduledRunRow> for Row {
    fn from(run: ScheduledRunRow) -> Self {
        Self {
            when: time::relative(if run.started.is_empty() { &run.due } else { &run.started }),
            trigger: match run.command.as_str() {
                "" if run.due.is_empty() => "request",
                "" => "schedule",
                name => name,
            }
            .to_owned(),
            exit: run.exit_code.map_or_else(String::new, |code| code.to_string()),
            run,
        }
    }
}

pub(crate) async fn run(api: &Api, mut command: ScheduleCommand) -> anyhow::Result<ExitCode> {
    if let ScheduleCommand::History { of, .. } | ScheduleCommand::Run { of, .. } | ScheduleCommand::Logs { of, .. } =
        &mut command
    {
        of.stack.read(api, [&mut of.service]).await?;
    }
    match command {
        ScheduleCommand::Ls { stack, list } => {
            let mut rows = automation::rows(api, Some(Feature::Schedule)).await?;
            rows.retain(|row| stack.includes(&row.service));
            automation::print(&list, &["Service", "Rule", "State"], &rows)?;
        }
        ScheduleCommand::History { of, list } => {
            let columns = ["Run", "When", "Trigger", "State", "Duration", "Exit", "Node", "Reason"];
            let runs = runs(api, &of.service).await?.with_context(|| no_schedule(&of.service))?;
            list.print(&columns, runs.into_iter().map(Row::from))?;
        }
        ScheduleCommand::Run { of, detach: true } => println!("{}", request(api, &of.service).await?),
        ScheduleCommand::Run { of, detach: false } => return run_to_end(api, &of.service).await,
        ScheduleCommand::Logs { of, run } => logs(api, &of.service, run).await?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns `None` if the service has no schedule.
async fn runs(api: &Api, service: &str) -> anyhow::Result<Option<Vec<ScheduledRunRow>>> {
    let detail = automation::detail(api, service).await?;
    Ok(detail.is_scheduled.then_some(detail.runs))
}

fn no_schedule(service: &str) -> String {
    format!("the service {service} has no schedule: give it the label skep.cron")
}

/// Returns the lowest number that the run can get.
pub(crate) async fn request(api: &Api, service: &str) -> anyhow::Result<u64> {
    let reply = api.post(&format!("/skep/services/{}/run", escaped(service)), &()).await?;
    Ok(decode::<RunRequested>(&reply)?.run)
}

async fn run_to_end(api: &Api, service: &str) -> anyhow::Result<ExitCode> {
    let run = await_end(api, service, request(api, service).await?).await?;
    if !run.task.is_empty()
        && let Err(error) = run_log::print(api, &run).await
    {
        to_stderr(&Line::warning(&format!("{error:#}")));
    }
    if run.state == ScheduledRunState::Succeeded {
        return Ok(ExitCode::SUCCESS);
    }
    let verb = if run.state == ScheduledRunState::Replaced { "was stopped" } else { "failed" };
    to_stderr(&[Line::new(Tone::Bad, &format!("Run {} {verb}: ", run.run), &run.reason)]);
    let code = run.exit_code.and_then(|code| u8::try_from(code).ok()).filter(|code| *code != 0);
    Ok(code.map_or(ExitCode::FAILURE, ExitCode::from))
}

/// Waits for the end of the first run that starts with at least this number. An election does not end the wait.
async fn await_end(api: &Api, service: &str, lowest: u64) -> anyhow::Result<ScheduledRunRow> {
    let mut last_answer = Instant::now();
    let mut quiet_since = Some(last_answer);
    loop {
        match runs(api, service).await {
            Ok(runs) => {
                let runs = runs.with_context(|| format!("the service {service} has lost its schedule"))?;
                let own = runs.into_iter().rfind(|run| run.run >= lowest && !run.started.is_empty());
                let awaited = match own {
                    Some(run) if !run.ended.is_empty() => return Ok(run),
                    Some(run) if run.task.is_empty() => format!("a node; see `skep explain {service}`"),
                    Some(run) => format!("the end of run {} on {}", run.run, run.node),
                    None => "the end of an earlier run".to_owned(),
                };
                if quiet_since.take_if(|since| since.elapsed() > QUIET_WAIT).is_some() {
                    to_stderr(&[Line::text(&format!("Waiting for {awaited}."))]);
                }
                last_answer = Instant::now();
            }
            Err(error) if is_temporary(&error) && last_answer.elapsed() < PATIENCE => {}
            Err(error) => return Err(error.context("cannot follow the run")),
        }
        tokio::time::sleep(POLL_PERIOD).await;
    }
}

async fn logs(api: &Api, service: &str, number: Option<u64>) -> anyhow::Result<()> {
    let runs = runs(api, service).await?.with_context(|| no_schedule(service))?;
    let found = runs.iter().find(|run| number.map_or(!run.started.is_empty(), |number| number == run.run));
    let run = found.with_context(|| match number {
        Some(number) => format!("the history of {service} has no run {number}: see `skep schedule history {service}`"),
        None => format!("the service {service} has not run yet: `skep schedule run {service}` runs it now"),
    })?;
    if !run.command.is_empty() {
        let output = run.output.as_ref().with_context(|| format!("run {} ({}) has no output", run.run, run.state))?;
        return Ok(log_stream::write(std::io::stdout(), output.as_bytes())?);
    }
    let reason = if run.reason.is_empty() { "its task has no node yet" } else { &run.reason };
    anyhow::ensure!(!run.task.is_empty(), "run {} ({}) has no output: {reason}", run.run, run.state);
    run_log::print(api, run).await
}
