//! Differential test: the same command lines must give the same output and exit code with `docker compose` and with
//! `skep`.
//!
//! Compose normally talks to a skep daemon here. Set `SKEP_PROJECT_PEER` to run Compose against another daemon, such as
//! dockerd.

use skep_e2e::Lab;

use super::project::{Project, swarm};

const COMPOSE: &str = "
x-all: &all {image: busybox, init: true, deploy: {update_config: {monitor: 1ms}}}
services:
  db: {<<: *all, command: httpd -f -h /etc, environment: [V=$V]}
  web:
    <<: *all
    command: sh -c 'echo started | tee -a /data/starts; exec sleep 1d'
    depends_on: [db]
    environment: [WORD=honey, V=$V]
    secrets: [key]
    volumes: ['data:/data']
  tool: {<<: *all, profiles: [tools], command: cat /data/rows /tree/sub/file, volumes: ['data:/data', './tree:/tree:ro']}
secrets: {key: {file: key}}
volumes: {data: }";

/// `c` is either program.
const LINES: [&str; 24] = [
    "c up -d --wait >&2; c ps --services | sort",
    "c exec -T web sh -c 'echo $WORD; echo hidden >&2; exit 7'",
    "echo row | c exec -T web tee /data/rows",
    "OWN=x c exec -T -u 12 -w /data -e OWN -e WORD=wax web sh -c 'id -u; pwd; echo $OWN $WORD'",
    "c exec -T nobody true",
    "c exec -T --index 2 web true",
    "c run --rm -T web sh -c 'cat /data/rows /run/secrets/key; echo $WORD; wget -qO- db/group | head -1; exit 3'",
    "c run --rm -T web cat </bin/busybox | cmp - /bin/busybox",
    "c run --rm -T -u 12 -w /data -e 'WORD={{.Node.ID}}' --entrypoint 'sh -e' web -c 'id -u; pwd; echo $WORD'",
    "c run --rm -T web missing",
    "c run --rm -T tool; c --profile tools run --rm -T --name once tool echo named",
    "c cp key web:/data; c cp key web:/data/named; c cp tree web:/data; c cp tree web:/data/new; c cp tree/. web:/data",
    "c exec -T web find /data | sort",
    "mkdir got; c cp web:/data/rows got; c cp web:/data/tree got; c cp web:/data/tree got/new; find got | sort",
    "c cp web:/data/tree/. got; c cp web:/data/key got/rows; cat got/rows got/sub/file",
    "c cp web:/missing got",
    "c logs --no-log-prefix --tail all web",
    "c restart -t 1 web; c exec -T web sh -c 'until [ $(wc -l </data/starts) = 2 ]; do sleep 0.1; done'",
    "c stop web; c ps --services; c exec -T web true",
    "c stop; c ps --services; c run --rm -T --no-deps web cat /data/rows; c ps --services",
    "c run --rm -T web true; c ps --services",
    "c stop; c start; c ps --services | sort",
    "V=2 c up -d --wait --no-deps web >&2; for name in db web; do c exec -T $name sh -c 'echo $V'; done",
    "c down -t 0 >&2; c down; c up -d --wait >&2; c exec -T web cat /data/rows",
];

#[test]
fn each_verb_has_the_output_and_the_exit_code_of_compose() {
    let Some(shell) = swarm(1, 1) else { return };
    shell.change("docker node update --availability pause node1");
    let peer = std::env::var("SKEP_PROJECT_PEER").ok().map(|daemon| Lab::peer(&daemon, &["--workers", "0"]));
    peer.iter().for_each(Lab::give_busybox);
    let compose = format!("DOCKER_HOST=unix://{} $SKEP_COMPOSE_ORACLE", peer.as_ref().unwrap_or(&shell.lab).socket(1));
    let sides = [("theirs", compose.as_str()), ("ours", "$SKEP")].map(|(name, program)| {
        let project = Project::new(&shell, name, COMPOSE);
        for (file, text) in [("key", "secret\n"), ("tree/sub/file", "leaf\n"), (".env", "V=1")] {
            project.write(file, text);
        }
        (project, program)
    });
    for line in LINES {
        let [theirs, ours] =
            sides.each_ref().map(|(project, program)| project.sh(&format!("c() {{ {program} \"$@\"; }}; {line}")));
        assert_eq!((ours.code, ours.stdout.trim()), (theirs.code, theirs.stdout.trim()), "{ours:#?}\n{theirs:#?}");
    }
    assert_eq!(sides[1].0.inside("web", "cat /data/rows"), "row");
}
