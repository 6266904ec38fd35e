//! Traffic goes on while daemons restart, die or are replaced by another build.

use std::net::SocketAddr;
use std::os::unix::fs::symlink;
use std::time::Duration;

use skep_e2e::load::{self, Load};
use skep_e2e::{Following, LATER, Lab, eventually, kept, skep_binary};

use crate::swarm::Swarm;

/// Returns the pids of a host's running processes with this name.
fn pids(lab: &Lab, node: usize, name: &str) -> Vec<String> {
    let script = format!("grep -ls '^[0-9]* ({name}) [^Z]' /proc/[0-9]*/stat | cut -d/ -f3");
    lab.on(node, &["sh", "-c", &script]).ok().lines().map(str::to_owned).collect()
}

/// Stops a daemon in order. It stays away until `skep lab restart`.
fn stop_daemon(lab: &Lab, node: usize) {
    lab.on(node, &["sh", "-c", "kill $(cat /run/skep.pid)"]).ok();
    eventually(LATER, "the daemon has stopped", || lab.on(node, &["test", "-e", "/run/skep.pid"]).code != 0);
}

#[track_caller]
fn check(loads: &[Load], what: &str) {
    for load in loads {
        let (seen, _) = load.so_far();
        eventually(LATER, what, || load.so_far().0 > seen + 50 || !load.so_far().1.is_empty());
        assert_eq!(load.so_far().1, [""; 0], "{what}");
    }
}

#[test]
fn no_request_is_lost_while_daemons_restart_die_and_are_upgraded() {
    let folder = tempfile::tempdir().unwrap();
    // A program with this name is the daemon.
    let program = folder.path().join("dockerd");
    symlink(skep_binary().canonicalize().unwrap(), &program).unwrap();
    let lab = Lab::up(&["--managers", "1", "--workers", "1", "--daemon", program.to_str().unwrap()]);
    let Some(swarm) = Swarm::of(lab) else { return };
    let lab = &swarm.lab;
    for name in ["skep-proxy", "skep-tunnel", "skep-sockets"] {
        assert_eq!(pids(lab, 2, name), [""; 0], "{name} runs only when it is needed");
    }
    // The second host's proxy reaches the task over the encrypted overlay.
    swarm.sh("docker network rm net; docker network create -d overlay -o encrypted net").ok();
    swarm.create("web", 1, "-l skep.http=web --constraint node.hostname==node1");
    swarm.soon("for TO in $NODE1 $NODE2; do get -f web; done; echo ready", "ready");
    let hosts: [SocketAddr; 2] = [1, 2].map(|node| format!("{}:80", lab.address(node)).parse().unwrap());
    // Together they send 1,000 requests a second.
    let pace = Duration::from_millis(8);
    let loads = [Load::start(4, pace, &hosts, kept::post), Load::start(4, pace, &hosts, get_once)];
    let mut chats = [1, 2].map(|node| swarm.websocket(node, "web"));
    // This request runs until the last byte of its body arrives.
    let head = "POST / HTTP/1.1\r\nHost: web\r\nConnection: close\r\nContent-Length: 2\r\n\r\nx";
    let mut slow = swarm.connect(2, 80, head.as_bytes());
    let mut check_all = |what| {
        check(&loads, what);
        chats.iter_mut().for_each(|chat| chat.check_echo());
    };
    let processes = |node| ["skep-proxy", "skep-tunnel"].map(|name| pids(lab, node, name));
    let first = [1, 2].map(processes);

    for node in [2, 1] {
        stop_daemon(lab, node);
        check_all("without a daemon");
        lab.lab(&["restart", &format!("node{node}")]).ok();
        check_all("after a restart");
        lab.kill_daemon(node);
        check_all("after kill -9");
    }
    assert_eq!([1, 2].map(processes), first);

    std::fs::remove_file(&program).unwrap();
    std::fs::copy(skep_binary(), &program).unwrap();
    lab.lab(&["restart", "node2"]).ok();
    eventually(LATER, "a new tunnel, and a new proxy beside the old one", || {
        let [proxies, tunnels] = processes(2);
        proxies.len() == 2 && tunnels.len() == 1 && tunnels != first[1][1]
    });
    check_all("after an upgrade");
    slow.send(b"y");
    assert_eq!(slow.line(), "HTTP/1.1 200 OK");
    drop((chats, slow));
    eventually(LATER, "the old proxy ends with its last connection", || pids(lab, 2, "skep-proxy").len() == 1);
    check(&loads, "with the new proxy alone");
    drop(loads);

    let killed = processes(2).concat();
    lab.on(2, &["kill", "-9", &killed[0], &killed[1]]).ok();
    swarm.soon("TO=$NODE2 get -m 2 web", "name=web");
    lab.docker(2, "swarm leave").ok();
    swarm.sh("docker service rm web").ok();
    eventually(LATER, "unused processes end", || [1, 2].map(processes).concat().concat().is_empty());
}

/// Sends a request on a new connection.
fn get_once(host: SocketAddr) -> std::io::Result<()> {
    load::get_expecting(host, "name=web")
}

#[test]
fn the_dashboard_the_api_and_dns_queries_wait_for_the_next_daemon() {
    let flags = ["--managers", "1", "--workers", "0", "--", "--host=tcp://0.0.0.0:2375", "--tls=false"];
    let Some(swarm) = Swarm::of(Lab::up(&flags)) else { return };
    let lab = &swarm.lab;
    lab.give_busybox();
    swarm.create("web", 1, "");
    swarm.sh("echo correct-horse-battery | skep account create ada --role admin --password-stdin").ok();
    swarm.soon("skep proxy ca >ca.pem; get --cacert ca.pem https://node1", "<title>skep");
    swarm.sh("docker run -d --name client --network net busybox sleep 1000").ok();
    let client = swarm.sh("docker inspect -f '{{.State.Pid}}' client").ok();
    let in_client = format!("skep lab exec --name $LAB node1 -- nsenter -t {client} -n -m -p");
    swarm.soon(&format!("{in_client} wget -qO- http://web"), "name=web");

    stop_daemon(lab, 1);
    let mut api = swarm.connect(1, 2375, b"GET /_ping HTTP/1.1\r\nHost: skep\r\n\r\n");
    // The certificate is for a name that no client has asked for yet.
    let page = Following::start(swarm.script("get -v --cacert ca.pem https://$NODE1 2>&1"));
    page.await_text("> GET /");
    let lookup = Following::start(swarm.script(&format!("{in_client} wget -qO- http://web 2>&1")));
    eventually(LATER, "the query waits in the resolver's socket", || {
        let sockets = swarm.sh(&format!("{in_client} cat /proc/net/udp")).ok();
        sockets.lines().any(|line| line.contains(": 0B00007F:") && !line.contains("00000000:00000000"))
    });
    lab.lab(&["restart", "node1"]).ok();
    assert_eq!(api.line(), "HTTP/1.1 200 OK");
    page.await_text("<title>skep");
    lookup.await_text("name=web");
}
