//! Tests that skep detects a service's problems from real measurements, such as the kernel's counters.
//!
//! The rules that judge the measurements, and faults that develop slowly, are tested in the simulator's
//! `compose::faults`.

use skep_e2e::Following;
use skep_e2e::shell::Shell;

use super::site::{in_time, swarm};
use crate::deploy::project::Project;

/// Samples come sooner for a watcher.
fn watch(shell: &Shell) -> Following {
    Following::start(shell.script("exec curl -s --unix-socket ${DOCKER_HOST#unix://} http://d/skep/watch"))
}

#[test]
fn what_the_kernel_refuses_a_task_is_in_status_explain_and_the_metrics() {
    let Some(shell) = swarm(1, 1) else { return };
    let compose = "
services:
  pool: {image: site, mem_limit: 32m}
  forks: {image: site, pids_limit: 30}
  files: {image: site, ulimits: {nofile: 16}}
  web: {image: site, environment: {POOL: 'http://pool'}, labels: {skep.http: 'http://shop.test'}}";
    Project::new(&shell, "shop", compose).deploy(0);
    shell.says("skep settings set alerts.delay=1s; skep status", "http://shop.test");
    let _watch = watch(&shell);
    shell.sh("docker exec shop_pool.1 tail /dev/zero || true").ok();
    shell.sh("docker exec shop_forks.1 sh -c 'for i in $(seq 40); do sleep 1 & done' || true").ok();
    shell.sh("docker exec -d shop_files.1 sh -c 'exec sleep 1d 3<&0 4<&0 5<&0 6<&0 7<&0 8<&0 9<&0'").ok();
    shell.sh("docker exec -d shop_web.1 sh -c 'kill -STOP $$'").ok();
    for cause in ["killed for lack of memory", "cannot start more processes", "open files, of 16"] {
        in_time(&shell, "skep alert ls", cause);
    }
    assert_eq!(shell.sh("skep status").code, 2);
    shell.sh("docker exec shop_pool.1 sh -c 'echo FATAL: too many clients >/proc/1/fd/2'").ok();
    in_time(&shell, "skep explain shop_web", "ago: FATAL: too many clients");
    in_time(&shell, "skep explain shop_web", "A process in shop_web.1 is frozen");
    let explained = shell.sh("skep explain shop_web").ok();
    assert!(explained.starts_with("shop_web uses shop_pool") && explained.contains("Changed "), "{explained}");
    shell.says(
        "curl -s --unix-socket ${DOCKER_HOST#unix://} http://d/metrics",
        r#"skep_signal{signal="memory-kills",subject="shop_pool"} 1"#,
    );
}

#[test]
fn a_closed_port_and_a_record_of_another_server_are_found() {
    let Some(shell) = swarm(1, 1) else { return };
    Project::new(&shell, "shop", "services: {web: {image: site, labels: {skep.http: 'http://shop.test'}}}").deploy(0);
    shell.sh("skep settings set alerts.delay=1s").ok();
    let hosts = shell.sh("echo $NODE2 shop.test >hosts; realpath hosts").ok();
    shell.lab.on(1, &["mount", "--bind", &hosts, "/etc/hosts"]).ok();
    in_time(&shell, "skep explain shop_web | sed '/^Not checked/,$d'", "the DNS records of http://shop.test");
    let wall = "table ip wall { chain in { type filter hook input priority 0; iifname eth0 tcp dport 80 reject; }; }";
    shell.lab.on(2, &["nft", wall]).ok();
    in_time(&shell, "skep alert ls", "Port 80 of node node2 is closed");
    in_time(&shell, "skep explain shop_web", "Visitors do not reach http://shop.test");
    shell.says("skep doctor || true", "The proxy's port 80/tcp of node2");
    shell.sh("skep settings set alerts.check-network=false").ok();
    in_time(&shell, "skep status", "No faults and no alerts.");
}
