//! Tests of the freezing of containers for backups, and of hooks such as database dumps.

use std::path::PathBuf;
use std::time::Duration;

use futures_util::poll;
use skep_engine::container::*;
use skep_engine::{Frozen, Result};
use skep_model::containers::container::HealthConfig;

use crate::host::{Host, until};
use crate::v2::V2;

/// A pause that no test reaches.
const LONG: Duration = Duration::from_secs(200);
const WRITE: [&str; 3] = ["sh", "-c", "trap exit TERM; while true; do echo >>/data/log; sleep 0.01; done"];

async fn writer(host: &Host, bind: &str) -> String {
    host.start(&WRITE, |_, host| host.binds.push(bind.to_owned())).await
}

async fn freeze(host: &Host, volume: &str, max_pause: Duration) -> Frozen {
    host.engine.freeze([volume.to_owned()].into(), max_pause).await.unwrap()
}

/// Returns the file that controls a container's freezer, on v1 or v2.
fn freezer(host: &Host, id: &str) -> PathBuf {
    let parent = host.cgroup_parent();
    let v1 = PathBuf::from(format!("/sys/fs/cgroup/freezer/{parent}/{id}/freezer.state"));
    if v1.exists() { v1 } else { format!("/sys/fs/cgroup/{parent}/{id}/cgroup.freeze").into() }
}

fn is_frozen(host: &Host, id: &str) -> bool {
    matches!(std::fs::read_to_string(freezer(host, id)).unwrap().trim(), "FROZEN" | "1")
}

fn data(host: &Host, file: &str) -> PathBuf {
    host.engine.volumes().inspect("rows").unwrap().mountpoint.join(file)
}

fn written(host: &Host) -> u64 {
    data(host, "log").metadata().map_or(0, |log| log.len())
}

async fn writers_stand_still_until_the_last_thaw(host: &Host) {
    let [first, paused] = [writer(host, "rows:/data").await, writer(host, "rows:/data").await];
    let reader = host.start(&["sleep", "1000"], |_, host| host.binds.push("rows:/data:ro".to_owned())).await;
    let unrelated = writer(host, "other:/data").await;
    let late = host.create(&WRITE, |_, host| host.binds.push("rows:/data".to_owned())).await;
    host.engine.pause(&paused).await.unwrap();
    until("a write", || written(host) > 0).await;
    let (_, mut events) = host.engine.events().subscribe(None);

    let frozen = freeze(host, "rows", LONG).await;
    let before = written(host);
    assert_eq!([&first, &reader, &unrelated].map(|id| is_frozen(host, id)), [true, false, false]);
    assert_eq!(host.engine.inspect(&first).unwrap().state.status, Status::Running);
    let overlapping = freeze(host, "rows", LONG).await;
    assert!(frozen.thaw().await.unwrap() > Duration::ZERO);
    assert!(is_frozen(host, &first) && events.try_recv().is_err());

    let engine = host.engine.clone();
    let starting = tokio::spawn(async move { engine.start(&late).await });
    // A start that began later and took its time shows that this one waits.
    assert_eq!(host.sh("true").await.0, 0);
    assert_eq!((starting.is_finished(), written(host)), (false, before));
    drop(overlapping);
    starting.await.unwrap().unwrap();
    assert_eq!([&first, &paused].map(|id| is_frozen(host, id)), [false, true]);
    host.engine.unpause(&paused).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writers_stand_still_and_new_ones_wait_until_the_last_thaw() {
    writers_stand_still_until_the_last_thaw(&Host::new().await).await;
}

#[test]
fn on_v2_writers_stand_still_and_new_ones_wait_until_the_last_thaw() {
    V2::test(writers_stand_still_until_the_last_thaw);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stop_a_kill_or_an_unpause_works_during_a_freeze_and_fails_it() {
    let host = Host::new().await;
    let mut writers = Vec::new();
    for _ in 0..4 {
        writers.push(writer(&host, "rows:/data").await);
    }
    let fails = async |action: &str, act: &mut (dyn Future<Output = Result<()>> + Unpin)| {
        let frozen = freeze(&host, "rows", LONG).await;
        act.await.unwrap();
        let error = frozen.thaw().await.unwrap_err().to_string();
        assert!(error.contains(&format!("was {action} during the freeze")), "{error}");
        assert!(!is_frozen(&host, &writers[3]));
    };
    fails("stopped", &mut host.engine.stop(&writers[0], StopOptions::default())).await;
    fails("killed", &mut host.engine.kill(&writers[1], "KILL")).await;
    assert!(writers[..2].iter().all(|id| host.engine.inspect(id).unwrap().state.status == Status::Exited));

    let frozen = freeze(&host, "rows", LONG).await;
    let mut pausing = host.engine.pause(&writers[2]);
    assert!(poll!(&mut pausing).is_pending());
    frozen.thaw().await.unwrap();
    pausing.await.unwrap();
    assert!(is_frozen(&host, &writers[2]));
    fails("unpaused", &mut host.engine.unpause(&writers[2])).await;
}

/// The test's one thread is the daemon's, so the daemon does nothing while the test blocks.
#[tokio::test]
async fn the_supervisor_thaws_at_the_deadline_while_the_daemon_hangs() {
    let host = Host::new().await;
    let id = writer(&host, "rows:/data").await;
    let frozen = freeze(&host, "rows", Duration::from_secs(2)).await;
    let patience = std::time::Instant::now() + Duration::from_secs(20);
    while is_frozen(&host, &id) {
        assert!(std::time::Instant::now() < patience, "the container is still frozen");
        std::thread::sleep(Duration::from_millis(10));
    }
    assert!(frozen.thaw().await.unwrap_err().to_string().contains("skep.volume.max-pause"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_daemon_thaws_what_an_earlier_one_left() {
    let mut host = Host::new().await;
    let id = writer(&host, "rows:/data").await;
    host.engine.close().await;
    let file = freezer(&host, &id);
    std::fs::write(&file, if file.ends_with("freezer.state") { "FROZEN" } else { "1" }).unwrap();
    until("the freeze", || is_frozen(&host, &id)).await;
    host.reopen().await;
    assert!(!is_frozen(&host, &id));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_health_check_that_is_frozen_beyond_its_timeout_does_not_fail() {
    const TIMEOUT: Duration = Duration::from_secs(2);
    let host = Host::new().await;
    let script = "touch /data/probing; until test -e /data/go; do sleep 0.01; done";
    let check = HealthConfig {
        test: vec!["CMD-SHELL".to_owned(), script.to_owned()],
        interval: 50_000_000,
        timeout: i64::try_from(TIMEOUT.as_nanos()).unwrap(),
        retries: 1,
        ..HealthConfig::default()
    };
    let id = host
        .start(&WRITE, |config, host| {
            config.healthcheck = Some(check);
            host.binds.push("rows:/data".to_owned());
        })
        .await;
    until("a probe", || data(&host, "probing").exists()).await;
    let frozen = freeze(&host, "rows", TIMEOUT + TIMEOUT / 4).await;
    std::fs::write(data(&host, "go"), "").unwrap();
    frozen.failed().await;
    let health = || host.engine.inspect(&id).unwrap().state.health.clone().unwrap();
    until("a result", || !health().log.is_empty()).await;
    assert!(health().log.iter().all(|probe| probe.exit_code == 0), "{:?}", health());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hook_gives_all_its_output_or_an_error_and_ends_when_dropped() {
    let host = Host::new().await;
    let id = writer(&host, "rows:/data").await;
    let processes = async || host.exec(&id, &["ps"], |_| {}).await.1;
    let output = async |command: &str| -> Result<usize> {
        let mut hook = host.engine.start_hook(&id, command).await?;
        let mut length = 0;
        while let Some(chunk) = hook.next_chunk().await? {
            length += chunk.len();
        }
        Ok(length)
    };
    assert_eq!(output("head -c 3000000 /dev/zero >&2; head -c 5000000 /dev/zero").await.unwrap(), 5_000_000);
    let error = output("echo half; seq 9999 >&2; echo no such table >&2; exit 3").await.unwrap_err().to_string();
    assert!(error.starts_with("the hook ended with exit code 3: ") && error.len() < 1100, "{error}");
    assert!(error.ends_with("9999\nno such table"), "{error}");

    for _ in 0..10 {
        let error = output("echo at once >&2; exit 1").await.unwrap_err().to_string();
        assert_eq!(error, "the hook ended with exit code 1: at once");
    }

    let mut hook = host.engine.start_hook(&id, "sleep 4711 & echo begun; wait").await.unwrap();
    assert_eq!(hook.next_chunk().await.unwrap().unwrap(), "begun\n");
    assert!(processes().await.contains("4711"));
    drop(hook);
    let ended = async { while processes().await.contains("4711") {} };
    tokio::time::timeout(Duration::from_secs(20), ended).await.unwrap();
}
