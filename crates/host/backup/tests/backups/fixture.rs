//! The fixture of the backup tests: a volume, a place to store backups, and their encryption key. It has shortcuts for
//! running backup jobs and restic's commands.

use std::cell::Cell;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use skep_backup::{
    Action, Backup, ErrorKind, Event, Expiry, Job, Listing, Outcome, Repository, Result, Signal, Source,
};
use skep_model::Timestamp;
use skep_model::data::backup::{Details, RecoveryKey, Retention, SWARM_STATE, Snapshot, Target};
use tempfile::TempDir;

pub(crate) const NAME: &str = "shop_db";
pub(crate) const SWARM: &str = "swarm-1";

pub(crate) struct Fixture {
    pub(crate) target: Target,
    pub(crate) key: RecoveryKey,
    /// restic's arguments that name the repository.
    pub(crate) restic_arguments: Vec<String>,
    pub(crate) restic_environment: Vec<(&'static str, &'static str)>,
    pub(crate) servers: Vec<Process>,
    mounts: Vec<PathBuf>,
    clock: Cell<Timestamp>,
    folder: TempDir,
}

impl Fixture {
    /// Gives the test's thread a network and mounts of its own, so that no server or client reaches anything else.
    /// All files are on an ext4 in memory, whose syncs wait for no other test.
    pub(crate) fn new() -> Self {
        unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS).expect("these tests need root");
        mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>).unwrap();
        output_of(Command::new("ip").args(["link", "set", "lo", "up"]));
        let folder = tempfile::tempdir().unwrap();
        mount(Some("tmpfs"), folder.path(), Some("tmpfs"), MsFlags::empty(), None::<&str>).unwrap();
        let image = folder.path().join("image");
        File::create(&image).unwrap().set_len(64 << 20).unwrap();
        output_of(Command::new("mkfs.ext4").args(["-q", "-b", "4096", "-I", "256", "-N", "8192"]).arg(&image));
        output_of(Command::new("mount").args(["-o", "loop"]).arg(&image).arg(folder.path()));
        let target = folder.path().join("target");
        fs::create_dir(&target).unwrap();
        fs::create_dir(folder.path().join("volume")).unwrap();
        let fixture = Self {
            restic_arguments: vec!["--repo".to_owned(), target.join(NAME).display().to_string()],
            restic_environment: Vec::new(),
            target: Target::Folder(target.display().to_string()),
            key: RecoveryKey::new(rand::random()),
            servers: Vec::new(),
            mounts: vec![folder.path().to_owned(); 2],
            clock: Cell::new(Timestamp::from_secs(1_700_000_000)),
            folder,
        };
        fixture.init().unwrap();
        fixture
    }

    pub(crate) fn init(&self) -> Result<Outcome> {
        self.run(Action::Init { repository: Repository::new(&self.key, SWARM_STATE) })
    }

    pub(crate) fn path(&self, relative: &str) -> PathBuf {
        self.folder.path().join(relative)
    }

    /// The number of locks in the repository.
    pub(crate) fn locks(&self) -> usize {
        fs::read_dir(self.path("target").join(NAME).join("locks")).map_or(0, Iterator::count)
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

    /// Returns a moment that is a minute later than the last.
    pub(crate) fn next_moment(&self) -> Timestamp {
        self.clock.update(|moment| moment.plus(Duration::from_mins(1)));
        self.clock.get()
    }

    pub(crate) fn backup_job(&self, source: Source) -> Job {
        let details = Details { swarm: SWARM.to_owned(), ..Details::default() };
        let backup = Backup { source, host: "node-1".to_owned(), details };
        self.job(Action::Backup { repository: self.repository(), backup })
    }

    pub(crate) fn paused_job(&self) -> Job {
        self.backup_job(Source::Paused { folder: self.path("volume"), scratch: self.path("scratch") })
    }

    pub(crate) fn dump_job(&self) -> Job {
        self.backup_job(Source::Hook { file_name: "dump.sql".to_owned(), moment: self.next_moment() })
    }

    pub(crate) fn back_up_live(&self) -> Result<Snapshot> {
        let job = self.backup_job(Source::Live { folder: self.path("volume"), moment: self.next_moment() });
        execute(&job, io::empty()).map(snapshot_of)
    }

    pub(crate) fn back_up(&self) -> Result<Snapshot> {
        self.back_up_paused(|| {}, || {}).map(snapshot_of)
    }

    /// Plays the daemon. The functions run just before the freeze and just after the thaw.
    pub(crate) fn back_up_paused(&self, mut before: impl FnMut(), mut after: impl FnMut()) -> Result<Outcome> {
        converse(self.paused_job(), |event| match event {
            Event::Prepared => {
                before();
                vec![Signal::Frozen { moment: self.next_moment() }]
            }
            _ => {
                after();
                vec![Signal::Thawed]
            }
        })
    }

    pub(crate) fn catalog(&self, names: &[&str]) -> Vec<(String, Result<Listing>)> {
        let names = names.iter().map(|name| name.to_string()).collect();
        match self.run(Action::Catalog { key: self.key.clone(), names }).unwrap() {
            Outcome::Catalog { repositories } => repositories.into_iter().collect(),
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn snapshots(&self) -> Vec<Snapshot> {
        let listing = self.catalog(&[NAME]).remove(0).1.unwrap();
        assert_eq!(listing.damaged, [""; 0]);
        listing.snapshots
    }

    pub(crate) fn restore(&self, snapshot: &Snapshot, folder: &str) -> Result<PathBuf> {
        let folder = self.path(folder);
        let snapshot = snapshot.id[..8].to_owned();
        self.run(Action::Restore { repository: self.repository(), snapshot, folder: folder.clone() }).map(|_| folder)
    }

    pub(crate) fn verify(&self, snapshot: &Snapshot, scratch: Option<&str>) -> Result<Outcome> {
        let scratch = scratch.map(|folder| self.path(folder));
        self.run(Action::Verify { repository: self.repository(), snapshot: snapshot.id.clone(), scratch })
    }

    pub(crate) fn keep_last(&self) -> Result<Outcome> {
        self.forget(Retention { last: 1, ..Retention::default() }, Vec::new(), false)
    }

    pub(crate) fn forget(&self, retention: Retention, keep: Vec<String>, gives_up_broken: bool) -> Result<Outcome> {
        let expiry = Expiry { retention, owner: SWARM.to_owned(), keep, gives_up_broken };
        self.run(Action::Forget { repository: self.repository(), expiry })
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
        for folder in self.mounts.iter().rev() {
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
    skep_backup::execute(job.clone(), Box::new(hook_output), &mut |_| ControlFlow::Continue(()))
}

/// Runs a paused backup, and answers `Prepared` and `Captured` in one write each. No signal closes the input.
pub(crate) fn converse(job: Job, mut answer: impl FnMut(&Event) -> Vec<Signal>) -> Result<Outcome> {
    let (input, to_job) = io::pipe().unwrap();
    let mut to_job = Some(to_job);
    skep_backup::execute(job, Box::new(input), &mut |event| {
        if matches!(event, Event::Prepared | Event::Captured) {
            let lines: String =
                answer(event).iter().map(|signal| serde_json::to_string(signal).unwrap() + "\n").collect();
            match lines.is_empty() {
                true => to_job = None,
                false => to_job.as_mut().unwrap().write_all(lines.as_bytes()).unwrap(),
            }
        }
        ControlFlow::Continue(())
    })
}

pub(crate) fn snapshot_of(outcome: Outcome) -> Snapshot {
    match outcome {
        Outcome::Saved { snapshot, .. } => snapshot,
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
        std::thread::sleep(Duration::from_millis(20));
    }
}
