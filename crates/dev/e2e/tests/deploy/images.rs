//! Images of a stack from a private registry, and images that its services mount.

use skep_e2e::shell::Shell;
use skep_e2e::{Lab, Registry, busybox_tar};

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
    project.exits(0, "skep stack rollback shop");
    assert_eq!(version(), "first");

    project.write("Dockerfile", "FROM scratch\nCOPY . /weights\n");
    project.write("compose.override.yaml", "services: {model: {build: ., image: 'node1:5000/model'}}");
    has(&project.exits(1, &deploy), &["compose.yaml:7", "an image that the project builds cannot be mounted"]);
}
