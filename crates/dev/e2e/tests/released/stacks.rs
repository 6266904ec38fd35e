//! Tests that stacks survive an upgrade from an earlier release of skep.
//!
//! Release 0.2.0 needs special care. Whenever a task started, that release copied the Compose project's files into the
//! folders that the task mounts writable.

use skep_e2e::shell::Shell;
use skep_e2e::{LATER, eventually};

use crate::deploy::project::{Project, has};
use crate::released::hosts::{FOURTH, SECOND, Upgrade, is_converted, load_on_all_hosts, new_program, released};

const COMPOSE: &str = r#"
name: shop
x-task: &task
  image: busybox
  pull_policy: never
  init: true
  command: sleep 1d
  environment: [EDITION]
  deploy: { placement: { constraints: [node.role == worker] } }
services:
  app:
    <<: *task
    volumes: ["./data:/m/data", "./pg:/m/pg", "./state.json:/m/state.json", "./absent:/m/absent", "named:/m/named"]
  nested:
    <<: *task
    volumes: ["./data/uploads:/m/uploads", "./data/app.conf:/m/app.conf:ro", "./site:/m/site"]
volumes: { named: }
"#;

const FUNCTIONS: &str = r#"deploy() { "${1:-$SKEP}" deploy --monitor 0s; }
    inside() { docker -H $HOST2 exec $(docker -H $HOST2 ps -qf name=shop_$1 | head -1) sh -ec "cd /m; $2"; }"#;

/// Tasks change, add and delete files. The second deploy puts the laptop's `data/db` in the place of the task's.
const SEED: &str = r#"mkdir -p data/uploads pg/global site
    for file in data/app.conf data/db data/notes data/deleted data/uploads/logo pg/PG_VERSION pg/global/pg_control \
        state.json site/index.html; do echo seeded >$file; done
    deploy $OLD
    inside app 'for file in data/db data/notes data/own pg/global/pg_control state.json absent/own named/own; do
        echo written >$file; done; rm data/deleted; chown 70:70 data/notes; chmod 600 data/own'
    inside nested 'echo written >uploads/photo; echo written >site/cache'
    echo laptop >data/db
    deploy $OLD
    inside app 'echo written later >>data/db'"#;

/// Lists every file that the tasks see, with its owner, mode and content.
const FILES: &str = r#"for service in app nested; do
        inside $service 'find . -type f | sort | while read f; do echo $(stat -c "%n %u:%g %a" $f; cat $f); done'
    done"#;

#[test]
fn folders_that_a_release_has_seeded_are_upgraded_without_a_changed_file() {
    let Some((hosts, lab)) = Upgrade::with_size(SECOND, 1, 1) else { return };
    let Some(mut shell) = Shell::of(lab) else { return };
    shell.export("OLD", &released(SECOND).to_string_lossy());
    shell.write("compose.yaml", COMPOSE);
    let lab = &shell.lab;
    lab.give_busybox();
    let run = |script: &str| shell.sh(&format!("{FUNCTIONS}\n{script}")).ok();
    run(SEED);
    let leftover = run("inside app 'ls -A data | grep skep-replaced'");
    let files = run(FILES);
    let keeps_files = |script: &str| {
        run(script);
        assert_eq!(run(FILES), files, "after `{script}`");
    };
    let containers = || run("docker -H $HOST2 ps -q");
    let restart_tasks = || {
        let old = containers();
        lab.change(1, "service update --detach --no-resolve-image --force shop_app");
        lab.change(1, "service update --detach --no-resolve-image --force shop_nested");
        eventually(LATER, "new tasks run", || containers().lines().filter(|id| !old.contains(id)).count() == 2);
        assert_eq!(run(FILES), files, "after a restart");
    };

    for node in [2, 1] {
        let before = containers();
        hosts.install(lab, node, &new_program());
        lab.await_node(1, 2, "Ready");
        assert_eq!((containers(), run(FILES)), (before, files.clone()), "after the upgrade of node{node}");
        restart_tasks();
    }
    eventually(LATER, "the swarm is converted", || is_converted(lab, 1));
    shell.soon("skep service explain shop_app", &leftover);

    keeps_files("deploy");
    keeps_files("EDITION=2 deploy");
    keeps_files("skep stack rollback shop");
    keeps_files("skep stack rollback shop 2");
    // The first revision has another `data/db`, so it may be refused.
    keeps_files("skep stack rollback shop 1 || [ $? = 1 ]");
    keeps_files("skep stack rm shop; deploy");

    run("echo edited >site/index.html; deploy");
    assert_eq!(run("inside nested 'cat site/index.html site/cache'"), "edited\nwritten");
}

const WEB: &str = "
name: shop
services:
  web: { image: skep/whoami, ports: ['8080:80'], scale: 4 }
  db: { image: busybox, pull_policy: never, init: true, command: sleep 1d, volumes: ['data:/data'], environment: [STEP] }
volumes: { data: }
";

#[test]
fn deploys_and_moves_of_volumes_work_at_every_step_of_an_upgrade_under_load() {
    deploy_and_move_at_every_step(SECOND);
}

#[test]
fn deploys_and_moves_of_volumes_work_at_every_step_of_an_upgrade_from_the_last_release() {
    deploy_and_move_at_every_step(FOURTH);
}

#[test]
fn a_stack_of_the_last_release_keeps_its_env_file_and_learns_its_project() {
    let Some((hosts, lab)) = Upgrade::with_size(FOURTH, 1, 0) else { return };
    let Some(mut shell) = Shell::of(lab) else { return };
    shell.export("OLD", &released(FOURTH).to_string_lossy());
    shell.lab.give_busybox();
    let task = "image: busybox, pull_policy: never, command: sleep 1d, stop_signal: SIGKILL";
    let compose = format!("services: {{ app: {{ {task}, environment: [API_KEY, EDITION] }} }}");
    let [shop, other] = ["shop", "other/shop"].map(|name| Project::new(&shell, name, &compose));
    shop.write(".env", "API_KEY=laptop-key");
    shop.write("prod.env", "API_KEY=leaked-key");
    shop.exits(0, "EDITION=1 $OLD deploy --monitor 0s --env-file prod.env; echo API_KEY=rotated-key >prod.env");
    shop.exits(0, "EDITION=2 skep deploy --monitor 0s --env-file prod.env");
    let tasks = shop.tasks("app");

    hosts.install(&shell.lab, 1, &new_program());
    eventually(LATER, "the swarm is converted", || is_converted(&shell.lab, 1));
    shop.exits(0, "EDITION=2 skep deploy --monitor 0s");
    assert_eq!(shop.tasks("app"), tasks);
    has(&other.deploy(1), &["of another project"]);
    shop.exits(0, "skep rollback");
    assert_eq!(shop.inside("app", "echo $EDITION $API_KEY"), "1 rotated-key");
}

fn deploy_and_move_at_every_step(release: &str) {
    let Some((hosts, lab)) = Upgrade::of(release) else { return };
    let Some(mut shell) = Shell::of(lab) else { return };
    shell.export("OLD", &released(release).to_string_lossy());
    shell.write("compose.yaml", WEB);
    let lab = &shell.lab;
    lab.give_busybox();
    shell.sh("$OLD deploy --monitor 0s; docker exec shop_db.1 sh -c 'echo orders >/data/rows'").ok();
    let load = load_on_all_hosts(lab);
    let move_to = |node: usize| {
        if shell.sh("skep volume ls --format {{.Home}}").ok() != format!("node{node}") {
            shell.sh(&format!("skep volume move shop_data node{node}")).ok();
        }
        shell.soon("docker exec shop_db.1 cat /data/rows", "orders");
    };

    // The worker comes last, so the volume moves between the releases in both directions, under both leaders.
    let leader = lab.await_leader(1);
    for node in (1..=3).filter(|node| *node != leader).chain([leader, 4]) {
        assert!(!is_converted(lab, 1), "converted before node{node} was upgraded");
        hosts.upgrade(lab, node);
        move_to(node);
        move_to(4);
        shell.sh(&format!("STEP=old{node} $OLD deploy --monitor 0s; STEP=new{node} skep deploy --monitor 0s")).ok();
    }
    eventually(LATER, "all managers have converted the state", || (1..=3).all(|manager| is_converted(lab, manager)));
    move_to(1);
    let (answered, lost) = load.so_far();
    assert!(lost.is_empty() && answered > 100, "{answered} answered, lost: {lost:?}");
}
