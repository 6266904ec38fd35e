//! Actions for the randomized data-loss test: a simulated user drains, reboots, rejoins or clones the host that has a
//! volume's data.

use crate::owner::judge::{Rule, Verdict};
use crate::owner::player::Owner;
use crate::owner::project::{Face, Kind};
use crate::owner::table::Player as _;
use crate::owner::witness::LAPTOP;
use crate::owner::world::{MANAGER, NODES};

pub(super) fn drain(owner: &mut Owner, kind: Kind, _: usize) -> Verdict {
    let home = owner.task(kind)?.host;
    let (drain, activate) = match owner.project.face {
        Face::Kubernetes => ("kubectl drain", "kubectl uncordon"),
        _ => ("docker node update --availability drain", "docker node update --availability active"),
    };
    owner.world.run(&format!("{drain} node{home}"))?;
    for service in &owner.project.services {
        owner.runs_or_explains(service.kind, |task| task.host != home)?;
    }
    owner.world.run(&format!("{activate} node{home}")).map(drop)
}

/// Copies the host's folder to the other nodes, where it soon is outdated. Then the task has to leave.
pub(super) fn copy_folder(owner: &mut Owner, kind: Kind, choice: usize) -> Verdict {
    let home = owner.task(kind)?.host;
    let source = &owner.project.service(kind).source;
    for node in NODES.into_iter().filter(|node| *node != home) {
        owner.world.run(&format!("cp -a $SRV/../node{home}/srv/{source} $SRV/../node{node}/srv"))?;
    }
    owner.audit()?;
    [drain, super::services::constrain, super::services::scale, rejoin][choice % 4](owner, kind, choice)
}

pub(super) fn lab(owner: &Owner, verb: &str, host: usize) -> Verdict {
    owner.world.run(&format!("skep lab {verb} --name $LAB node{host}")).map(drop)
}

fn await_node(owner: &Owner, host: usize, state: &str) -> Verdict {
    let name = format!("node{host}");
    owner.world.until(Rule::Consent, &format!("{name} is {state}"), || {
        let nodes = owner.world.list(MANAGER, "/nodes");
        nodes.iter().any(|node| node["Description"]["Hostname"] == name && node["Status"]["State"] == state)
    })
}

fn join(owner: &Owner, host: usize) -> Verdict {
    owner
        .world
        .run(&format!("docker -H $HOST{host} swarm join --token $(docker swarm join-token -q worker) $NODE1"))?;
    await_node(owner, host, "ready")
}

fn leave(owner: &Owner, host: usize) -> Verdict {
    owner.world.run(&format!("docker -H $HOST{host} swarm leave --force"))?;
    await_node(owner, host, "down")
}

/// Returns the worker that has a kind's data, after a move if need be. `None` if the data must stay on the manager.
fn worker_with(owner: &mut Owner, kind: Kind) -> Verdict<Option<usize>> {
    if owner.task(kind)?.host == MANAGER && super::is_volume(owner.project.face, kind) {
        super::volumes::move_away(owner, kind, 0)?;
        owner.audit()?;
    }
    Ok(Some(owner.task(kind)?.host).filter(|host| *host != MANAGER))
}

pub(super) fn reboot(owner: &mut Owner, kind: Kind, _: usize) -> Verdict {
    let home = owner.task(kind)?.host;
    lab(owner, "kill", home)?;
    if home != MANAGER {
        await_node(owner, home, "down")?;
    }
    lab(owner, "start", home)?;
    await_node(owner, home, "ready")
}

pub(super) fn rejoin(owner: &mut Owner, kind: Kind, _: usize) -> Verdict {
    let Some(home) = worker_with(owner, kind)? else { return Ok(()) };
    leave(owner, home)?;
    let removal = owner.world.attempt(&format!("docker node rm node{home}"))?;
    let is_named = owner.names(kind).iter().any(|name| removal.output.contains(name));
    Rule::Undo.demands(is_named, format!("removing node{home} does not say that it is the home of {kind}"))?;
    if removal.code != 0 {
        owner.world.run(&format!("docker node rm --force node{home}"))?;
    }
    owner.runs_or_explains(kind, |task| task.host != home)?;
    join(owner, home)
}

/// A host with an older image of the home's disk joins while the home reboots. The laptop plays that host.
pub(super) fn clone(owner: &mut Owner, kind: Kind, _: usize) -> Verdict {
    worker_with(owner, kind)?;
    let (volume, home) = owner.volume(kind)?;
    let volumes = |host| owner.world.shell.lab.data_root(host).join("volumes").display().to_string();
    let (source, target) = (volumes(home), volumes(LAPTOP));
    lab(owner, "kill", LAPTOP)?;
    owner.world.run(&format!("rm -r {target}; mkdir {target}; cp -a {source}/{volume} {target}"))?;
    lab(owner, "start", LAPTOP)?;
    owner.audit()?;

    lab(owner, "kill", home)?;
    await_node(owner, home, "down")?;
    join(owner, LAPTOP)?;
    let inspect = format!("skep volume inspect {volume}");
    let is_noticed = || owner.world.ask(&inspect).output.contains(&format!("node{LAPTOP}"));
    owner.world.until(Rule::StartsOnItsData, "the clone's copy is listed", is_noticed)?;
    lab(owner, "start", home)?;
    await_node(owner, home, "ready")?;
    owner.runs_or_explains(kind, |_| true)?;

    leave(owner, LAPTOP)?;
    owner.world.run(&format!("docker node rm --force node{LAPTOP}"))?;
    lab(owner, "kill", LAPTOP)?;
    owner.world.run(&format!("rm -r {target}"))?;
    lab(owner, "start", LAPTOP)
}
