//! The steps that both `skep setup` and `skep takeover` use. Each step runs on all servers in parallel.

use std::collections::{BTreeMap, BTreeSet};
use std::io::IsTerminal;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::Args;
use futures_util::future::join_all;
use skep_provision::host::{DoctorFinding, Facts, Remarks, swarm_id};
use skep_provision::network::{Heard, Port};
use skep_provision::protocol::Request;

use super::downloads::Downloads;
use super::host::{Host, probe};
use super::ssh::Ssh;
use crate::api::Api;
use crate::known_swarms::{KnownSwarm, KnownSwarms, parse_name};
use crate::output::{Line, to_stderr};

pub(super) const NOTHING_CHANGED: &str = "nothing was changed, because of this:";

#[derive(Args)]
pub(super) struct FleetFlags {
    /// Name of the swarm on this machine, for `--context`
    #[arg(long, default_value = "production", value_parser = parse_name)]
    pub(super) name: String,
    /// Private key for SSH [default: as ssh chooses]
    #[arg(short, long, value_name = "FILE")]
    identity: Option<PathBuf>,
    /// URL or folder of a release, or one package [default: where this client came from]
    #[arg(long, env = "SKEP_DOWNLOADS", value_name = "PLACE")]
    downloads: Option<String>,
    /// Check the hosts and print the plan, but change nothing
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Ask no questions
    #[arg(short, long, alias = "force", short_alias = 'f')]
    pub(super) yes: bool,
}

pub(super) fn say(text: &str) {
    to_stderr(&[Line::text(text)]);
}

/// Runs the work for all items at once, to its end. The error has every failure.
pub(super) async fn each<I, T>(
    items: impl IntoIterator<Item = I>,
    work: impl AsyncFn(I) -> anyhow::Result<T>,
) -> anyhow::Result<Vec<T>> {
    let results = join_all(items.into_iter().map(|item| work(item))).await;
    let failures = Vec::from_iter(results.iter().filter_map(|result| Some(format!("{:#}", result.as_ref().err()?))));
    ensure!(failures.is_empty(), failures.join("\n  "));
    results.into_iter().collect()
}

pub(super) async fn tell_all(hosts: &[Host], request: Request) -> anyhow::Result<()> {
    each(hosts, async |host| host.tell(request.clone()).await).await.map(drop)
}

pub(super) fn facts(hosts: &[Host]) -> Vec<&Facts> {
    hosts.iter().map(|host| &host.facts).collect()
}

pub(super) fn refuse(refusals: &[String]) -> anyhow::Result<()> {
    ensure!(refusals.is_empty(), "{NOTHING_CHANGED}\n  {}", refusals.join("\n  "));
    Ok(())
}

impl FleetFlags {
    fn ssh_options(&self) -> anyhow::Result<Vec<String>> {
        let Some(file) = &self.identity else {
            return Ok(KnownSwarms::read()?.swarms.remove(&self.name).unwrap_or_default().ssh_options);
        };
        ensure!(file.is_file(), "there is no key at {}", file.display());
        Ok(vec![format!("IdentityFile={:?}", std::path::absolute(file)?)])
    }

    pub(super) fn confirm(&self) -> anyhow::Result<()> {
        ensure!(self.yes || std::io::stdin().is_terminal(), "there is no terminal to ask on: add --yes");
        if self.yes { Ok(()) } else { crate::consent::ask() }
    }

    pub(super) async fn reaches(&self, destination: &str) -> anyhow::Result<bool> {
        Ok(Ssh::new(destination, self.ssh_options()?)?.run("true", tokio::io::empty()).await.is_ok())
    }

    pub(super) async fn connect(&self, destinations: &[String]) -> anyhow::Result<Vec<Host>> {
        let downloads = Downloads::new(self.downloads.as_deref())?;
        let (mut probed, mut packages, mut refusals) = (Vec::<(Ssh, Facts)>::new(), BTreeMap::new(), Vec::new());
        let kind =
            |facts: &Facts| (!facts.can_provision).then(|| (facts.format.staged_name(), facts.architecture.clone()));
        // Hosts are checked in turn, because ssh and sudo may ask questions.
        for destination in destinations {
            say(&format!("Checking {destination}"));
            let mut ssh = Ssh::new(destination, self.ssh_options()?)?;
            let checked = probe(&mut ssh).await.and_then(|facts| {
                let is_same = |other: &Facts| {
                    other.hostname == facts.hostname
                        && BTreeSet::from_iter(&other.addresses) == BTreeSet::from_iter(&facts.addresses)
                };
                ensure!(!probed.iter().any(|(_, other)| is_same(other)), "this host is named twice");
                if let Some(kind) = kind(&facts).filter(|kind| !packages.contains_key(kind)) {
                    packages.insert(kind, downloads.package_for(&facts)?);
                }
                Ok(facts)
            });
            match checked {
                Ok(facts) => probed.push((ssh, facts)),
                Err(error) => refusals.push(format!("{destination}: {error:#}")),
            }
        }
        refuse(&refusals)?;
        each(probed, async |(ssh, facts)| {
            let (destination, package) = (ssh.destination.clone(), kind(&facts).and_then(|kind| packages.get(&kind)));
            if let Some(package) = package {
                say(&format!("Sending skep to {destination} ({} MiB)", package.content.len() >> 20));
            }
            Host::open(ssh, facts, package).await.context(destination)
        })
        .await
    }

    pub(super) fn check_name(&self, hosts: &[Host]) -> anyhow::Result<()> {
        let id =
            hosts.iter().filter_map(|host| host.facts.member.as_ref()).map(|member| member.swarm_id.as_str()).max();
        crate::context::check_name(
            &self.name,
            id.unwrap_or_default(),
            &Vec::from_iter(hosts.iter().map(|host| host.facts.destination.as_str())),
        )
    }

    /// Makes the swarm the current one, and returns a way to its API.
    pub(super) async fn remember(&self, manager: &Host, hosts: &[Host]) -> anyhow::Result<Api> {
        let url = |host: &Host| format!("ssh://{}", host.facts.destination);
        let swarm = KnownSwarm {
            url: url(manager),
            hosts: hosts.iter().map(url).collect(),
            ssh_options: self.ssh_options()?,
            id: swarm_id(&manager.get("/info").await?).to_owned(),
            ..KnownSwarm::default()
        };
        crate::context::remember(&self.name, swarm.clone())?;
        say(&format!("skep's commands now talk to the swarm {}", self.name));
        Api::new(swarm.client(&self.name)?)
    }
}

pub(super) async fn examine(hosts: &[Host], remarks: &mut Remarks) -> anyhow::Result<()> {
    let findings = each(hosts, async |host| host.ask::<Vec<DoctorFinding>>(Request::Examine).await).await?;
    hosts.iter().zip(findings).for_each(|(host, findings)| host.facts.judge(&findings, remarks));
    Ok(())
}

/// Returns what each host gets from the others. A firewall that [`open_firewalls`] knows does not count.
pub(super) async fn try_ports(hosts: &[Host], addresses: &[Ipv4Addr], ports: &[Port]) -> anyhow::Result<Vec<Heard>> {
    if hosts.len() == 1 {
        return Ok(Vec::new());
    }
    each(hosts, async |host| {
        host.tell(Request::Listen { ports: ports.to_vec(), before_firewall: host.facts.firewall.is_some() }).await
    })
    .await?;
    each(hosts.iter().zip(addresses), async |(host, from)| {
        host.tell(Request::Knock { from: *from, to: addresses.to_vec(), ports: ports.to_vec() }).await
    })
    .await?;
    each(hosts, async |host| host.ask(Request::Heard).await).await
}

pub(super) async fn open_firewalls(
    hosts: &[Host],
    addresses: &[Ipv4Addr],
    ports: &[Port],
    with_web: bool,
) -> anyhow::Result<()> {
    each(hosts.iter().zip(addresses), async |(host, own)| {
        let Some(firewall) = host.facts.firewall else { return Ok(()) };
        let peers = Vec::from_iter(addresses.iter().copied().filter(|address| address != own));
        host.tell(Request::Run(firewall.opening(&peers, ports, with_web))).await
    })
    .await
    .map(drop)
}
