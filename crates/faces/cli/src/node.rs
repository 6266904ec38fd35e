//! `skep node …`: the commands for the swarm's nodes. This file implements `drain` and `activate`, which take a node
//! out of service or bring it back, and wait for the result.

mod removal;

use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use clap::{Args, Subcommand};
use skep_api::node::{Node, NodeSpec};
use skep_api::upkeep::{DrainProgress, Remainder};

use crate::api::{Api, PATIENCE, escaped, is_temporary, query};
use crate::consent::{self, Consent};
use crate::format::{Format, List};
use crate::output::{Line, to_stdout};
use crate::time::seconds;
use crate::volume::progress::{Display, Poller, Step};
use crate::{complete, volume};

const POLL_PERIOD: Duration = Duration::from_millis(200);
/// A drain fails when all that remains has been stuck for this time. The leader may need a moment to find a way.
const STUCK_TIME: Duration = Duration::from_secs(5);

#[derive(Subcommand)]
pub enum NodeCommand {
    /// List the nodes
    #[command(visible_alias = "list")]
    Ls(List),
    /// Show what fills a node's disk, and what can go
    Df(crate::df::Df),
    /// Drain a node, and wait until its tasks run elsewhere and its volumes have moved
    ///
    /// It asks first if a volume cannot move. It exits with 1 and the reasons if a task or volume has nowhere to go.
    /// The node stays drained then, as after a time-out or Ctrl-C.
    Drain(Drain),
    /// Reboot the servers one by one over SSH, and wait for the swarm after each
    ///
    /// No node is drained, so no data moves: a database is away until its host is back. Workers go first, and the
    /// leader last. It stops at the first host after which the swarm is unwell.
    Reboot(crate::provision::Reboot),
    /// Let a node take tasks again, and wait until it is ready
    Activate {
        /// Hostname or id of the node
        #[arg(add = complete::nodes())]
        node: String,
        /// Time to wait, such as 90s or 10m
        #[arg(long, value_parser = seconds, default_value = "5m")]
        timeout: u64,
    },
    /// Remove a dead or drained server from the swarm
    ///
    /// It says what must be done about the server's volumes, and asks. The data stays on the server's disk.
    #[command(visible_alias = "remove")]
    Rm(removal::Removal),
}

#[derive(Args)]
pub struct Drain {
    /// Hostname or id of the node
    #[arg(add = complete::nodes())]
    node: String,
    /// Time to wait, such as 90s or 10m
    #[arg(long, value_parser = seconds, default_value = "1h")]
    timeout: u64,
    /// Do not show the progress
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    format: Format,
}

pub(crate) async fn run(api: Api, daemon: &crate::context::Daemon, command: NodeCommand) -> anyhow::Result<()> {
    match command {
        NodeCommand::Ls(list) => crate::listing::nodes(&api, &list).await,
        NodeCommand::Df(df) => df.run(&api).await,
        NodeCommand::Drain(drain) => drain.run(&api).await,
        NodeCommand::Reboot(reboot) => Box::pin(reboot.run(daemon)).await,
        NodeCommand::Rm(removal) => {
            daemon.announce()?;
            removal.run(&api).await
        }
        NodeCommand::Activate { node, timeout } => activate(&api, &inspect(&api, &node).await?, timeout).await,
    }
}

pub(crate) async fn inspect(api: &Api, reference: &str) -> anyhow::Result<Node> {
    api.get(&format!("/nodes/{}", escaped(reference))).await
}

async fn set_availability(api: &Api, id: &str, availability: &str) -> anyhow::Result<()> {
    update(api, id, |spec| availability.clone_into(&mut spec.availability)).await
}

async fn update(api: &Api, id: &str, change: impl Fn(&mut NodeSpec)) -> anyhow::Result<()> {
    let began = Instant::now();
    loop {
        let node = inspect(api, id).await?;
        let mut spec = node.spec.clone();
        change(&mut spec);
        if spec == node.spec {
            return Ok(());
        }
        let path = format!("/nodes/{id}/update?version={}", node.version.index);
        let Err(error) = api.post(&path, &spec).await else { return Ok(()) };
        // The node's own reports change its version too.
        let may_pass = is_temporary(&error) || inspect(api, id).await?.version != node.version;
        ensure!(may_pass && began.elapsed() < PATIENCE, error);
        tokio::time::sleep(POLL_PERIOD).await;
    }
}

async fn activate(api: &Api, node: &Node, timeout: u64) -> anyhow::Result<()> {
    let name = &node.description.hostname;
    set_availability(api, &node.id, "active").await?;
    let began = Instant::now();
    let mut poller = Poller::new(api, format!("/nodes/{}", node.id));
    let mut display = Display::new(false);
    loop {
        let Node { status, manager_status, .. } = poller.next().await?;
        let state = match manager_status {
            _ if status.state != "ready" => status.state,
            Some(manager) if manager.reachability != "reachable" => manager.reachability,
            _ => break,
        };
        ensure!(
            began.elapsed().as_secs() < timeout,
            "{name} is active, but still {state} after {timeout} s: start its daemon, or run `skep doctor` there"
        );
        let text = format!("waiting for {name}, which is {state}");
        display.show(&[Step { phase: state, text, done_bytes: 0, total_bytes: 0 }]);
    }
    drop(display);
    to_stdout(&[Line::text(&format!("{name} is active and ready."))]);
    Ok(())
}

impl Drain {
    async fn run(&self, api: &Api) -> anyhow::Result<()> {
        let node = inspect(api, &self.node).await?;
        let name = &node.description.hostname;
        let preview = volume::drain_preview(api, &node.id).await?;
        let strands_data = preview.volumes.iter().any(|volume| volume.to.is_empty());
        let must_ask = strands_data && !self.consent.force && node.spec.availability != "drain";
        if must_ask || !self.quiet {
            let lines = volume::words::drain(&preview).into_iter().filter(|line| !line.is_empty());
            let outlook = strands_data.then(|| {
                format!(
                    "While a volume stays, {name} is not empty, and this command ends with an error. For a volume that \
                     no service uses, run `skep volume move VOLUME NODE` or `skep volume rm VOLUME`."
                )
            });
            consent::explain(&Vec::from_iter(lines.chain(outlook)));
        }
        if must_ask {
            consent::ask()?;
        }
        let before = progress(api, &node, &[]).await?;
        set_availability(api, &node.id, "drain").await?;
        let last = self.follow(api, &node, before).await?;
        if last.remaining.is_empty() {
            let text = format!("{name} is drained: its tasks and data are elsewhere.");
            return self.format.report_lines(&last, &[Line::text(&text)]);
        }
        self.format.report_lines(&last, &[])?;
        let verdict = match is_stuck(&last) {
            true => "cannot be emptied".to_owned(),
            false => format!("is not empty after {} s", self.timeout),
        };
        let reasons = String::from_iter(last.remaining.iter().map(|item| format!("  {}\n", step(item).text)));
        bail!("{name} {verdict}:\n{reasons}The drain goes on. Run this again to wait, or `skep node activate {name}`.")
    }

    /// Returns the progress once nothing remains, all is stuck, or the time is over.
    async fn follow(&self, api: &Api, node: &Node, mut last: DrainProgress) -> anyhow::Result<DrainProgress> {
        let began = Instant::now();
        let mut last_movement = began;
        let mut display = Display::new(self.quiet);
        loop {
            last = progress(api, node, &last.services).await.context("cannot follow the drain, which goes on")?;
            ensure!(last.draining, "another request has ended the drain of {}", node.description.hostname);
            if !is_stuck(&last) {
                last_movement = Instant::now();
            }
            let is_over = last_movement.elapsed() >= STUCK_TIME || began.elapsed().as_secs() >= self.timeout;
            if last.remaining.is_empty() || is_over {
                return Ok(last);
            }
            display.show(&Vec::from_iter(last.remaining.iter().map(step)));
            tokio::time::sleep(POLL_PERIOD).await;
        }
    }
}

async fn progress(api: &Api, node: &Node, services: &[String]) -> anyhow::Result<DrainProgress> {
    let followed = query(&Vec::from_iter(services.iter().map(|id| ("service", id.as_str()))));
    Poller::new(api, format!("/skep/drain-progress/{}{followed}", node.id)).next().await
}

fn is_stuck(progress: &DrainProgress) -> bool {
    progress.remaining.iter().all(|item| item.stuck)
}

fn step(item: &Remainder) -> Step {
    let text = format!("{} {}", item.name, item.state);
    // A log gets a line for each task and volume, and a further one if it gets stuck.
    let phase = if item.stuck { text.clone() } else { item.name.clone() };
    Step { phase, text, done_bytes: item.done_bytes, total_bytes: item.total_bytes }
}
