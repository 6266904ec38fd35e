//! Tests of automatic image updates: skep updates a service when a new version of its image is pushed to a registry.

use skep_e2e::token::TokenRegistry;
use skep_e2e::{LATER, Lab, Registry, eventually};

use crate::automation::swarm::{DEPLOY, Swarm};

#[test]
fn a_pushed_image_is_taken_after_its_waiting_time_and_a_broken_one_is_tried_once() {
    let lab = Lab::up(&["--managers", "1", "--workers", "1", "--", "--insecure-registry", "node1:5000"]);
    let Some(swarm) = Swarm::of(lab) else { return };
    let registry = Registry::start(&swarm.lab);
    let push = |tags: &[&str], script: &str| {
        // Reproducible builds are dated 1970, which must not count as their age.
        swarm.write("Dockerfile", &format!("FROM busybox\nCMD trap exit TERM; {script}"));
        let id = swarm.sh("DOCKER_BUILDKIT=0 docker build -q --build-arg SOURCE_DATE_EPOCH=1 - <Dockerfile").ok();
        swarm.says(&format!("docker image inspect -f '{{{{.Created}}}}' {id}"), "1970-01-01T00:00:01Z");
        for tag in tags {
            swarm.sh(&format!("docker tag {id} node1:5000/app:{tag}; docker push node1:5000/app:{tag}")).ok();
        }
    };
    let image = |service: &str| {
        swarm.sh(&format!("docker service inspect -f '{{{{.Spec.TaskTemplate.ContainerSpec.Image}}}}' {service}")).ok()
    };
    let await_polls = || {
        let before = registry.requests("HEAD /v2/app/manifests/stable");
        eventually(LATER, "more polls", || registry.requests("HEAD /v2/app/manifests/stable") > before + 3);
    };
    push(&["1.4.0", "stable"], "sleep 1000 & wait");
    swarm.deploy("image-updates", &[("registry.example.com", "node1:5000"), ("0 4 * * *", "@every 1s"), ("3d", "3s")]);
    let follows = "-l 'skep.image.update=@every 1s' --update-monitor 3s --rollback-monitor 1s node1:5000/app:stable";
    swarm.sh("mkdir backups; skep backup-target set $PWD/backups --schedule off").ok();
    swarm.sh(&format!("docker service create -d --name plain {follows}")).ok();
    swarm.sh(&format!("docker service create -d --name stateful --mount src=data,dst=/data {follows}")).ok();
    swarm.sh(&format!("docker service create -d --name patient -l skep.image.min-age=3d {follows}")).ok();
    ["plain", "stateful", "patient"].iter().for_each(|service| swarm.lab.await_running(service, 1));
    let first = image("patient");

    push(&["2.0.0", "1.5.0", "stable"], "sleep 1001 & wait");
    swarm.await_metric(r#"skep_image_update_pending{service="patient",stack=""}"#, 1);
    ["app_app", "plain", "stateful"].iter().for_each(|service| swarm.await_decision(service, "Updated from"));
    let pulled = swarm.decisions("app_app", "has been known for").remove(0);
    assert!(!["for 0 ", "for 1 ", "for 2 "].iter().any(|age| pulled.contains(age)), "{pulled}");
    swarm.await_decision("stateful", "volumes are backed up");
    // The file still names 1.4.0. A longer monitor period lets the next image fail within it on a busy machine.
    swarm.sh(&DEPLOY.replace("500ms", "3s")).ok();
    let good = ["app_app", "plain"].map(image);
    assert!(good[0].contains(":1.5.0@"), "{good:?}");

    push(&["1.6.0", "stable"], "exit 1");
    ["app_app", "plain", "stateful"].iter().for_each(|service| swarm.await_decision(service, "is not tried again"));
    assert_eq!(["app_app", "plain"].map(image), good);
    // The new image has run on its data, so a person decides.
    swarm.says("docker service inspect -f '{{.UpdateStatus.State}}' stateful; docker service rm stateful", "paused");
    swarm.soon("skep alert ls", "Service plain: The update to");
    let read = registry.requests("GET /v2/app/manifests/");
    await_polls();
    assert_eq!(registry.requests("GET /v2/app/manifests/"), read);
    assert_eq!(swarm.sh("skep stack history app | grep -c 'image update'").ok(), "2");
    assert_eq!(image("patient"), first);
}

#[test]
fn a_public_image_is_still_followed_when_its_login_has_expired() {
    let lab = Lab::up(&["--workers", "0", "--", "--insecure-registry", "0.0.0.0/0"]);
    let Some(swarm) = Swarm::of(lab) else { return };
    let registry = TokenRegistry::start(&swarm.lab);
    let image = format!("{}/public/app:stable", registry.name());
    swarm.sh(&format!("docker --config valid login -u bee -p honey {}; mkdir expired", registry.name())).ok();
    let wrong_password = serde_json::json!({"auths": {registry.name(): {"auth": "YmVlOndheA=="}}});
    swarm.write("expired/config.json", &wrong_password.to_string());
    let push = |version: u8| {
        swarm.write("Dockerfile", &format!("FROM busybox\nENV VERSION={version}\nSTOPSIGNAL SIGKILL\nCMD sleep 1d"));
        let build = format!("DOCKER_BUILDKIT=0 docker build -qt {image} - <Dockerfile");
        swarm.sh(&format!("{build}; docker --config valid push {image}")).ok();
    };
    push(1);
    let flags = "--with-registry-auth -l 'skep.image.update=@every 1s' --update-monitor 100ms";
    swarm.sh(&format!("docker --config expired service create -d --name web {flags} {image}")).ok();
    swarm.lab.await_running("web", 1);
    push(2);
    swarm.await_decision("web", "Updated from");
}
