//! Tests of `skep env`, which stores variables for a stack's Compose files in the swarm. A later deploy must not undo
//! these variables, or a domain or schedule that a user has set by hand.

use super::project::{DEPLOY, Project, has, swarm};

const SHOP: &str = r#"
x-all: &all {image: busybox, init: true, command: [sh, -c, '[ x$$LEVEL != xcrash ] && exec httpd -f -h /etc']}
services:
  db: {<<: *all, volumes: ['./data:/data']}
  migrate: {<<: *all, env_file: .env, command: [sh, -c, 'echo ran >>/data/log'], volumes: ['./data:/data']}
  web:
    <<: *all
    env_file: .env
    environment: {URL: 'db://app:${PASSWORD:?}@db'}
    volumes: ['./conf:/conf:ro', './uploads:/uploads']
    depends_on: {migrate: {condition: service_completed_successfully}}
  side: {<<: *all, command: sleep 1d, network_mode: 'service:web', volumes: ['./conf:/side:ro']}
  seed: {<<: *all, env_file: .env, command: [sh, -c, 'echo ran >>/data/seed'], restart: 'no', volumes: ['./data:/data']}
"#;

fn shop(shell: &skep_e2e::shell::Shell) -> Project<'_> {
    let shop = Project::new(shell, "shop", SHOP);
    shop.write(".env", "LEVEL=info\nCOLOUR=red\n");
    for file in ["conf/a", "uploads/a"] {
        shop.write(file, "first");
    }
    shop
}

#[track_caller]
fn expanded(project: &Project<'_>, text: &str) -> String {
    project.sh(&format!("skep exec web sh -c 'echo \"{text}\"'")).ok()
}

#[test]
fn a_variable_changes_as_a_revision_and_outlives_deploys_and_the_stack() {
    let Some(shell) = swarm(1, 0) else { return };
    let shop = shop(&shell);
    has(&shop.exits(0, "skep env set PASSWORD=one"), &["wait for `skep deploy`"]);
    shop.deploy(0);
    shop.exits(0, "skep exec web sh -c 'echo photo >/uploads/a'");
    shell.soon("docker service ps shop_seed", "Complete");
    let database = shop.tasks("db");
    has(&shop.exits(2, "skep env set --dry-run LEVEL=debug"), &["environment.LEVEL"]);
    shop.exits(0, "cd /; skep env set -p shop LEVEL=debug NEW=yes");
    assert_eq!(expanded(&shop, "$LEVEL $NEW $COLOUR $URL $(cat /uploads/a)"), "debug yes red db://app:one@db photo");
    assert_eq!((shop.tasks("db"), shop.inside("db", "cat /data/log /data/seed")), (database, "ran\nran".to_owned()));
    let from_new_machine =
        format!("cat compose.yaml | DOCKER_CONFIG=$PWD/../new {DEPLOY} -f /dev/stdin --project-directory .");
    has(&shop.exits(0, &from_new_machine), &["LEVEL wins over the value in .env"]);
    has(
        &shop.exits(0, "skep env ls --format '{{.Name}} {{.Value}} {{.From}}'"),
        &["LEVEL debug the stack", "COLOUR red .env"],
    );

    has(&shop.exits(0, "skep env unset LEVEL"), &["from .env again"]);
    assert_eq!(expanded(&shop, "$LEVEL"), "info");
    let question = shop.exits(1, "skep rollback");
    has(
        &shop.exits(0, question.rsplit(": ").next().expect("the command for the old value")),
        &["variable LEVEL is set"],
    );
    has(&shop.exits(1, "skep env unset PASSWORD"), &["required variable PASSWORD"]);
    has(&shop.exits(1, "echo 'HASH=$2y$10$abc' | skep env set --from -"), &["single quotes"]);
    has(&shop.exits(1, "printf 'A=1\\nB=$A' | skep env set --from -"), &["B is made from a variable"]);

    has(&shop.exits(1, &format!("rm .env; {DEPLOY}")), &["COLOUR (from .env)"]);
    shop.exits(0, &format!("skep env set --no-deploy COLOUR=blue; skep down; {DEPLOY}"));
    assert_eq!(expanded(&shop, "$LEVEL $COLOUR $URL"), "debug blue db://app:one@db");
}

#[test]
fn a_change_of_a_variable_releases_nothing_else_and_a_bad_value_is_forgotten() {
    let Some(shell) = swarm(1, 0) else { return };
    let compose = "
x-all: &all {image: busybox, init: true, command: [sh, -c, '[ $$LEVEL != crash ] && exec sleep 1d']}
services:
  web: {<<: *all, environment: [LEVEL=info], healthcheck: {test: 'pidof sleep', interval: 1s, retries: 60}}
  worker: {<<: *all, environment: ['LEVEL=${PACE:-slow}', RELEASE=1]}";
    let shop = Project::new(&shell, "shop", compose);
    shop.deploy(0);
    has(&shop.exits(0, "skep env set LEVEL=info"), &["LEVEL reaches no service"]);
    shop.edit("compose.yaml", "LEVEL=info", "LEVEL");
    has(&shop.deploy(0), &["Nothing has changed"]);
    shop.exits(3, "skep env set LEVEL=crash");
    assert_eq!(shop.sh("skep env ls --format '{{.Value}}'").ok(), "info");

    shop.edit("compose.yaml", "RELEASE=1", "RELEASE=2");
    shop.exits(0, &format!("{DEPLOY} web; skep stop web; skep env set LEVEL=debug"));
    has(&shop.exits(0, "skep ps; skep start"), &["web: stopped"]);
    assert_eq!(expanded(&shop, "$LEVEL"), "debug");
    shop.exits(0, "skep env set PACE=fast");
    assert_eq!(shop.inside("worker", "echo $RELEASE $LEVEL"), "1 fast");
}

#[test]
fn a_secret_variable_reaches_its_tasks_and_nobody_else() {
    let Some(shell) = crate::operations::setup::swarm(1, 0) else { return };
    let shop = shop(&shell);
    let token = shell.sh("skep token create ci --role operator:shop").ok();
    let operator = format!("SSL_CERT_FILE=../ca.pem SKEP_URL=https://$NODE1 SKEP_TOKEN={token} $SKEP_CLIENT_BIN");
    shop.edit(
        "compose.yaml",
        "    environment: {URL",
        "    command: sh -c 'exec httpd -f -r $PASSWORD'\n    environment: {URL",
    );
    shop.exits(0, &format!("skep env set PASSWORD=hunter0; {DEPLOY}"));
    shop.exits(0, "skep exec web true hunter0");
    shop.edit("compose.yaml", "-r $PASSWORD", "");
    shop.deploy(0);
    let mut shown = shop.exits(0, &format!("echo hunter1 | {operator} env set --secret PASSWORD"));
    shown += &shop.exits(0, &format!("{operator} env set {}", "'PASSWORD=hunter2 $a {{b}}'"));
    assert_eq!(expanded(&shop, "$URL"), "db://app:hunter2 $a {{b}}@db");
    assert_eq!(shop.sh("skep run -e URL=mine web sh -c 'echo $URL $PASSWORD'").ok(), "mine hunter2 $a {{b}}");
    shop.edit("compose.yaml", "sleep 1d", "sleep $PASSWORD");
    shown += &shop.deploy(1);
    shown += &shop.exits(
        0,
        "skep env ls; skep timeline; skep stack diff; docker service inspect shop_web
        docker ps -a --no-trunc; docker events --since 1h --until 0s
        docker inspect $(docker ps -aq -f name=shop_web.1) $(docker service ps -q shop_web)",
    );
    has(&shown, &["PASSWORD is secret", "(secret)"]);
    assert!(!shown.contains("hunter"), "{shown}");
    for command in ["ls", "set A=1"] {
        shop.sh(&format!("{operator} env {command} -p blog")).fails("blog");
    }
}

#[test]
fn a_domain_and_a_schedule_that_were_set_by_hand_stay_until_the_file_changes_them() {
    let Some(shell) = swarm(1, 0) else { return };
    let compose = "services:
  web: {image: busybox, init: true, command: httpd -f -h /etc, environment: [V], labels: {a: b}}
  nightly: {image: busybox, labels: {skep.cron: '@yearly'}}";
    let shop = Project::new(&shell, "shop", compose);
    shop.deploy(0);
    shop.exits(0, "docker service update -d --label-add skep.http=http://shop.test shop_web");
    shop.exits(0, "docker service update -d --label-add skep.cron=@monthly shop_nightly");
    for command in ["skep env set V=1", &format!("{DEPLOY} --force-recreate --scale web=2"), DEPLOY] {
        has(&shop.exits(0, command), &["keeps the label skep.http", "keeps the label skep.cron=@monthly"]);
    }
    shell.soon("get shop.test/hosts", "localhost");
    let tasks = shop.tasks("web");
    shop.exits(0, &format!("{DEPLOY} --force-recreate web"));
    assert_eq!(shop.tasks("web").difference(&tasks).count(), 2);
    shop.edit("compose.yaml", "@yearly", "@weekly");
    has(&shop.deploy(0), &["loses the label skep.cron=@monthly"]);
    has(&shop.exits(0, "docker service inspect -f '{{.Spec.Labels}}' shop_nightly"), &["@weekly"]);
}

#[test]
fn no_value_is_lost_to_a_missing_file_a_namesake_or_a_waiting_change() {
    let Some(shell) = swarm(1, 0) else { return };
    let shop = Project::new(
        &shell,
        "shop",
        "services: {web: {image: busybox, init: true, command: sleep 1d, environment: [A, B]}}",
    );
    shop.exits(0, &format!("echo A=1 >.env; skep env set --secret B=1; {DEPLOY}"));
    has(&shop.exits(1, &format!("rm .env; {DEPLOY}")), &["A (from .env)"]);
    shop.exits(0, &format!("skep env set A=2; echo A=2 >.env; {DEPLOY}; skep env unset A"));
    assert_eq!(expanded(&shop, "$A"), "2");
    shop.exits(0, "skep env set --no-deploy B=2; skep env set B=3");
    assert_eq!(expanded(&shop, "$B"), "3");
    shop.edit("compose.yaml", "environment: [A, B]", "env_file: web.env");
    has(&shop.exits(1, &format!("echo A=3 >web.env; {DEPLOY}; skep env set A=4")), &["different values for A"]);
}
