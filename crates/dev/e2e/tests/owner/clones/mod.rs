//! The simulated owner of the stories about keys, who deploys production and staging from two clones of one
//! [`project`]. Each clone has its own untracked keys, and its own memory of its deploys.
//!
//! This module has the basic steps from which the [`actions`] are built. It knows which keys the owner means the stacks
//! to have, and which deploys skep may therefore refuse. The [`judge`] checks the keys that tasks really have.

mod actions;
mod judge;
mod project;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use crate::owner::clones::judge::KeyJudge;
use crate::owner::clones::project::{Key, Place, Project, SECRET, Stage, Storage, VARIABLE};
use crate::owner::judge::{Rule, Verdict};
use crate::owner::table::{Action, Player};
use crate::owner::world::World;

/// The folders that stand for the owner's two computers.
const COMPUTERS: [&str; 2] = ["office", "home"];
/// Two releases change the same line, so the merge needs a rule.
const PULL: &str = "git pull -q --no-rebase --no-edit -X ours";

type Keys = BTreeMap<(Stage, Place), Key>;

#[derive(Default)]
struct Checkout {
    /// The keys in its untracked files.
    keys: Keys,
    /// True if the other clone has pushed since this one has pulled.
    is_behind: bool,
    /// The stacks whose last deploy from this folder its computer remembers.
    remembered: BTreeSet<Stage>,
}

/// The flags with which the owner deploys a stack.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Flags {
    /// None for production, and both `-p` and `--env-file` for staging.
    Usual,
    OnlyStack,
    /// For staging, this is a mistake: the folder's name is that of production.
    OnlyEnvFile,
}

pub(crate) struct Clones {
    world: World,
    project: Project,
    /// The stacks of the story, production first.
    stages: Vec<Stage>,
    checkouts: [Checkout; 2],
    /// Index of the clone in which commands run.
    here: usize,
    /// The newest keys that the owner has chosen.
    present: Keys,
    /// The stacks that store the variable.
    storing: BTreeSet<Stage>,
    /// The stacks whose stored variable waits for a deploy.
    waiting: BTreeSet<Stage>,
    /// The stacks that have been deployed without their env file. A rollback may return to such a revision.
    lacked_file: BTreeSet<Stage>,
    judge: RefCell<KeyJudge>,
    serial: usize,
}

impl Clones {
    fn checkout(&mut self) -> &mut Checkout {
        &mut self.checkouts[self.here]
    }

    /// Runs the next commands in a clone, with the memory of its computer.
    fn go_to(&mut self, clone: usize) {
        let computer = COMPUTERS[clone];
        let folder = format!("{computer}/shop");
        if self.world.folder != folder {
            self.world.note(format!("cd ~/{folder}; export DOCKER_CONFIG=~/{computer}/.docker"));
            let config = self.world.shell.folder.path().join(computer).join(".docker");
            self.world.shell.export("DOCKER_CONFIG", &config.to_string_lossy());
            (self.here, self.world.folder) = (clone, folder);
        }
    }

    /// Chooses a key that was not used before. The stack must have it at the end of the step.
    fn new_key(&mut self, stage: Stage, place: Place) -> Key {
        self.serial += 1;
        let key = Key { stage, place, serial: self.serial };
        self.present.insert((stage, place), key);
        key
    }

    /// Writes a key to this clone's file, unless the file has it.
    fn save(&mut self, key: Key) -> Verdict {
        if self.checkout().keys.insert((key.stage, key.place), key) != Some(key) {
            self.world.run(&key.save_command())?;
        }
        Ok(())
    }

    fn save_present_keys(&mut self, stage: Stage) -> Verdict {
        Place::ALL.into_iter().try_for_each(|place| self.save(self.present[&(stage, place)]))
    }

    fn has_old_key(&self, stage: Stage, place: Place) -> bool {
        self.checkouts[self.here].keys[&(stage, place)] != self.present[&(stage, place)]
    }

    /// Stores the present value of the variable in the stack.
    fn store_variable(&mut self, stage: Stage, flags: &str) -> Verdict {
        let key = self.present[&(stage, Place::Variable)];
        self.world.run(format!("{} {VARIABLE}={key} {flags}", stage.skep("env set")).trim_end())?;
        self.storing.insert(stage);
        self.waiting.remove(&stage);
        Ok(())
    }

    fn pull(&mut self) -> Verdict {
        if std::mem::take(&mut self.checkout().is_behind) {
            self.world.run(PULL)?;
        }
        Ok(())
    }

    /// Commits a change that replaces the tasks.
    fn commit(&mut self) -> Verdict {
        self.serial += 1;
        let edit = format!("sed -i 's/RELEASE=[0-9]*/RELEASE={}/' compose.yaml", self.serial);
        self.world.run(&format!("{edit}; git commit -qam Release")).map(drop)
    }

    fn push(&mut self) -> Verdict {
        self.pull()?;
        self.checkouts[1 - self.here].is_behind = true;
        self.world.run("git push -q").map(drop)
    }

    /// Returns a text for each reason that skep has to refuse a deploy from this clone. A refusal must have one.
    fn risks(&self, stage: Stage, flags: Flags) -> Vec<String> {
        let risks = [
            (self.checkouts[self.here].is_behind, "--yes"),
            (stage == Stage::Staging && flags == Flags::OnlyEnvFile, "-p "),
            (self.has_old_key(stage, Place::Variable) && !self.storing.contains(&stage), VARIABLE),
        ];
        risks.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned()).collect()
    }

    /// Deploys from this clone, and returns whether skep has accepted that. The deploy must succeed, unless the clone
    /// has [risks](Self::risks), or the caller knows of `more_risks`.
    fn deploy(&mut self, stage: Stage, flags: Flags, more_risks: &[&str]) -> Verdict<bool> {
        let (stack, env_file) = (stage.stack(), stage.env_file());
        let command = match (flags, stage) {
            (Flags::Usual, Stage::Production) => "skep up --monitor 0s".to_owned(),
            (Flags::Usual, Stage::Staging) => format!("skep up --monitor 0s -p {stack} --env-file {env_file}"),
            (Flags::OnlyStack, _) => format!("skep up --monitor 0s -p {stack}"),
            (Flags::OnlyEnvFile, _) => format!("skep up --monitor 0s --env-file {env_file}"),
        };
        let mut risks = self.risks(stage, flags);
        risks.extend(more_risks.iter().map(|text| (*text).to_owned()));
        if risks.is_empty() {
            self.world.run(&command)?;
        } else if self.world.risk(&risks, &command)?.is_some() {
            return Ok(false);
        }
        self.checkout().remembered.insert(stage);
        self.waiting.remove(&stage);
        Ok(true)
    }

    /// Gets the newest commit and the present keys, and deploys them. This must succeed.
    fn catch_up(&mut self, stage: Stage) -> Verdict {
        self.pull()?;
        self.save_present_keys(stage)?;
        self.deploy(stage, Flags::Usual, &[]).map(drop)
    }

    fn set_secret(&mut self, stage: Stage) -> Verdict {
        let key = self.new_key(stage, Place::Secret);
        self.world.run(&format!("echo {key} | skep secret set {}_{SECRET}", stage.stack())).map(drop)
    }

    fn await_no_task(&self, stage: Stage) -> Verdict {
        self.world.until(Rule::Consent, "the task ends", || self.world.tasks(&stage.service()).is_empty())
    }

    /// Waits until each stack runs its task, and has all starts since the last call judged.
    fn await_tasks(&self) -> Verdict {
        self.world.find(Rule::Consent, "all stacks run", || {
            let runs = |stage: &Stage| self.world.tasks(&stage.service()).len() == 1;
            let is_at_rest = self.stages.iter().all(runs) && self.world.runs_exactly(self.stages.len());
            let started = std::mem::take(&mut self.world.witness().started);
            let verdict = started.iter().try_for_each(|task| self.judge.borrow_mut().starts(task));
            (is_at_rest || verdict.is_err()).then_some(verdict)
        })?
    }
}

impl Player for Clones {
    type Face = Storage;
    type Kind = Stage;

    const FACES: &[Storage] = &[Storage::Stateless, Storage::Stateful];
    const ACTIONS: &[Action<Self>] = actions::ACTIONS;

    fn kinds(_: Storage) -> &'static [Stage] {
        &Stage::ALL
    }

    fn new(storage: Storage, stages: &[Stage]) -> Option<Self> {
        Some(Self {
            world: World::with_one_host()?,
            project: Project { storage, loads_env_file: false, has_url: false },
            stages: Stage::ALL.into_iter().filter(|stage| stages.contains(stage)).collect(),
            checkouts: Default::default(),
            here: 0,
            present: Keys::new(),
            storing: BTreeSet::new(),
            waiting: BTreeSet::new(),
            lacked_file: BTreeSet::new(),
            judge: RefCell::default(),
            serial: 0,
        })
    }

    fn world(&self) -> &World {
        &self.world
    }

    /// Makes the repository and the first keys. Production's keys exist also in a story that deploys only staging.
    fn begin(&mut self) -> Verdict {
        for stage in Stage::ALL {
            for place in Place::ALL {
                self.new_key(stage, place);
            }
        }
        self.world.run("git init -qb main; printf '%s\\n' '*.env' '*.key' >.gitignore").map(drop)
    }

    /// Makes the two clones, and deploys from the first.
    fn go_live(&mut self) -> Verdict {
        if std::mem::replace(&mut self.world.witness().judge.is_live, true) {
            return Ok(());
        }
        self.world.note("# the first deploy".to_owned());
        self.world.write("compose.yaml", &self.project.compose())?;
        self.world.run("git add -A; git commit -qm First; git clone -q --bare . ~/shop.git")?;
        for (clone, computer) in COMPUTERS.iter().enumerate().rev() {
            self.world.run(&format!("git clone -q ~/shop.git ~/{computer}/shop"))?;
            self.go_to(clone);
            Stage::ALL.into_iter().try_for_each(|stage| self.save_present_keys(stage))?;
        }
        self.stages.clone().into_iter().try_for_each(|stage| self.catch_up(stage))?;
        self.audit()
    }

    /// Demands that each task has the present keys of its stack, and its rows if it has a volume.
    fn audit(&self) -> Verdict {
        self.await_tasks()?;
        for key in self.present.values() {
            let may_wait = key.place == Place::Variable && self.waiting.contains(&key.stage);
            let running = self.judge.borrow().running(key.stage, key.place);
            let wanted = if may_wait { running.unwrap_or(*key) } else { *key };
            self.world.tasks(&key.stage.service()).iter().try_for_each(|task| judge::has(task, wanted))?;
        }
        self.world.witness().examine_all()
    }
}
