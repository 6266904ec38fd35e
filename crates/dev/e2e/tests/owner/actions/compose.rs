//! Actions for the randomized data-loss test: a simulated user runs Docker Compose in the project's folder.
//!
//! The user runs Compose either on a laptop or on a node of the swarm, and does so before or after the stack's first
//! deploy.

use super::home_or_other;
use crate::owner::judge::{GIVEN_UP, Rule, Verdict};
use crate::owner::player::Owner;
use crate::owner::project::{Face, Kind};
use crate::owner::table::Player as _;
use crate::owner::witness::LAPTOP;
use crate::owner::world::NODES;

fn compose(owner: &Owner, host: usize) -> Verdict<String> {
    owner.save()?;
    let socket = if host == LAPTOP { "$LAPTOP".to_owned() } else { format!("$HOST{host}") };
    Ok(format!("DOCKER_HOST={socket} docker-compose --progress quiet -f {}", owner.project.file()))
}

fn up(owner: &mut Owner, kind: Kind, compose: &str) -> Verdict {
    owner.world.run(&format!("{compose} up -d {}", owner.project.service(kind).name))?;
    owner.await_plain_container(kind)
}

fn down(owner: &Owner, compose: &str) -> Verdict {
    owner.world.run(&format!("{compose} down -t 0 --remove-orphans")).map(drop)
}

/// The data begins under Compose or `docker run`, and must come along.
pub(super) fn use_first(owner: &mut Owner, kind: Kind, choice: usize) -> Verdict {
    if owner.is_live() || owner.ran_outside.contains(&kind) {
        return Ok(());
    }
    let host = if kind.is_in_project() { LAPTOP } else { NODES[choice % NODES.len()] };
    if owner.project.face == Face::Docker {
        return owner.fill_by_hand(kind, host);
    }
    let compose = compose(owner, host)?;
    up(owner, kind, &compose)?;
    down(owner, &compose)
}

/// The owner forgets `docker compose down` before the first deploy.
pub(super) fn leave_up(owner: &mut Owner, kind: Kind, choice: usize) -> Verdict {
    if owner.is_live() || owner.ran_outside.contains(&kind) {
        return Ok(());
    }
    owner.project.services.iter_mut().for_each(|service| service.avoids = None);
    // Under another name, Compose's network is not in the stack's way.
    let name = if kind == Kind::Orders { "shop" } else { "old" };
    let compose = format!("{} -p {name}", compose(owner, NODES[choice % NODES.len()])?);
    up(owner, kind, &compose)?;
    let command = owner.deploy_command("--detach")?;
    if owner.world.risk(&[kind.to_string(), "compose down".to_owned()], &command)?.is_none() {
        owner.runs_or_explains(kind, |_| true)?;
    }
    down(owner, &compose)?;
    owner.go_live()
}

pub(super) fn run_on_laptop(owner: &mut Owner, kind: Kind, _: usize) -> Verdict {
    let compose = compose(owner, LAPTOP)?;
    up(owner, kind, &compose)?;
    down(owner, &compose)?;
    owner.deploy_with_other_data()
}

/// The owner consents to put the laptop's files in the place of the swarm's, and regrets it.
pub(super) fn replace_files(owner: &mut Owner, kind: Kind, _: usize) -> Verdict {
    let compose = compose(owner, LAPTOP)?;
    up(owner, kind, &compose)?;
    down(owner, &compose)?;
    if owner.risk(&[kind], &owner.deploy_command("")?)?.is_none() {
        return Ok(());
    }
    let before = owner.project.clone();
    let source = &before.service(kind).source;
    let (volume, _) = owner.volume(kind)?;
    owner.project.users(kind).for_each(|service| service.ledger = GIVEN_UP.to_owned());
    owner.world.run(&owner.deploy_command(&format!("--give-up {}/{source}", before.root()))?)?;
    owner.audit()?;

    let file = if kind == Kind::Onefile { source.clone() } else { format!("{source}/ledger") };
    let local = std::fs::read_to_string(owner.world.path(&file)).expect("the laptop has written it");
    let has_local_ledger = || {
        let task = owner.world.tasks(&before.service(kind).name).pop()?;
        Some(owner.world.witness().files(&task)?["/data/ledger"]["text"].as_str()?.starts_with(&local))
    };
    Rule::Consent.demands(has_local_ledger() == Some(true), format!("{file} did not arrive in spite of the flag"))?;
    super::volumes::undo(owner, &volume)?;
    owner.world.until(Rule::Undo, "the task has its own ledger again", || has_local_ledger() == Some(false))?;
    owner.audit()?;
    // The tasks have written to the restored data meanwhile.
    owner.world.witness().judge.allow_given_up_rows(&before.service(kind).ledger);
    owner.project = before;
    owner.project.declares_data = true;
    owner.deploy()
}

pub(super) fn up_beside(owner: &mut Owner, kind: Kind, choice: usize) -> Verdict {
    beside(owner, kind, choice, "up -d")
}

pub(super) fn run_beside(owner: &mut Owner, kind: Kind, choice: usize) -> Verdict {
    beside(owner, kind, choice, "run -d")
}

fn beside(owner: &mut Owner, kind: Kind, choice: usize, verb: &str) -> Verdict {
    let compose = compose(owner, home_or_other(owner.task(kind)?.host, choice))?;
    if owner.risk(&[kind], &format!("{compose} {verb} {}", owner.project.service(kind).name))?.is_none() {
        owner.await_plain_container(kind)?;
    }
    down(owner, &compose)?;
    owner.deploy_with_other_data()
}
