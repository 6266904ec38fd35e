//! Tests that no request is lost while services change and hosts die.

use std::time::Duration;

use skep_e2e::load::Load;
use skep_e2e::{LATER, eventually, kept};

use crate::proxy::swarm::Swarm;

#[track_caller]
fn check(load: &Load, what: &str) {
    let (seen, _) = load.so_far();
    eventually(LATER, what, || load.so_far().0 > seen + 100 || !load.so_far().1.is_empty());
    assert_eq!(load.so_far().1, [""; 0], "{what}");
}

/// Replaces the tasks of `web`.
pub(crate) fn update(swarm: &Swarm, flags: &str) {
    let status = "docker service inspect web -f '{{with .UpdateStatus}}{{.StartedAt}} {{.State}}{{end}}'";
    let before = swarm.sh(status).ok();
    swarm.sh(&format!("docker service update -d --force --update-monitor 100ms {flags} web")).ok();
    swarm.soon(&format!("{status} | grep -vxF '{before}'"), "completed");
}

#[test]
fn no_request_is_lost_in_updates_scaling_drain_and_the_leaders_death() {
    let Some(swarm) = Swarm::start(3, 0) else { return };
    swarm.create("chat", 1, "-l skep.http=chat --constraint node.hostname==node2");
    swarm.create("web", 3, "-l skep.http=web");
    swarm.soon("for TO in $NODE2 $NODE3; do get -f web; get -f chat; done; echo ready", "ready");
    let hosts = [2, 3].map(|node| format!("{}:80", swarm.lab.address(node)).parse().unwrap());
    let [gets, posts] =
        [kept::get, kept::post].map(|request| Load::start(4, Duration::from_millis(8), &hosts, request));
    let mut chat = swarm.websocket(3, "chat");
    let mut check_all = |what| {
        check(&gets, what);
        check(&posts, what);
        chat.check_echo();
    };

    swarm.sh("docker network create -d overlay new").ok();
    update(&swarm, "--update-order start-first --network-add new --label-add traefik.swarm.network=new");
    check_all("start-first, to another network");
    swarm.sh("docker node update --availability drain node3").ok();
    swarm.soon("docker service ps web | grep -c 'node3.*Running'", "0");
    check_all("drain");
    swarm.lab.scale(1, "web", 1);
    update(&swarm, "--update-order stop-first --args \"sh -c 'sleep 1; exec $SERVER'\"");
    check_all("stop-first of the only task, whose replacement listens late");
    swarm.lab.scale(1, "web", 4);
    swarm.soon("TO=$NODE2 get 'web/[1-50]' | grep ^task | sort -u | wc -l", "4");
    check_all("scaling");

    drop(posts);
    swarm.lab.lab(&["kill", "node1"]).ok();
    swarm.lab.await_leader(2);
    check(&gets, "the leader's death");
    chat.check_echo();
}

#[test]
fn a_dead_host_is_avoided_without_any_manager_and_a_slow_task_is_not() {
    let Some(swarm) = Swarm::start(1, 1) else { return };
    swarm.create("web", 2, "-l skep.http=web");
    swarm.soon("TO=$NODE2 get 'web/[1-4]' | grep ^task | sort -u | wc -l", "2");
    swarm.says("TO=$NODE2 get 'web/logged?wait=1500' >/dev/null; docker service logs web | wc -l", "1");
    swarm.lab.lab(&["kill", "node1"]).ok();
    swarm.says("TO=$NODE2; (get 'web/[1-4]'; get -d x 'web/[1-4]') | grep -c name=web", "8\n");
}
