//! `skep stop`, `start`, `restart` and `pull`. The swarm does the work, and these commands wait for it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use clap::Args;
use skep_api::stack::ChoreReply;
use skep_model::monitoring::overview::{HealthState, ServiceRowMode, StackMember};
use skep_model::services::task::USUAL_STOP;

use crate::api::{Api, PATIENCE, is_temporary, query};
use crate::comeback::{Comeback, POLL_PERIOD, is_back};
use crate::complete;
use crate::output::{Line, to_stdout};
use crate::stack::{members, path, warn};
use crate::time::seconds;

#[derive(Args, Default)]
pub struct Services {
    /// Services, named as in the Compose file [default: all]
    #[arg(value_name = "SERVICE", value_parser = clap::builder::NonEmptyStringValueParser::new(), add = complete::services_of_stack())]
    services: Vec<String>,
    /// Print only warnings and failures
    #[arg(short, long)]
    quiet: bool,
}

#[derive(Args, Default)]
pub struct StartFlags {
    #[command(flatten)]
    named: Services,
    /// Do not wait for the result
    #[arg(short, long, overrides_with = "wait")]
    detach: bool,
    /// Wait for the result, which is the default
    #[arg(long, hide = true)]
    wait: bool,
}

#[derive(Args, Default)]
pub struct StopFlags {
    #[command(flatten)]
    pub(super) common: StartFlags,
    /// Time after which a task is killed [default: its stop_grace_period]
    #[arg(short, long, value_name = "SECONDS", value_parser = timeout)]
    pub(super) timeout: Option<u64>,
}

#[derive(Args)]
pub struct RestartFlags {
    #[command(flatten)]
    stop: StopFlags,
    /// Leave out the services that follow by `restart: true` in `depends_on`
    #[arg(long)]
    no_deps: bool,
}

pub(super) fn timeout(text: &str) -> Result<u64, String> {
    text.parse().or_else(|_| seconds(text).map_err(|error| error.to_string()))
}

/// Returns the full names of the services that the request concerns.
async fn request(
    api: &Api,
    stack: &str,
    verb: &str,
    named: &Services,
    options: &[(&str, &str)],
) -> anyhow::Result<Vec<String>> {
    let mut parameters = options.to_vec();
    parameters.extend(named.services.iter().map(|name| ("service", name.as_str())));
    let reply: ChoreReply =
        api.call_patiently("POST", &format!("{}/{verb}{}", path(stack), query(&parameters)), &()).await?;
    warn(&reply.warnings);
    Ok(reply.services)
}

fn number(value: Option<u64>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}

pub(super) async fn stop(api: &Api, stack: &str, flags: StopFlags) -> anyhow::Result<()> {
    let services = request(api, stack, "stop", &flags.common.named, &[("t", &number(flags.timeout))]).await?;
    wait(api, stack, &flags.common, services, &Goal::Stopped).await
}

pub(super) async fn start(api: &Api, stack: &str, flags: StartFlags) -> anyhow::Result<()> {
    let services = request(api, stack, "start", &flags.named, &[]).await?;
    wait(api, stack, &flags, services, &Goal::Started).await
}

/// Starts the services of a preview that sleeps.
pub(super) async fn wake(api: &Api, stack: &str) -> anyhow::Result<()> {
    if skep_model::deploys::stack::previews::split(stack).is_none() {
        return Ok(());
    }
    let (detail, _) = members::with_tasks(api, stack).await?;
    let asleep = detail.services.into_iter().filter(|member| member.service.health.state == HealthState::Asleep);
    let services = Vec::from_iter(asleep.map(|member| member.short_name));
    if services.is_empty() || detail.stack.preview_of.is_empty() {
        return Ok(());
    }
    start(api, stack, StartFlags { named: Services { services, ..Services::default() }, ..StartFlags::default() }).await
}

pub(super) async fn restart(
    api: &Api,
    stack: &str,
    RestartFlags { stop, no_deps }: RestartFlags,
) -> anyhow::Result<()> {
    let (_, tasks) = members::with_tasks(api, stack).await?;
    let old = tasks.into_iter().filter(|task| task.desired_state == "running").map(|task| task.id).collect();
    let options = [("t", &*number(stop.timeout)), ("no-deps", if no_deps { "1" } else { "" })];
    let services = request(api, stack, "restart", &stop.common.named, &options).await?;
    wait(api, stack, &stop.common, services, &Goal::RunningWithout(old)).await
}

pub(super) async fn pull(api: &Api, stack: &str, named: Services) -> anyhow::Result<()> {
    let is_in_project = || crate::names::stack_of_folder().is_some();
    let text = match request(api, stack, "pull", &named, &[]).await.map(|newer| newer.join(", ")) {
        // Makers prescribe `pull` before the first `up`, and after `down`.
        Err(error) if error.to_string().contains(&format!("stack {stack} not found")) && is_in_project() => {
            format!("{stack} is not deployed. `skep deploy` takes the newest image of each tag.")
        }
        Err(error) => return Err(error),
        Ok(newer) if newer.is_empty() => {
            "No deployed tag has a newer image. `skep deploy --pull` also renews the base images of builds.".to_owned()
        }
        Ok(newer) => format!("These services have a newer image, which their next `skep deploy` takes: {newer}"),
    };
    if !named.quiet {
        to_stdout(&[Line::text(&text)]);
    }
    Ok(())
}

enum Goal {
    Stopped,
    Started,
    /// The ids of the tasks that must have ended.
    RunningWithout(BTreeSet<String>),
}

impl Goal {
    fn is_reached(
        &self,
        member: &StackMember,
        tasks: &[skep_api::task::Task],
        waited: Duration,
    ) -> anyhow::Result<bool> {
        let (name, row) = (&member.short_name, &member.service);
        let state = &row.health.state;
        if matches!(self, Self::Stopped) {
            ensure!(
                matches!(state, HealthState::Stopping | HealthState::Stopped | HealthState::Removing),
                "another request has started {name} again"
            );
            return Ok(*state != HealthState::Stopping);
        }
        let is_old = |id: &String| matches!(self, Self::RunningWithout(old) if old.contains(id));
        let mut live = tasks.iter().filter(|task| task.service_id == member.id && !members::has_ended(task));
        let is_awaited = |task| !members::is_finishing(task) || waited < USUAL_STOP;
        let has_old = live.any(|task| is_old(&task.id) && !member.lost_tasks.contains(&task.id) && is_awaited(task));
        Ok(is_back(row) && (row.mode == ServiceRowMode::Scheduled || !has_old))
    }
}

/// Prints each change of a service's state, until all have reached the goal or one stays at fault.
async fn wait(api: &Api, stack: &str, flags: &StartFlags, mut pending: Vec<String>, goal: &Goal) -> anyhow::Result<()> {
    let begun = Instant::now();
    let (mut comebacks, mut answered_at) = (BTreeMap::new(), begun);
    while !pending.is_empty() && (flags.wait || !flags.detach) {
        tokio::time::sleep(POLL_PERIOD).await;
        let (detail, tasks) = match members::with_tasks(api, stack).await {
            Err(error) if is_temporary(&error) && answered_at.elapsed() < PATIENCE => continue,
            answer => answer.context("the swarm has accepted the request, and its result is not known")?,
        };
        answered_at = Instant::now();
        let awaited = std::mem::take(&mut pending);
        for member in detail.services.iter().filter(|member| awaited.contains(&member.service.name)) {
            let (name, is_reached) = (&member.service.name, goal.is_reached(member, &tasks, begun.elapsed())?);
            let comeback = comebacks.entry(name.clone()).or_insert_with(|| Comeback::new(flags.named.quiet));
            comeback.follow(api, &member.short_name, &member.service, is_reached).await?;
            // After a restart, the update has watched the new tasks.
            let is_done = if matches!(goal, Goal::Started) { comeback.has_lasted() } else { is_reached };
            pending.extend((!is_done).then(|| name.clone()));
        }
    }
    Ok(())
}
