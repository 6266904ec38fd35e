//! The part of `skep doctor` that checks a whole swarm: the hosts, the network between the hosts, and the security
//! risks, such as exposed databases.

use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use futures_util::{StreamExt, stream};
use skep_api::monitoring::Alert;
use skep_api::node::Node;
use skep_model::monitoring::overview::Tone;
use skep_model::networking::doctor::{Diagnosis, Exposure, HostCheck};
use skep_model::text::plain;

use crate::api::{Api, block_on};
use crate::context::Daemon;
use crate::format::Format;
use crate::output::{Line, count, to_stdout};

/// A doctor must not wait long for a daemon that hangs.
const LOCAL_TIMEOUT: Duration = Duration::from_secs(3);
const PARALLEL_HOSTS: usize = 8;
/// Every host sends to every other in the test of the network.
const MAX_HOSTS: usize = 50;

#[derive(Args)]
pub struct SwarmDoctor {
    /// Only check what the swarm exposes: databases, sites, sockets, privileges, accounts, tokens
    #[arg(long)]
    swarm: bool,
    #[command(flatten)]
    daemon: Daemon,
}

/// Checks this machine, and returns whether no check has failed.
type LocalChecks<'a> = &'a dyn Fn() -> anyhow::Result<bool>;

impl SwarmDoctor {
    /// `local` is `None` in a program without the daemon. A format for programs has only one of the three reports.
    pub fn run(&self, format: &Format, local: Option<LocalChecks<'_>>) -> anyhow::Result<ExitCode> {
        let is_well = if self.swarm {
            self.exposure(format)?
        } else if format.is_for_people() {
            self.everything(local)?
        } else {
            let local = local.filter(|_| self.daemon.host.is_none());
            local.ok_or_else(|| anyhow::anyhow!("--format needs --swarm, unless the doctor runs on a host"))?()?
        };
        Ok(if is_well { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }

    fn exposure(&self, format: &Format) -> anyhow::Result<bool> {
        let found: Vec<Exposure> = block_on(Box::pin(async {
            let api = Api::of(&self.daemon)?;
            crate::recovery_copy::warn_if_outdated(&api).await;
            api.get("/skep/exposure").await
        }))?;
        format.report(&found, || print(&found))?;
        Ok(found.is_empty())
    }

    fn everything(&self, local: Option<LocalChecks<'_>>) -> anyhow::Result<bool> {
        let is_remote = self.daemon.client().is_ok_and(|client| !client.host.starts_with("unix://"));
        // The local checks enter a namespace, so they run before any thread starts.
        let is_host_well = local.filter(|_| !is_remote).map(|check| check()).transpose()?;
        let is_swarm_well = block_on(Box::pin(async {
            if is_host_well.is_none() {
                let api = Api::signed_in(&self.daemon).await?;
                return check_swarm(&api, api.get("/nodes").await?).await;
            }
            // This host may be no manager, or have no daemon. Its own checks count then.
            let Ok(api) = Api::of(&self.daemon) else { return Ok(true) };
            let Ok(Ok(nodes)) = tokio::time::timeout(LOCAL_TIMEOUT, api.get("/nodes")).await else { return Ok(true) };
            let checked = check_swarm(&api, nodes).await;
            Ok(checked.inspect_err(|error| eprintln!("The swarm was not checked: {error:#}")).unwrap_or(true))
        }))?;
        if !is_swarm_well {
            to_stdout(&[Line::default(), Line::new(Tone::Bad, "A check of the swarm has failed.", "")]);
        }
        Ok(is_host_well.unwrap_or(true) && is_swarm_well)
    }
}

/// A finding, and whether something does not work because of it.
struct Fault {
    fails: bool,
    says: String,
    advice: String,
}

/// An exposure is a warning, because the swarm works with it.
async fn check_swarm(api: &Api, mut nodes: Vec<Node>) -> anyhow::Result<bool> {
    anyhow::ensure!(
        nodes.len() <= MAX_HOSTS,
        "with more than {MAX_HOSTS} hosts, run `skep doctor --swarm` and `skep network doctor`"
    );
    if let Some(fault) = lack_of_leader(&nodes) {
        return Ok(section("The swarm", &[fault]));
    }
    let exposed: Vec<Exposure> = api.get("/skep/exposure").await?;
    nodes.sort_by(|one, other| one.description.hostname.cmp(&other.description.hostname));
    let of_hosts = stream::iter(&nodes).map(|node| check_host(api, node)).buffered(PARALLEL_HOSTS).concat().await;
    let mut is_well = section(&format!("The swarm's {}", count(nodes.len(), "host")), &of_hosts);
    let diagnosis: Diagnosis = api.get("/skep/network/doctor").await?;
    let of_network =
        diagnosis.findings.into_iter().map(|it| Fault { fails: it.wrong, says: it.says, advice: it.advice });
    is_well &= section("The network between them", &Vec::from_iter(of_network));
    let exposed = exposed.into_iter().map(|Exposure { subject, says, advice, .. }| Fault {
        fails: false,
        says: format!("{subject}: {says}"),
        advice,
    });
    section("What it exposes", &Vec::from_iter(exposed));
    let alerts: Vec<Alert> = api.get("/skep/alerts").await?;
    if !alerts.is_empty() {
        let text = format!("The swarm has {}: see `skep status`.", count(alerts.len(), "open alert"));
        to_stdout(&[Line::default(), Line::text(&text)]);
    }
    crate::recovery_copy::warn_if_outdated(api).await;
    Ok(is_well)
}

/// Without a leader, the checks of the other hosts would all fail for this one reason.
fn lack_of_leader(nodes: &[Node]) -> Option<Fault> {
    let managers = || nodes.iter().filter_map(|node| Some((&node.description.hostname, node.manager_status.as_ref()?)));
    if managers().any(|(_, status)| status.leader) {
        return None;
    }
    let states = Vec::from_iter(managers().map(|(name, status)| format!("{name} ({})", status.reachability)));
    Some(Fault {
        fails: true,
        says: format!("It has no leader. More than half of its managers must be online: {}.", states.join(", ")),
        advice: "Start the missing hosts, or open the network between them.".to_owned(),
    })
}

async fn check_host(api: &Api, node: &Node) -> Vec<Fault> {
    let name = &node.description.hostname;
    match api.get::<Vec<HostCheck>>(&format!("/skep/nodes/{}/skep/doctor", node.id)).await {
        Ok(checks) => {
            let found = checks.into_iter().filter(|check| check.state != "ok");
            let faults = found.map(|HostCheck { check, state, says, advice }| Fault {
                fails: state == "fails",
                says: format!("{name}, {check}: {says}"),
                advice,
            });
            faults.collect()
        }
        Err(error) => vec![Fault {
            fails: false,
            says: format!("{name} was not checked: {error:#}"),
            advice: "Run `skep doctor` on that host.".to_owned(),
        }],
    }
}

/// Prints the faults, and returns whether all are warnings.
fn section(title: &str, faults: &[Fault]) -> bool {
    let mut lines = vec![
        Line::default(),
        Line::new(Tone::Idle, title, if faults.is_empty() { ": no problems found." } else { ":" }),
    ];
    for Fault { fails, says, advice } in faults {
        lines.push(if *fails {
            Line::new(Tone::Bad, "  FAILS    ", says)
        } else {
            Line::new(Tone::Warning, "  warning  ", says)
        });
        lines.extend(
            (!advice.is_empty())
                .then(|| Line::text(&format!("           -> {}", crate::docker_hint::for_swarm(advice)))),
        );
    }
    to_stdout(&lines);
    faults.iter().all(|fault| !fault.fails)
}

fn print(found: &[Exposure]) -> std::io::Result<()> {
    let mut table = tabwriter::TabWriter::new(std::io::stdout()).padding(3);
    writeln!(
        table,
        "{}",
        if found.is_empty() {
            "Found no open database, missed guard, clear text, mounted socket, privileged service, weak admin or endless token."
        } else {
            "CHECK\tSUBJECT\tWHAT IS EXPOSED"
        }
    )?;
    for Exposure { check, subject, says, advice } in found {
        writeln!(table, "{}\t{}\t{}\n\t\t-> {}", plain(check), plain(subject), plain(says), plain(advice))?;
    }
    writeln!(table, "\nNot checked: firewalls, plain containers, and the hosts' own programs.")?;
    table.flush()
}
