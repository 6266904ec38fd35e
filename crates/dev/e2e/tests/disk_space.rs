//! Tests that disks do not fill up by themselves, and that a full disk is reported as such. Docker has no such
//! protection.

use std::io::Read;
use std::process::Command;

use skep_e2e::build::{Context, Protocol};
use skep_e2e::shell::Shell;
use skep_e2e::{Following, LATER, Lab, Registry, busybox_tar, eventually};

const MIB: u64 = 1 << 20;
const DISK_BYTES: u64 = 60 * MIB;
/// Images of swarms are named after a registry that does not run, so that no test asks Docker Hub for them.
const BASE: &str = "node1:5000/base";
const APP: &str = "node1:5000/app";
const NO_SPACE: &str = "space left on device";

/// Hosts with small disks, without the built-in image, whose size depends on the build.
fn small_lab(arguments: &[&str]) -> Option<Lab> {
    let disk = format!("{}M", DISK_BYTES / MIB);
    let lab = Some(Lab::up(&[&["--disk", &disk], arguments].concat())).filter(|lab| !lab.is_dockerd())?;
    (1..=lab.size()).for_each(|node| drop(lab.docker(node, "rmi -f skep/whoami")));
    Some(lab)
}

/// Starts one host in no swarm, and a registry. `flags` are for its daemon.
fn small_host(flags: &[&str]) -> Option<(Lab, Registry)> {
    let lab =
        small_lab(&[&["--workers", "0", "--no-swarm", "--", "--insecure-registry", "node1:5000"], flags].concat())?;
    let registry = Registry::start(&lab);
    Some((lab, registry))
}

/// Puts an image into the registry alone, and returns its name.
fn publish(lab: &Lab, name: &str, mebibytes: u64) -> String {
    let name = format!("node1:5000/{name}");
    import(lab, 1, &name, mebibytes);
    lab.docker(1, &format!("push {name}")).ok();
    lab.docker(1, &format!("rmi {name}")).ok();
    name
}

/// Pulls an image, and has a container of it come and go.
fn pull_and_use(lab: &Lab, image: &str) {
    let container = lab.docker(1, &format!("create {image}")).ok();
    lab.docker(1, &format!("rm {container}")).ok();
}

/// Starts one manager, and one worker that knows it.
fn small_swarm() -> Option<Lab> {
    let lab = small_lab(&["--managers", "1", "--workers", "1"])?;
    import(&lab, 1, BASE, 0);
    on_worker(&lab, "first", BASE);
    lab.await_running("first", 1);
    Some(lab)
}

fn on_worker(lab: &Lab, name: &str, image: &str) {
    let flags = "--stop-signal KILL --restart-delay 1s --constraint node.role==worker";
    lab.docker(1, &format!("service create -d --name {name} {flags} {image}")).ok();
}

/// Busybox, a file `/name`, and this many MiB that cannot be compressed.
fn image_tar(name: &str, mebibytes: u64) -> Vec<u8> {
    let folder = tempfile::tempdir().expect("a folder");
    let mut random = std::fs::File::open("/dev/urandom").expect("the device").take(mebibytes * MIB);
    let mut payload = std::fs::File::create(folder.path().join("payload")).expect("a file");
    std::io::copy(&mut random, &mut payload).expect("random bytes");
    std::fs::write(folder.path().join("name"), name).expect("a file");
    std::fs::write(folder.path().join("all.tar"), busybox_tar()).expect("a file");
    let mut tar = Command::new("tar");
    assert!(tar.args(["-rf", "all.tar", "payload", "name"]).current_dir(&folder).status().expect("tar").success());
    std::fs::read(folder.path().join("all.tar")).expect("the tar")
}

fn import(lab: &Lab, node: usize, name: &str, mebibytes: u64) -> String {
    let words = ["import", "--change", r#"CMD ["sleep", "600"]"#, "-", name];
    lab.docker_with_input(node, &words, &image_tar(name, mebibytes)).ok()
}

fn has_image(lab: &Lab, node: usize, image: &str) -> bool {
    lab.docker(node, &format!("image inspect {image}")).code == 0
}

fn free_bytes(lab: &Lab, node: usize) -> u64 {
    let root = lab.data_root(node).display().to_string();
    let table = lab.on(node, &["df", "-B1", "--output=avail", &root]).ok();
    table.lines().last().and_then(|line| line.trim().parse().ok()).expect("a number")
}

/// Resizes a file that is not the daemon's, so that this much of the disk is free.
fn leave_free(lab: &Lab, node: usize, percent: u64) {
    let ballast = lab.data_root(node).join("ballast");
    if percent == 0 {
        let fill = format!("cat /dev/zero >>{}", ballast.display());
        lab.on(node, &["sh", "-c", &fill]).fails(NO_SPACE);
        return;
    }
    let present = std::fs::metadata(&ballast).map_or(0, |file| file.len());
    let wanted = (present + free_bytes(lab, node)).saturating_sub(DISK_BYTES * percent / 100);
    let [program, flag] = if present < wanted { ["fallocate", "-l"] } else { ["truncate", "-s"] };
    lab.on(node, &[program, flag, &wanted.to_string(), &ballast.display().to_string()]).ok();
}

fn daemon_log(lab: &Lab, node: usize) -> String {
    std::fs::read_to_string(lab.data_root(node).with_file_name("daemon.log")).expect("the daemon's log")
}

fn explain(lab: &Lab, service: &str) -> String {
    let mut skep = Command::new(skep_e2e::skep_binary());
    skep.args(["service", "explain", service]).env("DOCKER_HOST", format!("unix://{}", lab.socket(1)));
    String::from_utf8_lossy(&skep.output().expect("skep runs").stdout).into_owned()
}

fn task_errors(lab: &Lab, service: &str) -> String {
    lab.docker(1, &format!("service ps --no-trunc --format {{{{.Error}}}} {service}")).ok()
}

#[test]
fn a_worker_drops_old_releases_and_keeps_those_of_a_rollback() {
    let Some(lab) = small_swarm() else { return };
    // conformance: differs | docker service update on a filling disk | the node removes images that no service needs
    // Each release takes about 11 MiB. The stopped containers of five tasks would keep more than the disk has.
    let mut ids = Vec::new();
    for release in 1..=7 {
        let image = format!("{APP}:{release}");
        ids.push(import(&lab, 1, &image, 4));
        match release {
            1 => on_worker(&lab, "app", &image),
            _ => lab.change(1, &format!("service update -d --image {image} app")),
        }
        eventually(LATER, &format!("{image} runs"), || lab.docker(1, "exec app.1 cat /name").stdout == image);
        lab.docker(1, "image prune -af").ok();
    }
    assert_eq!(task_errors(&lab, "app"), "");
    assert_eq!([0, 5, 6].map(|release| has_image(&lab, 2, &ids[release])), [false, true, true]);
    let log = daemon_log(&lab, 2);
    assert!(log.lines().any(|line| line.contains("removed an unused image") && line.contains(&ids[0])), "{log}");

    leave_free(&lab, 2, 1);
    eventually(LATER, "all that may go is gone", || !has_image(&lab, 2, &ids[4]));
    assert!(has_image(&lab, 2, &ids[5]), "the image of the previous spec stays");
}

#[test]
fn at_90_percent_old_images_go_and_every_kept_revision_starts_without_a_registry() {
    const KEPT_REVISIONS: usize = 10;
    const OLD_REVISIONS: usize = 2;
    let flags = ["--managers", "1", "--workers", "1", "--", "--insecure-registry", "node1:5000"];
    let Some(shell) = small_lab(&flags).and_then(Shell::of) else { return };
    let lab = &shell.lab;
    let registry = Registry::start(lab);
    let mut ids = Vec::new();
    shell.sh("mkdir app").ok();
    for revision in 1..=OLD_REVISIONS + KEPT_REVISIONS {
        let image = publish(lab, &format!("app:{revision}"), 0);
        let rest = "stop_signal: KILL, deploy: {placement: {constraints: [node.role==worker]}}";
        shell.write("app/compose.yaml", &format!("services: {{web: {{image: '{image}', {rest}}}}}"));
        shell.sh("cd app; skep deploy --monitor 100ms").ok();
        ids.push(shell.sh("export DOCKER_HOST=$HOST2; docker inspect -f {{.Image}} $(docker ps -q)").ok());
    }
    drop(registry);
    assert!(ids.iter().all(|id| has_image(lab, 2, id) && !has_image(lab, 1, id)), "the worker has the only copies");

    leave_free(lab, 2, 10);
    // A host with room measures once a minute.
    eventually(LATER * 3, "the old images are gone", || !ids[..OLD_REVISIONS].iter().any(|id| has_image(lab, 2, id)));
    // Each rollback is a revision, which pushes out the one that it repeats.
    for revision in OLD_REVISIONS + 1..=ids.len() {
        leave_free(lab, 2, 10);
        shell.sh(&format!("skep rollback app {revision}")).ok();
        assert_eq!(shell.sh("docker exec app_web.1 cat /name").ok(), format!("{APP}:{revision}"));
    }
}

#[test]
fn the_build_cache_goes_first_then_pulled_images_and_never_a_users_own() {
    let Some((lab, _registry)) = small_host(&[]) else { return };
    let [recent, old, stopped, tagged] = ["recent", "old", "stopped", "tagged"].map(|name| publish(&lab, name, 1));
    for image in [&recent, &stopped, &tagged, &old, &recent] {
        pull_and_use(&lab, image);
    }
    lab.docker(1, &format!("create {stopped}")).ok();
    lab.docker(1, &format!("tag {tagged} mine")).ok();
    import(&lab, 1, "busybox", 0);
    let context = Context::new(&lab, Protocol::Classic);
    context.on_busybox("RUN --mount=type=cache,target=/c head -c 5000000 /dev/urandom >/c/big", "").ok();
    let present = || [&old, &recent].map(|image| has_image(&lab, 1, image));
    let await_relief = || eventually(LATER, "a fifth of the disk is free", || free_bytes(&lab, 1) >= DISK_BYTES / 5);

    leave_free(&lab, 1, 14);
    await_relief();
    assert_eq!(present(), [true, true], "the cache was enough");
    leave_free(&lab, 1, 14);
    await_relief();
    assert_eq!(present(), [false, true], "the least recently used image was enough");
    leave_free(&lab, 1, 0);
    eventually(LATER, "the last unused image is gone", || present() == [false, false]);
    for kept in [&stopped, &tagged, "busybox", "built"] {
        assert!(has_image(&lab, 1, kept), "{kept}");
    }
    assert!(daemon_log(&lab, 1).contains("removed an entry of the build cache"));
}

#[test]
fn a_pull_makes_room_for_itself_unless_the_daemon_keeps_images() {
    for flags in [&[][..], &["--keep-images"]] {
        let Some((lab, _registry)) = small_host(flags) else { return };
        let [old, new] = ["old", "new"].map(|name| publish(&lab, name, 5));
        pull_and_use(&lab, &old);
        // There is no pressure yet, and too little room for the 13 MiB of the new image.
        leave_free(&lab, 1, 18);
        let pull = lab.docker(1, &format!("pull {new}"));
        if flags.is_empty() {
            pull.ok();
        } else {
            pull.fails(NO_SPACE);
        }
        assert_eq!(has_image(&lab, 1, &old), !flags.is_empty());
    }
}

#[test]
fn a_nearly_full_node_gets_no_new_tasks_but_keeps_its_own() {
    let Some(lab) = small_swarm() else { return };
    let message = || lab.docker(1, "node inspect -f {{.Status.Message}} node2").ok();
    leave_free(&lab, 2, 4);
    eventually(LATER, "the node says why", || message() == "disk nearly full: the node gets no new tasks");
    let mut overview = Command::new("curl");
    overview.args(["-sN", "--unix-socket", lab.socket(1), "http://skep/skep/watch"]);
    Following::start(overview).await_text("Node node2 gets no new tasks: its disk is nearly full.");

    // conformance: differs | docker service create with a nearly full node | the node gets no new tasks
    on_worker(&lab, "new", BASE);
    eventually(LATER, "the task says why", || task_errors(&lab, "new").contains("disk nearly full on 1 node"));
    let explained = explain(&lab, "new");
    assert!(explained.contains("The disk is nearly full on node2."), "{explained}");

    let container = || lab.docker(2, "ps -q --filter name=^first").ok();
    let before = container();
    lab.change(1, "service update -d --force first");
    eventually(LATER, "the pinned task is replaced in place", || ![before.as_str(), ""].contains(&&*container()));

    leave_free(&lab, 2, 30);
    lab.await_running("new", 1);
    assert_eq!(message(), "");
}

#[test]
fn a_task_whose_image_does_not_fit_reports_a_full_disk() {
    let Some(lab) = small_swarm() else { return };
    let id = import(&lab, 1, APP, 8);
    leave_free(&lab, 2, 20);
    lab.docker(2, &format!("pull {APP}@{id}")).fails(NO_SPACE);
    on_worker(&lab, "pinned", APP);
    on_worker(&lab, "loose", &format!("--no-resolve-image {APP}"));
    for service in ["pinned", "loose"] {
        eventually(LATER, "the task says why", || task_errors(&lab, service).contains(NO_SPACE));
        assert!(!task_errors(&lab, service).contains("No such image"));
        let explained = explain(&lab, service);
        assert!(explained.contains("The disk is full.") && !explained.contains("docker pull"), "{explained}");
    }
    leave_free(&lab, 2, 70);
    lab.await_running("pinned", 1);
}

#[test]
fn every_command_that_writes_reports_a_full_disk() {
    let Some((lab, _registry)) = small_host(&[]) else { return };
    let context = Context::new(&lab, Protocol::Classic);
    let big = "node1:5000/big";
    import(&lab, 1, big, 4);
    for line in [format!("push {big}"), format!("save -o ../saved.tar {big}"), format!("rmi {big}")] {
        context.docker(&line).ok();
    }
    std::fs::write(context.path("../files.tar"), image_tar("other", 4)).expect("a file");
    import(&lab, 1, "busybox", 0);
    lab.docker(1, "run --name writer busybox dd if=/dev/urandom of=/data bs=1M count=4").ok();

    for percent in [5, 0] {
        leave_free(&lab, 1, percent);
        lab.docker(1, &format!("pull {big}")).fails(NO_SPACE);
        lab.docker(1, &format!("run {big}")).fails(NO_SPACE);
        context.docker("load -i ../saved.tar").fails(NO_SPACE);
        context.docker("import ../files.tar").fails(NO_SPACE);
        lab.docker(1, "commit writer").fails(NO_SPACE);
        context.build(&format!("FROM {big}"), "").fails(NO_SPACE);
        context.on_busybox("RUN cat /dev/zero >/big 2>/dev/null", "").fails(NO_SPACE);
    }
    // The daemon may free a little in between.
    eventually(LATER, "no container can be created", || {
        leave_free(&lab, 1, 0);
        lab.docker(1, "create busybox").stderr.contains(NO_SPACE)
    });
}

#[test]
fn a_peer_that_sends_an_endless_layer_fills_nothing_and_is_shunned() {
    let Some(lab) = small_swarm() else { return };
    let id = import(&lab, 1, APP, 0);
    let layer = lab.docker_words(1, &["inspect", "-f", "{{index .RootFS.Layers 0}}", APP]).ok();
    let blob = lab.data_root(1).join("layers").join(layer.trim_start_matches("sha256:")).join("blob");
    let good = std::fs::read(&blob).expect("the blob");
    let context = Context::new(&lab, Protocol::Classic);
    let folder = lab.data_root(2).join("layers").display().to_string();
    // An earlier layer may get its mark `synced` meanwhile.
    let layers = || lab.on(2, &["find", &folder, "-maxdepth", "2", "!", "-name", "synced"]).ok();
    let before = layers();

    for (mebibytes, error) in [(100, "is larger than the disk"), (1, "another node sent wrong data")] {
        context.shell(&format!("truncate -s {mebibytes}M zeros; tar -czf {} zeros", blob.display()));
        lab.docker(2, &format!("pull {APP}@{id}")).fails(error);
        assert_eq!(layers(), before, "nothing of a wrong layer stays");
    }
    assert!(daemon_log(&lab, 2).contains("shunning a node"));
    std::fs::write(&blob, good).expect("the blob");
    assert_eq!(lab.docker(2, &format!("run --rm {APP}@{id} cat /name")).ok(), APP, "the only source is still asked");
}

#[test]
fn new_containers_rotate_their_logs_unless_the_daemon_or_their_options_lift_the_limit() {
    // Returns the options that the API shows, and whether 21 MB of output have made a second file.
    let limits = |lab: &Lab, flags: &str| {
        // JSON has six bytes for a zero.
        let id = lab.docker(1, &format!("run -d {flags} busybox head -c 3600000 /dev/zero")).ok();
        let field = |path: &str| lab.docker(1, &format!("inspect -f {{{{{path}}}}} {id}")).ok();
        let log = field(".LogPath");
        let has_rotated = || std::path::Path::new(&format!("{log}.1")).exists();
        let is_large = || std::fs::metadata(&log).is_ok_and(|file| file.len() > 21_000_000);
        eventually(LATER, "the output is logged", || has_rotated() || is_large());
        format!("{} {}", field(".HostConfig.LogConfig.Config"), if has_rotated() { "rotated" } else { "whole" })
    };
    let lab = Lab::host(&[]);
    if lab.is_dockerd() {
        return;
    }
    // conformance: differs | docker run without --log-opt | the log rotates, at five files of 20 MB
    assert_eq!(limits(&lab, ""), "map[] rotated");
    assert_eq!(limits(&lab, "--log-opt max-size=unlimited"), "map[] whole");
    drop(lab);
    let lab = Lab::host(&["--log-opt", "max-size=unlimited"]);
    assert_eq!(limits(&lab, ""), "map[] whole");
    assert_eq!(limits(&lab, "--log-opt max-size=1m --log-opt max-file=2"), "map[max-file:2 max-size:1m] rotated");
}
