//! Tests of the child process in which the daemon runs a backup job.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Resource, Rlimit, kill_process, prlimit};
use skep_backup::{Action, Child, ErrorKind, Event, Job, Outcome, Phase, Signal, perform};
use skep_model::data::backup::Consistency;

use crate::files::{assert_same, files_in, noise};
use crate::fixture::{Fixture, NAME, Process, assert_fails, snapshot_of, wait_until};

/// The test that stands in for `skep backup-job` if this variable is set.
const STAND_IN: &str = "child::neither_an_error_nor_debug_shows_the_password";
const AS_JOB: &str = "SKEP_TEST_BACKUP_JOB";

/// Returns a program that writes its process id to `pid` and runs the script.
fn script(fixture: &Fixture, script: &str) -> PathBuf {
    let path = fixture.path("program");
    fs::write(&path, format!("#!/bin/sh\necho $$ >{:?}\n{script}\n", fixture.path("pid"))).unwrap();
    fs::set_permissions(&path, Permissions::from_mode(0o700)).unwrap();
    path
}

fn program(fixture: &Fixture) -> PathBuf {
    let tests = std::env::current_exe().unwrap();
    script(fixture, &format!("exec env {AS_JOB}=1 {tests:?} --exact --nocapture {STAND_IN} 3>&1 >/dev/null"))
}

fn pid(fixture: &Fixture) -> i32 {
    fs::read_to_string(fixture.path("pid")).unwrap().trim().parse().unwrap()
}

fn line_of(job: &Job) -> String {
    serde_json::to_string(job).unwrap() + "\n"
}

async fn after_progress(child: &mut Child) -> Event {
    loop {
        match child.next().await {
            Event::Progress(_) => {}
            other => return other,
        }
    }
}

async fn outcome(child: &mut Child) -> skep_backup::Result<Outcome> {
    match after_progress(child).await {
        Event::Done(outcome) => Ok(outcome),
        Event::Failed(error) => Err(error),
        other => panic!("{other:?}"),
    }
}

/// Returns the nice values of the threads of a process.
fn nice_values(process: &Path) -> Vec<i32> {
    let stats = fs::read_dir(process.join("task")).unwrap().flatten();
    let stats = stats.filter_map(|thread| fs::read_to_string(thread.path().join("stat")).ok());
    stats.map(|stat| stat.rsplit(") ").next().unwrap().split(' ').nth(16).unwrap().parse().unwrap()).collect()
}

#[tokio::test]
async fn a_child_makes_a_paused_backup_and_another_restores_it() {
    let fixture = Fixture::new();
    let program = program(&fixture);
    fixture.write("file", noise(100_000));
    let mut child = Child::spawn(&program, &fixture.paused_job());
    assert_eq!(after_progress(&mut child).await, Event::Prepared);
    let moment = fixture.next_moment();
    child.signal(Signal::Frozen { moment });
    assert_eq!(after_progress(&mut child).await, Event::Captured);
    child.signal(Signal::Thawed);
    let saved = outcome(&mut child).await.unwrap();
    assert_eq!(child.next().await, Event::Done(saved.clone()));
    let snapshot = snapshot_of(saved);
    assert_eq!((snapshot.moment, snapshot.consistency), (moment, Some(Consistency::Paused)));

    let folder = fixture.path("restored");
    let restore = Action::Restore { repository: fixture.repository(), snapshot: snapshot.id.clone(), folder };
    assert_eq!(perform(&program, &fixture.job(restore)).await, Ok(Outcome::Restored { snapshot }));
    assert_same(&fixture.path("volume"), &fixture.path("restored"));
}

#[tokio::test]
async fn a_child_takes_a_hooks_output_at_a_low_priority_and_with_limited_memory() {
    let fixture = Fixture::new();
    let mut child = Child::spawn(&program(&fixture), &fixture.dump_job());
    let hook = child.hook_input();
    assert!(hook.write(b"rows").await);
    while !matches!(child.next().await, Event::Progress(now) if now.phase == Phase::Saving && now.files == 1) {}

    let process = PathBuf::from(format!("/proc/{}", pid(&fixture)));
    let ours = rustix::process::getpriority_process(None).unwrap();
    assert!(nice_values(&process).contains(&19.min(ours + 10)));
    assert_eq!(fs::read_to_string(process.join("oom_score_adj")).unwrap(), "1000\n");
    let limits = fs::read_to_string(process.join("limits")).unwrap();
    assert!(limits.lines().any(|line| line.starts_with("Max data size") && !line.contains("unlimited")), "{limits}");

    // A hook that writes faster than the job stores has to wait.
    let stopped = Pid::from_raw(pid(&fixture)).unwrap();
    kill_process(stopped, rustix::process::Signal::STOP).unwrap();
    let mut parts = 0;
    while futures_util::FutureExt::now_or_never(hook.write(&[0; 65536])).is_some() {
        parts += 1;
        assert!(parts < 32, "the output piles up in the daemon");
        tokio::task::yield_now().await;
    }
    kill_process(stopped, rustix::process::Signal::CONT).unwrap();
    hook.end(0).await;
    assert_eq!(snapshot_of(outcome(&mut child).await.unwrap()).bytes, 4 + parts * 65536);
}

#[tokio::test]
async fn a_cancelled_child_removes_its_lock_and_a_killed_one_leaves_no_scratch_folder() {
    let fixture = Fixture::new();
    let program = program(&fixture);
    let mut child = Child::spawn(&program, &fixture.paused_job());
    assert_eq!(after_progress(&mut child).await, Event::Prepared);
    assert!(fixture.locks() == 1 && fixture.path("scratch").exists());
    child.cancel().await;
    assert!(fixture.locks() == 0 && !fixture.path("scratch").exists());

    let mut child = Child::spawn(&program, &fixture.paused_job());
    assert_eq!(after_progress(&mut child).await, Event::Prepared);
    kill_process(Pid::from_raw(pid(&fixture)).unwrap(), rustix::process::Signal::KILL).unwrap();
    assert_fails(outcome(&mut child).await, ErrorKind::Crashed, "its process was killed");
    assert!(!fixture.path("scratch").exists());
    assert_eq!(fixture.snapshots(), []);
}

#[tokio::test]
async fn a_child_that_reaches_its_memory_limit_fails_at_once() {
    let fixture = Fixture::new();
    let mut child = Child::spawn(&program(&fixture), &fixture.paused_job());
    assert_eq!(after_progress(&mut child).await, Event::Prepared);
    let limit = Rlimit { current: Some(1 << 20), maximum: Some(1 << 20) };
    prlimit(Pid::from_raw(pid(&fixture)), Resource::Data, limit).unwrap();
    fixture.write("new", noise(2_000_000));
    child.signal(Signal::Frozen { moment: fixture.next_moment() });
    let ended = async {
        if after_progress(&mut child).await == Event::Captured {
            child.signal(Signal::Thawed);
        }
        outcome(&mut child).await
    };
    let ended = tokio::time::timeout(Duration::from_secs(50), ended).await.expect("the job hangs");
    assert_fails(ended, ErrorKind::Crashed, "free memory");
    assert_eq!(fixture.snapshots(), []);
}

#[test]
fn a_child_ends_cleanly_when_nothing_reads_its_events() {
    let fixture = Fixture::new();
    let mut child =
        Process(Command::new(program(&fixture)).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
    // The input stays open, as that of a silent hook does.
    std::io::Write::write_all(child.0.stdin.as_mut().unwrap(), line_of(&fixture.dump_job()).as_bytes()).unwrap();
    wait_until("the job has its lock", || fixture.locks() == 1);
    child.0.stdout = None;
    wait_until("the job has ended", || child.0.try_wait().unwrap().is_some());
    let left = files_in(&fixture.path("target").join(NAME));
    assert_eq!(left.len(), 2, "only the config and the key stay: {left:?}");
}

#[tokio::test]
async fn a_child_that_crashes_or_hangs_fails_its_job() {
    let fixture = Fixture::new();
    let job = fixture.dump_job();
    assert_fails(perform(&fixture.path("absent"), &job).await, ErrorKind::Crashed, "did not start");
    let crash = script(&fixture, "echo memory allocation failed >&2; exit 7");
    assert_fails(perform(&crash, &job).await, ErrorKind::Crashed, "code 7 and no result (memory allocation failed)");

    let mut child = Child::spawn(&script(&fixture, "echo '\"prepared\"'; exec sleep 1000"), &job);
    assert_eq!(child.next().await, Event::Prepared);
    tokio::time::pause();
    assert_fails(outcome(&mut child).await, ErrorKind::Stalled, "10 minutes");
    let stat = format!("/proc/{}/stat", pid(&fixture));
    wait_until("the child is killed", || !fs::read_to_string(&stat).is_ok_and(|stat| !stat.contains(") Z ")));
}

#[test]
fn neither_an_error_nor_debug_shows_the_password() {
    if std::env::var_os(AS_JOB).is_some() {
        // The test harness writes to the standard output, so the events go to descriptor 3.
        let code = skep_backup::run(std::io::stdin(), File::options().write(true).open("/proc/self/fd/3").unwrap());
        std::process::exit(i32::from(code != ExitCode::SUCCESS));
    }
    let fixture = Fixture::new();
    let password = fixture.repository().password;
    let job = fixture.dump_job();
    assert!(!format!("{job:?} {:?}", fixture.key).contains(password.expose()));

    let line = line_of(&job);
    let misplaced = line.replace("\"companions\":[]", &format!("\"companions\":\"{}\"", password.expose()));
    let too_long = " ".repeat(1 << 20) + &line;
    for (input, kind) in [(misplaced, ErrorKind::Invalid), (too_long, ErrorKind::Invalid), (line, ErrorKind::Hook)] {
        fs::write(fixture.path("input"), input).unwrap();
        let ended = Command::new(program(&fixture)).stdin(File::open(fixture.path("input")).unwrap()).output().unwrap();
        let output = String::from_utf8([ended.stderr, ended.stdout].concat()).unwrap();
        let last = serde_json::from_str(output.lines().next_back().unwrap()).unwrap();
        assert!(matches!(last, Event::Failed(error) if error.kind == kind), "{output}");
        assert!(ended.status.code() == Some(1) && !output.contains(password.expose()));
    }
}
