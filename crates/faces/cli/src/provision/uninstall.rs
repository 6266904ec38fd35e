//! `skep setup --uninstall`: removes skep from servers, and leaves the data on their disks.

use anyhow::ensure;
use skep_provision::docker::Node;
use skep_provision::host::swarm_id;
use skep_provision::protocol::Request;
use skep_provision::release::UNINSTALL;

use super::fleet::{FleetFlags, each, refuse, say};
use super::host::Host;
use crate::known_swarms::KnownSwarms;
use crate::output::{Line, to_stdout};

pub(super) async fn run(flags: &FleetFlags, hosts: &[Host], manager: Option<&Host>) -> anyhow::Result<()> {
    let installed = Vec::from_iter(hosts.iter().filter(|host| host.facts.program.is_some()));
    ensure!(!installed.is_empty(), "none of these hosts has skep");
    let mut swarm = String::new();
    if let Some(manager) = manager {
        check_is_whole(hosts, &manager.list("/nodes").await?)?;
        swarm_id(&manager.get("/info").await?).clone_into(&mut swarm);
    }
    let steps = installed.iter().map(|host| {
        let firewall = host.facts.firewall.map(|it| format!("; close what the setup has opened in {}", it.name()));
        let destination = &host.facts.destination;
        Line::text(&format!("  {destination}: STOP all containers; remove skep{}", firewall.unwrap_or_default()))
    });
    println!("\nThe plan, which keeps all data:");
    to_stdout(&Vec::from_iter(steps));
    if flags.dry_run {
        return Ok(());
    }
    flags.confirm()?;

    // All daemons stop before any container does. Otherwise the leader would start its tasks elsewhere.
    each(&installed, async |host| host.tell(Request::StopSkep).await).await?;
    each(&installed, async |host| {
        host.tell(Request::TearDown).await?;
        if let Some(firewall) = host.facts.firewall {
            host.tell(Request::Run(firewall.closing())).await?;
        }
        host.tell(Request::Run(UNINSTALL.to_owned())).await?;
        say(&format!("skep is removed from {}", host.facts.destination));
        Ok(())
    })
    .await?;
    forget(&swarm)?;
    println!(
        "Volumes, images and the swarm's state stay in /var/lib/skep, and the same `skep setup` without --uninstall \
         starts all of it again. Recovery keys stay on this machine."
    );
    Ok(())
}

/// The rest of a swarm would lose a manager or a volume's home without a warning.
fn check_is_whole(hosts: &[Host], nodes: &[Node]) -> anyhow::Result<()> {
    let is_named =
        |node: &Node| hosts.iter().filter_map(|host| host.facts.member.as_ref()).any(|it| node.id == it.node_id);
    let others = nodes.iter().filter(|node| node.is_ready() && !is_named(node));
    refuse(&Vec::from_iter(others.map(|node| {
        format!(
            "the swarm also has {}: name it too. To take only some hosts out, run `skep node drain` for each, and \
             `docker swarm leave` there first",
            node.description.hostname
        )
    })))
}

/// Removes the swarm from this machine's list, so that no command tries to reach it.
fn forget(swarm: &str) -> anyhow::Result<()> {
    let mut known = KnownSwarms::read()?;
    let gone = known.swarms.extract_if(.., |_, it| !swarm.is_empty() && it.id == swarm);
    for (name, _) in Vec::from_iter(gone) {
        known.current.take_if(|current| *current == name);
        crate::context::forget(&name)?;
    }
    known.write()
}
