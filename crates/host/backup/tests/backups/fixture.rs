//! A volume, a target and a key, with short forms of the jobs and of restic's commands.

use std::cell::Cell;
use std::fs;
use std::io::{self, Read};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use skep_backup::{
    Action, Backup, Details, ErrorKind, Job, Outcome, RecoveryKey, Repository, Result, Retention, Snapshot, Source,
    Target,
};
use tempfile::TempDir;

pub(crate) const NAME: &str = "shop_db";

pub(crate) struct Fixture {
    pub(crate) target: Target,
    pub(crate) key: RecoveryKey,
    /// restic's arguments that name the repository.
    pub(crate) restic_arguments: Vec<String>,
    pub(crate) restic_environment: Vec<(&'static str, &'static str)>,
    pub(crate) servers: Vec<Process>,
    mounts: Vec<PathBuf>,
    clock_ms: Cell<i64>,
    folder: TempDir,
}

impl Fixture {
    /// Gives the test's thread a network and mounts of its own, so that no server or client reaches anything else.
    pub(crate) fn new() -> Self {
        unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS).expect("these tests need root");
        mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>).unwrap();
        output_of(Command::new("ip").args(["link", "set", "lo", "up"]));
        let folder = tempfile::tempdir().unwrap();
        let target = folder.path().join("target");
        fs::create_dir(&target).unwrap();
        fs::create_dir(folder.path().join("volume")).unwrap();
        Self {
            restic_arguments: vec!["--repo".to_owned(), target.join(NAME).display().to_string()],
            restic_environment: Vec::new(),
            target: Target::Folder(target),
            key: RecoveryKey::generate(),
            servers: Vec::new(),
            mounts: Vec::new(),
            clock_ms: Cell::new(1_700_000_000_000),
            folder,
        }
    }

    pub(crate) fn path(&self, relative: &str) -> PathBuf {
        self.folder.path().join(relative)
    }

    pub(crate) fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.path("volume").join(name), content).unwrap();
    }

    /// Mounts a small disk over a folder.
    pub(crate) fn mount(&mut self, folder: &Path, size: &str) {
        fs::create_dir_all(folder).unwrap();
        mount(Some("tmpfs"), folder, Some("tmpfs"), MsFlags::empty(), Some(&*format!("size={size},mode=755"))).unwrap();
        self.mounts.push(folder.to_owned());
    }

    pub(crate) fn repository(&self) -> Repository {
        Repository::new(&self.key, NAME)
    }

    pub(crate) fn job(&self, action: Action) -> Job {
        Job { target: self.target.clone(), action }
    }

    pub(crate) fn run(&self, action: Action) -> Result<Outcome> {
        execute(&self.job(action), io::empty())
    }

    /// Returns a backup that is a minute later than the last.
    pub(crate) fn backup_of(&self, source: Source) -> Backup {
        self.clock_ms.update(|moment| moment + 60_000);
        let host = "node-1".to_owned();
        Backup { source, create: true, moment_ms: self.clock_ms.get(), host, details: Details::default() }
    }

    pub(crate) fn paused(&self) -> Backup {
        self.backup_of(Source::Paused { folder: self.path("volume") })
    }

    pub(crate) fn dump_job(&self) -> Job {
        let backup = self.backup_of(Source::Hook { file_name: "dump.sql".to_owned() });
        self.job(Action::Backup { repository: self.repository(), backup })
    }

    pub(crate) fn save(&self, backup: Backup) -> Result<Snapshot> {
        self.run(Action::Backup { repository: self.repository(), backup }).map(snapshot_of)
    }

    pub(crate) fn back_up(&self) -> Result<Snapshot> {
        self.save(self.paused())
    }

    pub(crate) fn snapshots(&self) -> Vec<Snapshot> {
        match self.run(Action::Snapshots { repository: self.repository() }).unwrap() {
            Outcome::Snapshots { snapshots, damaged } if damaged.is_empty() => snapshots,
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn restore(&self, snapshot: &Snapshot, folder: &str) -> Result<PathBuf> {
        let folder = self.path(folder);
        let snapshot = snapshot.id[..8].to_owned();
        self.run(Action::Restore { repository: self.repository(), snapshot, folder: folder.clone() }).map(|_| folder)
    }

    pub(crate) fn verify(&self, snapshot: &Snapshot, scratch: Option<&str>) -> Result<Snapshot> {
        let scratch = scratch.map(|folder| self.path(folder));
        self.run(Action::Verify { repository: self.repository(), snapshot: snapshot.id.clone(), scratch })
            .map(snapshot_of)
    }

    pub(crate) fn keep_last(&self) -> Result<Outcome> {
        let retention = Retention { last: 1, ..Retention::default() };
        self.run(Action::Forget { repository: self.repository(), retention, keep: Vec::new() })
    }

    pub(crate) fn restic(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("restic");
        command.env_clear().env("PATH", std::env::var_os("PATH").unwrap()).envs(self.restic_environment.clone());
        command.env("RESTIC_PASSWORD", self.key.restic_password(NAME).expose());
        command.arg("--no-cache").args(&self.restic_arguments).args(arguments);
        command
    }

    pub(crate) fn check_by_restic(&self) {
        let report = output_of(&mut self.restic(&["check", "--read-data"]));
        assert!(report.contains("no errors were found") && !report.contains("not referenced"), "{report}");
    }

    pub(crate) fn restore_by_restic(&self, snapshot: &Snapshot) -> PathBuf {
        let folder = self.path(&format!("by-restic-{}", snapshot.id));
        output_of(self.restic(&["restore", &snapshot.id, "--verify", "--target"]).arg(&folder));
        folder
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.servers.clear();
        for folder in &self.mounts {
            let _ = umount2(folder, MntFlags::MNT_DETACH);
        }
    }
}

/// A child process that is killed when it is dropped.
pub(crate) struct Process(pub(crate) Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub(crate) fn execute(job: &Job, hook_output: impl Read + Send + 'static) -> Result<Outcome> {
    skep_backup::execute(job, hook_output, &mut |_| ControlFlow::Continue(()))
}

pub(crate) fn snapshot_of(outcome: Outcome) -> Snapshot {
    match outcome {
        Outcome::Saved { snapshot, .. } | Outcome::Verified { snapshot } => snapshot,
        other => panic!("{other:?}"),
    }
}

#[track_caller]
pub(crate) fn assert_fails<T: std::fmt::Debug>(result: Result<T>, kind: ErrorKind, text: &str) {
    let error = result.unwrap_err();
    println!("{error}");
    assert!(error.kind == kind && error.message.contains(text), "expected {kind:?} with {text:?}: {error:?}");
}

/// Runs a command that must succeed, and returns both of its outputs.
#[track_caller]
pub(crate) fn output_of(command: &mut Command) -> String {
    let program = command.get_program().to_owned();
    let output = command.output().unwrap_or_else(|error| panic!("{program:?}: {error}; ./test installs it"));
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{program:?} failed: {text}");
    text
}

#[track_caller]
pub(crate) fn wait_until(what: &str, mut is_so: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(50);
    while !is_so() {
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}
