//! Tests of `skep node drain`, `skep node activate` and `skep upgrade`. The tests run the examples from the manual.

use std::net::SocketAddr;
use std::time::Duration;

use skep_e2e::load::{self, Load};
use skep_e2e::shell::Shell;
use skep_e2e::{LATER, Lab, eventually};

/// Returns the manual's example that has this text.
fn example(text: &str) -> &'static str {
    let manual = include_str!("../../../../docs/reference/hosts.md");
    let mut examples = manual.split("```").filter_map(|block| block.strip_prefix("sh\n"));
    examples.find(|example| example.contains(text)).expect("the manual has the example")
}

/// Returns the path of the program that a host's daemon runs.
fn program(shell: &Shell, node: usize) -> String {
    shell.lab.on(node, &["sh", "-c", "readlink /proc/$(cat /run/skep.pid)/exe"]).ok().trim().to_owned()
}

const TASKS: &str = "docker service ps --format '{{.ID}} {{.Node}} {{.DesiredState}}' web | sort";

#[test]
fn a_drain_waits_for_tasks_and_data_and_names_what_cannot_leave() {
    let Some(shell) = Shell::of(Lab::swarm(1, 1)) else { return };
    shell.lab.give_busybox();
    let create = "docker service create -d --no-resolve-image --stop-signal KILL";
    shell.change("docker node update --availability pause node1");
    shell.sh(&format!("{create} --name db --mount src=data,dst=/data busybox sleep 1000")).ok();
    shell.lab.await_running("db", 1);
    shell.sh("export DOCKER_HOST=$HOST2; docker exec $(docker ps -q) sh -c 'echo kept > /data/row'").ok();
    shell.soon("skep volume ls", "ready");

    shell.sh("skep node drain node1").ok();
    let plan = shell.sh("skep node drain node2").fails("use --yes");
    assert!(plan.contains("this command ends with an error"), "{plan}");
    shell.says("docker node inspect -f '{{.Spec.Availability}}' node2", "active");
    shell.sh("skep node activate node1").ok();

    let drained = shell.sh(example("node drain"));
    assert!(drained.code == 0 && drained.stderr.contains("moves to node1"), "{drained:#?}");
    shell.says("docker exec $(docker ps -q) cat /data/row", "kept");
    assert_eq!(shell.sh("docker -H $HOST2 ps -q").ok(), "");

    let stuck = shell.sh("skep node drain --force --quiet node1").fails("node1 cannot be emptied");
    assert!(stuck.contains("volume data stays: ") && stuck.contains("task db.1 waits: "), "{stuck}");

    shell.lab.lab(&["kill", "node2"]).ok();
    shell.lab.await_node(1, 2, "Down");
    shell.sh("skep node activate --timeout 1s node2").fails("still down after 1 s");
    shell.sh("skep upgrade --force /bin/true").fails("node node2 is down");
    shell.lab.lab(&["start", "node2"]).ok();
    shell.says(example("node activate"), "node2 is active and ready.");
    shell.says("docker node inspect -f '{{.Status.State}} {{.Spec.Availability}}' node2", "ready active");
}

#[test]
fn a_drain_fails_if_a_replacement_cannot_start_and_is_not_restarted() {
    let Some(shell) = Shell::of(Lab::swarm(1, 1)) else { return };
    shell.sh("skep node drain node1; mkdir files").ok();
    let flags = "--restart-condition none --mount type=bind,src=$PWD/files,dst=/files";
    shell.sh(&format!("docker service create -d --name web {flags} skep/whoami")).ok();
    shell.lab.await_running("web", 1);
    shell.sh("skep node activate node1; mv files gone").ok();
    shell.sh("skep node drain node2").fails("task web.1 failed elsewhere, and is not restarted");
}

#[test]
fn an_upgrade_under_load_restarts_no_task_and_can_be_repeated() {
    let Some(shell) = Shell::of(Lab::swarm(2, 1)) else { return };
    shell.sh("docker service create -d --name web --replicas 3 -p 8080:80 skep/whoami").ok();
    // Appended bytes make another build.
    shell.sh("cp $SKEP skep; echo >> skep").ok();
    shell.lab.await_running("web", 3);
    let unchanged = format!("{TASKS}; stat -Lc '%i %s' $SKEP");
    let before = shell.sh(&unchanged).ok();
    let port = |node| format!("{}:8080", shell.lab.address(node)).parse().unwrap();
    let ports: Vec<SocketAddr> = (1..=3).map(port).collect();
    eventually(LATER, "all hosts answer", || ports.iter().cycle().take(48).all(|port| load::get(*port).is_ok()));
    let load = Load::start(2, Duration::from_millis(50), &ports, load::get);

    let upgraded = shell.sh(example("skep upgrade"));
    let order = Vec::from_iter(upgraded.stderr.lines().filter_map(|line| Some(line.split_once(": installing")?.0)));
    assert!(upgraded.code == 0 && order.len() == 3 && order[0] == "node3", "{upgraded:#?}");
    assert_eq!(upgraded.stdout.matches("checked").count(), 3, "the dry run installs nothing");
    let (answered, lost) = load.so_far();
    assert!(answered > 0 && lost.is_empty(), "{lost:#?}");
    drop(load);
    assert_eq!(shell.sh(&unchanged).ok(), before);
    for node in 1..=3 {
        let previous = shell.lab.data_root(node).join("upgrade/previous");
        shell.sh(&format!("cmp skep {}; cmp $SKEP {}", program(&shell, node), previous.display())).ok();
    }
    shell.says(&format!("grep swarm.upgrade {}/audit.log", shell.lab.data_root(1).display()), "uid=0");
    shell.lab.lab(&["restart", "node3"]).ok();
    shell.soon("skep upgrade --force --format '{{.Outcome}}' skep", "current\ncurrent\ncurrent");
}

#[test]
fn an_upgrade_takes_the_hosts_file_from_a_release_and_checks_its_sum() {
    let Some(shell) = Shell::of(Lab::swarm(1, 0)) else { return };
    let pack = "name=skep-9.0.0-$(uname -m)-linux; mkdir -p $name/bin release; cp $SKEP $name/bin/skep
        echo >>$name/bin/skep; tar -c $name | gzip -1 >release/$name.tar.gz; cd release; sha256sum * >SHA256SUMS";
    shell.sh(&format!("{pack}; cd ..; cp -r release damaged; echo | tee -a damaged/*.gz")).ok();
    shell.sh("skep upgrade --yes damaged").fails("does not match SHA256SUMS");
    shell.says("skep upgrade --yes --monitor 1s file://$PWD/release", "upgraded");
    shell.sh(&format!("cmp skep-9*/bin/skep {}", program(&shell, 1))).ok();
}

#[test]
fn replicas_without_data_do_not_stay_together_when_another_host_takes_tasks() {
    const COMPOSE: &str = "
services:
  web: {image: skep/whoami, scale: 2}
  files: {image: skep/whoami, scale: 2, volumes: ['data:/data']}
volumes: {data: }";
    let Some(shell) = Shell::of(Lab::swarm(1, 1)) else { return };
    shell.write("compose.yaml", COMPOSE);
    shell.sh("skep node drain node2; skep deploy -p shop --monitor 0s; skep node activate node2").ok();
    let nodes =
        |service: &str| shell.sh(&format!("skep ps -p shop --format '{{{{.Node}}}}' {service} | sort | xargs")).ok();
    eventually(LATER * 2, "a replica has moved", || nodes("web") == "node1 node2");
    assert_eq!(nodes("files"), "node1 node1");
}

/// A program that passes the checks, unless its macros say otherwise, and is no daemon.
const IMPOSTOR: &str = r#"
    #include <stdio.h>
    #include <string.h>
    #include <unistd.h>
    int main(int count, char **words) {
        if (!strcmp(words[1], "build-info")) return printf("{\"version\":\"9.0\",\"state_format\":%d}", FORMAT) < 0;
        return strcmp(words[count - 1], "--validate") ? DAEMON : REFUSES;
    }"#;

const BAD_FILES: &str = r#"
    build() { cc impostor.c -o $1 -DFORMAT=$2 -DREFUSES=$3 -DDAEMON=$4; }
    build outdated 1 0 1; build choosy 99 1 1; build crashes 99 0 1; build quits 99 0 0; build hangs 99 0 'pause()'
    cp crashes foreign; printf '\026' | dd of=foreign bs=1 seek=18 conv=notrunc
    tar -czf empty.tar.gz impostor.c
    install -D crashes tree/usr/bin/skep; tar -C tree -czf crashes.tar.gz usr
    install -D quits tree/usr/bin/skep; install -d -m 755 tree/DEBIAN
    printf 'Package: impostor\nVersion: 9\nArchitecture: all\n' > tree/DEBIAN/control; dpkg-deb -b tree quits.deb
    truncate -s 1025M huge"#;

#[test]
fn a_bad_program_stops_at_the_first_host_which_gets_its_old_one_back() {
    let Some(shell) = Shell::of(Lab::swarm(1, 1)) else { return };
    shell.sh("docker service create -d --name web --replicas 2 skep/whoami").ok();
    shell.write("impostor.c", IMPOSTOR);
    shell.sh(BAD_FILES).ok();
    shell.lab.await_running("web", 2);
    let tasks = shell.sh(TASKS).ok();
    let shared = program(&shell, 1);

    shell.sh("skep upgrade crashes").fails("use --yes");
    for (arguments, reason) in [
        ("huge", "exceeds the limit of 1024 MiB"),
        ("--sha256 00 crashes", "not that of --sha256"),
        ("impostor.c", "is not a Linux program"),
        ("empty.tar.gz", "cannot take the program out of the file"),
        ("foreign", "the program is for ELF machine 22"),
        ("/bin/false", "does not run here, or is not skep"),
        ("outdated", "reads state format 1"),
        ("choosy", "refuses this daemon's configuration"),
    ] {
        shell.sh(&format!("skep upgrade --force {arguments}")).fails(reason);
    }
    let path = format!("/skep/program/staged?state-format=1&digest={:064}", 0);
    let (status, answer) = shell.lab.api("PUT", &path, &serde_json::json!("damaged"));
    assert!(status == 400 && answer.to_string().contains("another SHA-256"), "{answer}");
    assert_eq!(program(&shell, 2), shared);

    // A lab starts a daemon again unless it exits with 0, so `quits` is like a host without a service manager.
    for (arguments, reason) in [
        ("crashes.tar.gz", "exited"),
        ("--timeout 3s hangs", "was not back in the swarm after 3 s"),
        ("quits.deb", "exited"),
    ] {
        shell.sh("skep node activate node2").ok();
        let stopped = format!("stopped at node2: the new daemon {reason}; the old program was put back");
        shell.sh(&format!("skep upgrade --force {arguments}")).fails(&stopped);
        shell.sh(&format!("cmp $SKEP {}", program(&shell, 2))).ok();
    }
    assert_eq!(program(&shell, 1), shared);
    assert!(!shell.lab.data_root(1).join("upgrade/upload").exists());
    assert_eq!(shell.sh(TASKS).ok(), tasks);
}

#[test]
fn with_a_key_no_host_takes_a_file_that_another_has_signed_or_changed() {
    let Some(shell) = Shell::of(Lab::swarm(1, 1)) else { return };
    shell
        .sh("for key in own other; do minisign -GW -p $key.pub -s $key; done; skep settings set upgrade.key=@own.pub")
        .ok();
    let check = "skep upgrade --dry-run skep";
    shell.sh(&format!("cp $SKEP skep; {check}")).fails("demands a signature");
    shell.sh("echo >>skep").ok();
    shell.soon(&format!("minisign -Ss other -m skep; {check} --node node2"), "is not signed with the key");
    shell.sh(&format!("minisign -Ss own -m skep; {check}")).ok();
    shell.sh(&format!("echo >>skep; {check}")).fails("is not signed with the key");
}
