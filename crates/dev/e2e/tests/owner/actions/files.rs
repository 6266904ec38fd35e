//! Actions for the randomized data-loss test: a simulated user changes a stack's files, and deploys from other folders
//! and from git.

use serde_json::json;

use crate::deploy::git::serve_folder;
use crate::owner::judge::{Rule, Verdict};
use crate::owner::player::Owner;
use crate::owner::project::{Kind, Service};
use crate::owner::table::Player as _;

const WEB_USER: u32 = 33;
/// More than a revision's files may have.
const LARGE_BYTES: u64 = 70 << 20;

pub(super) fn chown(owner: &mut Owner, kind: Kind, choice: usize) -> Verdict {
    if !owner.is_live() {
        super::compose::use_first(owner, kind, choice)?;
        owner.world.run(&format!("chown -R {WEB_USER} {kind}"))?;
        owner.expect(kind, "/data/ledger", "user", json!(WEB_USER));
    }
    Ok(())
}

pub(super) fn grow(owner: &mut Owner, kind: Kind, choice: usize) -> Verdict {
    if !owner.is_live() {
        super::compose::use_first(owner, kind, choice)?;
        owner.world.run(&format!("truncate -s {LARGE_BYTES} {kind}/large"))?;
        owner.expect(kind, "/data/large", "bytes", json!(LARGE_BYTES));
    }
    Ok(())
}

pub(super) fn edit_config(owner: &mut Owner, _: Kind, _: usize) -> Verdict {
    let text = owner.fresh("edition");
    owner.world.run(&format!("echo {text} >nginx.conf"))?;
    owner.deploy()
}

/// Edits, adds or deletes a source file in a folder that tasks write to.
pub(super) fn edit_source(owner: &mut Owner, kind: Kind, choice: usize) -> Verdict {
    let text = owner.fresh("edition");
    let folder = &owner.project.service(kind).source;
    let file = ["index.html", "app.py"][choice % 2];
    let (command, wanted) = match choice % 3 {
        2 => (format!("rm -f {folder}/{file}"), None),
        _ => (format!("printf {text} >{folder}/{file}"), Some(text)),
    };
    owner.world.run(&command)?;
    owner.expect(kind, &format!("/data/{file}"), "text", json!(wanted));
    owner.deploy()
}

fn enter(owner: &mut Owner, folder: String) -> String {
    owner.world.note(format!("cd ../{folder}"));
    std::mem::replace(&mut owner.world.folder, folder)
}

/// A colleague deploys from a clone, which has no data. Then the owner deploys again.
pub(super) fn fresh_clone(owner: &mut Owner, _: Kind, _: usize) -> Verdict {
    owner.commit()?;
    let clone = owner.fresh("clone");
    owner.world.run(&format!("git clone -q . ../{clone}"))?;
    let own = enter(owner, clone);
    // Compose, too, would make a folder in the place of a missing file.
    if let Some(service) = owner.project.services.iter().find(|service| service.kind == Kind::Onefile) {
        owner.world.run(&format!("touch {}", service.source))?;
    }
    owner.deploy_with_other_data()?;
    owner.audit()?;
    enter(owner, own);
    owner.deploy_with_other_data()
}

/// The Compose file moves into `deploy/` or back. Its paths lead to the same folders as before.
pub(super) fn move_file(owner: &mut Owner, _: Kind, _: usize) -> Verdict {
    let old = owner.project.file();
    owner.project.is_file_moved = !owner.project.is_file_moved;
    owner.world.run(&format!("mkdir -p deploy; mv {old} {}", owner.project.file()))?;
    owner.deploy()
}

pub(super) fn move_project(owner: &mut Owner, _: Kind, _: usize) -> Verdict {
    let folder = owner.fresh("folder");
    owner.world.run(&format!("mv $PWD ../{folder}"))?;
    enter(owner, folder);
    owner.deploy()
}

/// Gives a volume or a folder another name. After a refusal the owner takes it back, or consents and then regrets it.
pub(super) fn rename_source(owner: &mut Owner, kind: Kind, choice: usize) -> Verdict {
    let before = owner.project.clone();
    let (old, new) = (&before.service(kind).source, owner.fresh(&kind.to_string()));
    let (volume, _) = owner.volume(kind)?;
    let is_local = owner.world.path(old).exists();
    if is_local {
        owner.world.run(&format!("mv {old} {new}"))?;
    }
    owner.project.users(kind).for_each(|service| service.source.clone_from(&new));
    let Some(refusal) = owner.risk(&[kind], &owner.deploy_command("")?)? else { return Ok(()) };
    let consent = format!("--give-up {volume}");
    Rule::Consent.demands(refusal.contains(&consent), format!("the refusal does not name {consent}"))?;
    let mut way_back = String::new();
    if choice % 2 == 1 && !kind.is_in_project() {
        owner.project.users(kind).for_each(|service| service.ledger.clone_from(&new));
        owner.world.run(&owner.deploy_command(&consent)?)?;
        owner.audit()?;
        way_back = format!("--give-up {}", owner.volume(kind)?.0);
    }
    if is_local {
        owner.world.run(&format!("mv {new} {old}"))?;
    }
    owner.project = before;
    if way_back.is_empty() {
        return owner.deploy();
    }
    if owner.risk(&[kind], &owner.deploy_command("")?)?.is_some() {
        owner.world.run(&owner.deploy_command(&way_back)?)?;
    }
    Ok(())
}

/// For an odd choice the image gets a new name too, as one does that is built for its service.
pub(super) fn rename_service(owner: &mut Owner, kind: Kind, choice: usize) -> Verdict {
    let before = owner.project.clone();
    if choice % 2 == 1 {
        owner.project.service_mut(kind).repository = "rebuilt";
    }
    owner.project.service_mut(kind).name = owner.fresh("renamed") + "x";
    // A volume without a name belongs to its service.
    if kind.is_unnamed() && owner.risk(&[kind], &owner.deploy_command("")?)?.is_some() {
        owner.project = before;
    }
    owner.deploy()
}

/// A second stack of the same files may be meant, so the plan only has to say where the data stays.
pub(super) fn rename_stack(owner: &mut Owner, kind: Kind, _: usize) -> Verdict {
    let (volume, _) = owner.volume(kind)?;
    let plan = owner.world.attempt(&format!("skep stack plan -f {} -p store", owner.project.file()))?.output;
    let is_refused_for_shared_data = plan.contains("the stack shop") && plan.contains("--give-up");
    let is_told = plan.contains(&volume) || is_refused_for_shared_data;
    Rule::StartsOnItsData.demands(is_told, format!("the plan does not say that {volume} stays behind"))
}

/// Adds a service that reads the data, a folder in it, or a file in it.
pub(super) fn add_reader(owner: &mut Owner, kind: Kind, choice: usize) -> Verdict {
    let parts: &[&str] = match kind {
        Kind::Webroot => &["/rows", "", "/ledger"],
        Kind::Pgdata | Kind::Uploads | Kind::Stuff | Kind::Hostdir => &["/rows", ""],
        _ => &[""],
    };
    let (name, part) = (owner.fresh("reader") + "x", parts[choice % parts.len()]);
    let reader = Service { name, part, writes: false, avoids: None, ..owner.project.service(kind).clone() };
    owner.project.services.push(reader);
    owner.deploy()
}

/// The stack follows its branch for one commit. That edits the configuration, or renames a volume without consent.
pub(super) fn push(owner: &mut Owner, kind: Kind, choice: usize) -> Verdict {
    owner.commit()?;
    let url = format!("{}#main:{}", serve_folder(&owner.world.shell, &owner.world.folder), owner.project.file());
    let follow = format!("skep deploy -p shop --monitor 0s --git {url} --watch --interval 1s");
    let kinds = owner.project.services.iter().map(|service| service.kind);
    if owner.risk(&Vec::from_iter(kinds.filter(|kind| kind.is_doubtful())), &follow)?.is_some() {
        return Ok(());
    }
    owner.audit()?;
    let before = owner.project.clone();
    let new = owner.fresh(&kind.to_string());
    if choice % 2 == 1 && matches!(kind, Kind::Orders | Kind::Unprefixed) {
        owner.project.users(kind).for_each(|service| service.source.clone_from(&new));
    } else {
        owner.world.run(&format!("echo {new} >nginx.conf"))?;
    }
    owner.commit()?;
    let commit = owner.world.ask("git rev-parse HEAD").output;
    owner.world.until(Rule::StaysInUse, "the leader has tried the commit", || {
        let stacks = owner.world.shell.lab.api("GET", "/skep/stacks", &json!(null)).1.to_string();
        stacks.contains(commit.trim())
            && owner.world.ask("skep stack ls --format {{.State}}").output.trim() != "deploying"
    })?;
    owner.audit()?;
    owner.world.run("skep deploy -p shop --unwatch")?;
    owner.project = before;
    owner.deploy_with_other_data()
}
