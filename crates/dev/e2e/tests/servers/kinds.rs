//! Tests of unusual hosts: hosts with another processor architecture, and hosts inside a user namespace.

use std::os::unix::fs::PermissionsExt;

use skep_e2e::shell::Shell;
use skep_e2e::{Lab, skep_binary};

use crate::deploy::project::{DEPLOY, Project, has};
use crate::operations::setup::ACCOUNT;

/// Starts a swarm whose daemons a script starts. It gets the daemon's command as its arguments.
fn swarm_behind(script: &str, workers: &str) -> Option<Shell> {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("daemon");
    std::fs::write(&file, format!("#!/bin/sh -e\nset -- {:?} daemon \"$@\"\n{script}", skep_binary())).expect("a file");
    std::fs::set_permissions(&file, PermissionsExt::from_mode(0o755)).expect("a mode");
    let shell = Shell::of(Lab::peer(&file.to_string_lossy(), &["--managers", "1", "--workers", workers]))?;
    shell.lab.give_busybox();
    Some(shell)
}

#[test]
fn each_architecture_builds_and_runs_its_own_image() {
    const SHOP: &str = "
services:
  all: {build: ., command: sleep 1d, stop_signal: KILL, deploy: {mode: global}}
  one: {build: ., command: sleep 1d, stop_signal: KILL, deploy: {placement: {constraints: [node.role==manager]}}}";
    // The kernel then reports a processor of 32 bits, which stands in for ARM64.
    let Some(shell) = swarm_behind(r#"[ $(uname -n) = node1 ] || set -- linux32 "$@"; exec "$@""#, "1") else { return };
    let machines = shell.sh("uname -m; linux32 uname -m").ok();
    let built_for =
        "for host in $HOST1 $HOST2; do docker -H $host exec $(docker -H $host ps -qlf name=_all) cat /built; done";
    shell
        .sh(&format!(
            "{ACCOUNT}; for host in $HOST1 $HOST2; do docker -H $host tag busybox skep.internal/shop/base; done"
        ))
        .ok();
    shell.soon("skep proxy ca >ca.pem; get --cacert ca.pem https://$NODE1", "<title>skep");
    let token = shell.sh("skep token create ci --role operator:shop").ok();
    let deploy = format!("SSL_CERT_FILE=../ca.pem SKEP_URL=https://$NODE1 SKEP_TOKEN={token} {DEPLOY}");
    let shop = Project::new(&shell, "shop", SHOP);
    shop.write("Dockerfile", "FROM skep.internal/shop/base\nRUN uname -m >/built");
    has(&shop.exits(0, &deploy), &["on node2."]);
    assert_eq!(shell.sh(built_for).ok(), machines);
    shop.exits(0, &format!("{deploy}; skep stack plan --monitor 500ms"));
    assert_eq!(shell.sh("skep stack history -q shop").ok(), "1");

    shell.change(
        "docker service update -d --constraint-rm node.role==manager --constraint-add node.role==worker shop_one",
    );
    shell.soon("docker service ps --no-trunc shop_one", "unsupported platform");
    let forwarded =
        format!("get --cacert ca.pem --oauth2-bearer {token} --data-binary @- https://$NODE1/skep/nodes/node2/build");
    shell.says(&format!("tar -C shop -c . | {forwarded}?networkmode=host"), "needs the role admin");
    shell.says(&format!("tar -C shop -c . | {forwarded}?t=busybox"), "must be named");

    shop.write("Dockerfile", "FROM skep.internal/shop/base\nRUN uname -m >/built; touch /from-git");
    shop.exits(
        0,
        "git init -qb main; git add .; git -c user.name=test -c user.email=test@example.com commit -qm first",
    );
    shop.exits(0, &format!("{DEPLOY} -p shop --git file://$PWD"));
    assert_eq!(shell.sh(&built_for.replace("/built", "/from-git /built")).ok(), machines);
}

#[test]
fn a_daemon_in_a_user_namespace_serves_an_image_whose_upper_layer_replaces_a_folder() {
    let Some(shell) = swarm_behind(include_str!("guest.sh"), "0") else { return };
    let shop = Project::new(
        &shell,
        "shop",
        "services: {web: {build: ., user: alice, command: httpd -f -h /site, ports: ['8080:80'], volumes: \
         ['./up:/up']}}",
    );
    shop.write("up/seed", "");
    shop.write(
        "Dockerfile",
        "FROM busybox\nRUN mkdir /site; touch /site/old\nRUN rm -r /site; mkdir /site; echo new >/site/new",
    );
    shop.deploy(0);
    shell.soon("get $NODE1:8080/new", "new");
    assert_eq!(shop.inside("web", "ls /site; xargs </proc/self/uid_map"), "new\n0 0 65536");
    shell
        .sh("docker save -o saved skep.internal/shop/web; skep stack rm shop; docker system prune -af; \
        docker load -i saved")
        .ok();
    assert_eq!(shell.sh("docker run --rm -m 64m skep.internal/shop/web ls /site").ok(), "new");
}
