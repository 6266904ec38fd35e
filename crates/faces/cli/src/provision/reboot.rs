//! `skep node reboot`: reboots servers one by one over SSH, and waits for the swarm after each. It does not drain the
//! servers, so no data moves.

use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use clap::Args;
use serde_json::Value;
use skep_api::node::Node;
use skep_api::service::Service;
use skep_api::upkeep::{UpgradeHost, UpgradePlan};
use skep_model::data::backup::policy::PROMOTE_LABEL;
use skep_model::monitoring::overview::VolumeRow;
use skep_provision::docker::{Info, parse};
use skep_provision::host::Rights;
use tokio::io::empty;

use super::fleet::say;
use super::host::probe;
use super::ssh::Ssh;
use crate::api::{Api, escaped};
use crate::complete;
use crate::consent::{self, Consent};
use crate::context::Daemon;
use crate::known_swarms::KnownSwarm;
use crate::time::seconds;

const POLL_PERIOD: Duration = Duration::from_secs(1);
/// Time limit of one question to a host that may be down.
const ANSWER_TIME: Duration = Duration::from_secs(40);
/// Time for which the swarm must stay well before the next host goes down. The leader may not have noticed the last
/// reboot yet.
const WELL_TIME: Duration = Duration::from_secs(5);
const READ_BOOT_ID: &str = "cat /proc/sys/kernel/random/boot_id";
/// This command succeeds once the daemon takes connections.
const REACH_DAEMON: &str = "skep dial-stdio </dev/null";

#[derive(Args)]
pub struct Reboot {
    /// Hostnames or ids of the nodes [default: all]
    #[arg(value_name = "NODE", add = complete::nodes())]
    nodes: Vec<String>,
    /// Time for each host to come back, and for the swarm to be well again
    #[arg(long, value_parser = seconds, default_value = "15m")]
    timeout: u64,
    /// Go on although services lack tasks or are being updated, or volumes are being moved
    #[arg(long)]
    ignore_services: bool,
    #[command(flatten)]
    consent: Consent,
}

struct Server {
    node: UpgradeHost,
    destination: String,
    rights: Rights,
    sudo_password: String,
}

/// The known swarm, reached at one of its hosts. No connection is kept, because a reboot would leave it hanging.
fn api_at(name: &str, swarm: &KnownSwarm, url: &str) -> anyhow::Result<Api> {
    Api::new(KnownSwarm { url: url.to_owned(), ..swarm.clone() }.client(name)?)
}

impl Reboot {
    pub(crate) async fn run(&self, daemon: &Daemon) -> anyhow::Result<()> {
        let known = daemon.known()?.filter(|(_, swarm)| swarm.url.starts_with("ssh://"));
        let (name, swarm) =
            known.context("a reboot needs SSH to each host: run `skep setup` with all of them first")?;
        let plan = self.plan_if_well(&name, &swarm).await.context("nothing was rebooted")?;
        let api = api_at(&name, &swarm, &swarm.url)?;
        let servers = self.find_servers(&api, &name, &swarm, plan.hosts).await.context("nothing was rebooted")?;
        consent::explain(&describe(&api, &servers).await?);
        drop(api);
        if !self.consent.force {
            consent::ask()?;
        }
        for (position, server) in servers.iter().enumerate() {
            let hostname = &server.node.hostname;
            say(&format!("{hostname}: rebooting"));
            let began = Instant::now();
            let done = async {
                self.reboot(server, &swarm, began).await?;
                say(&format!("{hostname}: is up; waiting for its services"));
                self.await_well(&name, &swarm, began).await
            };
            if let Err(error) = Box::pin(done).await {
                let rest = Vec::from_iter(servers[position + 1..].iter().map(|it| it.node.hostname.as_str())).join(" ");
                let advice =
                    (!rest.is_empty()).then(|| format!("\nMend that, and go on with `skep node reboot {rest}`."));
                bail!("the reboots stopped at {hostname}: {error:#}{}", advice.unwrap_or_default());
            }
            say(&format!("{hostname}: is back after {} s, and the swarm is well", began.elapsed().as_secs()));
        }
        Ok(())
    }

    /// Asks the known manager, or else any other host.
    async fn plan_if_well(&self, name: &str, swarm: &KnownSwarm) -> anyhow::Result<UpgradePlan> {
        let mut answer = Err(anyhow::anyhow!("no manager answers"));
        for url in std::iter::once(&swarm.url).chain(swarm.hosts.iter().filter(|url| **url != swarm.url)) {
            let api = api_at(name, swarm, url)?;
            if let Ok(Ok(plan)) = tokio::time::timeout(ANSWER_TIME, api.get::<UpgradePlan>("/skep/upgrade")).await {
                answer = Ok(plan);
                break;
            }
        }
        let plan = answer?;
        ensure!(plan.node_problems.is_empty(), "the swarm is unwell:\n  {}", plan.node_problems.join("\n  "));
        ensure!(
            self.ignore_services || plan.service_problems.is_empty(),
            "the swarm is unwell:\n  {}\nTo reboot all the same, use --ignore-services.",
            plan.service_problems.join("\n  ")
        );
        Ok(plan)
    }

    /// Returns the chosen nodes in the plan's order, each with its way in by SSH. It may ask for passwords.
    async fn find_servers(
        &self,
        api: &Api,
        name: &str,
        swarm: &KnownSwarm,
        mut nodes: Vec<UpgradeHost>,
    ) -> anyhow::Result<Vec<Server>> {
        let mut chosen = Vec::new();
        for reference in &self.nodes {
            chosen.push(api.get::<Node>(&format!("/nodes/{}", escaped(reference))).await?.id);
        }
        nodes.retain(|node| chosen.is_empty() || chosen.contains(&node.id));
        let mut urls = Vec::new();
        for url in swarm.hosts.iter().chain([&swarm.url]) {
            // The list may have hosts that are gone for good.
            if let Ok(Ok(info)) =
                tokio::time::timeout(ANSWER_TIME, api_at(name, swarm, url)?.get::<Value>("/info")).await
            {
                urls.push((parse::<Info>("/info", &info).with_context(|| url.clone())?.swarm.node_id, url));
            }
        }
        let mut servers = Vec::new();
        for node in nodes {
            let (_, url) = urls.iter().find(|(id, _)| *id == node.id).with_context(|| {
                format!("this machine knows no SSH address of {}: run `skep setup` with all hosts", node.hostname)
            })?;
            let destination = url.trim_start_matches("ssh://").to_owned();
            let mut ssh = Ssh::new(&destination, swarm.ssh_options.clone())?;
            probe(&mut ssh).await.context(destination.clone())?;
            servers.push(Server { node, destination, rights: ssh.rights, sudo_password: ssh.sudo_password });
        }
        Ok(servers)
    }

    async fn reboot(&self, server: &Server, swarm: &KnownSwarm, began: Instant) -> anyhow::Result<()> {
        let run = async |script: &str| {
            let mut ssh = Ssh::new(&server.destination, swarm.ssh_options.clone())?;
            (ssh.rights, ssh.sudo_password) = (server.rights, server.sudo_password.clone());
            tokio::time::timeout(ANSWER_TIME, ssh.run(script, empty())).await?
        };
        // A login script may print other lines.
        let boot_id = async || run(READ_BOOT_ID).await.map(|output| output.lines().last().map(str::to_owned));
        let before = boot_id().await?;
        // The connection may end before the command has returned, so its failure counts only if the host stays up.
        let failure = run("systemctl reboot").await.err();
        loop {
            let present = boot_id().await;
            let is_late = began.elapsed().as_secs() >= self.timeout;
            // SSH answers before the daemon does. A request to the API in between would print the server's error.
            if present.as_ref().is_ok_and(|present| *present != before) && (is_late || run(REACH_DAEMON).await.is_ok())
            {
                return Ok(());
            }
            if is_late {
                let state = if present.is_ok() { "has not gone down" } else { "does not answer" };
                let cause = present.err().or(failure).map(|error| format!(": {error:#}")).unwrap_or_default();
                bail!("it {state} after {} s{cause}", self.timeout);
            }
            tokio::time::sleep(POLL_PERIOD).await;
        }
    }

    async fn await_well(&self, name: &str, swarm: &KnownSwarm, began: Instant) -> anyhow::Result<()> {
        let mut well_since = Instant::now();
        loop {
            match self.plan_if_well(name, swarm).await {
                Ok(_) if well_since.elapsed() >= WELL_TIME => return Ok(()),
                Ok(_) => {}
                Err(error) if began.elapsed().as_secs() >= self.timeout => return Err(error),
                Err(_) => well_since = Instant::now(),
            }
            tokio::time::sleep(POLL_PERIOD).await;
        }
    }
}

/// Returns the plan: the order, and the services that are away with their data's host.
async fn describe(api: &Api, servers: &[Server]) -> anyhow::Result<Vec<String>> {
    let (volumes, services): (Vec<VolumeRow>, Vec<Service>) =
        tokio::try_join!(api.get("/skep/volumes"), api.get("/services"))?;
    let mut lines = vec!["These hosts are rebooted one after the other. No data moves:".to_owned()];
    for Server { node, .. } in servers {
        let users = volumes.iter().filter(|volume| volume.home_id == node.id).flat_map(|volume| &volume.users);
        let ids = Vec::from_iter(users.map(|user| &user.service_id));
        let waiting = || services.iter().filter(|service| ids.contains(&&service.id));
        let names = Vec::from_iter(waiting().map(|service| service.spec.name.as_str())).join(", ");
        let away = if names.is_empty() { names } else { format!(": {names} will be away until it is back") };
        lines.push(format!("  {} ({}){away}", node.hostname, node.shown_role()));
        lines.extend(waiting().filter(|service| service.spec.labels.contains_key(PROMOTE_LABEL)).map(|service| {
            format!(
                "    EXCEPT: {} has the label {PROMOTE_LABEL}, so its standby may take over without the last writes. \
                 `skep node drain {}` moves it without a loss.",
                service.spec.name, node.hostname
            )
        }));
    }
    Ok(lines)
}
