//! Tests of standbys. A standby is a regularly updated copy of a volume on a second node.
//!
//! When several volumes are copied together, their standbys must always show one complete earlier state of those
//! volumes. A standby may replace the original volume automatically only if the standby is recent enough.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use skep_e2e::{Following, LATER, eventually};

use crate::volume_homes::swarm::{Swarm, other};

/// Makes the files `step-1`, `step-2` and so on, each first in `/data` and then in `/wal`. At its start it writes the
/// numbers of those that it finds into `found`.
const KEEPS_IN_STEP: &str = "--stop-signal KILL busybox sh -c 'steps() { ls $1 | grep -c step-; }; \
    echo $(steps /data) $(steps /wal) >/data/found; step=$(steps /wal); \
    while step=$((step + 1)); do : >/data/step-$step; : >/wal/step-$step; sleep 0.02; done'";
/// Never ends by itself, and makes the file `stopping` when it is asked to.
const IGNORES_ITS_STOP: &str =
    "busybox sh -c 'trap \": >/data/stopping\" TERM; : >/data/trapped; while :; do sleep 1d & wait; done'";
const IDLE: &str = "--stop-signal KILL busybox sleep 1d";
const EVERY_SECOND: &str = "--label skep.volume.standby=1s";
/// Age of a standby that has missed updates.
const OVERDUE: Duration = Duration::from_secs(3);
/// The times of files come from a clock that lags by up to a tick of the kernel.
const COARSE_CLOCK: Duration = Duration::from_millis(20);

fn standby_data(swarm: &Swarm, host: usize, volume: &str) -> PathBuf {
    swarm.volumes(host).join(".standby").join(volume).join("_data")
}

#[track_caller]
fn await_file(path: &Path) {
    eventually(LATER, &format!("{} exists", path.display()), || path.exists());
}

fn field(swarm: &Swarm, volume: &str, path: &str) -> String {
    swarm.sh(&format!("skep volume inspect --format '{{{{{path}}}}}' {volume}")).ok()
}

#[track_caller]
fn await_standby(swarm: &Swarm, volume: &str, host: usize) {
    let standby = format!("skep volume inspect --format '{{{{.Standby.Node}}}} {{{{.Standby.State}}}}' {volume}");
    swarm.soon(&standby, &format!("node{host} ready"));
}

/// Writes a file on the home, and waits until a committed update has it.
#[track_caller]
fn write_through(swarm: &Swarm, volume: &str, home: usize, standby: usize, file: &str) {
    std::fs::write(swarm.lab.volume_data(home, volume).join(file), "").expect("a file");
    await_file(&standby_data(swarm, standby, volume).join(file));
    let written = SystemTime::now();
    eventually(LATER, "a later update", || moment(swarm, volume).is_some_and(|moment| moment > written));
}

fn moment(swarm: &Swarm, volume: &str) -> Option<SystemTime> {
    let moment = Some(field(swarm, volume, ".Standby.Moment")).filter(|moment| !moment.is_empty())?;
    let nanos = swarm.sh(&format!("date --date {moment} +%s%N")).ok().parse().expect("a number");
    Some(SystemTime::UNIX_EPOCH + Duration::from_nanos(nanos))
}

fn age(moment: SystemTime) -> Duration {
    moment.elapsed().unwrap_or_default()
}

/// Waits until a host has set a copy with this file aside, and returns its folder.
#[track_caller]
fn set_aside_with(swarm: &Swarm, host: usize, file: &str) -> PathBuf {
    let find = || {
        let copies = std::fs::read_dir(swarm.volumes(host).join(".aside")).ok()?;
        copies.flatten().map(|copy| copy.path().join("_data")).find(|data| data.join(file).exists())
    };
    eventually(LATER, &format!("node{host} sets a copy with {file} aside"), || find().is_some());
    find().expect("it stays")
}

#[test]
fn a_home_that_dies_during_an_update_leaves_a_whole_standby_no_older_than_it_says() {
    let Some(swarm) = Swarm::start(&[]) else { return };
    let lab = &swarm.lab;
    swarm.create("db", "rows", &format!("{EVERY_SECOND} --mount src=wal,dst=/wal {KEEPS_IN_STEP}"));
    let home = swarm.host_of("db");
    let standby = other(home);
    swarm.sh(&format!("docker -H $HOST{home} run --detach --name holder --volume rows:/data {IGNORES_ITS_STOP}")).ok();
    await_file(&swarm.lab.volume_data(home, "rows").join("trapped"));
    await_standby(&swarm, "rows", standby);
    write_through(&swarm, "rows", home, standby, "committed");
    let metrics = "curl -sS --unix-socket ${HOST1#unix://} http://skep/metrics";
    swarm.soon(metrics, r#"skep_standby_failing{volume="rows"} 0"#);
    swarm.sh(&format!("{metrics} | grep 'skep_standby_timestamp_seconds.*rows.* [1-9]'")).ok();
    assert!(!swarm.has_volume(standby, "rows"));

    // A freeze waits for a stop that is under way. So the next update stays open, with its live rounds on the disk.
    let _stopping = Following::start(lab.docker_command(home, &["stop", "-t", "600", "holder"]));
    await_file(&swarm.lab.volume_data(home, "rows").join("stopping"));
    let copy = standby_data(&swarm, standby, "rows");
    // An update that was past its live rounds when the stop began stays open without that file.
    let is_overdue = || moment(&swarm, "rows").is_some_and(|moment| age(moment) > OVERDUE);
    eventually(LATER, "an update stays open", || copy.join("stopping").exists() || is_overdue());
    lab.lab(&["kill", &format!("node{home}")]).ok();
    lab.await_node(1, home, "Down");
    let said = moment(&swarm, "rows").expect("it is whole");
    assert_eq!(moment(&swarm, "wal"), Some(said));

    swarm.says("skep volume promote --force rows", &format!("on node{standby}, which is"));
    swarm.await_on("db", standby);
    let promoted = swarm.lab.volume_data(standby, "rows");
    let found = || {
        let text = std::fs::read_to_string(promoted.join("found")).ok()?;
        let (in_data, in_wal) = text.trim().split_once(' ')?;
        Some((in_data.parse::<u64>().ok()?, in_wal.parse::<u64>().ok()?)).filter(|(in_data, _)| *in_data > 0)
    };
    eventually(LATER, "the task has counted its steps", || found().is_some());
    let (in_data, in_wal) = found().expect("it stays");
    assert!(in_data == in_wal || in_data == in_wal + 1, "the volumes are at steps {in_data} and {in_wal}");
    assert!(promoted.join("committed").exists() && !promoted.join("stopping").exists());

    lab.lab(&["start", &format!("node{home}")]).ok();
    let first_lost = set_aside_with(&swarm, home, "stopping").join(format!("step-{}", in_data + 1));
    let lost_from = first_lost.metadata().and_then(|file| file.modified()).expect("the old home has later steps");
    assert!(lost_from + COARSE_CLOCK >= said, "a write of {lost_from:?} is not in the standby of {said:?}");
    await_standby(&swarm, "rows", home);
    assert!(!swarm.has_volume(home, "rows"));
}

#[test]
fn a_standby_takes_over_by_itself_only_if_it_is_young_enough() {
    let Some(swarm) = Swarm::start(&[]) else { return };
    swarm.lab.change(1, "node update --availability pause node3");
    for (name, greatest_age) in [("lenient", "5m"), ("strict", "7s")] {
        let labels = format!("--label skep.stop-after=5s --label skep.volume.standby.promote={greatest_age}");
        swarm.create(name, name, &format!("{EVERY_SECOND} {labels} {IDLE}"));
        swarm.await_on(name, 2);
    }
    swarm.lab.change(1, "node update --availability active node3");
    await_standby(&swarm, "strict", 3);
    await_standby(&swarm, "lenient", 3);
    write_through(&swarm, "lenient", 2, 3, "row");

    // The home serves no folder without its marker, so this standby ages. Its task could write for 5 s more.
    std::fs::remove_file(swarm.volumes(2).join("strict/marker.json")).expect("it was there");
    swarm.soon("skep volume inspect strict", "the data of the volume strict is missing on its home");
    let said = moment(&swarm, "strict").expect("it is whole");
    eventually(LATER, "it is too old", || age(said) > OVERDUE);

    swarm.lab.lab(&["kill", "node2"]).ok();
    swarm.await_on("lenient", 3);
    assert!(swarm.lab.volume_data(3, "lenient").join("row").exists());
    assert_eq!(field(&swarm, "strict", ".Home"), "node2");

    // The copy that did not take over is still there after a restart.
    swarm.lab.kill_daemon(3);
    swarm.soon("skep volume inspect strict", "cannot copy from the volume's home");
    assert_eq!(moment(&swarm, "strict"), Some(said));
}

#[test]
fn a_standby_follows_a_drain_and_makes_way_for_the_volume() {
    let Some(swarm) = Swarm::start(&[]) else { return };
    swarm.create("db", "rows", &format!("{EVERY_SECOND} {IDLE}"));
    let first = swarm.host_of("db");
    let standby = other(first);
    await_standby(&swarm, "rows", standby);

    swarm.lab.change(1, "node update --availability active node1");
    swarm.lab.change(1, &format!("node update --availability drain node{first}"));
    swarm.await_on("db", 1);
    write_through(&swarm, "rows", 1, standby, "after-the-move");

    swarm.lab.change(1, "node update --availability drain node1");
    swarm.await_on("db", standby);
    assert!(swarm.lab.volume_data(standby, "rows").join("after-the-move").exists());
    assert!(!standby_data(&swarm, standby, "rows").exists());

    swarm.lab.change(1, &format!("node update --availability active node{first}"));
    await_standby(&swarm, "rows", first);
}
