//! Actions for the randomized data-loss test: a simulated user runs Compose-style commands such as `stop`, `run` and
//! `down`, sets variables, and makes temporary copies of the stack (previews).

use serde_json::json;

use crate::owner::judge::Verdict;
use crate::owner::player::Owner;
use crate::owner::project::Kind;

pub(super) fn stop(owner: &mut Owner, kind: Kind, choice: usize) -> Verdict {
    let (skep, name) = (skep(owner), &owner.project.service(kind).name);
    owner.world.run(&format!("{skep} stop {name}"))?;
    if super::is_whole_volume(owner.project.face, kind) {
        owner.world.run(&format!("{skep} cp {name}:/data/ledger ~/ledger; test -s ~/ledger"))?;
    }
    if choice.is_multiple_of(2) { owner.world.run(&format!("{skep} start -d")).map(drop) } else { owner.deploy() }
}

/// The run must find the service's data.
pub(super) fn run(owner: &mut Owner, kind: Kind, _: usize) -> Verdict {
    owner.world.run(&format!("{} run {} test -s /data/ledger", skep(owner), owner.project.service(kind).name)).map(drop)
}

pub(super) fn set_variable(owner: &mut Owner, _: Kind, choice: usize) -> Verdict {
    owner.world.run(&format!("{} env set COLOUR={choice}", skep(owner))).map(drop)
}

pub(super) fn down(owner: &mut Owner, _: Kind, _: usize) -> Verdict {
    owner.world.run(&format!("{} down", skep(owner)))?;
    owner.deploy()
}

/// The branch overwrites every ledger that it can reach.
pub(super) fn preview(owner: &mut Owner, _: Kind, choice: usize) -> Verdict {
    let mut branch = json!({});
    for service in &owner.project.services {
        branch["services"][&service.name] = json!({
            "command": ["sh", "-c", "echo ruined | tee /data/ledger; exec sleep 1d"],
            "stop_signal": "KILL",
            "volumes": [{"type": "tmpfs", "target": "/run/witness"}],
            // A preview has only those folders of the host that it writes to, and advises this for a part of one.
            "x-skep-preview": service.kind != Kind::Hostdir || service.part.is_empty(),
        });
    }
    let skep = skep(owner);
    owner.world.write("../branch.yaml", &format!("{branch}\n"))?;
    owner.world.run(&format!("{skep} preview enable --domain try.test --from-backup {}", choice.is_multiple_of(2)))?;
    owner.world.run(&owner.deploy_command("-f ../branch.yaml --preview branch")?)?;
    owner.world.witness().examine_all()?;
    owner.world.run(&format!("{skep} preview rm branch")).map(drop)
}

fn skep(owner: &Owner) -> String {
    format!("skep -f {}", owner.project.file())
}
