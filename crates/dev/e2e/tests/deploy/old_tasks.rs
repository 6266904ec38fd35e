//! Tests that an old task can answer its open requests and finish its work when a deploy replaces the task.

use skep_e2e::Following;

use crate::deploy::project::{DEPLOY, Project, has, swarm};

#[test]
fn a_long_request_is_answered_although_its_server_exits_at_once_on_the_stop_signal() {
    let Some(shell) = swarm(1, 0) else { return };
    let server = env!("CARGO_BIN_EXE_echo-server");
    shell.lab.give_program("echo", server);
    let labels = "{skep.http: 'http://shop.test', skep.http.port: '80'}";
    let web = format!("{{image: echo, command: {server}, environment: [NAME], labels: {labels}}}");
    let project = Project::new(&shell, "shop", &format!("services: {{web: {web}}}"));
    project.exits(0, &format!("NAME=old {DEPLOY}"));

    let mut request = Following::start(shell.script("get -d order 'http://shop.test/logged?wait=9000'"));
    shell.soon("docker service logs shop_web", "wait=9000");
    project.exits(0, &format!("NAME=new {DEPLOY}"));
    assert_eq!(request.await_end(), 0);
    request.await_text("name=old");
    shell.says("get http://shop.test", "name=new");
}

#[test]
fn a_worker_that_finishes_a_long_job_is_listed_and_holds_up_neither_a_deploy_nor_a_restart() {
    const COMPOSE: &str = r#"
services:
  worker:
    image: busybox
    command: sh -c 'trap "until test -e /tmp/done; do sleep 0.2; done; exit" TERM; sleep 1d & wait'
    stop_grace_period: 1h
    environment: [RELEASE]"#;
    const STATES: &str = "skep ps -p shop --format '{{.State}}' | sort | xargs echo states:";
    let Some(shell) = swarm(1, 0) else { return };
    let project = Project::new(&shell, "shop", COMPOSE);
    project.exits(0, &format!("RELEASE=1 {DEPLOY}"));
    has(&project.exits(0, &format!("RELEASE=2 {DEPLOY}")), &["The old task shop_worker.1 is finishing its work"]);
    shell.says(STATES, "states: finishing running");
    project.exits(0, "skep restart");
    shell.says(STATES, "states: finishing finishing running");
    shell.sh("for container in $(docker ps -q); do docker exec -d $container touch /tmp/done; done").ok();
    shell.soon(STATES, "states: running");
}
