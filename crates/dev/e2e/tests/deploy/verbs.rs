//! Tests of skep's counterparts of `docker compose` commands, such as `stop`, `start` and `run`, in the cases where a
//! swarm differs from one host.

use skep_e2e::{LATER, eventually};

use super::project::{DEPLOY, Project, has, swarm};

/// Each service notes its start and its end in one file.
const SHOP: &str = r#"
x-all: &all
  image: busybox
  entrypoint: [sh, -c]
  command: ['[ x$$V != xcrash ] || exit 1; trap "echo -$$N >>/data/log; exit" TERM; echo +$$N$$V >>/data/log; httpd -h /data; sleep 1d & wait']
  volumes: ['data:/data']
services:
  db:
    <<: *all
    environment: [N=db]
    healthcheck: {test: 'wget -qO- 127.0.0.1/log', interval: 1s, retries: 60}
    deploy: {placement: {constraints: [node.role == worker]}}
  migrate:
    <<: *all
    command: ['echo migrate >>/data/log; test ${V:-1} != bad']
    depends_on: {db: {condition: service_healthy}}
  web:
    <<: *all
    environment: [N=web, 'V=${V:-1}']
    depends_on: {migrate: {condition: service_completed_successfully}}
    deploy: {labels: {skep.http: 'http://shop.test'}}
volumes: {data: }"#;

/// Returns the notes since the last call.
#[track_caller]
fn notes(shop: &Project<'_>) -> String {
    shop.sh("skep run --no-deps web 'xargs </data/log; : >/data/log'").ok()
}

#[test]
fn a_stack_stops_and_starts_in_order_shows_a_page_and_repeats_no_migration() {
    let Some(shell) = swarm(1, 1) else { return };
    let shop = Project::new(&shell, "shop", SHOP);
    shop.deploy(0);
    assert_eq!(notes(&shop), "+db migrate +web1");
    shop.exits(0, "skep stop");
    assert_eq!(notes(&shop), "-web -db");
    shell.soon("get shop.test/log", "Down for maintenance");
    shell.says("get -i shop.test/log", "503");
    assert_eq!(shop.sh("skep stack ls --format '{{.State}} {{.Revision}}'").ok(), "stopped 1");
    has(&shop.exits(0, "skep explain shop_web; skep ps"), &["stopped by a user", "web: stopped"]);
    assert!(!shop.exits(0, "skep alert ls").contains("shop_web"));

    shop.exits(0, "skep start web");
    shell.soon("get shop.test/log", "+web1");
    assert_eq!(notes(&shop), "+db +web1");

    // The old version must not run on the data of the migration.
    shop.exits(0, "skep stop web");
    shop.exits(3, &format!("V=bad {DEPLOY}"));
    shop.exits(3, "V=crash skep deploy --monitor 1m");
    shell.soon("skep ps -p shop", "web: stopped");
    assert!(!notes(&shop).contains("+web"));
    has(&shop.exits(0, &format!("V=2 {DEPLOY}")), &["these stopped services start: web"]);
    assert_eq!(notes(&shop), "migrate +web2");

    shop.exits(0, "skep restart web; skep rollback");
    assert_eq!(notes(&shop), "-web +web2 -web +web1");
}

#[test]
fn the_restart_of_a_server_that_crashes_at_each_start_ends() {
    let Some(shell) = swarm(1, 0) else { return };
    let compose = "
services:
  db:
    image: busybox
    restart: always
    expose: [80]
    volumes: ['data:/data']
    init: true
    command: [sh, -c, 'if [ -e /data/typo ]; then sleep 1; echo stray word; exit 1; fi; exec httpd -f']
volumes: {data: }";
    let shop = Project::new(&shell, "shop", compose);
    shop.deploy(0);
    shop.exits(0, "skep exec -T db touch /data/typo");
    shop.exits(0, "(skep restart db || echo status $?) >restarted 2>&1 &");
    eventually(LATER * 4, "the end of the restart", || shop.sh("cat restarted").ok().contains("status 1"));
    shell.soon("skep explain shop_db", "ago: stray word");
}

#[test]
fn global_scheduled_and_sleeping_services_stay_stopped_until_they_are_started_or_updated() {
    let Some(shell) = swarm(1, 1) else { return };
    let compose = "
x-all: &all {image: busybox, init: true, command: httpd -f -h /etc}
services:
  agent: {<<: *all, deploy: {mode: global}}
  nightly: {<<: *all, deploy: {labels: {skep.cron: '@yearly'}}}
  web: {<<: *all, deploy: {labels: {skep.http: 'http://shop.test', skep.scale: 0..1}}}";
    let shop = Project::new(&shell, "shop", compose);
    shop.deploy(0);
    shop.exits(0, "skep schedule run --detach shop_nightly");
    shell.soon("skep -p shop ps --services", "nightly");
    shop.exits(0, "skep stop");
    shell.soon("get shop.test", "Down for maintenance");
    assert_eq!(shop.sh("docker ps -q; docker -H $HOST2 ps -q").ok(), "");
    shop.sh("skep schedule run shop_nightly").fails("is stopped");

    shell.change("docker service update -d --env-add A=1 shop_agent");
    shell.soon("skep service ls", "2/2");
    shop.deploy(0);
    assert_eq!(shop.sh("skep service ls --format '{{.State}}' | xargs").ok(), "running scheduled running");
}

#[test]
fn a_run_outlives_a_deploy_and_is_removed_when_its_client_vanishes() {
    let Some(shell) = swarm(1, 1) else { return };
    let shop = Project::new(&shell, "shop", SHOP);
    shop.deploy(0);
    shop.sh("skep run db").fails("a second server on the data of db");
    shop.sh("skep run --entrypoint missing db").fails("the command has not run");
    shop.exits(9, "skep run web 'echo private; exit 9'");
    assert!(!shop.exits(0, "skep logs").contains("private"));

    let waiting = "until [ -e /data/go ]; do sleep 1; done; echo done";
    let detached = shop.sh(&format!("skep run --detach web '{waiting}'")).ok();
    shop.exits(0, &format!("$SKEP run web 'echo begun; {waiting}' >kept 2>&1 &"));
    shell.soon("cat shop/kept", "begun");
    shop.exits(0, "$SKEP run migrate 'echo begun; sleep 1d' >lost 2>&1 & echo $! >client");
    shell.soon("cat shop/lost", "begun");
    has(&shop.exits(0, "kill -9 $(cat client); skep ps"), &["shop_migrate-run-", &detached]);
    shop.exits(0, &format!("V=2 {DEPLOY}"));
    assert_eq!(shop.sh("skep stack ls --format '{{.State}} {{.Revision}} {{.Services}}'").ok(), "running 2 3");

    let is_gone = || !shop.exits(0, "docker service ls; docker -H $HOST2 ps -a").contains("migrate-run");
    eventually(3 * LATER, "the end of the lease", is_gone);
    shop.inside("db", "touch /data/go");
    shell.soon("cat shop/kept", "done");
    shell.soon(&format!("skep logs -p shop {detached}"), "done");
}

#[test]
fn a_lost_connection_of_exec_is_no_end_of_its_input() {
    let Some(shell) = swarm(1, 1) else { return };
    let compose = "services: {web: {image: busybox, command: [httpd, -f], stop_signal: SIGKILL,
        deploy: {placement: {constraints: [node.role==worker]}}}}";
    let shop = Project::new(&shell, "shop", compose);
    shop.deploy(0);
    let reader = "exec -T web sh -c 'cat | (tee /input; touch /ended)'";
    shop.exits(0, &format!("echo whole | skep {reader}; skep exec -T web rm /input /ended"));

    // The client has its own input open for writing, so that never ends.
    shop.exits(0, &format!("mkfifo input; $SKEP {reader} <>input >output 2>&1 & echo $! >client; echo half >input"));
    shell.soon("cat shop/output", "half");
    shop.exits(0, "kill -9 $(cat client)");
    shell.soon("skep exec -p shop -T web ps | grep -q 'tee /inpu[t]' || echo gone", "gone");
    shop.exits(1, "skep exec -T web test -e /ended");
}

#[test]
fn an_operator_has_every_verb_for_its_own_stack_and_none_for_another() {
    let Some(shell) = crate::operations::setup::swarm(1, 1) else { return };
    let shop = Project::new(&shell, "shop", SHOP);
    shop.deploy(0);
    let [own, other] = ["shop", "blog"].map(|stack| {
        let token = shell.sh(&format!("skep token create {stack} --role operator:{stack}")).ok();
        format!("SSL_CERT_FILE=../ca.pem SKEP_URL=https://$NODE1 SKEP_TOKEN={token} $SKEP_CLIENT_BIN")
    });
    assert_eq!(shop.sh(&format!("echo row | {own} run web cat")).ok(), "row");
    shop.sh(&format!("{own} down -vy")).fails("needs the role admin");
    let verbs = [
        "run web true",
        "exec web true",
        "cp compose.yaml web:/data",
        "cp web:/data/log .",
        "restart web",
        "stop",
        "start",
        "down",
    ];
    for verb in verbs {
        shop.exits(1, &format!("{other} {verb}"));
        shop.exits(0, &format!("{own} {verb}"));
    }
}

#[test]
fn a_pulled_image_waits_for_the_deploy_of_its_service_and_down_spares_folders() {
    let Some(shell) = swarm(1, 0) else { return };
    let compose = "
x-all: &all {image: app, init: true, command: sleep 1d}
services:
  web: {<<: *all, volumes: ['data:/data', './uploads:/uploads']}
  worker: *all
volumes: {data: }";
    let shop = Project::new(&shell, "shop", compose);
    let build =
        |version: u8| shell.sh(&format!("printf 'FROM busybox\\nENV V={version}' | docker build -q -t app -")).ok();
    let versions = || ["web", "worker"].map(|service| shop.inside(service, "echo $V"));
    build(1);
    shop.deploy(0);
    build(2);
    has(&shop.exits(0, "skep pull"), &["shop_web, shop_worker"]);
    shop.exits(2, "skep deploy --dry-run");
    assert_eq!(versions(), ["1", "1"]);
    shop.exits(0, &format!("{DEPLOY} web"));
    assert_eq!(versions(), ["2", "1"]);
    shop.deploy(0);
    assert_eq!(versions(), ["2", "2"]);
    shop.exits(0, "skep rollback 1");
    assert_eq!(versions(), ["1", "1"]);

    shop.sh("skep restart wroker").fails("Did you mean worker?");
    shop.sh("skep ps -p shpo").fails("Did you mean shop?");
    shop.exits(0, "COMPOSE_PROJECT_NAME=blog skep exec shop_web true");
    shop.exits(1, "skep exec -p blog shop_web true");
    shop.sh("skep stack rm").fails("name the stack");
    shop.inside("web", "touch /data/row /uploads/photo");
    shop.sh("skep down -v").fails("THE DATA in shop_data.");
    has(&shop.exits(0, "skep down -vy"), &["These volumes stay", "shop_files.uploads"]);
    shop.exits(0, DEPLOY);
    assert_eq!(shop.inside("web", "ls /data; ls /uploads"), "photo");
    shop.exits(0, "skep volume undo shop_data");
    shell.soon("skep exec -p shop web ls /data", "row");
}

#[test]
fn a_lost_connection_or_a_stop_never_passes_for_the_end_of_a_run() {
    let Some(shell) = swarm(1, 1) else { return };
    let shop = Project::new(&shell, "shop", SHOP);
    shop.deploy(0);
    // The pipe is open for writing too, so the input has no end.
    shop.exits(
        0,
        "mkfifo pipe; (skep run web 'echo begun; cat; echo whole >>/data/log' <>pipe || echo failed) >cut 2>&1 &",
    );
    shell.soon("cat shop/cut", "begun");
    shell.lab.lab(&["restart", "node2"]).ok();
    shell.soon("cat shop/cut", "is not complete\nfailed");
    shell.soon("echo [$(docker -H $HOST2 ps -aqf name=run)]", "[]");
    assert_eq!(notes(&shop), "+db migrate +web1");

    shop.exits(0, "(skep run web 'trap \"exit 0\" TERM; echo begun; sleep 1d & wait' || echo failed) >ended 2>&1 &");
    shell.soon("cat shop/ended", "begun");
    shop.exits(0, "skep stop $(docker service ls --format '{{.Name}}' | grep run)");
    shell.soon("cat shop/ended", "failed");
}

#[test]
fn a_stop_keeps_each_nodes_data_and_a_start_fails_with_its_service() {
    let Some(shell) = swarm(1, 1) else { return };
    let compose = "
services:
  cache:
    image: busybox
    init: true
    restart: 'no'
    command: sh -c 'echo row >/data/rows; [ ! -e /data/bad ] && exec sleep 1d; sleep 0.3; exit 1'
    volumes: ['data:/data']
    deploy: {labels: {skep.volume.scope: node}}
volumes: {data: }";
    let shop = Project::new(&shell, "shop", compose);
    shell.change("docker node update --availability pause node1");
    shop.deploy(0);
    shell.change("docker node update --availability active node1");
    assert_eq!(shop.sh("skep stop; skep run cache sh -c 'cat /data/rows; touch /data/bad'").ok(), "row");
    shell.change("docker node update --availability pause node1");
    shop.sh("skep start").fails("skep explain shop_cache");
    shop.exits(0, "skep stop; skep run cache rm /data/bad; skep start");
}

#[test]
fn a_run_from_the_folder_has_its_new_build_and_secrets_and_changes_nothing_that_is_deployed() {
    let Some(shell) = swarm(1, 1) else { return };
    let compose = r#"
services:
  web:
    build: {dockerfile_inline: "FROM busybox\nCOPY version /"}
    init: true
    command: httpd -f -h /site
    volumes: ['./site:/site']
    deploy: {placement: {constraints: [node.role == worker]}}
  tool: {image: busybox, profiles: [tools], depends_on: [web], secrets: [key], networks: [default, own]}
  report: {image: busybox, profiles: [tools], depends_on: [tool]}
  unrelated: {build: ./missing, profiles: [tools]}
networks: {own: }
secrets: {key: {file: key}}"#;
    let shop = Project::new(&shell, "shop", compose);
    for (file, text) in [("version", "old"), ("site/index.html", "page"), ("key", "key ")] {
        shop.write(file, text);
    }
    shop.deploy(0);
    let tasks = shop.tasks("web");
    assert_eq!(shop.sh("skep run tool sh -c 'cat /run/secrets/key; wget -qO- web'").ok(), "key page");
    shop.sh("skep run report true").fails("depends on tool, which is not deployed");
    has(&shop.exits(0, "skep run --profile tools web true"), &["--profile counts only with --build"]);
    shop.sh("skep run wbe true").fails("Did you mean web?");

    shop.write("version", "new ");
    assert_eq!(shop.sh("skep run --build web cat /version; skep run web cat /version").ok(), "new old");
    assert_eq!(shop.sh("skep stack ls --format '{{.Revision}}'").ok(), "1");
    shop.exits(0, &format!("{DEPLOY} --no-build"));
    shop.edit("compose.yaml", "httpd -f", "httpd -v -f");
    shop.sh("skep run --build web").fails("a second server");
    shop.write("site/index.html", "draft");
    shop.sh("skep run --build web true").fails("shares them with web");
    assert_eq!(shop.sh("skep run tool wget -qO- web").ok(), "page");

    shop.exits(0, "skep run -d --name long web sh -c 'echo begun; sleep 1d'");
    shell.soon("skep logs -p shop long", "begun");
    shop.sh("skep run --name long web true").fails("is taken");
    shop.exits(0, "skep stop long");
    assert_eq!(shop.tasks("web"), tasks);
}

#[test]
fn a_run_before_the_first_deploy_gets_the_services_that_it_needs_and_no_others() {
    const COMPOSE: &str = "
services:
  db: {image: skep/whoami}
  web: {image: busybox, command: sleep 1d, depends_on: [db]}";
    let Some(shell) = swarm(1, 0) else { return };
    let shop = Project::new(&shell, "shop", COMPOSE);
    let output = shop.sh("skep run -p store -f compose.yaml web wget -qO- db").ok();
    assert!(output.starts_with("Hostname:"), "{output}");
    shell.soon("echo [$(docker service ls --format '{{.Name}}')]", "[store_db]");
}
