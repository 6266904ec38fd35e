//! Tests that two tasks never write to the same storage at once.
//!
//! On one host, a new task waits until the old task's container has stopped. If the old task's host is unreachable, the
//! new task waits for the time in the setting `failover.delay`.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use skep_e2e::service::words;
use skep_e2e::{LATER, Lab, Ran, eventually, skep_binary};

/// Logs its start and its end. After the stop signal it goes on until the file `hold` is gone.
const WRITER: &str = "busybox sh -c 'trap \"while [ -e /data/hold ]; do sleep 0.1; done; echo end >>/data/log; exit\" TERM; \
    echo start >>/data/log; sleep 9999 & wait'";
const DELAY: Duration = Duration::from_secs(15);

fn create(lab: &Lab, name: &str, rest: &str) {
    lab.docker_words(1, &words(&format!("service create --detach --no-resolve-image --name {name} {rest}"))).ok();
}

fn skep(lab: &Lab, line: &str) -> String {
    let mut command = Command::new(skep_binary());
    command.args(words(line)).env("DOCKER_HOST", format!("unix://{}", lab.socket(1)));
    Ran::new(format!("skep {line}"), command.output().expect("skep runs")).ok()
}

fn log(folder: &Path) -> String {
    std::fs::read_to_string(folder.join("log")).unwrap_or_default().replace('\n', " ").trim().to_owned()
}

#[track_caller]
fn await_log(folder: &Path, expected: &str) {
    eventually(LATER, &format!("the log is {expected:?}"), || {
        let seen = log(folder);
        assert!(expected.starts_with(&seen), "the log is {seen:?}, expected {expected:?}");
        seen == expected
    });
}

fn tasks(lab: &Lab, service: &str) -> String {
    let format = "{{.DesiredState}} {{.CurrentState}} {{.Error}}";
    lab.docker_words(1, &["service", "ps", "--no-trunc", "--format", format, service]).stdout
}

#[test]
fn a_host_starts_no_task_while_the_container_of_its_slot_still_stops() {
    let lab = Lab::swarm(1, 1);
    if lab.is_dockerd() {
        return; // It starts the new task at once.
    }
    lab.give_busybox();
    let flags =
        format!("--constraint node.hostname==node2 --mount src=data,dst=/data --stop-grace-period 10m {WRITER}");
    let data = lab.volume_data(2, "data");
    let hold = || std::fs::write(data.join("hold"), "").expect("a file");
    let release = || std::fs::remove_file(data.join("hold")).expect("it was there");
    let await_waiting = || {
        eventually(LATER, "the new task is ready and may start", || {
            let tasks = tasks(&lab, "db");
            assert!(!tasks.contains("Running Running"), "it started beside the old one: {tasks}");
            tasks.contains("Running Ready")
        });
    };
    create(&lab, "db", &flags);
    await_log(&data, "start");

    // The leader gives the old task up while its node is away, so only the host knows that it still runs.
    hold();
    lab.lab(&["partition", "node2"]).ok();
    lab.await_node(1, 2, "Down");
    assert_eq!(lab.docker(1, "service ls --format {{.Replicas}}").ok(), "0/1");
    let away = tasks(&lab, "db");
    assert!(away.starts_with("Running Pending") && away.contains("its node is down"), "{away}");
    assert!(skep(&lab, "service explain db").contains("It is left alone"));
    lab.change(1, "service update --detach --no-resolve-image --force db");
    eventually(LATER, "the old task is given up", || tasks(&lab, "db").contains("Shutdown Running"));
    lab.lab(&["heal"]).ok();
    await_waiting();
    lab.kill_daemon(2);
    lab.await_node(1, 2, "Ready");
    assert!(skep(&lab, "service explain db").contains("waits for the previous task to end"));
    release();
    // conformance: differs | docker service update, stop-first | a host starts the new task only when the old container has ended
    await_log(&data, "start end start");

    // A service of the same name has the same volume.
    hold();
    lab.docker(1, "service rm db").ok();
    create(&lab, "db", &flags);
    await_waiting();
    release();
    await_log(&data, "start end start end start");
}

/// Starts a manager and two workers. The first runs `bound`, which writes to a bind mount, `external`, whose volume
/// was created by hand on both workers, and `web`, which holds nothing.
fn shared_storage(folder: &Path) -> Lab {
    let lab = Lab::swarm(1, 2);
    lab.give_busybox();
    skep(&lab, &format!("settings set failover.delay={}s", DELAY.as_secs()));
    lab.change(1, "node update --availability drain node1");
    lab.change(1, "node update --availability pause node3");
    let [bound, external] = ["bound", "external"].map(|name| folder.join(name));
    for folder in [&bound, &external] {
        std::fs::create_dir(folder).expect("a folder");
    }
    for node in [2, 3] {
        lab.docker(node, &format!("volume create -o type=none -o o=bind -o device={} nas", external.display())).ok();
    }
    create(&lab, "web", "--stop-grace-period 100ms busybox sleep 9999");
    create(&lab, "bound", &format!("--mount type=bind,src={},dst=/data {WRITER}", bound.display()));
    create(&lab, "external", &format!("--mount src=nas,dst=/data {WRITER}"));
    for service in ["web", "bound", "external"] {
        lab.await_running(service, 1);
    }
    lab.change(1, "node update --availability active node3");
    // The hosts get their assignments in order, so they know of node3 once they run this.
    create(&lab, "probe", "--mode global --stop-grace-period 100ms busybox sleep 9999");
    lab.await_running("probe", 2);
    lab
}

#[test]
fn the_only_writer_of_shared_storage_has_stopped_before_it_is_replaced() {
    if skep_e2e::is_dockerd() {
        return; // dockerd has no such setting, and its host lets the task run.
    }
    let folder = tempfile::tempdir().expect("a folder");
    let lab = shared_storage(folder.path());
    let explained = skep(&lab, "service explain bound");
    assert!(
        explained.contains("two writers are not ruled out") && explained.contains("skep.stop-after"),
        "{explained}"
    );

    let cut = Instant::now();
    lab.lab(&["partition", "node2"]).ok();
    let runs_on_node3 = |service| lab.running(service).iter().any(|(node, _)| node == "node3");
    eventually(LATER, "the service without storage has moved", || runs_on_node3("web"));
    eventually(LATER, "both writers have moved", || {
        let moved = ["bound", "external"].map(runs_on_node3);
        assert!(moved == [false; 2] || cut.elapsed() >= DELAY, "{moved:?} after {:?}", cut.elapsed());
        moved == [true; 2]
    });
    // conformance: differs | docker service with shared storage, host cut off | the host stops the task before it is replaced
    await_log(&folder.path().join("bound"), "start end start");
    await_log(&folder.path().join("external"), "start end start");
    lab.lab(&["heal"]).ok();
    eventually(LATER, "the reason is shown", || tasks(&lab, "bound").contains("its node had lost all other nodes"));
}

#[test]
fn the_only_writer_is_not_replaced_while_its_host_answers_without_its_daemon() {
    if skep_e2e::is_dockerd() {
        return; // dockerd has no failover delay.
    }
    let folder = tempfile::tempdir().expect("a folder");
    let lab = shared_storage(folder.path());
    let logs = || ["bound", "external"].map(|name| log(&folder.path().join(name)));
    lab.lab(&["pause", "node2"]).ok();
    lab.await_node(1, 2, "Down");
    let down = Instant::now();
    eventually(LATER, "the failover delay has passed twice", || {
        assert_eq!(logs(), ["start"; 2]);
        down.elapsed() > 2 * DELAY
    });
    assert!(skep(&lab, "service explain bound").contains("its machine still answers"));
    lab.lab(&["kill", "node2"]).ok();
    eventually(LATER, "both writers have moved", || logs() == ["start start"; 2]);
}

#[test]
fn the_loss_of_the_managers_stops_no_writer() {
    if skep_e2e::is_dockerd() {
        return; // dockerd has no such setting.
    }
    let folder = tempfile::tempdir().expect("a folder");
    let lab = shared_storage(folder.path());
    let logs = || ["bound", "external"].map(|name| log(&folder.path().join(name)));
    lab.lab(&["kill", "node1"]).ok();
    let lost = Instant::now();
    eventually(LATER, "the failover delay has passed", || {
        assert_eq!(logs(), ["start"; 2]);
        lost.elapsed() > DELAY
    });
    lab.lab(&["start", "node1"]).ok();
    lab.await_node(1, 2, "Ready");
    lab.await_running("bound", 1);
    assert_eq!(logs(), ["start"; 2]);
}
