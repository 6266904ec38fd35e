//! Actions for the randomized data-loss test: a simulated user backs up and restores volumes, meets faulty backup
//! storage, and recovers the data on a second swarm.

use crate::owner::judge::{Fault, Keeper, Rule, Verdict};
use crate::owner::player::{Owner, SCHEDULE};
use crate::owner::project::Kind;
use crate::owner::table::Player as _;
use crate::owner::witness::LAPTOP;
use crate::owner::world::MANAGER;

/// The name of a kind's data in `skep backup status`.
fn data_name(owner: &Owner, kind: Kind) -> Verdict<String> {
    if kind != Kind::Hostdir {
        return Ok(owner.volume(kind)?.0);
    }
    owner.world.find(Rule::Protected, "the table has the folder", || {
        let rows = owner.world.protection();
        let mut names = rows.iter().filter_map(|row| row["Name"].as_str());
        names.find(|name| name.contains("hostdir") && !name.starts_with("staging")).map(String::from)
    })
}

pub(super) fn protect(owner: &mut Owner, kind: Kind, _: usize) -> Verdict {
    if owner.protected.is_empty() {
        owner
            .world
            .run("ln -s $OTHER_DISK ~/target; skep backup target set ~/target --schedule off --keep last=1 >~/key")?;
    }
    let name = data_name(owner, kind)?;
    if owner.protected.insert(name.clone()) {
        owner.world.run(&format!("skep backup policy {name} --schedule '{SCHEDULE}'"))?;
    }
    Ok(())
}

/// Backs everything up, and returns the time that the table claims for a kind's data, in whole seconds.
pub(super) fn back_up(owner: &mut Owner, kind: Kind) -> Verdict<String> {
    protect(owner, kind, 0)?;
    owner.world.run("skep backup now -q")?;
    owner.backed_up.insert(data_name(owner, kind)?);
    claimed_time(owner, kind)
}

fn claimed_time(owner: &Owner, kind: Kind) -> Verdict<String> {
    let name = data_name(owner, kind)?;
    owner.world.find(Rule::Protected, &format!("{name} is protected"), || {
        let row =
            owner.world.protection().into_iter().find(|row| row["Name"] == name && row["Protection"] == "protected")?;
        row["LastBackup"].as_str()?.split(['.', 'Z']).next().map(String::from)
    })
}

/// Returns to a backup after further rows.
pub(super) fn restore(owner: &mut Owner, kind: Kind, _: usize) -> Verdict {
    let claimed = back_up(owner, kind)?;
    let (name, task) = (data_name(owner, kind)?, owner.task(kind)?);
    let saved = owner.world.witness().judge.ledger(&task.ledger);
    owner.audit()?;
    let command = format!("skep backup restore {name}");
    let refusal = owner.world.risk(&[name], &command)?.unwrap_or_default();
    Rule::Protected
        .demands(refusal.contains(&claimed), format!("the restore does not offer the backup of {claimed}"))?;
    owner.world.witness().judge.rewind(&task.ledger, saved);
    let restored = owner.world.run(&format!("{command} --force")).and_then(|_| owner.audit());
    restored.map_err(|fault| Fault { rule: Rule::Protected, ..fault })
}

fn rows_of(owner: &Owner, task: &Keeper) -> Option<String> {
    owner.world.witness().files(task)?["/data/ledger"]["text"].as_str().map(String::from)
}

/// The volume is removed and purged, and comes back from its backup with its policy.
pub(super) fn lose_volume(owner: &mut Owner, kind: Kind, _: usize) -> Verdict {
    back_up(owner, kind)?;
    let (volume, _) = owner.volume(kind)?;
    owner.remove_services()?;
    owner.world.run(&format!("skep volume forget --force {volume}; skep volume purge --force {volume}"))?;
    let is_gone = || owner.world.volumes().iter().all(|row| row["Name"] != volume);
    owner.world.until(Rule::Consent, "the volume is gone", is_gone)?;
    owner.world.run(&format!("skep backup restore --force {volume}"))?;
    owner.deploy()
}

/// The target loses all old data of a volume, as by a bucket's rule. The next backup must be whole.
pub(super) fn damage_target(owner: &mut Owner, kind: Kind, choice: usize) -> Verdict {
    back_up(owner, kind)?;
    await_upkeep(owner)?;
    let name = data_name(owner, kind)?;
    owner.world.run(&format!("rm -r ~/target/{name}/data/*; skep backup now -q {name}"))?;
    let files = owner.world.attempt(&format!("skep backup files {name} /rows && skep backup cat {name} ledger"))?;
    let is_whole = files.code == 0 || (kind == Kind::Onefile && files.output.contains("has no"));
    Rule::Protected.demands(is_whole, "the backup after the loss lacks data")?;
    // The table is red as long as the broken snapshots are there, so the owner gives them up.
    await_upkeep(owner)?;
    owner.world.run(&format!("skep backup now -q --give-up {name}"))?;
    restore(owner, kind, choice)
}

/// A second target lists new snapshots late. The prune after a backup must leave their data.
pub(super) fn list_late(owner: &mut Owner, kind: Kind, _: usize) -> Verdict {
    protect(owner, kind, 0)?;
    let bucket = crate::owner::bucket::serve(&owner.world.shell.lab.machine_address());
    owner
        .world
        .run(&format!("AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY=key skep backup target set --second {bucket}"))?;
    let (name, task) = (data_name(owner, kind)?, owner.task(kind)?);
    for _ in 0..2 {
        owner.audit()?;
        back_up(owner, kind)?;
        await_upkeep(owner)?;
    }
    let rows = rows_of(owner, &task).unwrap_or_default();
    let is_whole = || owner.world.ask(&format!("skep backup cat --second {name} ledger")).output == rows;
    owner.world.until(Rule::Protected, "the second target has the newest rows", is_whole)?;
    owner.world.run("skep backup target rm --second --force").map(drop)
}

fn await_upkeep(owner: &Owner) -> Verdict {
    owner.world.until(Rule::Protected, "the work on the backups ends", || {
        owner.world.list(MANAGER, "/skep/backup-runs").iter().all(|run| run["EndedAt"] != "")
    })
}

/// The laptop recovers the swarm beside production, which has written further rows.
pub(super) fn rehearse(owner: &mut Owner, kind: Kind, choice: usize) -> Verdict {
    back_up(owner, kind)?;
    let task = owner.task(kind)?;
    let saved = rows_of(owner, &task).unwrap_or_default();
    owner.audit()?;
    let later = rows_of(owner, &task).unwrap_or_default();
    let copy = recover_on_laptop(owner, &task)?;
    let has_backup = copy.starts_with(&saved) && !copy.starts_with(&later);
    Rule::Protected.demands(has_backup, format!("the backup had {saved:?}, and the second swarm has {copy:?}"))?;
    if choice % 2 == 1 {
        owner.world.run("skep backup now -q")?;
        let said = owner.world.attempt("DOCKER_HOST=$LAPTOP skep backup end-rehearsal")?.output;
        let name = task.volume.unwrap_or_else(|| kind.to_string());
        Rule::Protected.demands(said.contains(&name), "the end of the rehearsal does not name the newer backup")?;
    }
    wipe_laptop(owner)
}

/// The laptop recovers whatever the table claims, without a further backup. That must be the data that runs now.
pub(super) fn recover_now(owner: &mut Owner, kind: Kind, _: usize) -> Verdict {
    if !owner.backed_up.contains(&data_name(owner, kind)?) {
        back_up(owner, kind)?;
    }
    claimed_time(owner, kind)?;
    await_upkeep(owner)?;
    let task = owner.task(kind)?;
    let present = rows_of(owner, &task).unwrap_or_default();
    let copy = recover_on_laptop(owner, &task)?;
    // The last row is the second swarm's own.
    let saved = copy.trim_end().rsplit_once('\n').unwrap_or_default().0;
    let is_present = !saved.is_empty() && present.starts_with(saved);
    Rule::Protected.demands(is_present, format!("production has {present:?}, and a recovery gives {copy:?}"))?;
    wipe_laptop(owner)
}

/// Returns the rows of the second swarm's task.
fn recover_on_laptop(owner: &Owner, task: &Keeper) -> Verdict<String> {
    let lacks_some = owner.world.protection().iter().any(|row| row["LastBackup"] == "");
    owner.world.witness().is_rehearsing = true;
    let recover = "DOCKER_HOST=$LAPTOP skep backup recover ~/target --recovery-key-file ~/key --advertise-addr $NODE4";
    let outcome = owner.world.attempt(&format!("{recover} --wait {}", if lacks_some { "5s" } else { "60s" }))?;
    Rule::Protected.demands(outcome.code == 0 || lacks_some, "the table had a backup of everything")?;
    owner.world.find(Rule::Protected, "the second swarm runs the task", || {
        rows_of(owner, owner.world.tasks(&task.service).iter().find(|task| task.host == LAPTOP)?)
    })
}

fn wipe_laptop(owner: &mut Owner) -> Verdict {
    let volumes = owner.world.shell.lab.data_root(LAPTOP).join("volumes");
    owner.world.run("docker -H $LAPTOP swarm leave --force")?;
    super::hosts::lab(owner, "kill", LAPTOP)?;
    owner.world.run(&format!("rm -r {} $SRV/../node{LAPTOP}/srv", volumes.display()))?;
    super::hosts::lab(owner, "start", LAPTOP)?;
    owner.world.witness().is_rehearsing = false;
    Ok(())
}
