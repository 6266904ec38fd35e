//! Tests that the files and images of a deploy reach the nodes, and are still there when a rollback needs them.

use skep_e2e::shell::Shell;
use skep_e2e::{LATER, Lab, Registry, busybox_tar, eventually};

use crate::deploy::project::{DEPLOY, Project, has, swarm};

const FILES: &str = r#"
x-task: &task { image: busybox, pull_policy: never, init: true, user: "1000", command: sleep 600 }
services:
  site:
    <<: *task
    volumes: ["./hello.sh:/bin/hello:ro", "./site:/site:ro"]
    deploy: { mode: global }
  app:
    <<: *task
    volumes: ["./data:/data", "./state.json:/state.json"]
"#;

/// Runs a script in the container of a service on one host, once there is one.
fn on_host(lab: &Lab, host: usize, service: &str, script: &str) -> String {
    let mut container = String::new();
    eventually(LATER, "the host runs a task", || {
        container = lab.docker(host, &format!("ps -q -f label=com.docker.swarm.service.name={service}")).ok();
        !container.is_empty()
    });
    lab.docker_words(host, &["exec", container.trim(), "sh", "-c", script]).ok()
}

#[test]
fn mounted_files_reach_a_node_that_joins_later_and_what_a_task_wrote_stays() {
    let Some(shell) = Shell::of(Lab::hosts(2)) else { return };
    shell.lab.give_busybox();
    let project = Project::new(&shell, "shop", FILES);
    project.write("hello.sh", "#!/bin/sh\necho hello one\n");
    project.write("site/key", "private");
    // Too large for a config.
    project.write("site/large", &"x".repeat(1_500_000));
    project.write("data/conf", "conf one");
    project.write("data/db", "empty");
    project.write("state.json", "{}");
    project.exits(
        0,
        "chmod 700 hello.sh; chmod 600 site/key; ln -s key site/link; docker swarm init --advertise-addr $NODE1",
    );
    project.deploy(0);

    project.exits(0, "docker -H $HOST2 swarm join --token $(docker swarm join-token -q worker) $NODE1");
    let script = "hello; cat /site/link; stat -c ' %a' /site/key; wc -c < /site/large; touch /site/new 2>&1 || true";
    has(&on_host(&shell.lab, 2, "shop_site", script), &["hello one", "private 600", "1500000", "Read-only"]);
    project.inside("app", "printf rows > /data/db; printf own > /data/log; printf saved > /state.json");

    let (site, app) = (project.tasks("site"), project.tasks("app"));
    project.edit("data/conf", "one", "two");
    project.deploy(0);
    assert!(project.tasks("site") == site && project.tasks("app").is_disjoint(&app));
    let data = || project.inside("app", "cat /data/conf /data/db /data/log /state.json; echo; ls -A /data | wc -l");
    assert_eq!(data().trim(), "conf tworowsownsaved\n3");
    project.exits(0, "skep rollback shop");
    assert_eq!(data().trim(), "conf onerowsownsaved\n3");

    project.exits(0, "skep stack rm shop");
    project.deploy(0);
    assert_eq!(data().trim(), "conf tworowsownsaved\n3");
}

const BUILT: &str = r#"
services:
  web:
    build: .
    init: true
    command: sleep 600
    deploy: { placement: { constraints: [node.role == manager] } }
"#;

#[test]
fn a_built_image_is_on_two_nodes_and_a_rollback_finds_it_after_a_prune() {
    let Some(shell) = swarm(1, 2) else { return };
    let lab = &shell.lab;
    let project = Project::new(&shell, "shop", BUILT);
    project.write("Dockerfile", "FROM busybox\nCOPY version /\n");
    project.write("version", "one");
    project.deploy(0);
    let first = project.sh("docker image inspect -f '{{.Id}}' skep.internal/shop/web").ok();
    let has_first = |host: &usize| lab.docker(*host, &format!("image inspect {first}")).code == 0;
    let copies = Vec::from_iter((2..=3).filter(has_first));
    assert_eq!(copies.len(), 1, "one worker has the second copy");
    let tasks = project.tasks("web");
    project.deploy(0);
    assert_eq!(project.tasks("web"), tasks);

    // After two more revisions, the service's own earlier spec no longer names the image.
    for version in ["two", "three"] {
        project.write("version", version);
        project.deploy(0);
    }
    project.exits(0, "for host in $HOST1 $HOST2 $HOST3; do docker -H $host system prune -af; done");
    assert!(has_first(&1) && has_first(&copies[0]));
    lab.docker(copies[0], "swarm leave").ok();
    let other = if copies == [2] { 3 } else { 2 };
    eventually(LATER, "the other worker has a copy", || has_first(&other));

    project.exits(0, "skep rollback shop 1");
    assert_eq!(project.inside("web", "cat /version"), "one");
}

const PRIVATE: &str = r#"
services:
  web:
    image: node1:5000/web
    init: true
    command: sleep 600
    deploy: { placement: { constraints: [node.role == worker] } }
"#;

#[test]
fn a_registrys_image_is_fetched_before_any_service_changes_and_outlasts_a_prune() {
    let lab = Lab::up(&["--managers", "1", "--workers", "1", "--", "--insecure-registry", "node1:5000"]);
    let Some(mut shell) = Shell::of(lab) else { return };
    let logins = shell.folder.path().join("logins").display().to_string();
    shell.export("DOCKER_CONFIG", &logins);
    let registry = Registry::start_private(&shell.lab);
    shell.lab.docker_with_input(1, &["import", "--change", "VOLUME /data", "-", "node1:5000/web"], &busybox_tar()).ok();
    let project = Project::new(&shell, "shop", PRIVATE);
    project.exits(0, "docker login -u bee -p honey node1:5000; docker push node1:5000/web; docker rmi node1:5000/web");
    let deploy = format!("{DEPLOY} --with-registry-auth");

    // The layer is the only large blob.
    let layer = project.sh(&format!("find {} -name data -size +50k", registry.storage().display())).ok();
    project.exits(0, &format!("mv {layer} {layer}.away"));
    has(&project.exits(3, &deploy), &["shop_web cannot get its image on node2"]);
    assert_eq!(project.sh("docker service ls -q").ok(), "");
    project.exits(0, &format!("mv {layer}.away {layer}; {deploy}"));
    has(&project.exits(0, "docker -H $HOST2 volume ls"), &["shop_"]);

    project.exits(0, "docker service rm shop_web");
    shell.soon("echo containers=$(docker -H $HOST2 ps -aq | wc -l)", "containers=0");
    has(
        &project.exits(0, "docker -H $HOST2 image prune -af; docker -H $HOST2 images --all --digests"),
        &["node1:5000/web"],
    );
}
