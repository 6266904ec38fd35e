//! Tests of moving a volume's data to another node together with its tasks. Any failure on the way must leave one
//! complete copy in use.

use std::collections::BTreeSet;
use std::os::unix::fs::{MetadataExt, PermissionsExt};

use skep_e2e::{LATER, eventually};

use crate::volume_homes::swarm::{Swarm, other};

/// After the stop signal it goes on while the file `hold` exists, which keeps a move in its last phase.
const HOLDS_ITS_STOP: &str = "--stop-grace-period 10m busybox sh -c \
    'trap \"while [ -e /data/hold ]; do sleep 0.05; done; exit\" TERM; touch /data/trapped; sleep 1d & wait'";

/// Runs the service `db` (see `src/bin/mmap-writer`) on the volume `rows`, and checks that it loses no write.
struct Writer<'a> {
    swarm: &'a Swarm,
}

impl<'a> Writer<'a> {
    fn start(swarm: &'a Swarm) -> Self {
        let program = env!("CARGO_BIN_EXE_mmap-writer");
        swarm.lab.give_program("writer", program);
        swarm.create("db", "rows", &format!("--stop-signal KILL writer {program}"));
        Self { swarm }
    }

    fn counter(&self, host: usize) -> Option<u64> {
        let bytes = std::fs::read(self.swarm.lab.volume_data(host, "rows").join("counter")).ok()?;
        Some(u64::from_ne_bytes(bytes.try_into().ok()?))
    }

    /// Waits until it writes on `host`, and no other host has the volume. No number may have been acknowledged twice.
    #[track_caller]
    fn assert_whole_on(&self, host: usize) {
        self.swarm.await_volume("rows", host, "ready");
        self.swarm.await_on("db", host);
        let before = self.counter(host);
        eventually(LATER, "it writes", || self.counter(host) > before.map(|before| before + 1));
        eventually(LATER, "one host has the volume", || !self.swarm.has_volume(other(host), "rows"));
        let logs = self.swarm.sh("docker service logs --raw db").stdout;
        let mut seen = BTreeSet::new();
        let repeated: Vec<&str> = logs.lines().filter(|number| !seen.insert(*number)).collect();
        assert!(!seen.is_empty() && repeated.is_empty(), "of {} writes, these were lost: {repeated:?}", seen.len());
    }
}

#[track_caller]
fn await_no_staged_copy(swarm: &Swarm, host: usize) {
    eventually(LATER, "the unfinished copy is removed", || {
        std::fs::read_dir(swarm.volumes(host).join(".arriving")).is_ok_and(|mut copies| copies.next().is_none())
    });
}

#[test]
fn a_drain_a_constraint_and_a_command_move_the_data_with_all_its_services() {
    let Some(swarm) = Swarm::start(&[]) else { return };
    let writer = Writer::start(&swarm);
    swarm.create("reader", "rows,readonly", "--stop-signal KILL busybox sleep 1d");
    let first = swarm.host_of("db");
    let second = other(first);
    let assert_all_on = |host| {
        writer.assert_whole_on(host);
        swarm.await_on("reader", host);
    };
    assert_all_on(first);
    std::os::unix::fs::chown(swarm.lab.volume_data(first, "rows"), Some(70), Some(71)).expect("tests run as root");
    std::fs::set_permissions(swarm.lab.volume_data(first, "rows"), PermissionsExt::from_mode(0o750)).expect("a mode");
    let description = |host| swarm.lab.docker(host, "volume inspect --format {{.CreatedAt}}{{.Labels}} rows").ok();
    let described = description(first);

    // conformance: differs | docker node update --availability drain, with a volume | the data moves with the task
    swarm.lab.change(1, &format!("node update --availability drain node{first}"));
    assert_all_on(second);
    let root = std::fs::metadata(swarm.lab.volume_data(second, "rows")).expect("the data");
    assert_eq!((root.uid(), root.gid(), root.mode() & 0o7777), (70, 71, 0o750));
    assert_eq!(description(second), described);
    swarm.soon("skep volume ls --format '{{.Name}} {{.Copies}}'", &format!("rows node{first}"));

    swarm.lab.change(1, &format!("node update --availability active node{first}"));
    swarm.says(&format!("skep volume move --quiet rows node{first}"), &format!("rows is on node{first} now"));
    assert_all_on(first);

    let elsewhere = format!("--constraint-add node.hostname==node{second}");
    swarm.lab.change(1, &format!("service update --detach --no-resolve-image {elsewhere} db"));
    assert_all_on(second);
}

#[test]
fn a_host_that_dies_during_a_move_leaves_one_home_with_all_data() {
    let Some(swarm) = Swarm::start(&[]) else { return };
    let (lab, writer) = (&swarm.lab, Writer::start(&swarm));
    swarm.create("holder", "rows", HOLDS_ITS_STOP);
    let begin_to_move = |from: usize| {
        let data = swarm.lab.volume_data(from, "rows");
        eventually(LATER, "the holder is ready for its signal", || std::fs::remove_file(data.join("trapped")).is_ok());
        std::fs::write(data.join("hold"), "").expect("a file");
        swarm.sh(&format!("skep volume move --detach rows node{}", other(from))).ok();
        swarm.soon("skep volume inspect --format '{{.Moving.Phase}}' rows", "finishing");
    };
    let release = |from| std::fs::remove_file(swarm.lab.volume_data(from, "rows").join("hold")).expect("it was there");
    let first = swarm.host_of("db");
    let second = other(first);

    begin_to_move(first);
    eventually(LATER, "the volume is sealed", || {
        lab.docker(first, "run --rm --volume rows:/data busybox true").stderr.contains("is being moved to another node")
    });
    lab.lab(&["kill", &format!("node{second}")]).ok();
    swarm.soon("skep volume inspect rows", &format!("node{second} went down during the move"));
    release(first);
    lab.lab(&["start", &format!("node{second}")]).ok();
    lab.await_node(1, second, "Ready");
    writer.assert_whole_on(first);
    await_no_staged_copy(&swarm, second);

    begin_to_move(first);
    lab.lab(&["kill", &format!("node{first}")]).ok();
    lab.await_node(1, first, "Down");
    release(first);
    lab.lab(&["start", &format!("node{first}")]).ok();
    writer.assert_whole_on(first);

    // The move outlasts the leader.
    begin_to_move(first);
    lab.kill_daemon(1);
    lab.await_node(1, first, "Ready");
    release(first);
    writer.assert_whole_on(second);
}

#[test]
fn a_mount_inside_a_volume_fails_its_move_its_standby_and_a_drain_and_stops_no_task() {
    let Some(swarm) = Swarm::start(&[]) else { return };
    swarm.create("db", "rows", "--stop-signal KILL busybox sleep 1d");
    let home = swarm.host_of("db");
    let tasks = || swarm.sh("docker service ps --quiet db").ok();
    let first_task = tasks();
    let disk = swarm.lab.data_root(home).join("disk").display().to_string();
    let point = swarm.lab.volume_data(home, "rows").join("archive").display().to_string();
    let on_home = |script: String| swarm.lab.on(home, &["sh", "-ec", &script]).ok();
    on_home(format!("mkdir {disk} {point}; echo photo >{disk}/photo; mount --bind {disk} {point}"));
    let reason = r#"rows/_data/archive" is a mount point"#;

    swarm.lab.change(1, "service update --detach --no-resolve-image --label-add skep.volume.standby=1s db");
    swarm.soon("skep volume inspect --format '{{.Standby.Summary}}' rows", reason);
    swarm.lab.change(1, "service update --detach --no-resolve-image --label-rm skep.volume.standby db");
    swarm.lab.change(1, &format!("node update --availability drain node{home}"));
    swarm.soon("skep volume inspect rows | grep 'cannot copy the volume rows'", "is a mount point");
    swarm.sh(&format!("skep volume move --quiet rows node{}", other(home))).fails(reason);
    assert_eq!((tasks(), swarm.host_of("db")), (first_task, home));

    swarm.lab.change(1, &format!("node update --availability active node{home}"));
    on_home(format!("umount {point}; cp {disk}/photo {point}"));
    swarm.sh(&format!("skep volume move --quiet rows node{}", other(home))).ok();
    assert!(swarm.lab.volume_data(other(home), "rows").join("archive/photo").exists());
}

#[test]
fn a_move_that_cannot_succeed_says_why_and_leaves_the_task_running() {
    const DISK_MIB: usize = 60;
    let Some(swarm) = Swarm::start(&["--disk", &format!("{DISK_MIB}M")]) else { return };
    // A mount that only the container has is no part of the volume, and hinders no move.
    swarm.create("db", "rows", "--mount type=tmpfs,dst=/data/cache --stop-signal KILL busybox sleep 1d");
    let home = swarm.host_of("db");
    let (target, move_it) = (other(home), format!("skep volume move --quiet rows node{}", other(home)));
    let tasks = || swarm.sh("docker service ps --quiet db").ok();
    let first_task = tasks();

    let intruder = "--name intruder --label skep.volume.unguarded=rows --volume rows:/data";
    swarm.lab.docker(home, &format!("run --detach {intruder} busybox sleep 1d")).ok();
    swarm.sh(&move_it).fails("the container intruder writes to the volume rows");
    swarm.lab.docker(home, "rm --force intruder").ok();

    let ballast = swarm.lab.data_root(target).join("ballast");
    let mebibytes = |count: usize| vec![1; count << 20];
    std::fs::write(swarm.lab.volume_data(home, "rows").join("file"), mebibytes(DISK_MIB / 2))
        .expect("the home has room");
    std::fs::write(&ballast, mebibytes(DISK_MIB / 2)).expect("the target has room");
    swarm.sh(&move_it).fails("not enough room on the target");
    await_no_staged_copy(&swarm, target);
    assert_eq!((tasks(), swarm.host_of("db")), (first_task, home));

    std::fs::remove_file(ballast).expect("it was there");
    swarm.sh(&move_it).ok();
    assert!(
        std::fs::read(swarm.lab.volume_data(target, "rows").join("file")).expect("it has moved")
            == mebibytes(DISK_MIB / 2)
    );
}
