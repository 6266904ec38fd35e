//! Backups, restores, and a rehearsal on a second swarm.

use crate::owner::judge::{Fault, Keeper, Rule, Verdict};
use crate::owner::player::{Owner, SCHEDULE};
use crate::owner::project::Kind;
use crate::owner::witness::LAPTOP;

/// The name of a kind's data in `skep backup status`.
fn data_name(owner: &Owner, kind: Kind) -> Verdict<String> {
    if kind != Kind::Hostdir {
        return Ok(owner.volume(kind)?.0);
    }
    owner.world.find(Rule::Protected, "the table has the folder", || {
        let rows = owner.world.protection();
        rows.iter().filter_map(|row| row["Name"].as_str()).find(|name| name.contains("hostdir")).map(String::from)
    })
}

pub(super) fn protect(owner: &mut Owner, kind: Kind, _: usize) -> Verdict {
    if owner.protected.is_empty() {
        owner.world.run("mkdir ~/target; skep backup target set ~/target --keep last=1 >~/key")?;
    }
    let name = data_name(owner, kind)?;
    if owner.protected.insert(name.clone()) {
        owner.world.run(&format!("skep backup policy {name} --schedule '{SCHEDULE}'"))?;
    }
    Ok(())
}

/// Backs everything up, and returns the time that the table claims for a kind's data, in whole seconds.
fn back_up(owner: &mut Owner, kind: Kind) -> Verdict<String> {
    protect(owner, kind, 0)?;
    owner.world.run("skep backup now -q")?;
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
    let refusal = owner.risk_naming(&[name], &command)?.unwrap_or_default();
    Rule::Protected
        .demands(refusal.contains(&claimed), format!("the restore does not offer the backup of {claimed}"))?;
    owner.world.witness().judge.rewind(&task.ledger, saved);
    let restored = owner.world.run(&format!("{command} --force")).and_then(|_| owner.audit());
    restored.map_err(|fault| Fault { rule: Rule::Protected, ..fault })
}

fn rows_of(owner: &Owner, task: &Keeper) -> Option<String> {
    owner.world.witness().files(task)?["/data/ledger"]["text"].as_str().map(String::from)
}

/// The laptop recovers the swarm beside production, which has written further rows.
pub(super) fn rehearse(owner: &mut Owner, kind: Kind, _: usize) -> Verdict {
    back_up(owner, kind)?;
    let task = owner.task(kind)?;
    let saved = rows_of(owner, &task).unwrap_or_default();
    owner.audit()?;
    let later = rows_of(owner, &task).unwrap_or_default();
    let lacks_some = owner.world.protection().iter().any(|row| row["LastBackup"] == "");

    owner.world.witness().is_rehearsing = true;
    let recover = "DOCKER_HOST=$LAPTOP skep backup recover ~/target --recovery-key-file ~/key --advertise-addr $NODE4";
    let outcome = owner.world.attempt(&format!("{recover} --wait {}", if lacks_some { "5s" } else { "60s" }))?;
    Rule::Protected.demands(outcome.code == 0 || lacks_some, "the table had a backup of everything")?;
    let copy = owner.world.find(Rule::Protected, "the second swarm runs the task", || {
        rows_of(owner, owner.world.tasks(&task.service).iter().find(|task| task.host == LAPTOP)?)
    })?;
    let has_backup = copy.starts_with(&saved) && !copy.starts_with(&later);
    Rule::Protected.demands(has_backup, format!("the backup had {saved:?}, and the second swarm has {copy:?}"))?;

    let volumes = owner.world.shell.lab.data_root(LAPTOP).join("volumes");
    owner.world.run("docker -H $LAPTOP swarm leave --force")?;
    super::hosts::lab(owner, "kill", LAPTOP)?;
    owner.world.run(&format!("rm -r {} $SRV/../node{LAPTOP}/srv", volumes.display()))?;
    super::hosts::lab(owner, "start", LAPTOP)?;
    owner.world.witness().is_rehearsing = false;
    Ok(())
}
