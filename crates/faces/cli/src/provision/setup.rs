//! `skep setup`: turns servers that have only SSH into a swarm, and connects this machine to that swarm.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::{Args, ValueHint};
use ipnet::Ipv4Net;
use serde_json::{Value, json};
use skep_model::monitoring::overview::VolumeRow;
use skep_model::networking::doctor::Diagnosis;
use skep_provision::dead_node;
use skep_provision::docker::{Identity, Node, Swarm};
use skep_provision::host::Remarks;
use skep_provision::network::{self, DATA_PATH_PORT, Heard, Missed, Port};
use skep_provision::protocol::Request;
use skep_provision::setup::{Entry, describe, entries, former_address, grown_managers, is_alone, newest_change};
use skep_provision::takeover::Record;

use super::extras::ExtraFlags;
use super::fleet::{self, FleetFlags, each, facts, say};
use super::host::{Host, retry};
use super::readiness;
use super::ssh::parse_destination;
use crate::api::Api;
use crate::output::{Line, to_stdout};

/// Make servers a swarm, over SSH; the same command adds a host
///
/// It checks every host and the ports between them, shows its plan, and asks. Then it installs skep, opens ufw or
/// firewalld, joins the hosts, makes the swarm the one that `skep deploy` talks to, and tries ports 80 and 443 from
/// this machine. After an interruption, run it again. Each host needs Linux with systemd, and root or sudo.
#[derive(Args)]
#[command(after_help = "Examples:
  skep setup root@203.0.113.1 root@203.0.113.2 root@203.0.113.3
  skep setup a b c d                     adds d to the swarm of a, b and c
  skep setup a b d --forget c            replaces the dead c with d
  skep setup a --domain swarm.example.com --account ada --backup s3:https://s3.example.com/backups")]
pub struct Setup {
    /// USER@HOST, USER@HOST:PORT, or a name from ~/.ssh/config
    #[arg(required = true, num_args = 1..=100, value_name = "HOST")]
    #[arg(value_parser = parse_destination, value_hint = ValueHint::Hostname)]
    hosts: Vec<String>,
    /// Number of managers [default: 3, or 1 with fewer hosts]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u8).range(1..=7))]
    managers: Option<u8>,
    /// Network between the hosts [default: a private one that works, else the public addresses]
    #[arg(long, value_name = "CIDR")]
    subnet: Option<Ipv4Net>,
    /// Remove this node, which is down for good, from the swarm; may be repeated
    #[arg(long, value_name = "NODE")]
    forget: Vec<String>,
    /// Stop and disable dockerd, with its containers; its data stays on disk. `skep takeover` brings them along
    #[arg(long)]
    replace_docker: bool,
    /// Undo the setup: stop all containers, and remove skep and its firewall rules; the data stays
    #[arg(long, conflicts_with_all = ["managers", "subnet", "forget", "replace_docker"])]
    uninstall: bool,
    #[command(flatten)]
    fleet: FleetFlags,
    #[command(flatten)]
    extras: ExtraFlags,
}

fn first_manager(hosts: &[Host]) -> Option<&Host> {
    hosts.iter().find(|host| is_manager(host))
}

fn is_manager(host: &Host) -> bool {
    host.facts.member.as_ref().is_some_and(|member| member.is_manager)
}

fn print_left_to_do(steps: &[String]) {
    if !steps.is_empty() {
        println!("\nLeft for you to do after the setup:");
        to_stdout(&Vec::from_iter(steps.iter().map(|step| Line::text(&format!("  {step}")))));
    }
}

impl Setup {
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let mut extras = self.extras.read()?;
        let mut hosts = self.fleet.connect(&self.hosts).await?;

        for host in hosts.iter_mut().filter(|host| !host.facts.has_dockerd) {
            if host.get_json("/_ping").await.is_ok() {
                host.facts.member = host.member().await?;
            }
        }

        if self.uninstall {
            return Box::pin(super::uninstall::run(&self.fleet, &hosts, first_manager(&hosts))).await;
        }

        let data_path = match first_manager(&hosts) {
            Some(manager) => {
                let port = manager.get::<Swarm>("/swarm").await?.data_path_port;
                port.and_then(|port| port.try_into().ok()).context("the swarm has no valid DataPathPort")?
            }
            None => DATA_PATH_PORT,
        };
        let ports = network::ports(data_path);
        let (addresses, heard) = self.check(&hosts, &ports).await?;
        let entries = self.entries(&hosts).await.context("nothing was changed")?;
        self.fleet.check_name(&hosts)?;
        if let Some(far) =
            network::far_managers(&facts(&hosts), &addresses, &heard, &grown_managers(&facts(&hosts), &entries))
        {
            fleet::refuse(&[format!("{far}: add --managers 1, or name hosts that are near each other first")])?;
        }
        let is_unused = match first_manager(&hosts) {
            Some(manager) => manager.list::<Identity>("/services").await?.is_empty(),
            None => true,
        };
        if is_unused && !self.fleet.yes && !self.fleet.dry_run {
            extras.ask()?;
        }

        let steps = hosts
            .iter()
            .zip(&addresses)
            .zip(&entries)
            .map(|((host, address), entry)| describe(&host.facts, *address, *entry));
        let left_to_do = self.after_dead_nodes(first_manager(&hosts)).await?;
        println!("\nThe plan for the swarm {}:", self.fleet.name);
        to_stdout(&Vec::from_iter(
            self.forget
                .iter()
                .map(|node| format!("remove the dead node {node}"))
                .chain(steps)
                .chain(extras.describe())
                .map(|step| Line::text(&format!("  {step}"))),
        ));
        print_left_to_do(&left_to_do);
        if self.fleet.dry_run {
            return Ok(());
        }
        extras.read_password(first_manager(&hosts)).await?;
        self.fleet.confirm()?;

        let work = async {
            self.form_swarm(&mut hosts, &addresses, &ports).await?;
            let manager = first_manager(&hosts).context("no host has become a manager")?;
            // A new connection, which has the user's new group.
            let api = self.fleet.remember(manager, &hosts).await?;
            try_network(&api, &hosts).await?;
            let readiness = readiness::try_hosts(&hosts).await?;
            // The faults may be the reason for a failure.
            extras.apply(&api, &self.fleet.name).await.inspect_err(|_| crate::stack::warn(&readiness.faults))?;
            anyhow::Ok(readiness)
        };
        let readiness = Box::pin(work).await.map_err(|error| {
            anyhow::anyhow!("{error:#}\nThe setup is not complete. Run the same command again to go on.")
        })?;
        let name = &self.fleet.name;
        println!();
        to_stdout(&Vec::from_iter(readiness.conclusion(name).lines().map(Line::text)));
        println!("The docker CLI reaches it with `docker --context {name}`; its own context is unchanged.");
        print_left_to_do(&left_to_do);
        Ok(())
    }

    /// Returns the hosts' addresses and what they get from each other, or everything that stands in the way.
    async fn check(&self, hosts: &[Host], ports: &[Port]) -> anyhow::Result<(Vec<Ipv4Addr>, Vec<Heard>)> {
        let mut remarks = Remarks::default();
        for host in hosts.iter().filter(|host| host.facts.has_dockerd && !self.replace_docker) {
            remarks.refusals.push(format!(
                "{0}: it has dockerd. `skep takeover {0}` moves its containers \
                and data; --replace-docker only stops them",
                host.facts.destination
            ));
        }
        for host in hosts {
            if host.ask::<Option<Record>>(Request::ReadRecord).await?.is_some_and(|record| record.stage.is_outage()) {
                remarks.refusals.push(format!(
                    "{0}: its takeover is not complete, so it would lack its data. Run `skep takeover {0}`, or give \
                     that up by removing /etc/skep/takeover.json there",
                    host.facts.destination
                ));
            }
        }
        fleet::examine(hosts, &mut remarks).await?;
        let mut tried = Vec::new();
        for choice in network::choices(&facts(hosts), self.subnet, is_alone(&self.nodes(hosts).await?)) {
            let heard = fleet::try_ports(hosts, &choice, ports).await?;
            tried.push((network::missed(&choice, &heard, ports), choice, heard));
            if tried.iter().any(|(missed, ..)| missed.is_empty()) {
                break;
            }
        }
        let count = |missed: &[Missed]| missed.iter().map(|missed| missed.ports.len()).sum::<usize>();
        let (missed, addresses, heard) = tried.into_iter().min_by_key(|(missed, ..)| count(missed)).unwrap_or_default();
        if addresses.is_empty() {
            remarks.refusals.push("not every host has an IPv4 address of its own in the network: see --subnet".into());
        }
        for missed in missed {
            let host = &hosts[missed.host];
            // With ufw or firewalld, the packets were captured before the host's rules, so those are not the cause.
            let rules = match host.facts.firewall {
                Some(_) => None,
                None => {
                    let (from, ports) = (Some(missed.sender), missed.ports.clone());
                    host.ask_if_known::<Vec<_>>(Request::ClosingRules { from, ports }).await?
                }
            };
            remarks.refusals.push(missed.describe(&facts(hosts), &addresses, &rules.unwrap_or_default()));
        }
        crate::stack::warn(&remarks.notes);
        fleet::refuse(&remarks.refusals).and(Ok((addresses, heard)))
    }

    fn forgets(&self, node: &Node) -> bool {
        !node.is_ready() && self.forget.iter().any(|name| node.is_named(name))
    }

    /// Returns what the owner must do about the volumes and the addresses of the nodes that are forgotten.
    async fn after_dead_nodes(&self, manager: Option<&Host>) -> anyhow::Result<Vec<String>> {
        let Some(manager) = manager.filter(|_| !self.forget.is_empty()) else { return Ok(Vec::new()) };
        let volumes: Vec<VolumeRow> = serde_json::from_value(manager.get_json("/skep/volumes").await?)?;
        let sites: BTreeMap<String, Vec<String>> = serde_json::from_value(manager.get_json("/skep/sites").await?)?;
        let mut steps = Vec::new();
        for node in manager.list::<Node>("/nodes").await?.iter().filter(|node| self.forgets(node)) {
            let hostname = node.description.hostname.as_str();
            let of_volumes = dead_node::volume_steps(&volumes, &node.id);
            let of_node = of_volumes.into_iter().chain(dead_node::dns_step(sites.values().flatten(), hostname));
            steps.extend(of_node.map(|step| format!("{hostname}: {step}")));
        }
        Ok(steps)
    }

    /// The plan has named their volumes. Those keep their records, so that no task starts empty.
    async fn forget_nodes(&self, manager: &Host) -> anyhow::Result<()> {
        for node in manager.list::<Node>("/nodes").await?.iter().filter(|node| self.forgets(node)) {
            let path = format!("/nodes/{}", node.id);
            manager.update(&path, |spec| spec["Role"] = "worker".into()).await?;
            let removal = Request::Call { method: "DELETE".into(), path: format!("{path}?force=1"), body: Value::Null };
            let removed = retry(Duration::from_secs(15), async || manager.tell(removal.clone()).await).await;
            removed
                .with_context(|| format!("`docker --context {} node rm {}` is refused", self.fleet.name, node.id))?;
        }
        Ok(())
    }

    /// Returns the swarm's nodes, without those that are to be forgotten.
    async fn nodes(&self, hosts: &[Host]) -> anyhow::Result<Vec<Node>> {
        let managers = hosts.iter().filter(|host| is_manager(host));
        let lists = each(managers, async |manager| manager.list::<Node>("/nodes").await).await?;
        let mut nodes = lists.into_iter().max_by_key(|nodes| newest_change(nodes)).unwrap_or_default();
        for name in &self.forget {
            let is_up = |node: &Node| {
                node.is_named(name)
                    && !self.forgets(node)
                    && hosts
                        .iter()
                        .all(|host| host.facts.member.as_ref().is_none_or(|member| node.id != member.node_id))
            };
            ensure!(!nodes.iter().any(is_up), "the node {name} is not down, so it is not forgotten");
        }
        nodes.retain(|node| !self.forgets(node));
        Ok(nodes)
    }

    async fn entries(&self, hosts: &[Host]) -> anyhow::Result<Vec<Entry>> {
        let nodes = self.nodes(hosts).await?;
        entries(&facts(hosts), &nodes, self.managers.map(usize::from)).map_err(anyhow::Error::msg)
    }

    async fn form_swarm(&self, hosts: &mut [Host], addresses: &[Ipv4Addr], ports: &[Port]) -> anyhow::Result<()> {
        if let Some(manager) = first_manager(hosts) {
            self.forget_nodes(manager).await?;
        }
        for (host, address) in hosts.iter().zip(addresses) {
            if former_address(&host.facts, *address).is_some() {
                let name = &host.facts.destination;
                ensure!(
                    is_alone(&host.list("/nodes").await?),
                    "{name} is not alone in its swarm: it keeps its address"
                );
                host.change_address(&address.to_string()).await?;
                say(&format!("{name} now has the address {address}"));
            }
        }
        fleet::open_firewalls(hosts, addresses, ports, true).await?;
        each(hosts.iter_mut().filter(|host| host.facts.member.is_none() || !host.facts.may_use_socket), async |host| {
            say(&format!("Installing and starting skep on {}", host.facts.destination));
            if host.facts.may_have_outdated_skep()
                && let Some(folder) = host.ask::<Option<String>>(Request::MakeRoom).await?
            {
                say(&format!("{}: the data of an earlier skep is now in {folder}", host.facts.destination));
            }
            if host.facts.has_dockerd {
                host.tell(Request::StopDocker).await?;
            }
            host.install().await?;
            host.tell(Request::StartSkep).await?;
            // A daemon that was off may be in a swarm.
            host.facts.member = host.member().await?;
            Ok(())
        })
        .await?;
        for (position, entry) in self.entries(hosts).await?.into_iter().enumerate() {
            let (host, address) = (&hosts[position], addresses[position].to_string());
            let manager = first_manager(hosts).unwrap_or(host);
            match entry {
                Entry::Init => host.init(&address, json!({})).await?,
                Entry::JoinAsManager | Entry::JoinAsWorker => {
                    host.join(&address, manager, entry == Entry::JoinAsManager).await?
                }
                Entry::Promote | Entry::Stay => {}
            }
            let member = host.member().await?.context("a host has left the swarm")?;
            if entry == Entry::Promote {
                manager.update(&format!("/nodes/{}", member.node_id), |spec| spec["Role"] = "manager".into()).await?;
            }
            manager.await_node(&member.node_id).await?;
            say(&format!("{} is in the swarm", host.facts.destination));
            hosts[position].facts.member = Some(member);
        }
        Ok(())
    }
}

async fn try_network(api: &Api, hosts: &[Host]) -> anyhow::Result<()> {
    say("Testing the network between the hosts");
    let diagnosis = retry(Duration::from_secs(20), async || {
        let diagnosis: Diagnosis = api.get("/skep/network/doctor").await?;
        // The new host may replace one that is down.
        let is_other = |name: &String| hosts.iter().all(|host| host.facts.hostname != *name);
        let down = Vec::from_iter(diagnosis.hosts.iter().filter(|host| !host.answered && is_other(&host.host)));
        let wrong = diagnosis
            .findings
            .iter()
            .filter(|finding| finding.wrong && !down.iter().any(|host| finding.says.contains(&host.host)));
        let wrong = Vec::from_iter(wrong.map(|finding| format!("{} {}", finding.says, finding.advice)));
        ensure!(wrong.is_empty(), wrong.join("\n"));
        Ok(diagnosis)
    })
    .await?;
    crate::stack::warn(&Vec::from_iter(
        diagnosis.findings.into_iter().filter(|finding| finding.wrong).map(|finding| finding.says),
    ));
    if diagnosis.encrypted {
        say("All traffic between the hosts is encrypted");
    }
    Ok(())
}
