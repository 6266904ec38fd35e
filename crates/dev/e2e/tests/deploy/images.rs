//! Tests of stacks whose images come from a private registry, and of services that mount an image.

use skep_e2e::shell::Shell;
use skep_e2e::{LATER, Lab, Registry, busybox_tar, eventually};

use crate::deploy::git::{commit, serve};
use crate::deploy::project::{DEPLOY, Project, has};

const COMPOSE: &str = "
services:
  app:
    image: node1:5000/app
    command: sleep 1d
    stop_grace_period: 0s
    volumes: [{type: image, source: 'node1:5000/model', target: /model, image: {subpath: weights}}]
    deploy: {placement: {constraints: [node.role==worker]}}
";

#[test]
fn private_images_are_run_and_mounted_and_keep_their_pins_until_a_pull() {
    let lab = Lab::up(&["--managers", "1", "--workers", "1", "--", "--insecure-registry", "node1:5000"]);
    let Some(mut shell) = Shell::of(lab) else { return };
    let _registry = Registry::start_private(&shell.lab);
    shell.export("DOCKER_CONFIG", &shell.sh("pwd").ok());
    shell.lab.docker_with_input(1, &["import", "-", "node1:5000/app"], &busybox_tar()).ok();
    shell.sh("docker login -u bee -p honey node1:5000; docker push node1:5000/app; docker rmi node1:5000/app").ok();
    let push_model = |text: &str| {
        shell.sh(&format!("mkdir -p weights; echo {text} >weights/version")).ok();
        shell.sh("set -- node1:5000/model; tar -c weights | docker import - $1; docker push $1; docker rmi $1").ok();
    };
    push_model("first");
    let project = Project::new(&shell, "shop", COMPOSE);
    has(&project.deploy(1), &["node1:5000/app", "--with-registry-auth"]);
    let deploy = format!("{DEPLOY} --with-registry-auth");
    project.exits(0, &deploy);
    let version = || project.inside("app", "cat /model/version; ! touch /model/new");
    assert_eq!(version(), "first");

    let tasks = project.tasks("app");
    push_model("second");
    project.exits(0, &deploy);
    assert_eq!(project.tasks("app"), tasks);
    project.exits(0, &format!("{deploy} --pull"));
    assert_eq!(version(), "second");
    project.exits(0, "skep rollback shop");
    assert_eq!(version(), "first");

    project.write("Dockerfile", "FROM scratch\nCOPY . /weights\n");
    project.write("compose.override.yaml", "services: {model: {build: ., image: 'node1:5000/model'}}");
    has(&project.exits(1, &deploy), &["compose.yaml:7", "an image that the project builds cannot be mounted"]);
}

#[test]
fn a_stored_login_serves_the_deploys_and_builds_of_its_stack_or_of_the_swarm() {
    let lab = Lab::up(&["--managers", "1", "--workers", "0", "--", "--insecure-registry", "node1:5000"]);
    let Some(mut shell) = Shell::of(lab) else { return };
    let _registry = Registry::start_private(&shell.lab);
    shell.export("DOCKER_CONFIG", &shell.sh("pwd").ok());
    shell.lab.docker_with_input(1, &["import", "-", "node1:5000/app"], &busybox_tar()).ok();
    shell
        .sh("set -- node1:5000; docker login -u bee -p honey $1; docker push $1/app; docker rmi $1/app; rm config.json")
        .ok();
    let shop =
        Project::new(&shell, "shop", "services: {app: {image: 'node1:5000/app', init: true, command: sleep 1d}}");
    let login = "skep registry login node1:5000 -u bee --password-stdin";
    has(&shop.exits(1, &format!("echo wrong | {login}")), &["was not stored"]);
    shop.exits(0, &format!("echo honey | {login} --stack blog"));
    has(&shop.deploy(1), &["skep registry login"]);
    let blog = Project::new(&shell, "blog", "services: {app: {build: ., init: true, command: sleep 1d}}");
    blog.write("Dockerfile", "FROM node1:5000/app\nENV A=1");
    blog.deploy(0);
    shop.exits(
        0,
        &format!("echo honey | {login}; {DEPLOY}; docker service create -d --name plain node1:5000/app sleep 1d"),
    );
    has(&shop.exits(0, "skep registry logout node1:5000"), &["keep the login", "shop_app", "plain"]);
    assert_eq!(shop.sh("skep registry ls --format '{{.Stack}} {{.Username}}'").ok(), "blog bee");
}

#[test]
fn after_a_login_has_expired_a_task_gets_another_nodes_copy_or_the_login_that_is_stored_next() {
    let lab = Lab::up(&["--managers", "1", "--workers", "2", "--", "--insecure-registry", "node1:5000"]);
    let Some(mut shell) = Shell::of(lab) else { return };
    let registry = Registry::start_private(&shell.lab);
    shell.export("DOCKER_CONFIG", &shell.sh("pwd").ok());
    shell.sh("docker login -u bee -p honey node1:5000").ok();
    for (name, replicas) in [("app", 1), ("tool", 0), ("later", 0)] {
        let image = format!("node1:5000/{name}");
        shell
            .lab
            .docker_with_input(1, &["import", "-c", &format!("ENV NAME={name}"), "-", &image], &busybox_tar())
            .ok();
        let flags = "-d --with-registry-auth --init --restart-delay 1s --constraint node.hostname==node2";
        shell.sh(&format!("docker push {image}; docker rmi {image}")).ok();
        shell.sh(&format!("docker service create {flags} --name {name} --replicas {replicas} {image} sleep 1d")).ok();
    }
    shell.lab.await_running("app", 1);
    registry.change_password();

    let move_app = |from: usize, to: usize| {
        let flags = format!("--constraint-rm node.hostname==node{from} --constraint-add node.hostname==node{to}");
        shell.sh(&format!("docker service update -d {flags} app")).ok();
        eventually(LATER, "the task runs on the next node", || !shell.lab.docker(to, "ps -q").ok().is_empty());
    };
    move_app(2, 3);
    // The second copy serves as well as the first.
    let id = shell.sh("export DOCKER_HOST=$HOST3; docker inspect -f {{.Image}} $(docker ps -q)").ok();
    eventually(LATER, "node2 has lost its copy", || shell.lab.docker(2, &format!("rmi -f {id}")).code == 0);
    move_app(3, 1);

    shell.sh("docker service scale -d tool=1").ok();
    let command = "`skep registry login node1:5000`";
    shell.soon("docker service ps --no-trunc --format {{.Error}} tool", "node1:5000 refused the login");
    shell.soon("skep explain tool", &format!("Store a new one with {command}"));
    shell.sh("echo pollen | skep registry login node1:5000 -u bee --password-stdin").ok();
    shell.lab.await_running("tool", 1);

    // A try of `tool` that began with the old login ends with the manager's copy. One that begins now does not.
    shell.sh("docker service scale -d later=1").ok();
    shell.lab.await_running("later", 1);
    let on_manager = shell.sh("docker images --all --format {{.Repository}}").ok();
    assert!(!on_manager.contains("later"), "the worker has not pulled with the stored login");
}

#[test]
fn a_followed_commit_is_built_and_pulled_with_the_stored_login_once_the_sent_one_has_expired() {
    let lab = Lab::up(&["--managers", "1", "--workers", "0", "--", "--insecure-registry", "node1:5000"]);
    let Some(mut shell) = Shell::of(lab) else { return };
    let registry = Registry::start_private(&shell.lab);
    shell.export("DOCKER_CONFIG", &shell.sh("pwd").ok());
    shell.sh("docker login -u bee -p honey node1:5000").ok();
    for name in ["app:1", "app:2", "base:1"] {
        let image = format!("node1:5000/{name}");
        shell
            .lab
            .docker_with_input(1, &["import", "-c", &format!("ENV NAME={name}"), "-", &image], &busybox_tar())
            .ok();
        shell.sh(&format!("docker push {image}; docker rmi {image}")).ok();
    }
    let compose = "services:\n  app: {image: 'node1:5000/app:1', init: true, command: sleep 1d}\n";
    let shop = Project::new(&shell, "shop", compose);
    commit(&shop, "First");
    shop.exits(0, &format!("{DEPLOY} -p shop --git {}#main --watch --interval 1s --with-registry-auth", serve(&shop)));

    registry.change_password();
    shop.exits(0, "echo pollen | skep registry login node1:5000 -u bee --password-stdin");
    shop.write("Dockerfile", "FROM node1:5000/base:1\nENV A=1");
    let built = "  built: {build: ., init: true, command: sleep 1d}\n";
    shop.write("compose.yaml", &(compose.replace("app:1", "app:2") + built));
    commit(&shop, "Second");
    for name in ["app:2", "base:1"] {
        shell.soon("docker inspect -f {{.Config.Env}} $(docker ps -q)", &format!("NAME={name}"));
    }
}

#[test]
fn a_rebuilt_image_is_mentioned_and_an_image_or_container_can_be_named_as_under_compose() {
    let Some(shell) = super::project::swarm(1, 1) else { return };
    let compose = "services:
  app:
    image: $IMAGE
    init: true
    command: sleep 1d
    environment: [PEER=shop-app-1]
    volumes: [{type: bind, source: ./export, target: /export}]
    deploy: {placement: {constraints: [node.role==worker]}}";
    let shop = Project::new(&shell, "shop", compose);
    let release = |number: u8| {
        shop.write("Dockerfile", &format!("FROM busybox\nENV RELEASE={number}"));
        shop.exits(0, &format!("docker build -qt own .; IMAGE=own {DEPLOY}"))
    };
    release(1);
    has(&release(2), &["the manager has a newer own: --pull"]);
    shop.exits(0, &format!("IMAGE=$(docker images -q --no-trunc own) {DEPLOY}"));
    assert_eq!(shop.inside("app", "ping -qc1 $PEER >/export/answer && echo $RELEASE"), "2");
}
