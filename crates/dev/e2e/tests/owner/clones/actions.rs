//! The actions of the stories about keys. A step's number chooses the clone, and one of three variants.
//!
//! Each action begins and ends with all stacks running, so any action can be left out. The owner never consents with
//! `--give-up` or `--yes`. After a refusal, the owner either leaves the stack as it is, or follows skep's advice.

use crate::owner::clones::project::{Place, SECRET, Stage, Storage, VARIABLE};
use crate::owner::clones::{COMPUTERS, Clones, Flags};
use crate::owner::judge::Verdict;
use crate::owner::table::{Action, always, before, live};

pub(super) const ACTIONS: &[Action<Clones>] = &[
    before("load-env-file", 1, always, load_env_file),
    before("add-url", 1, always, add_url),
    live("release", 4, always, release),
    live("release-unpulled", 2, always, release_unpulled),
    live("redeploy", 2, always, redeploy),
    live("catch-up", 1, always, catch_up),
    live("edit-key", 3, always, edit_key),
    live("edit-secret", 2, always, edit_secret),
    live("set-key", 4, always, set_key),
    live("set-secret", 2, always, set_secret),
    live("unset-key", 2, always, unset_key),
    live("roll-back", 5, always, roll_back),
    live("stop", 1, always, stop),
    live("down", 3, always, down),
    live("mislay-env-file", 1, always, mislay_env_file),
    live("lose-memory", 1, always, lose_memory),
];

const FLAGS: [Flags; 3] = [Flags::Usual, Flags::OnlyStack, Flags::OnlyEnvFile];

/// Goes to the clone that a step's number chooses, and returns the chosen variant.
fn choose<T: Copy>(owner: &mut Clones, choice: usize, variants: [T; 3]) -> T {
    owner.go_to(choice % COMPUTERS.len());
    variants[choice / COMPUTERS.len() % variants.len()]
}

fn load_env_file(owner: &mut Clones, _: Stage, _: usize) -> Verdict {
    owner.project.loads_env_file = true;
    Ok(())
}

fn add_url(owner: &mut Clones, _: Stage, _: usize) -> Verdict {
    owner.project.has_url = true;
    Ok(())
}

/// The clone has the newest commit, but maybe old keys.
fn release(owner: &mut Clones, stage: Stage, choice: usize) -> Verdict {
    owner.go_to(choice % COMPUTERS.len());
    owner.pull()?;
    release_unpulled(owner, stage, choice)
}

/// The owner pulls only when git demands it, which is after the deploy.
fn release_unpulled(owner: &mut Clones, stage: Stage, choice: usize) -> Verdict {
    let flags = choose(owner, choice, FLAGS);
    owner.commit()?;
    owner.deploy(stage, flags, &[])?;
    owner.push()
}

/// The clone is deployed as it is.
fn redeploy(owner: &mut Clones, stage: Stage, choice: usize) -> Verdict {
    let flags = choose(owner, choice, FLAGS);
    owner.deploy(stage, flags, &[]).map(drop)
}

fn catch_up(owner: &mut Clones, stage: Stage, choice: usize) -> Verdict {
    owner.go_to(choice % COMPUTERS.len());
    owner.catch_up(stage)
}

/// The owner writes a new key to the env file. A stored variable may refuse that deploy, but must not ignore the key.
fn edit_key(owner: &mut Clones, stage: Stage, choice: usize) -> Verdict {
    let flags = choose(owner, choice, FLAGS);
    let key = owner.new_key(stage, Place::Variable);
    owner.save(key)?;
    let is_stored = owner.storing.contains(&stage);
    // skep recognises an edit only by the folder's last deploy.
    let is_edit_hidden = is_stored && !owner.checkout().remembered.contains(&stage);
    if owner.deploy(stage, flags, if is_stored { &["skep env set"] } else { &[] })? && !is_edit_hidden {
        return Ok(());
    }
    if is_stored {
        owner.store_variable(stage, "")?;
    }
    owner.catch_up(stage)
}

fn edit_secret(owner: &mut Clones, stage: Stage, choice: usize) -> Verdict {
    let flags = choose(owner, choice, FLAGS);
    let key = owner.new_key(stage, Place::Secret);
    owner.save(key)?;
    if owner.deploy(stage, flags, &[])? { Ok(()) } else { owner.catch_up(stage) }
}

fn set_key(owner: &mut Clones, stage: Stage, choice: usize) -> Verdict {
    let flag = choose(owner, choice, ["", "--secret", "--no-deploy"]);
    owner.new_key(stage, Place::Variable);
    owner.store_variable(stage, flag)?;
    if flag == "--no-deploy" {
        owner.waiting.insert(stage);
    }
    Ok(())
}

fn set_secret(owner: &mut Clones, stage: Stage, choice: usize) -> Verdict {
    owner.go_to(choice % COMPUTERS.len());
    owner.set_secret(stage)
}

/// The stored variable is removed. That must succeed after a deploy whose env file has the present key.
fn unset_key(owner: &mut Clones, stage: Stage, choice: usize) -> Verdict {
    // Without the file, the owner would ask for a service without the key.
    let is_careful = choose(owner, choice, [false, false, true]) || owner.lacked_file.contains(&stage);
    if !owner.storing.contains(&stage) {
        set_key(owner, stage, choice)?;
        owner.await_tasks()?;
    }
    let command = format!("{} {VARIABLE}", stage.skep("env unset"));
    if is_careful {
        owner.catch_up(stage)?;
        owner.world.run(&command)?;
    } else if owner.world.risk(&[VARIABLE.to_owned()], &command)?.is_some() {
        return Ok(());
    }
    owner.storing.remove(&stage);
    if owner.waiting.remove(&stage) {
        // The owner has withdrawn a key before its deploy, so the key that runs is the present one again.
        owner.await_tasks()?;
        let running = owner.judge.borrow().running(stage, Place::Variable);
        owner.present.extend(running.map(|key| ((stage, Place::Variable), key)));
    }
    Ok(())
}

#[derive(Clone, Copy)]
enum Revision {
    Unnamed,
    Previous,
    Oldest,
}

/// A rollback with a number must succeed. Without a number, skep may ask which of two commands the owner means.
fn roll_back(owner: &mut Clones, stage: Stage, choice: usize) -> Verdict {
    let revision = choose(owner, choice, [Revision::Unnamed, Revision::Previous, Revision::Oldest]);
    let history = owner.world.ask(&format!("skep stack history -q {}", stage.stack())).output;
    let [ref earlier @ .., _] = Vec::from_iter(history.split_whitespace())[..] else { return Ok(()) };
    let (Some(oldest), Some(previous)) = (earlier.first(), earlier.last()) else { return Ok(()) };
    let numbered = |number: &str| format!("skep rollback {} {number}", stage.stack());
    let command = match revision {
        Revision::Previous => Some(numbered(previous)),
        Revision::Oldest => Some(numbered(oldest)),
        Revision::Unnamed => match owner.world.risk(&["--give-up".to_owned()], &stage.skep("rollback"))? {
            None => None,
            Some(question) => match command_without_consent(&question) {
                None => return Ok(()),
                advice => advice,
            },
        },
    };
    if let Some(command) = command {
        owner.world.run(&command)?;
    }
    owner.waiting.remove(&stage);
    Ok(())
}

/// Returns the command for the last release from skep's question. A stack with only one release has none.
fn command_without_consent(question: &str) -> Option<String> {
    let mut commands = question.lines().filter_map(|line| Some(&line[line.find("skep rollback ")?..]));
    commands.find(|command| !command.contains("--give-up")).map(String::from)
}

/// The places in which the owner may replace a key while a stack has no task.
const MEANWHILE: [Option<Place>; 3] = [None, Some(Place::Variable), Some(Place::Secret)];

fn rotate(owner: &mut Clones, stage: Stage, place: Option<Place>) -> Verdict {
    match place {
        Some(Place::Variable) => set_key(owner, stage, owner.here),
        Some(Place::Secret) => owner.set_secret(stage),
        None => Ok(()),
    }
}

fn stop(owner: &mut Clones, stage: Stage, choice: usize) -> Verdict {
    let place = choose(owner, choice, MEANWHILE);
    owner.world.run(&stage.skep("stop"))?;
    owner.await_no_task(stage)?;
    rotate(owner, stage, place)?;
    owner.world.run(&format!("{} -d", stage.skep("start"))).map(drop)
}

/// The upgrade that many makers prescribe: `down`, `pull` and `up`.
fn down(owner: &mut Clones, stage: Stage, choice: usize) -> Verdict {
    let place = choose(owner, choice, MEANWHILE);
    owner.world.run(&stage.skep("down"))?;
    owner.await_no_task(stage)?;
    rotate(owner, stage, place)?;
    owner.world.run(&stage.skep("pull"))?;
    let is_secret_lost = owner.project.storage == Storage::Stateless && owner.has_old_key(stage, Place::Secret);
    if owner.deploy(stage, Flags::Usual, if is_secret_lost { &[SECRET] } else { &[] })? {
        return Ok(());
    }
    if place == Some(Place::Secret) {
        // The stack was gone, so the new secret belongs to none. skep advises to remove it.
        owner.world.run(&format!("docker secret rm {}_{SECRET}", stage.stack()))?;
    }
    owner.catch_up(stage)
}

/// The clone lacks the stack's env file for one deploy. The other stack's file must not take its place.
fn mislay_env_file(owner: &mut Clones, stage: Stage, choice: usize) -> Verdict {
    owner.go_to(choice % COMPUTERS.len());
    let file = stage.env_file();
    owner.world.run(&format!("mv {file} ~/mislaid"))?;
    if owner.deploy(stage, Flags::OnlyStack, &[VARIABLE, file])? {
        owner.lacked_file.insert(stage);
    }
    owner.world.run(&format!("mv ~/mislaid {file}")).map(drop)
}

/// The clone moves to a new computer, which remembers no deploy.
fn lose_memory(owner: &mut Clones, _: Stage, choice: usize) -> Verdict {
    owner.go_to(choice % COMPUTERS.len());
    owner.checkout().remembered.clear();
    owner.world.run(&format!("rm -rf ~/{}/.docker", COMPUTERS[owner.here])).map(drop)
}
