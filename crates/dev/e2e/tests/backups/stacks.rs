//! Tests the backup of a stack that runs on two hosts. The backup must freeze the containers on both hosts at one
//! instant, and the containers must be thawed even if a daemon fails.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use skep_e2e::{LATER, Lab, eventually};

use crate::backups::swarm::Swarm;

/// Two tasks that take turns, so that `ping` has written as many lines as `pong`, or one more. Pipes on this machine
/// stand for their network.
const STACK: &str = "
version: '3.8'
services:
  ping:
    image: busybox
    command: [sh, -c, 'exec 3<>/link/a 4<>/link/b; while :; do echo >>/data/log; echo >&3; read <&4; usleep 2000; done']
    volumes: ['ping:/data', '${PWD}/link:/link']
    deploy: {placement: {constraints: [node.hostname==node1]}}
  pong:
    image: busybox
    command: [sh, -c, 'exec 3<>/link/a 4<>/link/b; while :; do read <&3; echo >>/data/log; echo >&4; done']
    volumes: ['pong:/data', '${PWD}/link:/link']
    deploy: {placement: {constraints: [node.hostname==node2]}, labels: ['skep.volume.max-pause=${MAX_PAUSE}']}
volumes:
  ping:
  pong:
";

/// A `docker cp` into the volume of `ping` that does not end. Its host cannot freeze, so the other stays frozen.
struct Upload(Child);

impl Drop for Upload {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Swarm {
    fn lines(&self, host: usize, volume: &str) -> u64 {
        self.lab.volume_data(host, volume).join("log").metadata().map_or(0, |log| log.len())
    }

    fn begin_upload(&self, file: &str) -> Upload {
        let archive = self.script(&format!("truncate -s 2M {file}; tar -c {file}")).output().expect("sh runs").stdout;
        let mut copy = self.lab.docker_command(1, &["cp", "-", &format!("{}:/data", self.container(1, "game_ping"))]);
        let mut upload = Upload(copy.stdin(Stdio::piped()).spawn().expect("docker runs"));
        upload.0.stdin.as_mut().expect("piped").write_all(&archive[..1 << 20]).expect("docker reads");
        eventually(LATER, "the upload has begun", || self.lab.volume_data(1, "game_ping").join(file).exists());
        upload
    }

    /// Deploys the stack, or changes the longest pause of `pong` without replacing a task.
    fn deploy_game(&self, max_pause: &str) {
        self.change(&format!("MAX_PAUSE={max_pause} docker stack deploy --resolve-image never -c game.yml game"));
    }

    /// Returns the file that controls a container's freezer, on v1 or v2.
    fn freezer(&self, container: &str) -> PathBuf {
        let root = if Path::new("/sys/fs/cgroup/freezer").exists() { "freezer" } else { "" };
        let names = "-name freezer.state -o -name cgroup.freeze";
        // Groups of other tests vanish during the search, which `find` takes for an error.
        let search = format!("find /sys/fs/cgroup/{root} -path '*/{container}/*' '(' {names} ')' -print -quit");
        self.sh(&search).stdout.trim().into()
    }

    #[track_caller]
    fn await_failure(&self, volume: &str, attempts: u64) {
        self.await_record(volume, "a failure", |record| record["Failure"]["Attempts"].as_u64() >= Some(attempts));
    }
}

#[track_caller]
fn await_frozen(freezer: &Path, is_wanted: bool) {
    eventually(LATER, &format!("frozen is {is_wanted}"), || {
        let state = std::fs::read_to_string(freezer).expect("the container's freezer");
        matches!(state.trim(), "FROZEN" | "1") == is_wanted
    });
}

#[test]
fn a_stack_on_two_hosts_is_saved_at_one_moment_and_thawed_when_a_daemon_dies_or_hangs() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 1)) else { return };
    swarm.set_target("$PWD/target");
    swarm.write("game.yml", STACK);
    swarm.sh("mkdir link; mkfifo link/a link/b").ok();
    swarm.deploy_game("10m");
    ["game_ping", "game_pong"].iter().for_each(|service| swarm.lab.await_running(service, 1));
    eventually(LATER, "the tasks take turns", || swarm.lines(2, "game_pong") > 10);

    swarm.sh("skep volume backup --stack game").ok();
    let moments = swarm.sh("skep volume snapshots --stack game --format '{{.Consistency}} {{.Moment}}'").ok();
    assert!(matches!(Vec::from_iter(moments.lines())[..], [one, other] if one == other && one.starts_with("paused ")));
    swarm
        .sh("for side in ping pong; do skep volume restore game_$side --force --as saved_$side --node node1; done")
        .ok();
    let [ping, pong] = ["saved_ping", "saved_pong"].map(|volume| swarm.lines(1, volume));
    assert!(pong > 10 && (ping == pong || ping == pong + 1), "ping has {ping} lines, and pong {pong}");
    let good = swarm.snapshots("game_pong");
    let container = swarm.container(2, "game_pong");
    let freezer = swarm.freezer(&container);

    let upload = swarm.begin_upload("first");
    swarm.sh("skep volume backup --detach game_ping game_pong").ok();
    await_frozen(&freezer, true);
    swarm.lab.kill_daemon(2);
    await_frozen(&freezer, false);
    drop(upload);
    swarm.await_failure("game_pong", 1);

    swarm.deploy_game("3s");
    let upload = swarm.begin_upload("second");
    swarm.sh("skep volume backup --detach game_ping game_pong").ok();
    await_frozen(&freezer, true);
    swarm.lab.lab(&["pause", "node2"]).ok();
    await_frozen(&freezer, false);
    swarm.lab.lab(&["resume", "node2"]).ok();
    drop(upload);
    swarm.await_failure("game_pong", 2);

    assert_eq!((swarm.snapshots("game_pong"), swarm.container(2, "game_pong")), (good, container));
    let lines = swarm.lines(2, "game_pong");
    eventually(LATER, "the tasks take turns again", || swarm.lines(2, "game_pong") > lines + 10);
}

#[test]
fn a_snapshot_names_the_last_good_revision_of_its_stack() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 0)) else { return };
    swarm.set_target("$PWD/target");
    let service = "{image: busybox, command: 'sleep $TIME', stop_grace_period: 0s, volumes: ['rows:/data']}";
    swarm.write("compose.yaml", &format!("services: {{db: {service}}}\nvolumes: {{rows: }}"));
    swarm.sh("for TIME in 1d 2d; do export TIME; skep deploy -p shop --monitor 0s; done").ok();
    swarm.sh("skep volume backup shop_rows").ok();
    assert_eq!(swarm.sh("skep volume snapshots --format {{.Revision}} shop_rows").ok(), "2");
}
