//! Tests of daemons that are killed: what the next daemon finds, and how it recovers.

use std::process::Command;
use std::time::Duration;

use skep_engine::Engine;
use skep_engine::container::*;

use crate::host::{Host, kill, until};

/// Stands for a daemon's crash: its tasks end wherever they are. (`a_killed_daemon_loses_no_line` kills a real
/// process.)
async fn vanish(engine: &Engine) {
    engine.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn containers_outlive_the_daemon_and_are_adopted() {
    let mut host = Host::new().await;
    let script = "i=0; while true; do i=$((i+1)); echo $i; sleep 0.01; done";
    let id = host.start(&["sh", "-c", script], |_, _| {}).await;
    let short = host.start(&["sh", "-c", "sleep 0.3; echo last words; exit 9"], |_, _| {}).await;
    let before = host.engine.inspect(&id).unwrap().state.clone();
    vanish(&host.engine.clone()).await;
    // One of the containers ends while there is no daemon.
    let exits = host.folder().join("run/supervisor/exits").join(&short);
    until("exit code on disk", || exits.exists()).await;
    host.reopen().await;
    let after = host.engine.inspect(&id).unwrap().state.clone();
    assert_eq!((after.status, after.pid, after.started_at), (Status::Running, before.pid, before.started_at));
    let ended = host.engine.inspect(&short).unwrap().state.clone();
    assert_eq!((ended.status, ended.exit_code), (Status::Exited, 9));
    assert_eq!(host.logs(&short).await, "last words\n");
    assert_eq!(host.exec(&id, &["echo", "in"], |_| {}).await, (0, "in\n".into()));
    host.engine.kill(&id, "KILL").await.unwrap();
    let said = host.logs(&id).await;
    let numbers: Vec<u32> = said.lines().map(|l| l.parse().unwrap()).collect();
    let expected: Vec<u32> = (1..=u32::try_from(numbers.len()).unwrap()).collect();
    assert!(
        numbers == expected && numbers.len() > 5,
        "lines are lost or doubled around {:?}",
        numbers.iter().zip(&expected).find(|(a, b)| a != b)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_container_being_started_when_the_daemon_died_keeps_its_network() {
    let mut host = Host::new().await;
    let id = host.start(&["sleep", "1000"], |_, _| {}).await;
    let before = host.engine.inspect(&id).unwrap();
    vanish(&host.engine.clone()).await;
    // Restores the record that the daemon had stored before the supervisor answered.
    let file = host.folder().join("data/containers").join(&id).join("config.json");
    let mut record: serde_json::Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    record["state"]["status"] = "created".into();
    record["state"]["pid"] = 0.into();
    std::fs::write(&file, record.to_string()).unwrap();
    host.reopen().await;
    let after = host.engine.inspect(&id).unwrap();
    assert_eq!((after.state.status, after.state.pid), (Status::Running, before.state.pid));
    assert_eq!(after.sandbox, before.sandbox);
    assert!(after.sandbox.is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_supervisor_upgrades_in_place() {
    let host = Host::new().await;
    let id = host.start(&["sh", "-c", "while test ! -e /go; do sleep 0.02; done; echo went; exit 4"], |_, _| {}).await;
    let pid = host.engine.supervisor_pid().unwrap();
    host.engine.upgrade_supervisor(std::path::Path::new(env!("CARGO_BIN_EXE_skep-engine-supervisor"))).await.unwrap();
    let line = std::fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap();
    assert!(line.contains("--resume"), "the same process, another program: {line:?}");
    assert_eq!(host.exec(&id, &["touch", "/go"], |_| {}).await.0, 0);
    let outcome = host.engine.wait(&id, WaitCondition::NotRunning).await.unwrap();
    assert_eq!(outcome.exit_code, 4);
    assert_eq!(host.logs(&id).await, "went\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_container_whose_lease_is_not_extended_is_killed_without_a_daemon() {
    let mut host = Host::new().await;
    let leased = host.start(&["sleep", "1000"], |_, _| {}).await;
    let free = host.start(&["sleep", "1000"], |_, _| {}).await;
    let short = skep_os::clock::since_boot() + Duration::from_secs(2);
    host.engine.lease(&leased, short).await.unwrap();
    // The lease survives the supervisor's upgrade and the end of the daemon.
    host.engine.upgrade_supervisor(std::path::Path::new(env!("CARGO_BIN_EXE_skep-engine-supervisor"))).await.unwrap();
    vanish(&host.engine.clone()).await;
    let exits = host.folder().join("run/supervisor/exits");
    until("killed", || exits.join(&leased).exists()).await;
    assert!(skep_os::clock::since_boot() >= short, "too early");
    host.reopen().await;
    let state = |id: &str| host.engine.inspect(id).unwrap().state.clone();
    assert_eq!((state(&leased).status, state(&leased).exit_code), (Status::Exited, 137));
    assert_eq!(state(&free).status, Status::Running);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_supervisor_is_replaced_and_its_containers_are_ended() {
    let host = Host::new().await;
    let id = host.start(&["sleep", "1000"], |_, _| {}).await;
    let (supervisor, init) = (host.engine.supervisor_pid().unwrap(), host.engine.inspect(&id).unwrap().state.pid);
    kill(supervisor);
    until("settled", || host.engine.inspect(&id).unwrap().state.status == Status::Exited).await;
    assert_eq!(host.engine.inspect(&id).unwrap().state.exit_code, 255);
    until("gone", || !std::path::Path::new(&format!("/proc/{init}/root/bin")).exists()).await;
    host.engine.start(&id).await.unwrap();
    assert_ne!(host.engine.supervisor_pid().unwrap(), supervisor);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_supervisor_ends_when_nobody_needs_it() {
    let host = Host::new().await;
    let pid = host.engine.supervisor_pid().unwrap();
    assert_eq!(host.sh("true").await.0, 0);
    host.engine.close().await;
    until("ended", || Command::new("kill").args(["-0", &pid.to_string()]).output().is_ok_and(|o| !o.status.success()))
        .await;
}

const DAEMON_FOLDER: &str = "SKEP_TEST_DAEMON_FOLDER";
const DAEMON_TAG: &str = "SKEP_TEST_DAEMON_TAG";

/// Not a test by itself: `a_killed_daemon_loses_no_line` starts and kills it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn child_daemon() {
    let (Ok(folder), Ok(tag)) = (std::env::var(DAEMON_FOLDER), std::env::var(DAEMON_TAG)) else { return };
    let _engine = crate::host::open(std::path::Path::new(&folder), &tag).await;
    std::future::pending::<()>().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_daemon_loses_no_line() {
    let mut host = Host::new().await;
    let script = "i=0; while true; do i=$((i+1)); echo line $i; done";
    let id = host.start(&["sh", "-c", script], |_, _| {}).await;
    let log = host.engine.inspect(&id).unwrap().log_path.clone();
    vanish(&host.engine.clone()).await;
    let size = || std::fs::metadata(&log).map_or(0, |m| m.len());
    for round in 0..5 {
        let before = size();
        let mut daemon = tokio::process::Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "crash::child_daemon", "--nocapture"])
            .kill_on_drop(true)
            .env(DAEMON_FOLDER, host.folder())
            .env(DAEMON_TAG, host.tag())
            .stdout(std::process::Stdio::null())
            .stderr(std::process::Stdio::null())
            .spawn()
            .unwrap();
        // Kills each daemon at another point of its work.
        until("the log grows", || size() > before + 50_000 * round).await;
        daemon.kill().await.unwrap();
    }
    host.reopen().await;
    assert_eq!(host.engine.inspect(&id).unwrap().state.status, Status::Running);
    host.engine.kill(&id, "KILL").await.unwrap();
    let said = host.logs(&id).await;
    let mut expected = 0;
    for line in said.lines() {
        expected += 1;
        // Killing the container may have cut the last line.
        assert!(
            line == format!("line {expected}") || said.lines().count() == expected,
            "{line:?} instead of line {expected}"
        );
    }
    assert!(expected > 1000, "{expected}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn containers_stopped_with_their_host_restart_by_policy() {
    let mut host = Host::new().await;
    // Exits with code 0 when it is signalled, so `on-failure` alone would not restart it.
    let script = "trap 'exit 0' USR1; echo ready; while :; do sleep 0.05; done";
    let mut ids = Vec::new();
    for policy in ["always", "unless-stopped", "on-failure", "no"] {
        let id = host
            .start(&["sh", "-c", script], |config, host| {
                config.stop_signal = "USR1".into();
                host.restart_policy.name = policy.into();
            })
            .await;
        let log = host.folder().join(format!("data/containers/{id}/{id}-json.log"));
        until("it listens", || std::fs::read_to_string(&log).is_ok_and(|text| text.contains("ready"))).await;
        ids.push(id);
    }
    let stopped = host.start(&["sleep", "1000"], |_, host| host.restart_policy.name = "unless-stopped".into()).await;
    host.engine.stop(&stopped, StopOptions { timeout_secs: Some(0), signal: None }).await.unwrap();
    let rounds = std::sync::Mutex::new(Vec::new());
    host.engine.stop_with_host(&|time| rounds.lock().unwrap().push(time)).await;
    assert!(host.engine.list(ListOptions::default()).is_empty());
    assert!(rounds.lock().unwrap().iter().all(|time| *time >= DEFAULT_STOP_TIMEOUT));
    vanish(&host.engine.clone()).await;
    host.reopen().await;
    for id in &ids[..3] {
        until("it runs again", || host.engine.inspect(id).unwrap().state.status == Status::Running).await;
    }
    let ended = |id: &str| {
        let state = host.engine.inspect(id).unwrap().state.clone();
        (state.status, state.exit_code)
    };
    assert_eq!(ended(&ids[3]), (Status::Exited, 0));
    assert_eq!(ended(&stopped), (Status::Exited, 137));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_record_emptied_by_a_power_cut_loses_no_container() {
    let mut host = Host::new().await;
    let id = host.start(&["sleep", "1000"], |_, host| host.restart_policy.name = "always".into()).await;
    host.engine.kill(&id, "KILL").await.unwrap();
    vanish(&host.engine.clone()).await;
    let folder = host.folder().join("data/containers").join(&id);
    // A power cut empties a record that has replaced the synced one.
    std::fs::remove_file(folder.join("config.json")).unwrap();
    std::fs::write(folder.join("config.json"), "").unwrap();
    host.reopen().await;
    until("it runs again", || host.engine.inspect(&id).is_ok_and(|r| r.state.status == Status::Running)).await;
    // If neither copy can be read, the container's files must still be kept.
    vanish(&host.engine.clone()).await;
    std::fs::write(folder.join("config.json"), "").unwrap();
    std::fs::write(folder.join("config.kept.json"), "").unwrap();
    host.reopen().await;
    assert!(host.engine.inspect(&id).is_err() && folder.join("upper").exists());
}
