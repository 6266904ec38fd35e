//! Tests of pods, which are tasks with several containers, while daemons and hosts die.

use skep_e2e::shell::Shell;

use super::{CREATE, STATES, TEMPLATE, swarm};

/// The leader does not replace a task that can run nowhere else.
const PINNED: &str = "--constraint node.hostname==node2 -l skep.failover-delay=10m";

fn kill_daemon(shell: &Shell) {
    shell.lab.kill_daemon(2);
    shell.soon("docker exec web.1.side echo back", "back");
}

#[test]
fn a_killed_daemon_repeats_no_init_container_or_hook_and_a_reboot_replaces_the_pod() {
    let Some(shell) = swarm(1) else { return };
    let step = "echo init >>/shared/story; until [ -e /shared/go ]; do sleep 0.1; done";
    shell.sh(&format!("{TEMPLATE} --name step busybox sh -c '{step}'; {TEMPLATE} --name side busybox sleep 1d")).ok();
    let labels = "-l skep.sidecars=side -l skep.init=step -l skep.share=/shared -l skep.hook.post-start='cat /run/secrets/word >>/shared/story'";
    shell.sh(&format!("echo hook | docker secret create word -; {CREATE} --name web {PINNED} {labels} --secret word -p 8080:80 busybox httpd -f -h /shared")).ok();
    shell.soon(STATES, "web.1.step starting 0");
    kill_daemon(&shell);
    shell.sh("docker exec web.1.side touch /shared/go").ok();
    shell.soon(STATES, "web.1.web ready 0");
    shell.sh("docker kill web.1.side").ok();
    shell.soon(STATES, "web.1.side ready 1");
    shell.sh("docker -H $HOST2 container prune -f").ok();
    kill_daemon(&shell);
    shell.sh("docker kill web.1").ok();
    shell.soon(STATES, "web.1.web ready 1\nweb.1.side ready 1\nweb.1.step complete 0");
    shell.soon("echo story: $(get http://web:8080/story).", "story: init hook hook.");

    shell.sh("skep lab kill --name $LAB node2; skep lab start --name $LAB node2").ok();
    shell.soon(STATES, "web.1.side ready 0\nweb.1.step starting 0");
    shell.sh("docker -H $HOST2 rm -f $(docker -H $HOST2 ps -q -f label=skep.container=step)").ok();
    shell.soon("docker service ps --no-trunc web", "init container step: its container was removed");
}

#[test]
fn a_plain_task_that_an_earlier_daemon_has_prepared_gets_its_secrets() {
    let Some(shell) = swarm(1) else { return };
    // The first task ignores its stop signal, so the second one stays ready.
    let flags = format!("-d --no-resolve-image --name web {PINNED} --secret word --stop-grace-period 10m");
    shell
        .sh(&format!("echo hidden | docker secret create word -; docker service create {flags} busybox sleep 1d"))
        .ok();
    shell.lab.await_running("web", 1);
    shell.change("docker service update -d --force  web");
    shell.soon("docker service ps --format '{{.CurrentState}}' web", "Ready");
    shell.lab.kill_daemon(2);
    shell.sh("docker -H $HOST2 kill $(docker -H $HOST2 ps -q)").ok();
    shell.soon("docker exec web.1 cat /run/secrets/word", "hidden");
}
