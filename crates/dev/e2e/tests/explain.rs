//! Tests of `skep explain`, which asks the daemon why a service does not run as its spec says.

use std::process::Command;

use skep_e2e::shell::Shell;
use skep_e2e::{LATER, Lab, eventually, skep_binary};

fn explain(lab: &Lab, node: usize, words: &[&str]) -> (bool, String) {
    let host = format!("unix://{}", lab.socket(node));
    let output = Command::new(skep_binary()).args(["service", "explain", "--host", &host]).args(words).output();
    let output = output.expect("skep runs");
    let text = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8_lossy(&text).into_owned())
}

/// Each host's import is a build of its own, which `explain` reports. So the second host fetches the first one's.
fn give_one_busybox(lab: &Lab) {
    lab.give_busybox();
    lab.docker(2, "rmi busybox").ok();
}

#[track_caller]
fn await_words(lab: &Lab, service: &str, words: &[&str]) {
    let mut seen = String::new();
    eventually(LATER, &format!("{words:?} about {service}"), || {
        let now = explain(lab, 1, &[service]).1;
        if now != seen {
            eprintln!("{now}");
            seen = now;
        }
        words.iter().all(|w| seen.contains(w))
    });
}

#[test]
fn problems_of_a_service_are_explained() {
    let lab = Lab::swarm(1, 1);
    if lab.is_dockerd() {
        return;
    }
    give_one_busybox(&lab);
    let create =
        |line: &str| lab.docker(1, &format!("service create --stop-grace-period 100ms --detach --name {line}")).ok();
    create("fine --replicas 2 busybox sleep 1000");
    lab.await_running("fine", 2);
    await_words(
        &lab,
        "fine",
        &["fine: 2 of 2 replicas running, on node1 and node2.\nNothing is wrong in what was checked.\n"],
    );
    create("big --reserve-memory 900g busybox sleep 1000");
    await_words(
        &lab,
        "big",
        &["big.1 waits for a node", "insufficient resources on 2 nodes", "Each task reserves 900 GiB"],
    );
    create("ghost --no-resolve-image --restart-delay 1s node1:5999/ghost:1");
    await_words(&lab, "ghost", &["ghost.1 could not run on node", "No such image: node1:5999/ghost:1", "docker pull"]);
    create("crash --restart-delay 300ms busybox false");
    await_words(&lab, "crash", &["crash.1 ended on node", "task: non-zero exit (1)", "docker service logs crash"]);
    lab.docker(1, "service update --detach --update-delay 4s --args false fine").ok();
    await_words(&lab, "fine", &["Its update is paused with 1 task left to update", "docker service rollback fine"]);
    lab.docker(1, "service rollback --detach fine").ok();
    await_words(&lab, "fine", &["Nothing is wrong"]);
    lab.docker(1, "node update --availability drain node2").ok();
    create("there --constraint node.hostname==node2 busybox sleep 1000");
    await_words(&lab, "there", &["there.1 waits for a node", "`node.hostname==node2`", "node2 is drained"]);
    let (well, json) = explain(&lab, 1, &["--format", "json", "there"]);
    let told: serde_json::Value = serde_json::from_str(&json).expect("JSON");
    assert!(well && told["AsAsked"] == false && told["Findings"][0]["About"] == "placement", "{json}");
    let (well, said) = explain(&lab, 1, &["nobody"]);
    assert!(!well && said.contains("service nobody not found"), "{said}");
    let (well, said) = explain(&lab, 2, &["fine"]);
    assert!(!well && said.contains("This node is not a swarm manager."), "{said}");
}

#[test]
fn a_label_without_effect_is_named_with_the_nearest_known_one() {
    let lab = Lab::swarm(1, 0);
    if lab.is_dockerd() {
        return;
    }
    let warns = |line: &str, warning: &str| {
        let ran = lab.docker(1, line);
        assert!(ran.code == 0 && ran.stderr.contains(warning), "docker {line}: {}", ran.stderr);
    };
    let misspelt = "unknown label skep.stop-afer: the nearest known one is skep.stop-after";
    let misplaced = "label skep.mesh.policy has no effect on a container: it belongs on a service";
    let create = "service create --detach --replicas 0 --name web";

    lab.docker(1, &format!("{create} --label skep.stop-afer=5s skep/whoami")).fails(misspelt);
    warns(&format!("{create} --container-label skep.stop-afer=5s skep/whoami"), misspelt);
    warns("service update --detach --container-label-add skep.mesh.policy=local web", misplaced);
    await_words(&lab, "web", &[misspelt, misplaced]);
    warns("create --label skep.stop-afer=5s skep/whoami", misspelt);
}

/// Ways to break a shop of a web server, an app and a database: the service, the rest of its `docker service create`,
/// and words of the first line that explains it. `$ONCE` keeps a failed task from being started again.
const BROKEN: [(&str, &str, &str); 24] = [
    (
        "web-route",
        "-l skep.http=http://a.test -l skep.http.port=3000 skep/whoami",
        "Nothing listens on 3000 in web-route.1, where its route leads; the task listens on 80",
    ),
    ("web-port", "-p 8080:3000 skep/whoami", "where the published port 8080 leads; the task listens on 80"),
    ("web-udp", "-p 8081:80/udp busybox httpd -f -p 80", "Nothing listens on 80/udp"),
    (
        "web-login",
        "$ROUTED -l traefik.http.routers.login.rule='Host(`b.test`)' -l traefik.http.routers.login.middlewares=auth \
         skep/whoami",
        "there is no middleware auth",
    ),
    ("web-labels", "--container-label skep.http=c.test skep/whoami", "Its routes are in container labels"),
    ("web-twice", "--replicas 2 $NODE_1 -p mode=host,published=8082,target=80 skep/whoami", "port already in use"),
    ("web-edge", "--mode global --constraint node.labels.edge==yes skep/whoami", "satisfies `node.labels.edge==yes`"),
    ("app-local", "-p 8083:8000 busybox httpd -f -p 127.0.0.1:8000", "open on localhost (127.0.0.1) only"),
    ("app-mute", "-p 8084:8000 busybox sleep 1000", "the task listens on no port"),
    ("app-image", "$ONCE --no-resolve-image node1:5999/app:1", "No such image: node1:5999/app:1"),
    ("app-program", "$ONCE busybox gunicorn", "unable to start container process: exec: \"gunicorn\": executable file"),
    ("app-mode", "$ONCE busybox /etc/passwd", "permission denied"),
    ("app-user", "$ONCE --user shop busybox true", "unable to find user shop"),
    ("app-crash", "$ONCE busybox sh -c 'exit 3'", "non-zero exit (3)"),
    ("app-migrate", "--restart-delay 1h busybox true", "exit code 0 (1 known run"),
    ("app-memory", "$ONCE --limit-memory 6M busybox tail /dev/zero", "OOM killed"),
    (
        "app-health",
        "$ONCE --health-cmd false --health-interval 200ms --health-retries 1 busybox sleep 1000",
        "unhealthy",
    ),
    (
        "app-flaky",
        "$NODE_1 --restart-delay 10ms --mount src=runs,dst=/v busybox sh -c 'echo >>/v/n; [ $(wc -l </v/n) -gt 2 ] || \
         exit 7; sleep 1000'",
        "app-flaky.1 failed recently: task: non-zero exit (7) (2 known failures",
    ),
    ("db-folder", "$ONCE --mount type=bind,src=/srv/missing,dst=/data busybox true", "source path does not exist"),
    ("db-memory", "--reserve-memory 900g busybox true", "insufficient resources"),
    // These four start well, and are broken afterwards.
    ("app-release", "--update-failure-action rollback busybox sleep 1000", "rolled back"),
    ("app-paused", "$ONCE busybox sleep 1000", "non-zero exit (1)"),
    ("app-rebuilt", "$NODE_1 app:1 sleep 1000", "app:1 now means a newer build"),
    ("db-pinned", "--constraint node.hostname==node2 --mount src=rows,dst=/data busybox sleep 1000", "is down"),
];

#[test]
fn the_first_line_names_the_cause_of_every_breakage_of_a_shop() {
    let Some(mut shop) = Shell::of(Lab::swarm(1, 1)) else { return };
    give_one_busybox(&shop.lab);
    shop.export("ONCE", "--restart-condition none");
    shop.export("NODE_1", "--constraint node.hostname==node1");
    shop.export(
        "ROUTED",
        "--network front -l traefik.enable=true -l traefik.http.services.login.loadbalancer.server.port=80",
    );
    shop.sh("docker network create -d overlay front; docker tag busybox app:1").ok();
    let create = |name: &str, rest: &str| {
        shop.sh(&format!("docker service create -d --stop-grace-period 100ms --name {name} {rest}")).ok()
    };
    create("well", "--replicas 2 -l skep.http=http://well.test -p 8090:80 skep/whoami");
    for (name, rest, _) in BROKEN {
        create(name, rest);
    }
    for name in ["app-release", "app-paused", "app-rebuilt", "db-pinned"] {
        shop.lab.await_running(name, 1);
    }
    shop.change("docker service update -d --args false app-release");
    shop.change("docker service update -d --args false app-paused");
    shop.sh("docker commit --change 'ENV VERSION=2' $(docker create busybox true) app:1").ok();

    let names_cause = |name: &str, cause: &str| {
        shop.soon(&format!("skep explain {name} | head -n 1"), cause);
        assert_eq!(shop.sh(&format!("skep explain --exit-code {name}")).code, 1, "{name}");
    };
    let [others @ .., (pinned, _, cause_of_pinned)] = BROKEN;
    for (name, _, cause) in others {
        names_cause(name, cause);
    }
    shop.soon("skep explain well", "listeners on port 80 in 2 running tasks");
    shop.says("skep explain --exit-code well && echo passed", "passed");
    shop.says("skep explain app-crash && echo passed", "passed");
    let age = shop.sh("docker images --format {{.CreatedAt}} skep/whoami").ok();
    assert!(age.starts_with("20"), "{age}");
    shop.sh("skep service rm").fails("Usage:  docker service rm");

    shop.lab.lab(&["kill", "node2"]).ok();
    names_cause(pinned, cause_of_pinned);
    create("db-late", "--constraint node.hostname==node2 --mount type=bind,src=/srv,dst=/data busybox true");
    names_cause("db-late", "node2 is down, and no other node satisfies `node.hostname==node2`");
}

#[test]
fn a_firewall_between_the_hosts_is_found_on_the_way_of_the_mesh_and_of_the_proxy() {
    let Some(shell) = Shell::of(Lab::swarm(1, 1)) else { return };
    let create = "docker service create -d --constraint node.hostname==node2";
    shell.sh(&format!("{create} --name meshed -p 8080:80 skep/whoami; docker network create -d overlay net")).ok();
    shell.sh(&format!("{create} --name routed --network net -l skep.http=http://web skep/whoami")).ok();
    for service in ["meshed", "routed"] {
        await_words(&shell.lab, service, &["Nothing is wrong", "the network from node1 to 1 running task"]);
    }
    let firewall = "table ip own { chain in { type filter hook input priority 0; udp dport 4789 drop; }; }";
    shell.lab.on(2, &["nft", firewall]).ok();
    for service in ["meshed", "routed"] {
        let (is_well, said) = explain(&shell.lab, 1, &["--exit-code", service]);
        let cause = format!("Requests that arrive on node1 do not reach {service}.1 on node2.");
        assert!(!is_well && said.starts_with(&cause), "{said}");
    }
}
