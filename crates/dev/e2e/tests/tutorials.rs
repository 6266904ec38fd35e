//! Replays the sessions of well-known Swarm tutorials, command for command. Local images replace those of a public
//! registry.

use std::process::Command;

use skep_e2e::{Clients, LATER, Lab, Ran, Registry, SOON, busybox_tar, eventually, with_all_clients};

with_all_clients!(
    a_service_from_a_private_registry,
    scaling_the_mesh_and_reconciliation,
    a_compose_project_on_one_host
);

/// One manager, three workers and a registry without TLS: tag, push, pull on every worker, a service, six replicas, rm.
fn a_service_from_a_private_registry(clients: Clients) {
    let lab = Lab::up(&["--managers", "1", "--workers", "3", "--no-swarm", "--", "--insecure-registry", "node1:5000"]);
    let lab = lab.with(clients);
    let _registry = Registry::start(&lab);
    let said = lab.docker(1, "swarm init").ok();
    let join = said.lines().map(str::trim).find(|l| l.starts_with("docker swarm join --token")).expect("the join line");
    for node in 2..=4 {
        assert_eq!(lab.docker(node, join.trim_start_matches("docker ")).ok(), "This node joined a swarm as a worker.");
    }
    assert_eq!(lab.docker(1, "node ls").ok().lines().count(), 5);
    let change = [
        "import",
        "--change",
        "CMD [\"httpd\", \"-f\", \"-p\", \"8000\", \"-h\", \"/etc\"]",
        "-",
        "example/echo:latest",
    ];
    lab.docker_with_input(1, &change, &busybox_tar()).ok();
    lab.docker(1, "image tag example/echo:latest localhost:5000/example/echo:latest").ok();
    lab.docker(1, "image push localhost:5000/example/echo:latest").ok();
    for node in 2..=4 {
        lab.docker(node, "image pull node1:5000/example/echo:latest").ok();
        assert!(lab.docker(node, "image ls").ok().contains("node1:5000/example/echo"));
    }
    let said = lab
        .docker(1, "service create --replicas 1 --publish 8000:8000 --name echo node1:5000/example/echo:latest")
        .ok();
    assert!(said.contains("overall progress: 1 out of 1 tasks"), "{said}");
    let row = lab.docker(1, "service ls").ok();
    for word in ["echo", "replicated", "1/1", "node1:5000/example/echo:latest", "*:8000->8000/tcp"] {
        assert!(row.contains(word), "{word}: {row}");
    }
    assert!(lab.docker(1, "service ps echo").ok().contains("echo.1"));
    let said = lab.docker(1, "service scale echo=6").ok();
    assert!(said.contains("echo scaled to 6") && said.contains("overall progress: 6 out of 6 tasks"), "{said}");
    let nodes: std::collections::BTreeSet<String> = lab.running("echo").into_iter().map(|(node, _)| node).collect();
    assert_eq!(nodes.len(), 4, "{nodes:?}");
    if !lab.is_dockerd() {
        for node in 1..=4 {
            let url = format!("http://{}:8000/hostname", lab.address(node));
            eventually(SOON, "every host answers", || lab.curl(&url).code == 0);
        }
    }
    assert_eq!(lab.docker(1, "service rm echo").ok(), "echo");
    assert_eq!(lab.docker(1, "service ls -q").ok(), "");
}

/// Three nodes, a web server that shows its host's name through a bind mount, five replicas, combined logs, `swarm
/// leave`.
fn scaling_the_mesh_and_reconciliation(clients: Clients) {
    let lab = Lab::hosts(3).with(clients);
    lab.docker(1, "swarm init --advertise-addr eth0").ok();
    let token = lab.docker(1, "swarm join-token --quiet worker").ok();
    assert!(lab.docker(1, "swarm join-token worker").ok().contains(&format!("docker swarm join --token {token}")));
    for node in [2, 3] {
        lab.docker(node, &format!("swarm join --token {token} node1:2377")).ok();
    }
    let change =
        ["import", "--change", "CMD [\"sh\", \"-c\", \"echo started; exec httpd -f -h /usr/share/nginx/html\"]", "-"];
    for node in 1..=3 {
        for tag in ["nginx:1.12", "nginx:1.13"] {
            lab.docker_with_input(node, &[&change[..], &[tag]].concat(), &busybox_tar()).ok();
        }
    }
    let mount = "--mount source=/etc/hostname,target=/usr/share/nginx/html/index.html,type=bind,ro";
    let id =
        lab.docker(1, &format!("service create --detach=true --name nginx1 --publish 80:80 {mount} nginx:1.12")).ok();
    assert_eq!(id.len(), 25);
    lab.await_running("nginx1", 1);
    assert!(lab.docker(1, "service ls").ok().contains("*:80->80/tcp"));
    assert_eq!(lab.docker(1, "service update --replicas=5 --detach=true nginx1").ok(), "nginx1");
    lab.await_running("nginx1", 5);
    let listed = lab.docker(1, "container ls").ok();
    let container = listed.split_whitespace().find(|word| word.starts_with("nginx1.")).expect("a task on node1");
    eventually(SOON, "its first line", || lab.docker(1, &format!("container logs {container}")).ok() == "started");
    if !lab.is_dockerd() {
        let mut seen = std::collections::BTreeSet::new();
        eventually(SOON, "curl localhost:80 on node2 is answered by all three hosts in turn", || {
            seen.insert(lab.on(2, &["curl", "-sS", "--max-time", "2", "localhost:80"]).stdout.trim().to_owned());
            ["node1", "node2", "node3"].iter().all(|n| seen.contains(*n))
        });
        eventually(LATER, "the lines of all tasks, with their nodes", || {
            let logs = lab.docker(1, "service logs nginx1").stdout;
            logs.lines().filter(|l| l.starts_with("nginx1.") && l.contains("@node")).count() >= 3
        });
    }
    lab.docker(1, "service update --image nginx:1.13 --detach=true --update-monitor 100ms nginx1").ok();
    eventually(LATER * 2, "five tasks of the new image", || {
        let tasks = lab
            .docker_words(
                1,
                &[
                    "service",
                    "ps",
                    "nginx1",
                    "--filter",
                    "desired-state=running",
                    "--format",
                    "{{.Image}} {{.CurrentState}}",
                ],
            )
            .stdout;
        tasks.lines().filter(|l| l.starts_with("nginx:1.13 Running")).count() == 5
    });
    // Each task's history is listed below it.
    let table = lab.docker(1, "service ps nginx1").ok();
    assert!(
        table
            .lines()
            .filter(|l| l.contains("\\_ nginx1.") && l.contains("nginx:1.12") && l.contains("Shutdown"))
            .count()
            == 5,
        "{table}"
    );
    // A second service, and a node that leaves.
    lab.docker(
        1,
        &format!("service create --detach=true --name nginx2 --replicas=5 --publish 81:80 {mount} nginx:1.12"),
    )
    .ok();
    lab.await_running("nginx2", 5);
    assert_eq!(lab.docker(3, "swarm leave").ok(), "Node left the swarm.");
    eventually(LATER * 2, "five tasks on the two nodes that stay", || {
        let running = lab.running("nginx2");
        running.len() == 5 && running.iter().all(|(node, _)| node != "node3")
    });
}

const PROJECT: &str = r#"
version: "3.7"
services:
  web:
    image: busybox
    command: sh -c "echo started; exec httpd -f -h /data"
    ports: ["8000:80"]
    volumes: ["data:/data"]
    networks: [default, foo]
    stop_signal: SIGKILL
  once: { image: busybox, command: "echo ${WORD}", ports: ["8001:80"], volumes: ["data:/data"] }
networks: { foo: { name: foo-network } }
volumes: { data: }
"#;

/// Compose's commands for one service at a time, and the networks that it makes.
fn a_compose_project_on_one_host(clients: Clients) {
    let lab = Lab::host(&[]).with(clients);
    let folder = tempfile::tempdir().expect("a folder");
    std::fs::write(folder.path().join("docker-compose.yml"), PROJECT).expect("a file");
    let prepare = |line: &str| {
        let mut command = Command::new(clients.compose());
        command.args(line.split(' ')).current_dir(&folder).stdin(std::process::Stdio::null());
        command.env("DOCKER_HOST", format!("unix://{}", lab.socket(1))).env_remove("DOCKER_CONTEXT");
        command.env("COMPOSE_PROJECT_NAME", "shop").env("WORD", "hello");
        command
    };
    let compose = |line: &str| Ran::new(line.to_owned(), prepare(line).output().expect("Compose runs")).ok();
    let url = |port: u16| format!("http://{}:{port}/page", lab.address(1));

    assert!(compose("config").contains("hello"));
    assert!(compose("up once").contains("hello"));
    compose("up -d web");
    compose("run --rm --service-ports once cp /etc/passwd /data/page");
    eventually(SOON, "web serves the page", || lab.curl(&url(8000)).stdout.contains("root:"));
    let detached = compose("run --rm -d --service-ports once httpd -f -h /data");
    eventually(SOON, "the run has its service's port", || lab.curl(&url(8001)).stdout.contains("root:"));
    // Compose 1 ignores --rm with -d.
    let end = if matches!(clients, Clients::Debian12) { "rm --force" } else { "kill" };
    lab.docker(1, &format!("{end} {detached}")).ok();
    eventually(SOON, "the run is removed", || lab.docker(1, &format!("inspect {detached}")).code != 0);

    assert!(compose("logs web").contains("started"));
    let log = folder.path().join("log");
    let follower = prepare("logs -f web").stdout(std::fs::File::create(&log).expect("a file")).spawn();
    let mut follower = follower.expect("Compose runs");
    eventually(LATER, "the followed line", || std::fs::read_to_string(&log).is_ok_and(|text| text.contains("started")));
    follower.kill().and_then(|()| follower.wait()).expect("Compose ends");

    assert!(lab.docker(1, "network ls").ok().contains("shop_default"));
    for network in ["foo-network", "shop_default"] {
        assert!(lab.docker(1, &format!("network inspect {network}")).ok().contains("IPv4Address"), "{network}");
    }
    compose("stop web");
    assert_eq!(lab.docker(1, "container ps -q").ok(), "");
    compose("down --rmi all --volumes --remove-orphans");
    for list in ["container ls -aq", "volume ls -q", "image ls -q busybox", "network ls -q --filter type=custom"] {
        assert_eq!(lab.docker(1, list).ok(), "", "{list}");
    }
}
