//! Tests of managing stacks in other ways than with a local `skep deploy`: with the stock docker CLI, with an API token
//! that is limited to one stack, and over SSH.

use skep_e2e::shell::Shell;

use crate::deploy::project::{DEPLOY, Project, has, swarm};

const STOCK: &str = r#"
version: "3.8"
services:
  reader:
    image: busybox
    command: sleep 1d
    stop_grace_period: 100ms
    secrets: [password]
  other:
    image: busybox
    command: sleep 1d
    stop_grace_period: 100ms
    environment: {B: "2", A: "1"}
    ports: ["8081:80"]
secrets:
  password: {file: ./password}
"#;

const BUILT: &str = r#"
services:
  app:
    build:
      context: app
      dockerfile: ../Appfile
      target: wanted
      secrets: [key]
      additional_contexts: {assets: assets}
    command: sleep 1d
    stop_grace_period: 100ms
    deploy:
      placement: {constraints: [node.role==worker]}
secrets:
  key: {file: key}
"#;

const APPFILE: &str = "FROM skep.internal/shop/base AS wanted
COPY . /app
COPY --from=assets . /app
RUN --mount=type=secret,id=key wc -c </run/secrets/key >/app/length
FROM wanted
RUN false
";

#[test]
fn the_stock_cli_an_operator_and_ssh_share_the_stacks() {
    let Some(mut shell) = swarm(1, 1) else { return };
    shell.write("ssh", "#!/bin/sh\nshift $(($# - 2)); exec skep lab exec --name $LAB $1 -- sh -c \"$2\"");
    shell.sh("chmod +x ssh; ln -s $SKEP skep").ok();
    shell.export("PATH", &shell.sh("echo $PWD:$PATH").ok());
    shell.export("DOCKER_CONFIG", &shell.sh("pwd").ok());
    a_stock_stack_is_taken_over(&shell);
    an_operator_builds_and_deploys_only_its_stack(&shell);
}

fn a_stock_stack_is_taken_over(shell: &Shell) {
    let stock = Project::new(shell, "stock", STOCK);
    let deploy_with = |password: &str| {
        stock.write("password", password);
        stock.sh("docker stack deploy --resolve-image never -c compose.yaml stock").ok();
        let read = "for host in $HOST1 $HOST2; do for id in $(docker -H $host ps -q -f name=stock_reader); do
            docker -H $host exec $id cat /run/secrets/password; done; done";
        shell.soon(read, password);
        ["stock_reader", "stock_other"].iter().for_each(|service| shell.lab.await_running(service, 1));
    };
    deploy_with("first");
    let other = stock.tasks("other");
    deploy_with("second");
    assert_eq!(stock.tasks("other"), other);

    let reader = stock.tasks("reader");
    stock.exits(0, &format!("{DEPLOY} -H ssh://node1"));
    assert_eq!((stock.tasks("reader"), stock.tasks("other")), (reader, other));
    assert_ne!(stock.sh("skep stack history stock -q").ok(), "");
    assert_eq!(stock.sh("docker stack ls --format '{{.Name}} {{.Services}}'").ok(), "stock 2");
    has(&stock.sh("docker stack ps stock").ok(), &["stock_reader.1", "stock_other.1"]);
    stock.sh("docker stack rm stock").ok();
    shell.soon("echo left: $(docker stack ls --format {{.Name}}; skep stack ls -q; docker secret ls -q).", "left: .");
}

fn an_operator_builds_and_deploys_only_its_stack(shell: &Shell) {
    shell.sh("echo correct-horse | skep account create ada --role admin --password-stdin").ok();
    shell.soon("skep proxy ca >ca.pem; get --cacert ca.pem https://$NODE1", "<title>skep");
    shell.sh("docker context create swarm --docker host=tcp://$NODE1:443,ca=ca.pem").ok();
    shell.sh("skep token create ci --role operator:shop >token; docker tag busybox skep.internal/shop/base").ok();
    let as_operator = |line: &str| format!("export SKEP_TOKEN=$(cat ../token); {line} --context swarm");
    let shop = Project::new(shell, "shop", BUILT);
    shop.write("Appfile", APPFILE);
    shop.write("key", "12345");
    shop.write("app/main", "");
    shop.write("assets/logo", "");
    shop.exits(0, &as_operator(DEPLOY));
    assert_eq!(shop.inside("app", "echo $(ls /app; cat /app/length)"), "length logo main 5");
    assert_eq!(shop.sh(&as_operator("skep stack history shop --format {{.By}}")).ok(), "ci");
    shop.exits(0, &as_operator("skep stack plan --build --monitor 500ms"));

    let tasks = shop.tasks("app");
    shop.write("more.yaml", "services: {app: {user: alice}, root: {image: skep.internal/shop/base, privileged: true}}");
    has(&shop.exits(1, &as_operator(&format!("{DEPLOY} -f compose.yaml -f more.yaml"))), &["privileged"]);
    has(&shop.exits(1, &as_operator(&format!("{DEPLOY} -p bank"))), &["bank"]);
    shop.edit("compose.yaml", "      target: wanted\n", "");
    has(&shop.exits(1, &as_operator(DEPLOY)), &["compose.yaml:", "cannot build app", "RUN false"]);
    assert_eq!(shop.tasks("app"), tasks);
    assert_eq!(shop.sh("docker service ls --format {{.Name}}").ok(), "shop_app");

    let link = "mkdir parts; ln -s $PWD/app parts/context; tar -C parts -c context |
        curl -sS --unix-socket ${HOST1#unix://} --data-binary @- 'http://skep/build?parts=1'";
    has(&shop.exits(0, link), &["the part context of the archive is not a folder"]);

    let complete = |line: &str| {
        let words = line.split(' ').count() - 1;
        shop.sh(&format!("SKEP_COMPLETE=bash _CLAP_COMPLETE_INDEX={words} _CLAP_IFS=' ' $SKEP -- {line}")).ok()
    };
    assert_eq!(complete("skep stack history sh"), "shop");
    assert_eq!(complete("skep stack logs shop a"), "app");
    assert_eq!(complete("skep rollback shop 1"), "1");
}

#[test]
fn the_history_outlasts_the_last_service_and_ends_with_docker_stack_rm() {
    let Some(shell) = swarm(1, 0) else { return };
    let compose = "services: { web: { image: skep/whoami, secrets: [key] } }\nsecrets: { key: { file: key.txt } }";
    let project = Project::new(&shell, "shop", compose);
    project.write("key.txt", "honey");
    project.deploy(0);
    project.exits(0, "docker service rm shop_web");
    project.exits(0, "skep rollback shop 1");
    project.exits(0, "docker stack rm shop");
    shell.soon("skep stack history shop 2>&1 || true", "not found");
}

#[test]
fn the_tasks_of_a_dead_node_are_lost_and_its_return_is_no_failure() {
    let Some(shell) = swarm(1, 1) else { return };
    let project = Project::new(&shell, "shop", "services: { web: { image: skep/whoami, deploy: { replicas: 4 } } }");
    project.deploy(0);
    // The host boots with the tasks that it has saved.
    let saved = shell.lab.data_root(2).join("swarm/worker/assignments");
    shell.soon(&format!("grep -q shop_web {} && echo saved", saved.display()), "saved");
    shell.lab.lab(&["kill", "node2"]).ok();
    let list = "skep stack ps --all shop --format '{{.Node}} {{.State}}'";
    shell.soon(list, "node2 lost");
    shell.soon(&format!("{list} | grep -c 'node1 running'"), "4");
    shell.lab.lab(&["start", "node2"]).ok();
    shell.soon(&format!("{list} | grep -c 'node2 shutdown'"), "2");
    project.deploy(0);
}

#[test]
fn two_reboots_are_no_crash_loop() {
    let Some(shell) = swarm(1, 1) else { return };
    let placement = "deploy: { placement: { constraints: [node.role==worker] } }";
    let compose =
        format!("services: {{ db: {{ image: skep/whoami, restart: always, volumes: ['data:/data'], {placement} }} }}");
    let project = Project::new(&shell, "shop", &format!("{compose}\nvolumes: {{ data: }}"));
    project.deploy(0);
    for states in ["running failed", "running failed failed"] {
        shell.lab.lab(&["kill", "node2"]).ok();
        shell.lab.await_node(1, 2, "Down");
        shell.lab.lab(&["start", "node2"]).ok();
        shell.soon("skep stack ps --all shop --format '{{.State}}' | xargs", states);
    }
    project.deploy(0);
    shell.sh("skep explain shop_db").ok();
}
