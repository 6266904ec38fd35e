//! `skep takeover`: replaces Docker with skep on running servers. This file finds the hosts and the stage that an
//! earlier attempt has reached, and goes on from there.

mod back;
mod forward;
mod latecomer;
mod outage;
mod run;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use clap::{Args, ValueHint};
use skep_provision::docker::Node;
use skep_provision::protocol::Request;
use skep_provision::takeover::{HostPlan, Plan, Record, Stage};

use self::run::Run;
use super::fleet::{FleetFlags, NOTHING_CHANGED, each, say};
use super::host::Host;
use super::ssh::parse_destination;
use crate::context::Daemon;

/// Time between attempts to connect again. `ufw limit` allows six connections in 30 s.
const RECONNECT_INTERVAL: Duration = Duration::from_secs(7);

/// Move a running Docker Swarm, or one Docker host, to skep on the same machines
///
/// It takes services, stacks, networks, secrets, configs, labels, images, volumes and plain containers. Images and
/// volumes are copied while Docker serves. Then all hosts switch in one pause. dockerd's data stays, as the way back.
/// After an interruption, run the same command again, or add --back. Every host needs SSH with root or sudo.
#[derive(Args)]
#[command(after_help = "Examples:
  skep takeover root@manager --dry-run
  skep takeover root@manager --host worker1=root@203.0.113.2
  skep takeover root@manager --back")]
pub struct Takeover {
    /// A manager, as USER@HOST or a name from ~/.ssh/config [default with --back and --finish: the current swarm's]
    #[arg(value_parser = parse_destination, value_hint = ValueHint::Hostname)]
    #[arg(required_unless_present_any = ["back", "finish"])]
    manager: Option<String>,
    /// How SSH reaches a node; may be repeated [default: the manager's user at the node's address]
    #[arg(long = "host", value_name = "NODE=USER@HOST", value_parser = parse_host)]
    hosts: Vec<(String, String)>,
    /// Go on without this node, which is down; its data stays behind
    #[arg(long, value_name = "NODE")]
    leave_out: Vec<String>,
    /// File with the key of `docker swarm unlock-key`, if Docker's managers are locked
    #[arg(long, value_name = "FILE")]
    unlock_key_file: Option<PathBuf>,
    /// Time for the services to run again, and for a lost host to answer again
    #[arg(long, value_parser = crate::time::seconds, default_value = "5m")]
    timeout: u64,
    /// Return to Docker, with the data that the volumes have now
    #[arg(long)]
    back: bool,
    /// With --back: return without this volume or folder, which a service has got since; may be repeated
    #[arg(long = "give-up", alias = "leave-data", value_name = "NAME", requires = "back")]
    leave_data: Vec<String>,
    /// Give up the way back, and set dockerd's data aside
    #[arg(long, conflicts_with = "back")]
    finish: bool,
    #[command(flatten)]
    fleet: FleetFlags,
}

fn parse_host(text: &str) -> anyhow::Result<(String, String)> {
    let (node, destination) = text.split_once('=').context("write it as NODE=USER@HOST")?;
    Ok((node.to_owned(), parse_destination(destination)?))
}

impl Takeover {
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let unlock_key = self.unlock_key_file.as_deref().map(crate::credentials::read_secret).transpose()?;
        let (hosts, record) = self.connect().await?;
        let mut run = Run { flags: &self.fleet, hosts, record, unlock_key, timeout: Duration::from_secs(self.timeout) };
        loop {
            let result = Box::pin(self.go_on(&mut run)).await;
            if result.is_ok()
                || self.fleet.dry_run
                || !run.record.stage.is_outage()
                || !run.hosts.iter().any(Host::is_lost)
            {
                return result;
            }
            say("A connection was lost while the services are down. Connecting again");
            // Each host serves one client at a time.
            run.hosts.clear();
            let (hosts, record) = Box::pin(self.reconnect(run.timeout)).await?;
            // A laptop that wakes up must not undo what its owner has done from elsewhere.
            ensure!(
                record.serial < run.record.serial
                    || (record.serial, &record.stage) == (run.record.serial, &run.record.stage),
                "another `skep takeover` has gone on meanwhile, so this one ends"
            );
            (run.hosts, run.record) = (hosts, record);
        }
    }

    async fn reconnect(&self, limit: Duration) -> anyhow::Result<(Vec<Host>, Record)> {
        let began = Instant::now();
        loop {
            match self.connect().await {
                Ok(connected) => return Ok(connected),
                Err(error) => {
                    let reason = format!("{error:#}").replace(NOTHING_CHANGED, "cannot reach all hosts:");
                    ensure!(
                        began.elapsed() < limit,
                        "{reason}\nTHE SERVICES ARE DOWN. Run the command again to go on."
                    );
                    reason.lines().for_each(say);
                }
            }
            tokio::time::sleep(RECONNECT_INTERVAL).await;
        }
    }

    /// Works from the stage of the record to the end.
    async fn go_on(&self, run: &mut Run<'_>) -> anyhow::Result<()> {
        if !self.fleet.dry_run {
            outage::protect(&run.record.stage);
        }
        match latecomer::find(&run.hosts, &run.record).await? {
            Some(_) if self.finish => bail!("a host was left out: let it follow first, without --finish"),
            Some(late) if self.back => return Box::pin(latecomer::to_docker(run, late, &self.leave_data)).await,
            Some(late) => return Box::pin(latecomer::to_skep(run, late)).await,
            None => {}
        }
        let is_docker_off =
            matches!(run.record.stage, Stage::Joining | Stage::Starting | Stage::Done | Stage::Finished);
        if is_docker_off && let Some(host) = run.hosts.iter().find(|host| host.facts.is_docker_unit_active) {
            bail!(
                "dockerd was started by hand on {}, so it is not known which engine has the newer data. If Docker has it, \
                 remove /etc/skep/takeover.json on every host. Otherwise stop dockerd",
                host.facts.destination
            );
        }
        // An interruption can have left some hosts with an earlier stage, at which `skep setup` would refuse them.
        if run.record.stage == Stage::Done && self.leave_out.is_empty() && !self.fleet.dry_run {
            run.write_record().await?;
        }
        let result = match &run.record.stage {
            Stage::Done | Stage::Finished if self.finish => return finish(run).await,
            _ if self.finish => bail!("there is no completed takeover to finish"),
            Stage::Finished => bail!("the takeover was finished, and dockerd's data is set aside"),
            Stage::Returned if self.back => {
                say("Docker has these hosts; there is nothing to take back.");
                return Ok(());
            }
            _ if self.back => Box::pin(back::run(run, &self.leave_data)).await,
            Stage::Returning(_) | Stage::PuttingBack(_) | Stage::Resuming => {
                bail!("the return to Docker was interrupted: add --back to complete it")
            }
            _ => Box::pin(forward::run(run)).await,
        };
        let advice = match run.record.stage {
            Stage::Returned => return result,
            Stage::Done if self.back => return result,
            _ if self.back => "Run the same command again to go on.",
            Stage::Done => "skep has the hosts: see `skep explain NAME`, or add --back to return to Docker.",
            _ => "The switch is not complete. Run the same command again to go on, or add --back to return to Docker.",
        };
        result.map_err(|error| anyhow::anyhow!("{error:#}\n{advice}"))
    }

    fn named(&self, names: [&str; 2]) -> Option<String> {
        self.hosts.iter().find(|(node, _)| names.contains(&node.as_str())).map(|(_, destination)| destination.clone())
    }

    fn is_left_out(&self, host: &HostPlan) -> bool {
        self.leave_out.contains(&host.hostname) || self.leave_out.contains(&host.node_id)
    }

    fn leave_hosts_out(&self, record: &mut Record) -> anyhow::Result<Vec<String>> {
        let mut sentences = Vec::new();
        while record.stage != Stage::Returned
            && let Some(position) = record.plan.hosts.iter().position(|host| self.is_left_out(host))
        {
            sentences.extend(record.leave_out(position).map_err(anyhow::Error::msg)?);
        }
        Ok(sentences)
    }

    /// Returns the hosts in the order of the plan, and their newest record.
    async fn connect(&self) -> anyhow::Result<(Vec<Host>, Record)> {
        let manager = match &self.manager {
            Some(manager) => manager.clone(),
            None => parse_destination(&Daemon { host: None, context: None }.client()?.host)
                .ok()
                .context("name a manager")?,
        };
        let first = self.fleet.connect(&[manager]).await?.remove(0);
        let mut first_record: Option<Record> = first.ask(Request::ReadRecord).await?;
        if let Some(record) = &mut first_record {
            for lost in
                record.plan.hosts.iter().filter(|host| self.is_left_out(host) && record.stage != Stage::Returned)
            {
                say(&format!("Checking that {} is down", lost.hostname));
                ensure!(
                    !self.fleet.reaches(&lost.destination).await?,
                    "{} is up, so its tasks would run twice: it cannot be left out",
                    lost.hostname
                );
            }
            self.leave_hosts_out(record)?;
        }
        let (position, mut destinations) = match first_record {
            Some(Record { plan, stage, .. }) if stage != Stage::Returned => {
                let has_address = |host: &HostPlan| {
                    host.address.parse().is_ok_and(|address| first.facts.addresses.contains(&address))
                };
                let own =
                    plan.hosts.iter().position(|host| host.destination == first.facts.destination || has_address(host));
                let all = plan
                    .hosts
                    .iter()
                    .map(|host| self.named([&host.hostname, &host.node_id]).unwrap_or(host.destination.clone()));
                (own.with_context(|| format!("name {}, as before", plan.hosts[0].destination))?, all.collect())
            }
            _ => (0, self.find_nodes(&first).await?),
        };
        destinations.remove(position);
        let others = self.fleet.connect(&destinations).await;
        let mut hosts = others.map_err(|error| {
            anyhow::anyhow!(
                "{error:#}\nIf SSH reaches a node in another way, add --host NODE=USER@HOST. For a dead one, add \
                 --leave-out NODE."
            )
        })?;
        hosts.insert(position, first);
        let records = each(&hosts, async |host| host.ask::<Option<Record>>(Request::ReadRecord).await).await?;
        let none = || Record { serial: 0, stage: Stage::Returned, plan: Plan::default(), specs: BTreeMap::new() };
        let mut record = records.into_iter().flatten().max_by_key(|record| record.serial).unwrap_or_else(none);
        crate::stack::warn(&self.leave_hosts_out(&mut record)?);
        let is_in_order =
            record.plan.hosts.iter().map(|host| &host.hostname).eq(hosts.iter().map(|host| &host.facts.hostname));
        ensure!(
            record.stage == Stage::Returned || is_in_order || latecomer::find(&hosts, &record).await?.is_some(),
            "these are not the hosts of the takeover that has begun: name {}, as before",
            record.plan.hosts[0].destination
        );
        Ok((hosts, record))
    }

    /// Returns the destinations of all nodes, this manager's first.
    async fn find_nodes(&self, manager: &Host) -> anyhow::Result<Vec<String>> {
        let own = &manager.facts.destination;
        ensure!(
            manager.facts.is_docker_unit_active,
            "docker.service does not run on {own}. For hosts without Docker, use `skep setup`"
        );
        let mut destinations = vec![own.clone()];
        let Some(member) = manager.member().await? else { return Ok(destinations) };
        let nodes: Vec<Node> = manager.list("/nodes").await?;
        for name in self.leave_out.iter().chain(self.hosts.iter().map(|(name, _)| name)) {
            ensure!(nodes.iter().any(|node| node.is_named(name)), "the swarm has no node {name}");
        }
        for node in nodes.iter().filter(|node| node.id != member.node_id) {
            let names @ [hostname, _] = [node.description.hostname.as_str(), node.id.as_str()];
            let is_left_out = self.leave_out.iter().any(|name| names.contains(&name.as_str()));
            if !node.is_ready() {
                ensure!(
                    is_left_out,
                    "the node {hostname} is down, and may have data: start it, or add --leave-out {hostname}. If it \
                     was left out of a return, name it in the manager's place, with --back"
                );
                continue;
            }
            let has_twin = nodes.iter().any(|other| other.id != node.id && other.description.hostname == hostname);
            ensure!(
                !is_left_out || has_twin,
                "the node {hostname} is up, so its tasks would run twice: it cannot be left out"
            );
            let of_manager = node.manager_status.addr.rsplit_once(':').map(|(address, _)| address);
            let port = own.rsplit_once(':').map(|(_, port)| format!(":{port}")).unwrap_or_default();
            let guess = format!("{}@{}{port}", manager.facts.user, of_manager.unwrap_or(&node.status.addr));
            destinations.push(self.named(names).unwrap_or(guess));
        }
        Ok(destinations)
    }
}

async fn finish(run: &mut Run<'_>) -> anyhow::Result<()> {
    println!("dockerd's data will be set aside on every host. After that, --back is not possible.");
    if run.flags.dry_run {
        return Ok(());
    }
    run.flags.confirm()?;
    run.enter(Stage::Finished).await?;
    for (host, plan) in run.planned() {
        host.tell(Request::Finish { docker_root: plan.docker_root.clone() }).await?;
        plan.how_to_free_room().iter().for_each(|sentence| say(sentence));
    }
    Ok(())
}
