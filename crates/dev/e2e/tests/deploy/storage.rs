//! Tests that tasks which would share storage under Compose are placed on the same node.

use crate::deploy::project::{Project, has, swarm};

const SHARED: &str = r#"
x-task: &task { image: busybox, pull_policy: never, init: true, command: sleep 600 }
services:
  writer: { <<: *task, volumes: ["${HOST_DATA}/db:/db", "./logs/writer:/log"] }
  backup: { <<: *task, volumes: ["${HOST_DATA}:/data:ro"], depends_on: [writer] }
  reader: { <<: *task, volumes: ["./logs:/logs:ro"], scale: 2, environment: { GREETING: "{{ user }}" } }
"#;

#[test]
fn services_and_replicas_that_share_a_folder_run_on_one_node_and_see_the_same_files() {
    let Some(shell) = swarm(1, 1) else { return };
    let project = Project::new(&shell, "shop", SHARED);
    project.write("logs/README", "logs");
    project.write(".env", &format!("HOST_DATA={}", shell.folder.path().join("host-data").display()));
    has(&project.deploy(0), &["its tasks stay there", "the replicas of reader share the volume"]);

    let nodes = project.exits(0, "docker stack ps shop -f desired-state=running --format '{{.Node}}' | sort | uniq -c");
    assert!(nodes.lines().count() == 1 && nodes.trim().starts_with("4 "), "{nodes}");
    project.inside("writer", "echo rows > /db/table; echo started > /log/out");
    has(&project.inside("backup", "cat /data/db/table"), &["rows"]);
    let seen = project.inside("reader", "cat /logs/README /logs/writer/out; echo $GREETING");
    has(&seen, &["logsstarted", "{{ user }}"]);
    has(&project.exits(0, "skep volume ls"), &["shop_host-", "shop_backup"]);
}
