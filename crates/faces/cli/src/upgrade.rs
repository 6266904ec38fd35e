//! `skep upgrade`: installs a new release of skep on the swarm's hosts. All hosts first check the release's file, and
//! then install the release one host at a time.
//!
//! The manager decides the order of the hosts and whether the swarm is healthy. Each host supervises the restart of its
//! own daemon. This command stores nothing, so it can be interrupted and run again.

mod file;
mod host;
mod uploads;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, bail, ensure};
use clap::{Args, ValueHint};
use skep_api::node::Node;
use skep_api::upkeep::{MAX_INSTALL_SECONDS, RunningProgram, UpgradeHost, UpgradePlan};
use skep_provision::release::Format;

use self::file::Upload;
use self::host::{Host, Outcome, POLL_PERIOD};
use crate::api::Api;
use crate::consent::{self, Consent};
use crate::format::List;
use crate::provision::Downloads;
use crate::time::seconds;
use crate::{complete, node};

const PLAN: &str = "/skep/upgrade";
const BY_HAND: &str = "Upgrade such hosts by hand once, workers first and the leader last: install the package, or \
                       replace the program and restart the daemon.";

#[derive(Args)]
pub struct Upgrade {
    /// URL or folder of a release, or one file of at most 1 GiB: the program, a .tar.gz, a .deb or an .rpm, with its
    /// signature in FILE.minisig [default: where this client came from]
    #[arg(value_name = "RELEASE", value_hint = ValueHint::AnyPath)]
    release: Option<PathBuf>,
    /// Have every host check the file, which runs the program in it, but replace nothing
    #[arg(long)]
    dry_run: bool,
    /// Refuse the file unless it has this SHA-256
    #[arg(long, value_name = "HEX")]
    sha256: Option<String>,
    /// Upgrade only this node; may be repeated
    #[arg(long = "node", value_name = "NODE", add = complete::nodes())]
    nodes: Vec<String>,
    /// Time for a new daemon to come up, and then for the swarm to be well; at most 1h
    #[arg(long, value_parser = up_to_an_hour, default_value = "2m")]
    timeout: u64,
    /// Time for which the swarm must stay well after each host; at most 1h
    #[arg(long, value_parser = up_to_an_hour, default_value = "5s")]
    monitor: u64,
    /// Go on although services lack tasks or are being updated, or volumes are being moved
    #[arg(long)]
    ignore_services: bool,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    list: List,
}

fn up_to_an_hour(text: &str) -> Result<u64, String> {
    Some(seconds(text)?).filter(|time| *time <= MAX_INSTALL_SECONDS).ok_or_else(|| "use at most 1h".to_owned())
}

fn is_too_old(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(skep_client::Error::UnknownRequest(_)))
}

fn report(node: &UpgradeHost, text: &str) {
    consent::explain(&[format!("{}: {text}", node.hostname)]);
}

impl Upgrade {
    pub(crate) async fn run(&self, api: Api) -> anyhow::Result<()> {
        let place = self.release.as_ref().map(|path| path.to_string_lossy());
        let is_release = |place: &str| place.contains("://") || Path::new(place).is_dir();
        if let Some(file) = self.release.as_ref().filter(|_| !place.as_deref().is_some_and(is_release)) {
            return self.install_file(&api, file, &self.nodes).await;
        }
        ensure!(
            self.sha256.is_none(),
            "--sha256 is for one file. Those of a release are checked against its SHA256SUMS"
        );
        let from_variable = crate::known_swarms::variable("SKEP_DOWNLOADS");
        let downloads = Downloads::new(place.as_deref().or(from_variable.as_deref()))?;
        let mut files = BTreeMap::<PathBuf, Vec<String>>::new();
        for node in self.chosen_nodes(&api).await? {
            // The upgrade itself names a host that does not answer.
            let running = host::running(&api, &UpgradeHost { id: node.id.clone(), ..UpgradeHost::default() }).await;
            let format = Format::of_name(&running.unwrap_or_default().package);
            let file = downloads.upgrade_for(format, &node.description.platform.architecture);
            files.entry(file.context("nothing was changed")?).or_default().push(node.id);
        }
        for (file, nodes) in files {
            Box::pin(self.install_file(&api, &file, &nodes)).await?;
        }
        Ok(())
    }

    async fn chosen_nodes(&self, api: &Api) -> anyhow::Result<Vec<Node>> {
        if self.nodes.is_empty() {
            return api.get("/nodes").await;
        }
        futures_util::future::try_join_all(self.nodes.iter().map(|reference| node::inspect(api, reference))).await
    }

    /// Upgrades these nodes, or else all.
    async fn install_file(&self, api: &Api, path: &Path, nodes: &[String]) -> anyhow::Result<()> {
        let file =
            Upload::open(path, self.sha256.as_deref()).with_context(|| format!("cannot use {}", path.display()))?;
        let plan = self.plan_if_well(api).await.context("nothing was changed")?;
        let mut hosts = Self::survey(api, &plan, nodes).await.context("nothing was changed")?;
        let order =
            Vec::from_iter(hosts.iter().map(|host| format!("{} ({})", host.node.hostname, host.node.shown_role())));
        consent::explain(&[
            format!("{} has the SHA-256 {}.", path.display(), file.digest),
            format!("An upgrade restarts the daemons, but no container, in this order: {}.", order.join(", ")),
        ]);
        consent::explain(&uploads::describe(api, plan.state_format).await?);
        if !self.dry_run && !self.consent.force {
            eprintln!(
                "If the release converts the swarm's state, only a backup leads back: `skep backup state export`."
            );
            consent::ask()?;
        }
        api.post(&format!("{PLAN}?digest={}&dry-run={}", file.digest, self.dry_run), &()).await?;
        let mut result = check_all(api, &mut hosts, &file, plan.state_format, self.dry_run).await;
        if result.is_ok() && !self.dry_run {
            result = self.install_all(api, &mut hosts).await;
        }
        for host in &hosts {
            host.discard(api).await;
        }
        let printed = self.list.print(&["Hostname", "Role", "Version", "Outcome"], &hosts);
        result.and(printed)
    }

    async fn plan_if_well(&self, api: &Api) -> anyhow::Result<UpgradePlan> {
        let plan: UpgradePlan = match api.get(PLAN).await {
            Err(error) if is_too_old(&error) => {
                bail!("the manager at {} is too old for this. {BY_HAND}", api.client.host)
            }
            answer => answer?,
        };
        ensure!(plan.node_problems.is_empty(), "the swarm is unwell:\n  {}", plan.node_problems.join("\n  "));
        ensure!(
            self.ignore_services || plan.service_problems.is_empty(),
            "the swarm is unwell:\n  {}\nTo upgrade all the same, use --ignore-services.",
            plan.service_problems.join("\n  ")
        );
        Ok(plan)
    }

    /// Returns the chosen hosts with the programs that they run.
    async fn survey(api: &Api, plan: &UpgradePlan, nodes: &[String]) -> anyhow::Result<Vec<Host>> {
        let mut chosen = Vec::new();
        for reference in nodes {
            let id = node::inspect(api, reference).await?.id;
            ensure!(plan.hosts.iter().any(|node| node.id == id), "node {reference} has left the swarm");
            chosen.push(id);
        }
        let mut hosts = Vec::new();
        let mut too_old = Vec::new();
        for node in &plan.hosts {
            let name = &node.hostname;
            match host::running(api, node).await {
                Ok(program) if program.busy => bail!("an upgrade is under way on {name}: wait for its end"),
                _ if !chosen.is_empty() && !chosen.contains(&node.id) => {}
                Ok(RunningProgram { digest, .. }) => {
                    hosts.push(Host { node: node.clone(), digest, outcome: Outcome::Untouched, staged: None });
                }
                Err(error) if is_too_old(&error) => too_old.push(format!("{name} ({})", node.version)),
                Err(error) => return Err(error.context(format!("cannot ask {name} for its program"))),
            }
        }
        ensure!(too_old.is_empty(), "these hosts are too old for this: {}. {BY_HAND}", too_old.join(", "));
        Ok(hosts)
    }

    async fn install_all(&self, api: &Api, hosts: &mut [Host]) -> anyhow::Result<()> {
        let mut plan = self.await_well(api, None).await.context("nothing was changed")?;
        // The newest plan decides, because another manager may lead by now.
        while let Some(host) = next_host(&plan, hosts) {
            let stopped = format!("the upgrade stopped at {}", host.node.hostname);
            report(&host.node, "installing, and restarting its daemon");
            host.outcome = Outcome::Failed;
            let program = host.install(api, self.timeout).await.context(stopped.clone())?;
            let watched = self.await_well(api, Some((&host.node, &program))).await;
            plan = watched.with_context(|| format!("{stopped}, which keeps the new program"))?;
            host.outcome = Outcome::Upgraded;
            report(&host.node, &format!("runs {}, and the swarm is well", host.node.version));
        }
        Ok(())
    }

    /// Waits until the swarm is well. After a host's upgrade it must stay so, and the new daemon must keep running.
    async fn await_well(
        &self,
        api: &Api,
        upgraded: Option<(&UpgradeHost, &RunningProgram)>,
    ) -> anyhow::Result<UpgradePlan> {
        let began = Instant::now();
        let mut well_since = began;
        loop {
            let mut plan = self.plan_if_well(api).await;
            if let (Ok(_), Some((node, first))) = (&plan, upgraded) {
                match host::running(api, node).await {
                    Ok(now) => ensure!(now.started_at == first.started_at, "its daemon restarted again: see its log"),
                    Err(error) => plan = Err(error),
                }
            }
            match plan {
                Ok(plan) if upgraded.is_none() || well_since.elapsed().as_secs() >= self.monitor => return Ok(plan),
                Ok(_) => {}
                Err(error) if began.elapsed().as_secs() >= self.timeout => return Err(error),
                Err(_) => well_since = Instant::now(),
            }
            tokio::time::sleep(POLL_PERIOD).await;
        }
    }
}

fn next_host<'a>(plan: &UpgradePlan, hosts: &'a mut [Host]) -> Option<&'a mut Host> {
    let due = hosts.iter_mut().filter(|host| host.outcome == Outcome::Checked);
    due.min_by_key(|host| plan.hosts.iter().position(|node| node.id == host.node.id))
}

async fn check_all(
    api: &Api,
    hosts: &mut [Host],
    file: &Upload,
    state_format: u8,
    is_dry_run: bool,
) -> anyhow::Result<()> {
    // The digest of the program in a package is known once a host has unpacked it.
    let mut wanted = file.digest.clone();
    // The managers come first. A worker of an older release would run a file without checking its signature.
    for host in hosts.iter_mut().rev() {
        // A dry run also checks the file of the build that runs already.
        if host.digest != wanted || is_dry_run {
            host.outcome = Outcome::Failed;
            let refused = format!("nothing was changed, because {} cannot take the file", host.node.hostname);
            wanted = host.stage(api, file, state_format).await.context(refused)?.digest;
        }
        let (outcome, text) = match host.staged.as_ref().filter(|_| host.digest != wanted) {
            Some(staged) => (Outcome::Checked, format!("checked {}; ready to {}", staged.version, staged.method)),
            None => (Outcome::Current, "runs this build already".to_owned()),
        };
        host.outcome = outcome;
        report(&host.node, &text);
    }
    Ok(())
}
