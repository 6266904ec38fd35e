//! Tests that projects which work under Compose also deploy on skep. The projects include an etcd cluster, programs
//! that keep exiting until their database answers, and one-shot services.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use skep_e2e::shell::Shell;
use skep_e2e::{Lab, eventually};

use super::site::{ROUNDS, in_time};
use crate::deploy::project::{Project, has, swarm};

#[test]
fn etcd_forms_its_cluster_although_each_member_is_healthy_only_with_the_others() {
    let Some(shell) = swarm(1, 1) else { return };
    shell.lab.give_program("server", "/usr/bin/etcd");
    shell.lab.give_program("client", "/usr/bin/etcdctl");
    shell.sh("printf 'FROM server\nCOPY --from=client / /' | DOCKER_BUILDKIT=0 docker build -qt etcd -").ok();
    let member = |name: &str| {
        format!(
            "
  {name}:
    image: etcd
    command: >
      etcd --name {name} --listen-peer-urls http://0.0.0.0:2380 --initial-advertise-peer-urls http://{name}:2380
      --initial-cluster a=http://a:2380,b=http://b:2380,c=http://c:2380
    healthcheck: {{test: [CMD, etcdctl, endpoint, health], interval: 5s, retries: 9}}"
        )
    };
    let cluster = Project::new(&shell, "etcd", &format!("services:{}", ["a", "b", "c"].map(member).concat()));
    cluster.deploy(0);
    shell.soon("docker exec etcd_a.1 etcdctl put colour green; docker exec etcd_c.1 etcdctl get colour", "green");
}

#[test]
fn a_shared_variable_is_changed_although_the_application_exits_until_its_database_is_back() {
    const SHOP: &str = "
services:
  db: {image: busybox, init: true, env_file: .env, volumes: ['data:/d'], command: sh -c 'sleep 8; nc -ll -p 5432 -e true'}
  app:
    {image: busybox, init: true, env_file: .env, restart: always, depends_on: [db],
     command: sh -c 'test $$TITLE != broken && nc -w 2 db 5432 && sleep 1d'}
volumes: {data: }";
    let Some(shell) = swarm(1, 0) else { return };
    let shop = Project::new(&shell, "shop", SHOP);
    for title in ["one", "two"] {
        shop.exits(0, &format!("echo TITLE={title} >.env; skep deploy"));
        shell.soon("skep stack ls", "running");
    }
    shop.exits(3, "echo TITLE=broken >.env; skep deploy");
    assert_eq!(shop.inside("app", "echo $TITLE"), "two");
}

#[test]
fn a_writer_outlives_a_slow_check_and_a_check_that_cannot_run_ends_the_deploy() {
    const SHOP: &str = "
services:
  db:
    {image: busybox, init: true, command: sleep 1d, volumes: ['data:/d'],
     healthcheck: {test: 'test ! -e /d/busy || sleep 9', interval: 1s, timeout: 2s, retries: 1}}
volumes: {data: }";
    let Some(shell) = swarm(1, 0) else { return };
    let shop = Project::new(&shell, "shop", SHOP);
    shop.deploy(0);
    let writer = shop.tasks("db");
    shop.inside("db", "touch /d/busy");
    shell.soon("skep stack ls", "its health check is too slow");
    shell.lab.lab(&["restart", "node1"]).ok();
    shell.soon("docker exec shop_db.1 rm -f /d/busy; skep stack ls", "running");
    assert_eq!(shop.tasks("db"), writer);
    shop.edit("compose.yaml", "'test ! -e /d/busy || sleep 9'", "[CMD, curl, localhost]");
    has(&shop.deploy(3), &["its health check cannot run", "\"curl\""]);
    in_time(&shell, "skep timeline --kind check", "shop_db.1 is healthy again");
}

/// `SKEP_PROJECT_SEEDS=FIRST..END` tries other seeds. With `SKEP_PROJECT_PEER=dockerd`, Compose runs on that.
#[test]
fn generated_projects_end_as_under_compose() {
    let Some(shell) = swarm(1, 0) else { return };
    let peer = std::env::var("SKEP_PROJECT_PEER").ok().map(|daemon| Lab::peer(&daemon, &["--workers", "0"]));
    peer.iter().for_each(Lab::give_busybox);
    let engine = peer.as_ref().unwrap_or(&shell.lab).socket(1);
    let seeds = std::env::var("SKEP_PROJECT_SEEDS").unwrap_or("0..4".to_owned());
    let (first, end) = seeds.split_once("..").expect("FIRST..END");
    for seeds in Vec::from_iter(first.parse::<u64>().unwrap()..end.parse().unwrap()).chunks(4) {
        std::thread::scope(|scope| seeds.iter().for_each(|seed| _ = scope.spawn(|| compare(&shell, engine, *seed))));
    }
}

fn compare(shell: &Shell, engine: &str, seed: u64) {
    let (name, file) = (format!("seed{seed}"), generate(seed));
    let project = Project::new(shell, &name, &file);
    let compose = format!("DOCKER_HOST=unix://{engine} $SKEP_COMPOSE_ORACLE -p compose{seed}");
    let started = project.sh(&format!("{compose} up -d"));
    let is_up = started.code == 0;
    let deployed = project.sh("skep deploy");
    let (mut last, mut gets_further) = (String::new(), false);
    eventually(ROUNDS, &format!("seed {seed} ends alike:\n{file}\n{started:#?}\n{deployed:#?}"), || {
        let [theirs, ours] = [format!("{compose} exec -T s0"), format!("docker exec {name}_s0.1")]
            .map(|exec| project.sh(&format!("{exec} sort /d/log")).stdout);
        let both = format!("seed {seed} under Compose:\n{theirs}under skep:\n{ours}");
        if std::mem::replace(&mut last, both) != last {
            eprintln!("{last}");
        }
        // Compose may give up on a dependency that restarts. A deploy gets further then.
        gets_further = !is_up && deployed.code == 0 && ours != theirs && theirs.lines().all(|line| ours.contains(line));
        !theirs.is_empty() && (ours == theirs || gets_further)
    });
    let codes = project.sh(&format!("{compose} ps -a --status exited --format '{{{{.ExitCode}}}}'")).ok();
    assert_eq!(
        deployed.code == 0,
        gets_further || (is_up && !codes.contains('1')),
        "seed {seed}:\n{file}\n{deployed:#?}"
    );
    project.sh(&format!("{compose} down -v -t 0; skep stack rm {name}")).ok();
}

/// Makes a chain of servers and one-shots. Each notes in `/d/log` that it listens, or that it has run.
fn generate(seed: u64) -> String {
    let mut dice = StdRng::seed_from_u64(seed);
    let count = dice.random_range(3..=5);
    let mut file = "volumes: {data: }\nservices:\n".to_owned();
    let (mut gate, mut needs) = (String::new(), String::new());
    for number in 0..count {
        let name = format!("s{number}");
        let is_one_shot = number > 0 && dice.random_bool(0.5);
        let mut pick = |options: &[&'static str]| options[dice.random_range(0..options.len())];
        // Without a restart, the end of a program that needs another would depend on a race.
        let restart = match (needs.is_empty(), is_one_shot) {
            (true, true) => pick(&["", "restart: 'no',", "restart: on-failure,", "restart: 'on-failure:1',"]),
            (true, false) => pick(&["", "restart: always,"]),
            (false, true) => "restart: on-failure,",
            (false, false) => pick(&["restart: on-failure,", "restart: unless-stopped,"]),
        };
        let (script, check, condition) = if is_one_shot {
            let script =
                format!("echo {name} ran >>/d/log; test $$(grep -c {name} /d/log) -gt {}", pick(&["0", "0", "1", "2"]));
            (script, "", "completed_successfully")
        } else {
            let script =
                format!("sleep {}; echo {name} listens >>/d/log; nc -ll -p 7000 -e true", pick(&["0", "3", "7"]));
            let check = pick(&["", "healthcheck: {test: nc 127.0.0.1 7000, interval: 1s, retries: 99},"]);
            (script, check, if check.is_empty() { "started" } else { pick(&["started", "healthy"]) })
        };
        file += &format!(
            "  {name}: {{image: busybox, init: true, volumes: ['data:/d'], {restart} {check} {gate} command: [sh, -ec, '{needs}{script}']}}\n"
        );
        gate = format!("depends_on: {{{name}: {{condition: service_{condition}}}}},");
        needs = if condition == "started" { format!("nc -w 2 {name} 7000; ") } else { String::new() };
    }
    file
}

#[test]
fn a_worker_that_exits_with_0_after_each_round_is_not_failing() {
    let Some(shell) = swarm(1, 0) else { return };
    Project::new(&shell, "shop", "services: {worker: {image: busybox, command: sleep 15, restart: always}}").deploy(0);
    in_time(&shell, "docker service ps shop_worker | grep -c Complete", "2");
    shell.soon("skep stack ls", "running");
    assert!(!shell.sh("skep timeline --kind crash").ok().contains("shop_worker"));
}
