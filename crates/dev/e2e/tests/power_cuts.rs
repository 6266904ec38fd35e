//! Tests of power failures. If a request was answered before the failure, its result must be on disk. An unfinished
//! request must leave no result.

use std::fs;
use std::path::{Path, PathBuf};

use skep_e2e::build::Context;
use skep_e2e::shell::Shell;
use skep_e2e::{LATER, Lab, Registry, busybox_tar, eventually};

/// Hosts whose disks lose what was not synced. A folder of the test has `root.tar`, a file system with busybox.
fn hosts(arguments: &[&str]) -> Option<Shell> {
    let shell = Shell::of(Lab::up(&[&["--disk", "1G", "--disk-type", "ext4"], arguments].concat()))?;
    fs::write(shell.folder.path().join("root.tar"), busybox_tar()).expect("the archive is written");
    Some(shell)
}

fn cut_power(lab: &Lab, node: &str) {
    lab.lab(&["kill", node]).ok();
    lab.lab(&["start", node]).ok();
}

/// Stores the names and sizes of files but not their data, as another program's `fsync` or a few seconds do.
fn commit_journal(lab: &Lab, node: usize) {
    let file = lab.data_root(node).join("other-program");
    fs::File::create(file).and_then(|file| file.sync_all()).expect("the host's disk works");
}

/// Asserts that an image runs, and that its layers can be read.
#[track_caller]
fn assert_whole(shell: &Shell, image: &str) {
    let script = format!(
        "docker run --rm --net none --pull never {image} cat /etc/passwd /etc/group; docker save {image} | tar -t"
    );
    let said = shell.sh(&script).ok();
    assert!(said.contains("alice") && said.contains("manifest.json"), "{image}: {said}");
}

fn layer_of(lab: &Lab, node: usize, image: &str) -> PathBuf {
    let layer = lab.docker_words(node, &["image", "inspect", "-f", "{{index .RootFS.Layers 0}}", image]).ok();
    lab.data_root(node).join("layers").join(layer.trim_start_matches("sha256:"))
}

#[test]
fn an_image_that_was_imported_committed_loaded_pulled_or_tagged_is_whole_after_a_power_cut() {
    let Some(shell) = hosts(&["--workers", "0", "--no-swarm"]) else { return };
    let lab = &shell.lab;
    cut_power(lab, "node1");
    assert!(shell.sh("docker run --rm --net none --entrypoint /skep skep/whoami --version").ok().contains("skep"));
    let survives = |script: &str, image: &str| {
        shell.sh(script).ok();
        cut_power(lab, "node1");
        assert_whole(&shell, image);
    };
    survives("docker import root.tar imported", "imported");
    survives(
        "docker run --name step --net none imported cp /etc/passwd /etc/group; docker commit step committed",
        "committed",
    );
    survives("docker tag committed localhost:5000/app", "localhost:5000/app");
    let remove_all = "docker system prune -af; test -z \"$(docker images -q imported)\"";
    survives(
        &format!("docker save -o saved.tar localhost:5000/app; {remove_all}; docker load -i saved.tar"),
        "localhost:5000/app",
    );
    let _registry = Registry::start(lab);
    survives(
        &format!("docker push localhost:5000/app; {remove_all}; docker pull localhost:5000/app"),
        "localhost:5000/app",
    );
}

#[test]
fn an_image_is_whole_or_absent_after_a_power_cut_in_the_middle_of_its_load() {
    let Some(shell) = hosts(&["--workers", "0", "--no-swarm"]) else { return };
    let lab = &shell.lab;
    let steps = "for i in 1 2 3 4; do docker run --name step --net none app dd if=/dev/urandom of=/$i bs=1M count=4
        docker commit step app; docker rm step; done";
    shell.sh(&format!("docker import root.tar app; {steps}; docker save -o saved.tar app")).ok();
    let layers = || fs::read_dir(lab.data_root(1).join("layers")).expect("the disk is mounted").count();
    shell.sh("docker system prune -af").ok();
    let before = layers();
    for placed in [1, 3] {
        let mut load = shell.script("docker load -q -i saved.tar").spawn().expect("sh runs");
        eventually(LATER, "a layer is in place", || layers() >= before + placed);
        commit_journal(lab, 1);
        cut_power(lab, "node1");
        let was_answered = load.wait().expect("the client ends").success();
        if was_answered || !shell.sh("docker images -q app").ok().is_empty() {
            assert_whole(&shell, "app");
        }
        shell.sh("docker load -i saved.tar").ok();
        assert_whole(&shell, "app");
        shell.sh("docker system prune -af").ok();
        assert_eq!(layers(), before);
    }
}

#[test]
fn a_built_image_is_whole_after_a_power_cut_and_the_cache_gives_no_empty_file() {
    let Some(shell) = hosts(&["--workers", "0", "--no-swarm"]) else { return };
    let lab = &shell.lab;
    lab.give_busybox();
    // Only buildx's contexts are kept.
    let context = Context::buildkit(lab);
    let dockerfile = |last: &str| {
        format!(
            "FROM busybox AS first\nRUN echo step >/step\nFROM busybox\nCOPY --from=first /step /\nRUN echo {last} >/last
            COPY f /\nCOPY --from=first /step /again
            RUN --mount=type=cache,target=/cache test -e /cache/kept || echo mount >/cache/kept; cp /cache/kept /"
        )
    };
    context.build(&dockerfile("one"), "").ok();
    // At worst, the descriptions of the cache's entries have reached the disk and their data has not.
    shell.sh(&format!("find {}/build -name '*.json' -exec sync {{}} +", lab.data_root(1).display())).ok();
    cut_power(lab, "node1");
    assert_eq!(context.run("cat /step /last /f /kept"), "step one text of f mount");
    let output = context.build(&dockerfile("two"), "").ok();
    assert!(output.contains("CACHED") || output.contains("Using cache"), "{output}");
    assert_eq!(context.run("cat /step /last /f /again /kept"), "step two text of f step mount");
}

#[test]
fn volumes_and_containers_are_as_they_were_answered_after_a_power_cut() {
    let Some(shell) = hosts(&["--workers", "0", "--no-swarm"]) else { return };
    let lab = &shell.lab;
    lab.give_busybox();
    let after_cut = |script: &str, question: &str| {
        shell.sh(script).ok();
        cut_power(lab, "node1");
        shell.sh(question).ok()
    };
    assert_eq!(after_cut("docker volume create --label a=b made", "docker volume inspect -f {{.Labels.a}} made"), "b");
    let filled = after_cut(
        "docker run --rm --net none -v made:/etc busybox true",
        "docker run --rm --net none -v made:/volume busybox sh -c 'ls -A /volume | grep skep; cat /volume/passwd'",
    );
    assert!(filled.starts_with("root:") && filled.contains("alice"), "{filled}");
    let kept = "docker ps -af name=^kept --format {{.State}}";
    let create = "docker create --name kept --net none --restart unless-stopped --stop-signal KILL busybox sleep 600";
    assert_eq!(after_cut(create, kept), "created");
    after_cut("docker start kept", kept);
    shell.soon(kept, "running");
    assert_eq!(after_cut("docker stop kept", kept), "exited");
    assert_eq!(after_cut("docker rm kept", kept), "");

    // A container that is not meant to last leaves nothing, whatever was stored of its record.
    shell.sh("docker create --rm --net none busybox true").ok();
    commit_journal(lab, 1);
    cut_power(lab, "node1");
    let directories = || fs::read_dir(lab.data_root(1).join("containers")).expect("the disk is mounted").count();
    eventually(LATER, "no container is left", || directories() == 0);
}

/// Makes a layer what a release that did not sync it leaves after a power failure: these files have lost their data.
fn damage_as_earlier_release(layer: &Path, emptied: &[&str]) {
    let description = layer.join("layer.json");
    let text = fs::read(&description).expect("the layer has a description");
    let mut fields: serde_json::Map<String, serde_json::Value> = serde_json::from_slice(&text).expect("JSON");
    fields.remove("boot");
    fs::write(description, serde_json::json!(fields).to_string()).expect("the description is written");
    let _ = fs::remove_file(layer.join("synced"));
    emptied.iter().for_each(|name| fs::write(layer.join(name), "").expect("the file is emptied"));
}

#[test]
fn a_task_runs_again_after_a_power_cut_and_layers_that_an_earlier_release_damaged_are_fetched_again() {
    let Some(shell) = hosts(&["--workers", "1"]) else { return };
    let lab = &shell.lab;
    shell
        .sh("docker import root.tar app
            docker service create -d --name app --constraint node.hostname==node2 --restart-delay 200ms app sleep 600")
        .ok();
    let runs = || shell.soon("docker -H $HOST2 exec $(docker -H $HOST2 ps -qf name=^app) cat /etc/passwd", "alice");
    runs();
    commit_journal(lab, 2);
    cut_power(lab, "node2");
    runs();

    let layer = layer_of(lab, 2, &shell.sh("docker images -q --no-trunc app").ok());
    let log = || fs::read_to_string(lab.data_root(2).with_file_name("daemon.log")).expect("the daemon's log");
    let damages = [
        (&["diff/bin/busybox"][..], "unpacked a damaged layer again"),
        (&["diff/bin/busybox", "blob"], "dropped a damaged layer"),
    ];
    for (emptied, logged) in damages {
        lab.lab(&["kill", "node2"]).ok();
        damage_as_earlier_release(&layer, emptied);
        let before = log().len();
        lab.lab(&["start", "node2"]).ok();
        runs();
        eventually(LATER, "the damage is logged", || log()[before..].contains(logged));
    }
}
