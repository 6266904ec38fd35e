//! Tests that services and containers go on running through an upgrade.

use std::collections::BTreeMap;
use std::process::Command;

use skep_e2e::compare::{await_unchanged, get};
use skep_e2e::{LATER, Lab, Ran, SOON, eventually};

use crate::released::hosts::{NOVEMBER, Upgrade, load_on_all_hosts, new_program};

#[test]
fn a_released_swarm_is_upgraded_host_by_host_under_load() {
    let Some((hosts, lab)) = &Upgrade::of(NOVEMBER) else { return };
    lab.give_busybox();
    lab.docker_with_input(1, &["secret", "create", "password", "-"], b"hidden").ok();
    lab.docker_with_input(1, &["config", "create", "settings", "-"], b"as they were").ok();
    lab.docker(1, "network create -d overlay --attachable front").ok();
    lab.docker(1, "service create --detach --name web --replicas 4 --network front --publish 8080:80 skep/whoami").ok();
    lab.docker_words(
        1,
        &[
            "service",
            "create",
            "--detach",
            "--name",
            "db",
            "--mode",
            "global",
            "--stop-grace-period",
            "100ms",
            "--network",
            "front",
            "--secret",
            "password",
            "--config",
            "settings",
            "--mount",
            "type=volume,src=data,dst=/data",
            "--env",
            "A=1",
            "busybox",
            "sh",
            "-c",
            "cat /run/secrets/password >/data/file; exec sleep 100000",
        ],
    )
    .ok();
    lab.docker(4, "run -d --name plain --network front -v own:/own busybox sleep 100000").ok();
    lab.await_running("web", 4);
    lab.await_running("db", 4);

    let said =
        ["/services", "/secrets", "/configs", "/networks/front"].map(|path| (path.into(), get(lab.socket(1), path)));
    let said = BTreeMap::from(said);
    let containers: Vec<_> = (1..=4).map(|node| containers(lab, node)).collect();
    let load = load_on_all_hosts(lab);

    // Workers come first and the leader last, as in docs/reference/upgrading.md.
    let leader = lab.await_leader(1);
    let mut tokens = Vec::new();
    let followers = (1..=3).filter(|node| *node != leader);
    for node in [4].into_iter().chain(followers).chain([leader]) {
        hosts.upgrade(lab, node);
        // Writes through old and new managers are visible on all of them, and earlier objects are unchanged.
        for through in 1..=3 {
            let name = format!("after-{node}-through-{through}");
            lab.docker_with_input(through, &["config", "create", &name, "-"], name.as_bytes()).ok();
            for reader in 1..=3 {
                eventually(SOON, "it is read", || lab.docker(reader, &format!("config inspect {name}")).code == 0);
            }
        }
        // Managers of both releases store a token, also under an old leader.
        if node != 4 {
            let host = format!("--host=unix://{}", lab.socket(node));
            if node != leader {
                eventually(LATER, "`skep swarm upgrade` names the old hosts", || {
                    let words = ["swarm", "upgrade", "--dry-run", "/bin/true", &host];
                    let output = Command::new(new_program()).args(words).output().expect("skep runs");
                    String::from_utf8_lossy(&output.stderr).contains(&format!("node{leader} (0.1.0)"))
                });
            }
            let created = Command::new(new_program()).args(["token", "create", &format!("t{node}"), &host]).output();
            tokens.push(Ran::new("skep token create".into(), created.expect("skep runs")).ok());
        }
        // Ignore a network's containers, because each host lists its own.
        (1..=3).for_each(|reader| await_unchanged(lab.socket(reader), &said, &["Containers"]));
    }

    let (answered, lost) = load.so_far();
    // A host that leaves the first release connects to the ingress network in another way. This breaks connections that
    // are open through its mesh at that moment.
    assert!(lost.len() <= 4 && answered > 100, "{answered} answered, lost: {lost:?}");
    let given_up = Vec::from_iter((1..=4).filter(|node| was_given_up(lab, *node)));
    for (node, before) in (1..).zip(&containers) {
        if given_up.is_empty() {
            assert_eq!(&self::containers(lab, node), before, "containers of node{node} went on");
        } else {
            // The tasks of a host that was given up have moved to the others, and may still be moving.
            let must_stay = |container: &&String| !given_up.contains(&node) || container.starts_with("/plain ");
            for container in before.iter().filter(must_stay) {
                let name = container.split(' ').next().expect("a name");
                assert_eq!(describe(lab, node, &[name]), std::slice::from_ref(container));
            }
        }
        eventually(LATER, "db to have its secret, volume and config", || {
            let db = lab.docker(node, "ps -q --filter label=com.docker.swarm.service.name=db").ok();
            let read = lab.docker(node, &format!("exec {db} cat /run/secrets/password /data/file /settings"));
            read.stdout == "hiddenhiddenas they were"
        });
    }
    for (node, token) in (1..=3).flat_map(|node| tokens.iter().map(move |token| (node, token))) {
        let curl = ["curl", "-s", "--unix-socket", "/run/skep/readonly.sock", "--oauth2-bearer", token];
        let session = [&curl[..], &["http://d/skep/session"]].concat();
        eventually(SOON, "the token is known", || lab.on(node, &session).ok().contains("token t"));
    }
    eventually(LATER, "all hosts report their new version", || {
        let versions = lab.docker(1, "node ls --format {{.EngineVersion}}").ok();
        versions.lines().eq([env!("CARGO_PKG_VERSION"); 4])
    });
    // All objects can still be changed.
    lab.change(leader, "service update --detach --env-add B=2 db");
    lab.scale(1, "web", 6);
    lab.await_running("web", 6);
    eventually(LATER, "the update is done", || {
        let state = lab.docker(1, "service inspect db --format {{.UpdateStatus.State}}").stdout;
        state.trim() == "completed"
    });
}

/// Running containers, with their start times.
fn containers(lab: &Lab, node: usize) -> Vec<String> {
    let ids = lab.docker(node, "ps -q --no-trunc").ok();
    describe(lab, node, &Vec::from_iter(ids.lines()))
}

fn describe(lab: &Lab, node: usize, containers: &[&str]) -> Vec<String> {
    let inspect =
        ["inspect", "--format", "{{.Name}} {{.Id}} {{.State.Running}} {{.State.StartedAt}} {{.RestartCount}}"];
    let words = [&inspect[..], containers].concat();
    let mut all: Vec<String> = lab.docker_words(node, &words).ok().lines().map(str::to_owned).collect();
    all.sort();
    all
}

/// Whether its daemon was away for more than three seconds, as on a busy machine. Then its tasks were moved.
fn was_given_up(lab: &Lab, node: usize) -> bool {
    let id = lab.docker(1, &format!("node inspect --format {{{{.ID}}}} node{node}")).ok();
    let said = format!("node is down node.id={id}");
    (1..=3).any(|manager| {
        let log = lab.data_root(manager).with_file_name("daemon.log");
        std::fs::read_to_string(log).expect("a daemon's log").contains(&said)
    })
}
