//! Tests of deploying new versions of a web shop that needs a database migration: the order of the steps, the result,
//! and what happens when the client or the leading manager dies.

use std::net::SocketAddr;
use std::time::Duration;

use skep_e2e::load::{self, Load};
use skep_e2e::shell::Shell;
use skep_e2e::{Following, LATER, Lab, eventually};

use crate::deploy::project::{DEPLOY, Project, has, swarm};

/// The database is a web server that logs each migration. A migration fails without it, and a web fails without its
/// version's migration, so a task that starts early shows as a failed one.
const SHOP: &str = r#"
x-check: &check {test: "wget -qO- localhost", interval: 200ms}
services:
  db:
    image: busybox
    command: sh /db/start
    volumes: ["./db:/db:ro"]
    healthcheck: *check
    stop_grace_period: 100ms
  migrate:
    build: &build
      context: app
      args: {VERSION: "${VERSION}"}
    command: sh /app/migrate
    depends_on: {db: {condition: service_healthy}}
  web:
    build: *build
    command: sh /app/web
    ports: ["8080:80"]
    healthcheck: *check
    stop_grace_period: 300ms
    deploy: {replicas: 2}
    depends_on: {migrate: {condition: service_completed_successfully}}
"#;

const DATABASE: &str = r#"mkdir -p /www/cgi-bin; cd /www; echo ready >index.html; echo open >gate
printf '#!/bin/sh\necho $QUERY_STRING >>/www/log; echo' >cgi-bin/add; chmod +x cgi-bin/add
sleep 0.5; exec httpd -f"#;

/// It waits while the test holds the gate closed.
const MIGRATION: &str = r#"set -e; wget -qO- db/cgi-bin/add?$VERSION
until wget -qO- db/gate | grep -q open; do sleep 0.1; done
[ $VERSION != broken ] || { printf '\033[2Jno such table: orders\n'; exit 1; }"#;

const WEB: &str = r#"set -e; wget -qO- db/log | grep -x $VERSION
echo "Host: web $VERSION" >/tmp/index.html; exec httpd -f -h /tmp"#;

fn shop(shell: &Shell) -> Project<'_> {
    let shop = Project::new(shell, "shop", SHOP);
    shop.write(".env", "VERSION=1\n");
    shop.write("db/start", DATABASE);
    shop.write("app/Dockerfile", "FROM busybox\nCOPY . /app\nARG VERSION\nENV VERSION=$VERSION\n");
    shop.write("app/migrate", MIGRATION);
    shop.write("app/web", WEB);
    shop
}

/// The versions whose migration has started, in order.
fn migrations(shop: &Project<'_>) -> String {
    shop.inside("db", "echo $(cat /www/log)")
}

#[test]
fn a_release_migrates_once_and_loses_no_request_and_a_broken_one_changes_nothing() {
    let Some(shell) = swarm(1, 2) else { return };
    let shop = shop(&shell);
    has(&shop.deploy(0), &["Read .env, compose.yaml", "+ create  shop_web", "*:8080->80/tcp"]);
    let states = "skep stack ps shop --all --format '{{.Service}} {{.State}}'";
    assert_eq!(shop.sh(states).ok(), "db running\nmigrate complete\nweb running\nweb running");

    let state = "docker service inspect -f {{.Version.Index}} shop_db shop_migrate shop_web
        skep stack ps shop --all -q; skep stack history shop -q";
    let before = shop.sh(state).ok();
    shop.write("app/.dockerignore", ".*\nnotes");
    shop.write("app/notes", "no part of the image");
    assert!(!shop.deploy(0).contains("Plan for"));
    assert_eq!(shop.sh(state).ok(), before);

    // No wait comes first: exit code 0 promises that every host routes to the tasks.
    let port = |host| format!("{}:8080", shell.lab.address(host)).parse().expect("an address");
    let ports: Vec<SocketAddr> = (1..=3).map(port).collect();
    let load = Load::start(1, Duration::from_millis(20), &ports, load::get);
    let database = shop.tasks("db");
    shop.write(".env", "VERSION=2\n");
    has(&shop.deploy(0), &["> run     shop_migrate", "~ update  shop_web", "= keep    shop_db"]);
    assert_eq!(shop.sh("get http://$NODE1:8080; get http://$NODE3:8080").ok(), "Host: web 2\nHost: web 2");
    assert!(!shop.sh(states).ok().contains("failed"));

    let webs = shop.tasks("web");
    shop.write(".env", "VERSION=broken\n");
    let output = shop.deploy(3);
    has(&output, &["Cause: shop_migrate", "| no such table: orders"]);
    assert!(!output.contains('\x1b'), "{output:?}");
    assert_eq!((shop.tasks("web"), shop.tasks("db")), (webs, database));

    shop.exits(0, "skep rollback shop 1");
    assert_eq!(shop.sh("get http://$NODE2:8080").ok(), "Host: web 1");
    assert_eq!(migrations(&shop), "1 2 broken");
    let (answered, lost) = load.so_far();
    assert!(lost.is_empty() && answered > 50, "{answered} answered, lost: {lost:?}");
    let history = shop.sh("skep stack history shop --format '{{.Revision}}{{.Current}} {{.State}}'").ok();
    assert_eq!(history, "1 deployed\n2 deployed\n3 rolled back\n4* deployed");
}

#[test]
fn a_deploy_outlasts_its_client_and_its_leader() {
    let Some(shell) = swarm(3, 0) else { return };
    let shop = shop(&shell);
    shop.deploy(0);
    let set_gate = |state: &str| shop.inside("db", &format!("echo {state} >/www/gate"));
    // Returns while the version's migration runs.
    let begin = |version: &str, host: usize| {
        set_gate("closed");
        shop.write(".env", &format!("VERSION={version}\n"));
        let line = format!("cd shop; exec $SKEP {} -H $HOST{host} 2>&1", DEPLOY.trim_start_matches("skep "));
        let client = Following::start(shell.script(&line));
        eventually(LATER, "the migration starts", || migrations(&shop).ends_with(version));
        client
    };

    drop(begin("2", 1));
    set_gate("open");
    shell.soon("skep stack history shop --format '{{.Revision}} {{.State}}'", "2 deployed");

    let mut client = begin("3", 1);
    client.interrupt();
    assert_eq!(client.await_end(), 5);
    client.await_text("The swarm goes on with revision 3 of shop");
    set_gate("open");
    shop.deploy(0);

    let leader = shell.lab.await_leader(1);
    let mut client = begin("4", leader);
    shell.lab.kill_daemon(leader);
    set_gate("open");
    eventually(LATER, "the client sees the end", || client.seen().contains("8080->80"));
    assert_eq!(client.await_end(), 0);
    has(&client.seen(), &["trying again"]);
    assert_eq!(shop.sh("get http://$NODE2:8080").ok(), "Host: web 4");
    assert_eq!(migrations(&shop), "1 2 3 4");
    assert_eq!(shop.sh("skep stack history shop -q").ok(), "1\n2\n3\n4");
}

/// A command that asks a manager for the progress of the stack `idle`, and prints the HTTP status.
fn progress(node: usize, revision: u64) -> String {
    let url = format!("http://skep/skep/stacks/idle/progress?revision={revision}");
    format!("curl -s -m 10 -w 'status %{{http_code}}' --unix-socket ${{HOST{node}#unix://}} '{url}'")
}

#[test]
fn a_manager_without_a_leader_does_not_deny_a_revision_that_it_has_missed() {
    let Some(shell) = swarm(3, 0) else { return };
    shell.lab.lab(&["partition", "node3"]).ok();
    shell.lab.await_node(1, 3, "Down");
    shell.sh("echo 'services: {web: {image: busybox, deploy: {replicas: 0}}}' >compose.yaml").ok();
    shell.sh("skep deploy --project-name idle --detach").ok();
    shell.soon(&progress(3, 1), "status 503");

    shell.lab.lab(&["heal"]).ok();
    shell.soon(&progress(3, 1), "status 200");
    shell.soon(&progress(3, 2), "status 404");
}

#[test]
fn a_manager_with_a_stalled_disk_does_not_deny_a_revision_that_it_has_missed() {
    let lab = Lab::up(&["--managers", "3", "--workers", "0", "--disk", "512M", "--disk-type", "ext4"]);
    let Some(mut shell) = Shell::of(lab) else { return };
    shell.lab.give_busybox();
    let leader = shell.lab.await_leader(1);
    let follower = leader % 3 + 1;
    shell.export("DISK", &shell.lab.data_root(follower).display().to_string());
    shell.sh("echo 'services: {web: {image: busybox, deploy: {replicas: 0}}}' >compose.yaml").ok();
    let first = progress(follower, 1);

    // Without a disk of its own, the freeze would hit this machine's file system. The follower still applies the first
    // write, and gets the next ones seconds later.
    let stalled = format!(
        r#"mountpoint -q "$DISK"
        trap 'fsfreeze --unfreeze "$DISK"' EXIT
        fsfreeze --freeze "$DISK"
        DOCKER_HOST=$HOST{leader}
        timeout 30 docker node update --label-add stalled=yes self
        timeout 30 "$SKEP" deploy --project-name idle --detach
        {first} || true"#
    );
    let answer = shell.sh(&stalled).ok();
    assert!(answer.ends_with("status 503") || answer.ends_with("status 200"), "{answer}");

    shell.soon(&first, "status 200");
    shell.soon(&progress(follower, 2), "status 404");
}
