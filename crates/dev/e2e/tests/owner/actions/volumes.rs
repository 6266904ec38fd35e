//! Actions for the randomized data-loss test: a simulated user moves, copies, imports or removes a volume. Some actions
//! are mistakes that `skep volume undo` takes back.

use super::home_or_other;
use crate::owner::judge::{Keeper, Rule, Verdict};
use crate::owner::player::Owner;
use crate::owner::project::{Face, Kind};
use crate::owner::table::Player as _;
use crate::owner::world::NODES;

/// Returns the command that moves a kind's volume to a node that its service accepts. Choice 0 is a worker.
fn move_command(owner: &Owner, kind: Kind, choice: usize) -> Verdict<String> {
    let (volume, home) = owner.volume(kind)?;
    let avoided = owner.project.service(kind).avoids;
    let targets = Vec::from_iter(NODES.into_iter().rev().filter(|node| *node != home && Some(*node) != avoided));
    Ok(format!("skep volume move -q {volume} node{}", targets[choice % targets.len()]))
}

pub(super) fn move_away(owner: &mut Owner, kind: Kind, choice: usize) -> Verdict {
    owner.world.run(&move_command(owner, kind, choice)?).map(drop)
}

/// Moves a volume that has another disk mounted inside.
pub(super) fn mount_disk(owner: &mut Owner, kind: Kind, choice: usize) -> Verdict {
    let (volume, home) = owner.volume(kind)?;
    let disk = owner.fresh("disk");
    let on_home = format!("skep lab exec --name $LAB node{home} --");
    let folder = format!("$(docker -H $HOST{home} volume inspect -f {{{{.Mountpoint}}}} {volume})/{disk}");
    owner.world.run(&format!("mkdir ~/{disk} {folder}; printf photo >~/{disk}/photo"))?;
    owner.world.run(&format!("{on_home} mount --bind ~/{disk} {folder}"))?;
    if owner.risk(&[kind], &move_command(owner, kind, choice)?)?.is_some() {
        owner.world.run(&format!("{on_home} umount {folder}"))?;
    } else {
        owner.expect(kind, &format!("/data/{disk}/photo"), "text", "photo".into());
    }
    Rule::Undo.demands(owner.world.path(&format!("../{disk}/photo")).exists(), "the disk's file was deleted")
}

/// Judges the ledger in `~/backup.tar`.
fn check_archive(owner: &Owner, task: Keeper) -> Verdict {
    let ledger = owner.world.ask("tar -xOf ~/backup.tar --no-anchored ledger 2>/dev/null").output;
    let reader = Keeper { is_task: false, ..task };
    owner.world.witness().judge.sees(&reader, "backup.tar", &ledger.lines().map(String::from).collect())
}

/// Docker's recipe for a backup works on the home. Elsewhere it reaches the data, or names the home.
pub(super) fn tar(owner: &mut Owner, kind: Kind, choice: usize) -> Verdict {
    let (volume, home) = owner.volume(kind)?;
    let host = home_or_other(home, choice);
    let mode = if choice.is_multiple_of(3) { ":ro" } else { "" };
    let tar = "tar -c -C /d . >~/backup.tar";
    let command = format!("docker -H $HOST{host} run --rm -v {volume}:/d{mode} keeper:plain {tar}");
    if host == home {
        owner.world.run(&command)?;
    } else if owner.world.risk(&[format!("node{home}")], &command)?.is_some() {
        return Ok(());
    }
    check_archive(owner, Keeper { host, ..owner.task(kind)? })
}

pub(super) fn undo(owner: &Owner, volume: &str) -> Verdict {
    let outcome = owner.world.attempt(&format!("skep volume undo {volume}"))?;
    Rule::Undo.demands(outcome.code == 0, format!("{volume} cannot be brought back"))
}

/// Removes a volume or a claim by mistake.
pub(super) fn remove(owner: &mut Owner, kind: Kind, choice: usize) -> Verdict {
    let (volume, home) = owner.volume(kind)?;
    owner.remove_services()?;
    let command = match volume.split_once("_pvc.") {
        Some((_, claim)) if owner.project.face == Face::Kubernetes && choice % 2 == 1 => {
            format!("kubectl delete pvc {claim}")
        }
        _ => format!("docker -H $HOST{home} volume rm {volume}"),
    };
    if owner.risk(&[kind], &command)?.is_none() {
        let row = || owner.world.volumes().into_iter().find(|row| row["Name"] == volume);
        owner.world.until(Rule::Undo, "the removal is noticed", || row().is_none_or(|row| row["State"] != "ready"))?;
        Rule::Undo.demands(row().is_some(), format!("skep volume ls does not list the removed {volume}"))?;
        undo(owner, &volume)?;
    }
    owner.deploy()
}

/// Imports an outdated export: first without consent, then with it, by mistake.
pub(super) fn import(owner: &mut Owner, kind: Kind, _: usize) -> Verdict {
    let (volume, _) = owner.volume(kind)?;
    owner.world.run(&format!("skep volume export {volume} - >~/backup.tar"))?;
    check_archive(owner, owner.task(kind)?)?;
    owner.audit()?;
    owner.remove_services()?;
    let import = format!("skep volume import {volume} ~/backup.tar");
    let refusal = owner.risk(&[kind], &import)?.unwrap_or_default();
    Rule::Consent.demands(refusal.contains("--give-up"), "an import over data does not ask for --give-up")?;
    owner.world.run(&format!("{import} --give-up {volume}"))?;
    undo(owner, &volume)?;
    owner.deploy()?;
    owner.audit()?;
    owner.world.run(&format!("skep volume purge --force {volume}")).map(drop)
}

/// Renames a volume, and goes on with a copy of it under the old name.
pub(super) fn copy(owner: &mut Owner, kind: Kind, _: usize) -> Verdict {
    let (volume, _) = owner.volume(kind)?;
    let spare = owner.fresh("spare");
    if owner.project.face == Face::Kubernetes {
        // The claim keeps its volume.
        owner.world.run(&format!("skep volume copy {volume} {spare}; skep volume export {spare} - >~/backup.tar"))?;
        return check_archive(owner, owner.task(kind)?);
    }
    owner.remove_services()?;
    owner.world.run(&format!("skep volume rename {volume} {spare}"))?;
    if owner.protected.contains(&volume) {
        owner.protected.insert(spare.clone());
    }
    owner.world.run(&format!("skep volume copy {spare} {volume}"))?;
    owner.deploy()
}
