//! Tests of the setting `network.anywhere`, which lets workers be part of a swarm from behind the NAT of a home router.

use std::time::Duration;

use skep_e2e::shell::Shell;
use skep_e2e::{Following, LATER, Lab, busybox_tar, eventually};

const TURN_ON: &str = "skep settings set network.anywhere=true";
const CREATE: &str = "docker service create -d --stop-signal KILL --restart-delay 200ms";
/// Time in which connections go on after a router has got another address.
const RECOVERY: Duration = Duration::from_secs(10);

/// Runs the service `all` on every host. Only the host `source` has its image.
fn run_everywhere(shell: &Shell, source: usize, network_flags: &str) {
    shell.lab.docker_with_input(source, &["import", "-", "box"], &busybox_tar()).ok();
    let server = "sh -c 'head -c 500000 /dev/urandom >/tmp/file; exec httpd -f -h /tmp'";
    let flags = "--name all --mode global --network net --hostname 'on-{{.Node.Hostname}}'";
    shell.sh(&format!("docker network create -d overlay {network_flags} net; {CREATE} {flags} box {server}")).ok();
    shell.lab.await_running("all", shell.lab.size());
}

/// Asserts that the tasks of `all` on these hosts download a file from each other.
#[track_caller]
fn assert_overlay_works(shell: &Shell, hosts: &str) {
    let fetch = format!("for to in {hosts}; do timeout 5 wget -qO /dev/null on-node$to/file; done");
    shell.soon(
        &format!("for from in {hosts}; do docker exec all.node$from sh -ec '{fetch}'; done; echo whole"),
        "whole",
    );
}

fn publish_on(shell: &Shell, host: usize) {
    shell.sh(&format!("{CREATE} --name web -p 8080:80 --constraint node.hostname==node{host} skep/whoami")).ok();
}

/// Asserts that `web` answers a client of the manager, whose address it sees, and a client on the host `other`.
#[track_caller]
fn assert_mesh_works(shell: &Shell, other: usize) {
    shell.soon("get -m 2 http://web:8080", &format!("RemoteAddr: {}:", shell.lab.machine_address()));
    shell.soon(&format!("skep lab exec --name $LAB node{other} -- curl -sS -m 2 127.0.0.1:8080"), "Hostname");
}

/// Asserts that a volume keeps its data on its way over these hosts.
#[track_caller]
fn assert_volume_moves(shell: &Shell, hosts: &[usize]) {
    shell.sh(&format!("{CREATE} --name db --mount src=data,dst=/data box sleep 600")).ok();
    shell.lab.await_running("db", 1);
    let sum = shell.sh("docker exec db.1 sh -c 'head -c 2000000 /dev/urandom >/data/file; md5sum /data/file'").ok();
    for host in hosts {
        if shell.lab.running("db")[0].0 != format!("node{host}") {
            shell.soon(&format!("skep volume move --quiet data node{host}"), &format!("data is on node{host} now"));
        }
        shell.lab.await_running("db", 1);
        shell.soon(
            &format!("export DOCKER_HOST=$HOST{host}; docker exec $(docker ps -qf name=^db) md5sum /data/file"),
            &sum,
        );
    }
}

/// Waits until the doctor finds no problem, and shows these paths in both directions.
#[track_caller]
fn await_paths(shell: &Shell, paths: &[(usize, usize, &str)]) {
    let both_ways = paths.iter().flat_map(|(a, b, path)| [(a, b, path), (b, a, path)]);
    let checks =
        Vec::from_iter(both_ways.map(|(a, b, path)| format!("grep -q '^node{a} *node{b} .*{path}.* ms' said")));
    let script =
        format!("skep network doctor >said && {} && echo as expected || sed 1,/^$/d said", checks.join(" && "));
    shell.soon(&script, "as expected");
}

/// Asserts that one TCP connection between two tasks outlives a new address of each host's router, as do all tasks.
#[track_caller]
fn assert_connection_survives(shell: &Shell, server: usize, client: usize) {
    let lab = &shell.lab;
    let tasks = || shell.sh("docker service ps -q all").ok();
    let tasks_before = tasks();
    let container = |host| lab.docker(host, "ps -qf name=^all").ok();
    let serve = "touch /tmp/words; tail -f /tmp/words | nc -l -p 7000";
    lab.docker_words(server, &["exec", "-d", &container(server), "sh", "-c", serve]).ok();
    shell.soon(&format!("docker exec all.node{server} netstat -ltn"), ":7000");
    let listen = format!("sleep 600 | nc on-node{server} 7000");
    let heard = Following::start(lab.docker_command(client, &["exec", &container(client), "sh", "-c", &listen]));
    let pass = |word: &str, limit| {
        lab.docker_words(server, &["exec", &container(server), "sh", "-c", &format!("echo {word} >>/tmp/words")]).ok();
        eventually(limit, &format!("{word:?} arrives"), || heard.seen().contains(word));
    };
    pass("first", LATER);
    for host in [server, client] {
        let address = lab.lab(&["readdress", &format!("node{host}")]).ok();
        pass(&address, RECOVERY);
        shell.soon(&format!("docker node inspect -f {{{{.Status.Addr}}}} node{host}"), &address);
    }
    assert_eq!(tasks(), tasks_before);
}

#[test]
fn a_worker_behind_a_router_is_told_what_to_set_and_then_takes_part_in_everything() {
    let flags = ["--no-swarm", "--workers", "3", "--nat", "node1,node2", "--router", "node3+node4"];
    let Some(shell) = Shell::of(Lab::up(&flags)) else { return };
    shell
        .sh("docker swarm init --advertise-addr $NODE1; token=$(docker swarm join-token -q worker)
            for host in $HOST2 $HOST3; do docker -H $host swarm join --token $token $NODE1; done")
        .ok();
    publish_on(&shell, 3);
    shell.soon("skep explain web", TURN_ON);
    shell.soon("skep network doctor | grep -A1 'node3 is behind NAT'", TURN_ON);
    let tunnel_sockets = "skep lab exec --name $LAB node1 -- ss -Huan | grep -c :4790 || true";
    assert_eq!(shell.sh(tunnel_sockets).ok(), "0");

    let page = include_str!("../../../../docs/reference/networking.md");
    let manual = page.split("```").find(|block| block.starts_with("sh\nskep settings set network.anywhere")).unwrap();
    shell.sh(&format!("MANAGER=$NODE1 WORKER=$HOST4{}", manual.trim_start_matches("sh"))).ok();
    await_paths(&shell, &[(1, 2, "direct"), (1, 3, "direct"), (2, 4, "direct"), (3, 4, "private")]);
    assert_mesh_works(&shell, 2);
    run_everywhere(&shell, 3, "");
    assert_overlay_works(&shell, "1 2 3 4");
    assert_volume_moves(&shell, &[3, 2, 4]);

    shell.sh("skep settings unset network.anywhere").ok();
    eventually(LATER, "the tunnel ends", || shell.sh(tunnel_sockets).ok() == "0");
    assert_overlay_works(&shell, "1 2");
}

#[test]
fn two_home_routers_get_a_direct_path_that_outlives_their_addresses_and_the_manager() {
    let Some(shell) = Shell::of(Lab::up(&["--router", "node2,node3"])) else { return };
    shell.sh(TURN_ON).ok();
    await_paths(&shell, &[(2, 3, "direct")]);
    run_everywhere(&shell, 2, "--opt encrypted");
    assert_connection_survives(&shell, 2, 3);
    await_paths(&shell, &[(2, 3, "direct")]);

    shell.lab.lab(&["kill", "node1"]).ok();
    shell.lab.lab(&["restart", "node2"]).ok();
    let fetch = "docker exec $(docker ps -qf name=^all) timeout 5 wget -qO /dev/null on-node2/file";
    shell.soon(&format!("export DOCKER_HOST=$HOST3; {fetch}; echo whole"), "whole");
}

#[test]
fn the_manager_relays_between_routers_that_change_ports_or_drop_udp() {
    let flags = ["--workers", "3", "--router", "node2:random,node3:random,node4:no-udp"];
    let Some(shell) = Shell::of(Lab::up(&flags)) else { return };
    shell.sh(TURN_ON).ok();
    let relayed = "relayed by node1";
    await_paths(&shell, &[(1, 2, "direct"), (2, 3, relayed), (1, 4, "over TLS"), (3, 4, relayed)]);
    publish_on(&shell, 4);
    run_everywhere(&shell, 4, "");
    assert_overlay_works(&shell, "1 2 3 4");
    assert_mesh_works(&shell, 2);
    assert_volume_moves(&shell, &[2, 3, 4]);
    assert_connection_survives(&shell, 2, 4);

    let ask =
        |host: usize, path: &str| format!("curl -sN -m 1 --unix-socket {} http://d{path}", shell.lab.socket(host));
    shell.soon(&ask(2, "/metrics"), r#"peer="node3",kind="relayed",via="node1"} 1"#);
    shell.soon(&ask(1, "/skep/watch"), r#"{"Peer":"node3","Kind":"relayed","Via":"node1","RoundTripMs":"#);

    shell.lab.change(1, "node promote node3");
    shell.soon("skep network doctor", "docker node demote node3");
}
