//! Tests of encrypted overlay networks, checked by capturing packets between hosts.
//!
//! These tests do not run against dockerd. dockerd needs IPsec ESP to run tasks on an encrypted network, and the test
//! machine's kernel lacks ESP.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use skep_e2e::load::{self, Load};
use skep_e2e::shell::Shell;
use skep_e2e::{Following, LATER, Lab, SOON, eventually};

const MARKER: &str = "what-nobody-between-may-read";
const VXLAN_PORT: u16 = 4789;
const SEALED_PORT: u16 = 4790;

/// `tcpdump` on a host, writing to a file.
pub(crate) struct Capture {
    pub(crate) file: PathBuf,
    _tcpdump: Following,
    _folder: tempfile::TempDir,
}

impl Capture {
    fn start(lab: &Lab, node: usize) -> Self {
        Self::of(lab, node, "eth0", "not tcp port 2377")
    }

    /// `filter` is an expression of `tcpdump`.
    pub(crate) fn of(lab: &Lab, node: usize, interface: &str, filter: &str) -> Self {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let file = folder.path().join("frames.pcap");
        let mut command = Command::new(skep_e2e::skep_binary());
        command.args(["lab", "exec", "--name", lab.name(), &format!("node{node}"), "--"]);
        command
            .args(["tcpdump", "--immediate-mode", "-Z", "root", "-i", interface, "-s", "0", "-U", "-w"])
            .arg(&file)
            .arg(filter);
        command.stdin(Stdio::null());
        let tcpdump = Following::start(command);
        eventually(SOON, "tcpdump, which must be installed, listens", || file.exists());
        Self { file, _tcpdump: tcpdump, _folder: folder }
    }

    /// Frames captured so far.
    fn frames(&self) -> Vec<Vec<u8>> {
        frames_of(&self.file)
    }
}

/// Frames of a pcap file: after a header of 24 bytes, each frame follows 16 bytes that contain its length.
fn frames_of(file: &Path) -> Vec<Vec<u8>> {
    let bytes = std::fs::read(file).expect("tcpdump wrote it");
    let mut rest = bytes.get(24..).unwrap_or_default();
    let mut frames = Vec::new();
    while let Some(head) = rest.get(8..12) {
        let length = u32::from_le_bytes(head.try_into().expect("four bytes")) as usize;
        let Some(frame) = rest.get(16..16 + length) else { break };
        frames.push(frame.to_vec());
        rest = &rest[16 + length..];
    }
    frames
}

/// Payload of a frame if it is a UDP datagram to this port.
fn datagram(frame: &[u8], port: u16) -> Option<&[u8]> {
    let udp = frame.get(34..)?;
    (frame[12..14] == [8, 0] && frame[23] == 17 && udp.get(2..4)? == port.to_be_bytes()).then(|| &udp[8..])
}

fn generation(sealed: &[u8]) -> u32 {
    u32::from_be_bytes(sealed[4..8].try_into().expect("four bytes"))
}

/// Runs a command in the running task of a service.
fn within(lab: &Lab, node: usize, service: &str, command: &[&str]) -> skep_e2e::Ran {
    let filter = format!("label=com.docker.swarm.service.name={service}");
    let id = lab.docker_words(node, &["container", "ls", "-q", "--filter", &filter]).ok();
    lab.docker_words(node, &[&["exec", id.as_str()], command].concat())
}

#[test]
fn traffic_stays_encrypted_while_keys_rotate_and_a_daemon_restarts() {
    let lab = Lab::swarm(1, 3);
    if lab.is_dockerd() {
        return;
    }
    lab.give_busybox();
    // conformance: differs | docker network create --opt encrypted | skep encrypts in user space, on any kernel, and uses the UDP port after VXLAN's; Docker uses ESP. The MTU is 1390
    lab.docker(1, "network create --driver overlay --attachable --opt encrypted vault").ok();
    let options = || lab.docker_words(1, &["network", "inspect", "-f", "{{json .Options}}", "vault"]).ok();
    let expected = r#"{"com.docker.network.driver.overlay.vxlanid_list":"4097","encrypted":""}"#;
    eventually(SOON, "it has its number", || options() == expected);
    let serve = format!("mkdir /www; for i in $(seq 2000); do echo {MARKER}; done > /www/index.html; httpd -f -h /www");
    let place = |node: usize| format!("node.hostname==node{node}");
    for (name, node, script) in [("server", 2, serve.as_str()), ("client", 3, "exec sleep 100000")] {
        let words = ["service", "create", "--detach", "--name", name, "--network", "vault", "--constraint"];
        lab.docker_words(1, &[&words[..], &[&place(node), "busybox", "sh", "-c", script]].concat()).ok();
        lab.await_running(name, 1);
    }
    let capture = Capture::start(&lab, 2);
    // By the name of the service and by that of its tasks.
    let fetch = |name: &str| within(&lab, 3, "client", &["timeout", "5", "wget", "-qO-", &format!("http://{name}/")]);
    let reached = |name: &str| fetch(name).stdout.lines().filter(|line| *line == MARKER).count() == 2000;
    eventually(LATER, "the server by its name", || reached("server"));
    eventually(SOON, "the server's task by its name", || reached("tasks.server"));
    assert!(within(&lab, 3, "client", &["ip", "link"]).ok().contains("mtu 1390"));

    // A removed node knows keys that are still valid. All of them are replaced, one after the other.
    lab.docker(4, "swarm leave").ok();
    eventually(LATER, "node4 is removed", || lab.docker(1, "node rm --force node4").code == 0);
    let newest = || {
        let frames = capture.frames();
        frames.iter().filter_map(|frame| datagram(frame, SEALED_PORT)).map(generation).max().unwrap_or_default()
    };
    eventually(LATER * 2, "three rotations", || {
        assert!(reached("server"), "traffic goes on while keys rotate");
        newest() >= 4
    });

    // The server's daemon loses everything that it had in memory. Its task goes on running.
    let task = lab.running("server");
    let container = lab.docker(2, "ps -q").ok();
    lab.kill_daemon(2);
    eventually(LATER, "the server again", || reached("server"));
    assert_eq!(lab.running("server"), task);
    assert_eq!(lab.docker(2, "ps -q").ok(), container, "its container is the same");
    assert!(reached("server") && reached("tasks.server"));

    let frames = capture.frames();
    let clear = |frame: &&Vec<u8>| frame.windows(MARKER.len()).any(|part| part == MARKER.as_bytes());
    assert_eq!(frames.iter().filter(clear).count(), 0, "in the clear");
    let vnis: Vec<&[u8]> = frames.iter().filter_map(|f| datagram(f, VXLAN_PORT)).map(|vxlan| &vxlan[4..7]).collect();
    assert!(!vnis.contains(&&[0, 16, 1][..]), "of this network by VXLAN");
    let sealed = frames.iter().filter_map(|frame| datagram(frame, SEALED_PORT));
    assert!(sealed.map(<[u8]>::len).sum::<usize>() > 6 * 2000 * MARKER.len(), "it did go this way");
}

#[test]
fn the_mesh_runs_over_an_encrypted_ingress_network() {
    let lab = Lab::swarm(1, 1);
    if lab.is_dockerd() {
        return;
    }
    // conformance: works | docker network rm ingress, create --ingress --opt encrypted
    lab.docker_with_input(1, &["network", "rm", "ingress"], b"y\n").ok();
    lab.docker(1, "network create --driver overlay --ingress --opt encrypted entrance").ok();
    lab.docker(1, "service create --detach --name web --replicas 2 --publish 8080:80 skep/whoami").ok();
    lab.await_running("web", 2);
    let capture = Capture::start(&lab, 2);
    let machine =
        lab.address(1).rsplit_once('.').map(|(net, _)| format!("RemoteAddr: {net}.254:")).expect("an address");
    for node in [1, 2] {
        let mut seen = std::collections::BTreeSet::new();
        eventually(LATER, "both tasks through this host", || {
            let answer = lab.curl(&format!("http://{}:8080/{MARKER}", lab.address(node))).stdout;
            seen.extend(answer.lines().find(|line| line.starts_with("Hostname:")).map(str::to_owned));
            assert!(answer.is_empty() || answer.contains(&machine), "the client is who it is: {answer}");
            seen.len() == 2
        });
    }
    let mut frames = Vec::new();
    eventually(SOON, "sealed frames", || {
        frames = capture.frames();
        frames.iter().any(|frame| datagram(frame, SEALED_PORT).is_some())
    });
    assert!(!frames.iter().any(|frame| datagram(frame, VXLAN_PORT).is_some()), "no network but an encrypted one");
}

#[test]
fn hosts_with_public_addresses_encrypt_by_default_and_the_switch_loses_no_request() {
    let Some(shell) = Shell::of(Lab::hosts(2)) else { return };
    let lab = &shell.lab;
    for node in 1..=2 {
        lab.on(node, &["ip", "address", "add", &format!("203.0.113.{node}/24"), "dev", "eth0"]).ok();
    }
    shell.sh("docker swarm init --advertise-addr fd00::1").fails("IPv4");
    shell.sh("docker swarm init --advertise-addr 203.0.113.1").ok();
    let join = "docker -H $HOST2 swarm join --token $(docker swarm join-token -q worker) 203.0.113.1";
    shell.sh(&format!("{join} --advertise-addr fd00::2")).fails("IPv4");
    shell.sh(join).ok();
    let flags = "--network front -p 8080:80 -l skep.http=http://shop.test --constraint node.role==worker";
    shell.sh(&format!("docker network create -d overlay front; docker service create -d {flags} skep/whoami")).ok();
    // The requests enter on the first host, by the mesh and by the proxy.
    let is_readable = || {
        let capture = Capture::start(lab, 2);
        for host in ["$NODE1:8080", "shop.test"] {
            shell.soon(&format!("get -f {host}/{MARKER} && echo served"), "served");
        }
        eventually(LATER, "the capture is complete", || {
            lab.on(1, &["bash", "-c", "echo >/dev/udp/203.0.113.2/9"]).ok();
            capture.frames().iter().any(|frame| datagram(frame, 9).is_some())
        });
        String::from_utf8_lossy(&capture.frames().concat()).contains(MARKER)
    };
    assert!(!is_readable());
    let doctor = lab.on(2, &[&skep_e2e::skep_binary().to_string_lossy(), "doctor"]).stdout;
    assert!(doctor.contains("4790 are free or skep's"), "{doctor}");

    let load =
        Load::start(2, Duration::from_millis(20), &[format!("{}:8080", lab.address(1)).parse().unwrap()], load::get);
    shell.says("skep settings set network.encryption=off; skep doctor --swarm", "is not encrypted");
    eventually(LATER, "the traffic is in the clear", is_readable);
    lab.on(
        2,
        &["nft", "table ip closed { chain input { type filter hook input priority -1; udp dport 4790 drop; }; }"],
    )
    .ok();
    shell.sh("skep settings set network.encryption=public").fails("4790/udp is closed from node1 to node2");
    lab.on(2, &["nft", "delete table ip closed"]).ok();
    shell.sh("skep settings set network.encryption=public; skep doctor --swarm").ok();
    eventually(LATER, "the traffic is encrypted", || !is_readable());
    shell.says("skep network doctor", "All traffic between the hosts is encrypted");
    shell.soon("skep network doctor", "No problems found");
    let (answered, lost) = load.so_far();
    assert!(answered > 0 && lost.is_empty(), "{lost:#?}");
}

#[test]
fn a_host_that_joins_with_the_port_of_encryption_closed_is_an_alert() {
    const CLOSED: &str =
        "table ip closed { chain input { type filter hook input priority -1; udp dport 4790 drop; }; }";
    let Some(shell) = Shell::of(Lab::hosts(2)) else { return };
    shell
        .sh("docker swarm init --advertise-addr $NODE1; skep settings set network.encryption=always alerts.delay=1s")
        .ok();
    shell.lab.on(2, &["nft", CLOSED]).ok();
    shell.sh("docker -H $HOST2 swarm join --token $(docker swarm join-token -q worker) $NODE1").ok();
    let has_alert = || shell.sh("skep alert ls").ok().contains("4790/udp is closed from node1 to node2");
    eventually(Duration::from_mins(2), "the alert", has_alert);
    shell.lab.on(2, &["nft", "delete table ip closed"]).ok();
    eventually(Duration::from_mins(2), "its end", || !has_alert());
}
