//! Tests of the swarm's event log (`skep timeline`), and of reading the logs of tasks that no longer exist.

use crate::deploy::project::{DEPLOY, Project, has, swarm};
use crate::operations::setup;

/// It leaks once `/leak` exists, and then fails at its stale lock eight times.
pub(crate) const LEAKING: &str = r#"
services:
  app:
    image: busybox
    init: true
    volumes: ["data:/d"]
    mem_limit: 16m
    deploy: {restart_policy: {delay: 100ms}, placement: {constraints: [node.role == worker]}}
    command:
      - sh
      - -c
      - |
        if mkdir /d/0 2>&-; then
          until test -e /leak; do sleep 1; done; echo "cache has $$((6 * 7)) entries"; exec tail /dev/zero
        fi
        for n in 1 2 3 4 5 6 7 8; do mkdir /d/$$n 2>&- && { echo stale lock $$n; exit 3; }; done; echo tired; sleep 1d
volumes: {data: }
"#;

#[test]
fn the_first_crash_of_a_night_outlives_its_loop_a_deploy_restarts_and_its_manager() {
    let Some(mut shell) = swarm(3, 1) else { return };
    let shop = Project::new(&shell, "shop", LEAKING);
    shop.deploy(0);
    shop.inside("app", "touch /leak");
    shell.soon("skep stack logs shop", "tired");
    shop.edit("compose.yaml", "16m", "64m");
    shop.deploy(0);
    shell.soon("DOCKER_HOST=$HOST2 skep timeline", "failed 7 more times");
    shell.soon("DOCKER_HOST=$HOST2 skep timeline --kind change | grep -c 'deployed the stack'", "2");
    shell.lab.lab(&["kill", "node1"]).ok();
    for node in ["node2", "node3", "node4"] {
        shell.lab.lab(&["restart", node]).ok();
    }
    shell.export("DOCKER_HOST", &format!("unix://{}", shell.lab.socket(2)));
    shell.soon("skep timeline node1", "Node node1 is down");
    let told = shell.sh("skep timeline shop --since 3d").ok();
    has(
        &told,
        &[
            "killed for lack of memory, with exit code 137",
            "| cache has 42 entries",
            "| stale lock 1",
            "failed 7 more times",
        ],
    );
    assert_eq!(told.matches("runs revision 2").count(), 1, "{told}");
    assert!(!told.contains("deployed the stack") && !told.contains("created the network"), "{told}");

    shell.soon("docker node promote node4; DOCKER_HOST=$HOST4 skep timeline", "cache has 42 entries");
    shell.soon("skep stack rm shop; echo gone", "gone");
    let time_of =
        |text: &str| shell.sh(&format!("skep stack logs shop -t --search '{text}' | head -1 | cut -d' ' -f1")).ok();
    let between =
        shell.sh(&format!("skep stack logs shop app --since {} --until {}", time_of("HAS 42"), time_of("lock 2"))).ok();
    has(&between, &["shop_app.1@node4 | cache has 42", "lock 2", "The logs on node1 are missing"]);
    assert!(!between.contains("lock 3"), "{between}");
}

#[test]
fn the_output_of_builds_and_the_authors_of_changes_are_only_for_those_in_charge() {
    let Some(shell) = setup::swarm(1, 0) else { return };
    let shop = Project::new(&shell, "shop", "services: {web: {build: ., init: true, command: sleep 1d}}");
    shop.write("Dockerfile", "FROM busybox");
    shop.deploy(0);
    shop.exits(1, &format!("printf '\\nRUN echo key-$((6 * 7)); false' >>Dockerfile; {DEPLOY}"));
    shell.soon("skep timeline", "| key-42");
    for (role, is_in_charge) in [("read-only", false), ("operator:bank", false), ("operator:shop", true)] {
        let token = shell.sh(&format!("skep token create {} --role {role}", role.replace(':', "-"))).ok();
        let ask =
            |query: &str| shell.sh(&format!("get -f --oauth2-bearer {token} https://$NODE1/skep/timeline{query}")).ok();
        let all = ask("");
        assert!(all.contains("could not be built") && !all.contains("account ada"), "{all}");
        assert_eq!(
            [all.contains("key-42"), ask("?kind=change").contains("root deployed"), ask("?search=key-42") != "[]"],
            [is_in_charge; 3],
            "{role}"
        );
    }
}

#[test]
fn the_logs_of_a_stack_are_cut_at_both_given_times() {
    let Some(shell) = swarm(1, 0) else { return };
    let shop = Project::new(&shell, "shop", "services: {app: {image: busybox, command: sleep 1d}}");
    shop.deploy(0);
    // Lines that the daemon reads together have the same time.
    for word in ["one", "two", "three", "four"] {
        shop.inside("app", &format!("echo {word} >/proc/1/fd/1"));
        shell.soon("skep stack logs shop --no-log-prefix 2>/dev/null", word);
    }
    let time_of = |word: &str| shell.sh(&format!("skep stack logs shop -t --search {word} | cut -d' ' -f1")).ok();
    let between =
        format!("skep stack logs shop --no-log-prefix --since {} --until {}", time_of("two"), time_of("three"));
    assert_eq!(shell.sh(&between).ok(), "two\nthree");
}
