//! Tests that traffic to services keeps flowing while skep daemons restart, die or are upgraded.

use std::io::{Read, Write};
use std::net::{Ipv6Addr, SocketAddr, TcpStream, UdpSocket};
use std::os::fd::AsFd;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::time::Duration;

use skep_e2e::load::{self, Load};
use skep_e2e::{Following, LATER, Lab, eventually, kept, skep_binary};

use crate::proxy::swarm::Swarm;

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

/// The file of a lab's daemons, which a test can replace.
struct Program {
    path: PathBuf,
    _folder: tempfile::TempDir,
}

impl Program {
    fn new() -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        // A program with this name is the daemon.
        let path = folder.path().join("dockerd");
        symlink(skep_binary().canonicalize().expect("the program exists"), &path).expect("a link");
        Self { path, _folder: folder }
    }

    fn swarm(&self, workers: &str) -> Option<Swarm> {
        Swarm::of(Lab::up(&["--managers", "1", "--workers", workers, "--daemon", &self.path.to_string_lossy()]))
    }

    /// Puts a copy in its place, which counts as another build.
    fn replace(&self) {
        std::fs::remove_file(&self.path).expect("the link is removed");
        std::fs::copy(skep_binary(), &self.path).expect("the program is copied");
    }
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
    let program = Program::new();
    let Some(swarm) = program.swarm("1") else { return };
    let lab = &swarm.lab;
    for name in ["skep-proxy", "skep-relay", "skep-tunnel", "skep-sockets"] {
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
    // This request runs until its body ends. Each check sends a piece, because a long pause would end it.
    let head = "POST / HTTP/1.1\r\nHost: web\r\nConnection: close\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n";
    let mut slow = swarm.connect(2, 80, head.as_bytes());
    let mut check_all = |what| {
        check(&loads, what);
        chats.iter_mut().for_each(|chat| chat.check_echo());
        slow.send(b"1\r\nx\r\n");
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

    program.replace();
    lab.lab(&["restart", "node2"]).ok();
    eventually(LATER, "a new tunnel, and a new proxy beside the old one", || {
        let [proxies, tunnels] = processes(2);
        proxies.len() == 2 && tunnels.len() == 1 && tunnels != first[1][1]
    });
    check_all("after an upgrade");
    // A locked manager has neither routes nor keys: like a daemon that is slow to start.
    let key = swarm.sh("docker swarm update --autolock >/dev/null; docker swarm unlock-key --quiet").ok();
    lab.lab(&["restart", "node1"]).ok();
    check_all("while the new daemon is locked");
    assert_eq!(processes(1), first[0]);
    swarm.sh(&format!("echo {key} | docker swarm unlock")).ok();
    eventually(LATER, "the manager's new proxy and tunnel", || {
        let [proxies, tunnels] = processes(1);
        proxies.len() == 2 && tunnels.len() == 1 && tunnels != first[0][1]
    });
    check_all("after the manager's upgrade");
    slow.send(b"0\r\n\r\n");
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

#[test]
fn ipv6_clients_of_published_ports_lose_nothing_while_the_daemon_restarts_dies_and_is_upgraded() {
    let program = Program::new();
    let Some(swarm) = program.swarm("0") else { return };
    let lab = &swarm.lab;
    swarm.sh("docker service create -d --name web -p 8080:80 -p 8080:80/udp skep/whoami").ok();
    swarm.sh("docker run -d --name plain -p 8081:80 -p 8081:80/udp skep/whoami").ok();
    let ports = [8080, 8081].map(|port| SocketAddr::from((Ipv6Addr::LOCALHOST, port)));
    let is_served = || on_host(lab, || ports.iter().all(|port| load::get(*port).is_ok() && answers_datagrams(*port)));
    eventually(LATER, "both ports answer", is_served);
    let loads = [on_host(lab, || Load::start(2, Duration::from_millis(8), &ports, load::get))];
    // These requests run until the last byte of their bodies arrives.
    let slow = on_host(lab, || ports.map(|port| TcpStream::connect(port).unwrap()));
    for mut stream in &slow {
        stream.write_all(b"POST / HTTP/1.1\r\nHost: web\r\nConnection: close\r\nContent-Length: 2\r\n\r\nx").unwrap();
    }

    stop_daemon(lab, 1);
    check(&loads, "without a daemon");
    eventually(LATER, "datagrams pass without a daemon", is_served);
    lab.lab(&["restart", "node1"]).ok();
    check(&loads, "after a restart");
    lab.kill_daemon(1);
    check(&loads, "after kill -9");
    // A locked manager has its containers at once, but no plan for the mesh: like a daemon that is slow to start.
    let key = swarm.sh("docker swarm update --autolock >/dev/null; docker swarm unlock-key --quiet").ok();
    program.replace();
    lab.lab(&["restart", "node1"]).ok();
    check(&loads, "while the new daemon is locked");
    swarm.sh(&format!("echo {key} | docker swarm unlock")).ok();
    eventually(LATER, "a new relay beside the old one", || pids(lab, 1, "skep-relay").len() == 2);
    for mut stream in slow {
        stream.write_all(b"y").unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        assert!(answer.starts_with("HTTP/1.1 200 OK"), "{answer}");
    }
    eventually(LATER, "the old relay ends with its last connection", || pids(lab, 1, "skep-relay").len() == 1);
    check(&loads, "after an upgrade");
    drop(loads);

    lab.on(1, &["pkill", "-9", "-x", "skep-relay"]).ok();
    eventually(LATER, "a killed relay is replaced", is_served);
    swarm.change("docker service rm web");
    swarm.sh("docker rm -f plain").ok();
    eventually(LATER, "the unused relay ends", || pids(lab, 1, "skep-relay").is_empty());
}

/// Runs `work` in the first host's network namespace. Its sockets and threads stay there.
fn on_host<T: Send>(lab: &Lab, work: impl FnOnce() -> T + Send) -> T {
    let namespace = std::fs::File::open(format!("/run/netns/skep-{}-node1", lab.name())).expect("the namespace exists");
    let inside = || {
        rustix::thread::move_into_link_name_space(namespace.as_fd(), None).expect("the namespace is entered");
        work()
    };
    std::thread::scope(|scope| scope.spawn(inside).join().expect("the work does not panic"))
}

fn answers_datagrams(port: SocketAddr) -> bool {
    let socket = UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).expect("a socket");
    socket.set_read_timeout(Some(Duration::from_secs(1))).expect("a time limit");
    socket.send_to(b"hello", port).and_then(|_| socket.recv(&mut [0; 2048])).is_ok()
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
