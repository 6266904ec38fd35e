//! Tests of `skep lab` itself: it starts quickly, lists its hosts, and leaves nothing behind.

use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::Value;
use skep_e2e::{LATER, Lab, SOON, eventually};

/// Lists everything on this machine that has the lab's name or could be left by it.
fn traces(name: &str) -> String {
    let script = format!(
        "ls /run/netns 2>/dev/null | grep skep-{name}-; grep skep-lab/{name}/ /proc/mounts; find /sys/fs/cgroup -path '*skep-lab/{name}' -type d; \
         pgrep -af 'skep-lab/{name}/' ; ls -d /var/lib/skep-lab/{name} 2>/dev/null; true"
    );
    let output = Command::new("sh").args(["-c", &script]).output().expect("sh runs");
    String::from_utf8_lossy(&output.stdout).lines().filter(|l| !l.contains("pgrep")).collect::<Vec<_>>().join("\n")
}

#[test]
fn a_lab_of_five_hosts_leaves_nothing_behind() {
    let begun = Instant::now();
    let lab = Lab::swarm(1, 4);
    let took = begun.elapsed();
    // The goal is three seconds on two idle cores. The test only catches gross regressions.
    assert!(took < Duration::from_secs(20), "{took:?}");
    lab.give_busybox();
    lab.docker(1, "service create --stop-grace-period 100ms --detach --name web --replicas 5 busybox sleep 1000").ok();
    lab.await_running("web", 5);
    let listed: Vec<Value> = serde_json::from_str(&lab.lab(&["ls", "--format", "json"]).ok()).expect("JSON");
    assert_eq!(listed.len(), 5);
    for key in ["name", "role", "address", "docker_host", "state"] {
        assert!(listed.iter().all(|row| row[key].is_string()), "{key}");
    }
    assert_eq!((&listed[0]["role"], &listed[4]["role"]), (&Value::from("manager"), &Value::from("worker")));
    assert_eq!(lab.on(3, &["hostname"]).ok(), "node3");
    assert_eq!(lab.on(3, &["sh", "-c", "exit 5"]).code, 5);
    lab.lab(&["kill", "node9"]).fails("no host named \"node9\"");
    lab.lab(&["start", "node2"]).fails("running already");
    // On cgroup v1 a frozen process outlives its kill.
    lab.docker(5, "run --detach --name frozen busybox sleep 1000").ok();
    lab.docker(5, "pause frozen").ok();
    lab.lab(&["kill", "node5"]).ok();
    lab.lab(&["exec", "node5", "--", "true"]).fails("is not running");
    let name = lab.name().to_owned();
    assert!(!traces(&name).is_empty(), "the check sees a lab that is up");
    drop(lab);
    eventually(LATER, "nothing is left", || {
        let left = traces(&name);
        if !left.is_empty() {
            eprintln!("left: {left}");
        }
        left.is_empty()
    });
}

/// The first `ip netns add` on a machine mounts something over the folder of namespaces.
#[test]
fn a_lab_can_be_removed_after_the_first_ip_netns_add() {
    let name = skep_e2e::unique_name("e2e");
    let script = format!(
        "umount -l /run/netns 2>/dev/null; \"$1\" lab up --isolated --name {name} --workers 0 --no-swarm || exit
         ip netns add {name}-probe; ip netns del {name}-probe; \"$1\" lab down --name {name}"
    );
    // A separate mount namespace stands for the machine.
    let output = Command::new("unshare")
        .args(["--mount", "sh", "-c", &script, "sh"])
        .arg(skep_e2e::skep_binary())
        .output()
        .expect("unshare runs");
    assert!(output.status.success(), "{output:?}");
    assert_eq!(traces(&name), "");
}

#[test]
fn daemons_are_paused_packets_are_lost_and_disks_fill() {
    let lab = Lab::up(&["--workers", "1", "--no-swarm", "--disk", "256M"]);
    let row = |node: usize| {
        let listed: Vec<Value> = serde_json::from_str(&lab.lab(&["ls", "--format", "json"]).ok()).expect("JSON");
        listed[node - 1].clone()
    };
    // A paused daemon accepts connections but does not answer. After it is resumed, it does.
    lab.lab(&["pause", "node2"]).ok();
    assert_eq!(row(2)["state"], "paused");
    let ping = || {
        Command::new("curl")
            .args(["-sS", "--max-time", "1", "--unix-socket", lab.socket(2), "http://d/_ping"])
            .status()
            .expect("curl runs")
    };
    assert_eq!(ping().code(), Some(28), "no answer in time");
    lab.lab(&["resume", "node2"]).ok();
    assert!(ping().success() && row(2)["state"] == "running");
    // Packet loss, in one direction and at random.
    let answered = |count: &str| {
        let said = lab.on(1, &["busybox", "ping", "-i", "0.02", "-c", count, "-W", "1", lab.address(2)]).stdout;
        let words = said.split_whitespace().collect::<Vec<_>>();
        let at = words.windows(2).position(|w| w == ["packets", "received,"]).expect("a summary");
        words[at - 1].parse::<u32>().expect("a number")
    };
    assert_eq!(answered("20"), 20);
    lab.lab(&["loss", "node2", "30"]).ok();
    assert_eq!((&row(2)["to_host_percent"], &row(2)["from_host_percent"]), (&Value::from(30), &Value::from(30)));
    // About half of the echoes are lost, because each direction loses three of ten. The bounds only exclude none and
    // all.
    assert!((1..40).contains(&answered("40")));
    lab.lab(&["loss", "node2", "100", "--from"]).ok();
    let heard = |node: usize| {
        let path = "/sys/class/net/eth0/statistics/rx_packets";
        lab.on(node, &["cat", path]).ok().parse::<u64>().expect("a number")
    };
    let before = heard(2);
    assert_eq!(answered("2"), 0);
    assert!(heard(2) > before, "the other direction goes on");
    // The loss stays when the host starts again. Healing ends it.
    lab.lab(&["kill", "node2"]).ok();
    lab.lab(&["start", "node2"]).ok();
    assert_eq!(answered("2"), 0);
    lab.lab(&["heal"]).ok();
    // The kernel waits before it asks again for an address that did not answer.
    eventually(SOON, "every packet arrives", || answered("5") == 5);
    lab.lab(&["loss", "node2", "101"]).fails("101 is not in 0..=100");
    // The host's own disk can be full without filling this machine's, and survives the host's death.
    assert_eq!(row(1)["disk_bytes"], 256_u64 << 20);
    let root = lab.data_root(1);
    let disk = root.to_str().expect("a path");
    lab.on(1, &["dd", "if=/dev/zero", &format!("of={disk}/fill"), "bs=1M"]).fails("No space left on device");
    lab.lab(&["kill", "node1"]).ok();
    std::fs::remove_file(root.join("fill")).expect("the disk is there without the host");
    lab.lab(&["start", "node1"]).ok();
    let name = lab.name().to_owned();
    drop(lab);
    eventually(LATER, "nothing is left", || traces(&name).is_empty());
}

#[test]
fn a_daemon_is_restarted_in_order_while_its_containers_run() {
    let lab = Lab::host(&["--live-restore"]);
    lab.docker(1, "run -d --name stays busybox sleep 1000").ok();
    let container = || lab.docker(1, "inspect -f {{.State.Running}},{{.State.Pid}} stays").ok();
    let daemon = || lab.on(1, &["cat", "/run/skep.pid"]).stdout;
    let running = container();
    let restart = || {
        let before = daemon();
        lab.lab(&["restart", "node1"]).ok();
        assert_ne!(daemon(), before);
        assert_eq!(container(), running);
    };
    restart();
    let log = std::fs::read_to_string(lab.data_root(1).with_file_name("daemon.log")).expect("the daemon's log");
    assert!(lab.is_dockerd() || log.contains("daemon stopped"), "{log}");
    lab.lab(&["pause", "node1"]).ok();
    restart();
    lab.on(1, &["sh", "-c", "kill -9 $(cat /run/skep.pid)"]).ok();
    restart();
    // The host does not start a daemon again that has stopped in order.
    lab.on(1, &["sh", "-c", "kill $(cat /run/skep.pid)"]).ok();
    eventually(SOON, "the daemon has stopped", || daemon().is_empty());
    restart();
    lab.lab(&["kill", "node1"]).ok();
    lab.lab(&["restart", "node1"]).fails("is not running");
}

#[test]
fn an_ext4_disk_loses_what_was_not_synced_when_its_host_is_killed() {
    // The second host has a copy of the first one's mount, which must not keep that disk busy.
    let lab = Lab::up(&["--workers", "1", "--no-swarm", "--disk", "512M", "--disk-type", "ext4"]);
    let root = lab.data_root(1);
    for round in ["first", "second"] {
        let script = format!("cd {}; echo {round} >synced; sync synced .; echo {round} >{round}", root.display());
        lab.on(1, &["sh", "-ec", &script]).ok();
        lab.lab(&["kill", "node1"]).ok();
        lab.lab(&["start", "node1"]).ok();
        let read = |name: &str| lab.on(1, &["cat", &root.join(name).to_string_lossy()]).stdout;
        assert_eq!(read("synced").trim(), round);
        assert_eq!(read(round), "");
    }
    std::fs::write(lab.data_root(2).join("file"), "text").expect("the other host's disk works");
}

#[test]
fn a_host_behind_nat_is_reached_at_an_address_that_it_does_not_have() {
    let lab = Lab::up(&["--workers", "1", "--no-swarm", "--nat", "node2"]);
    let reaches = |node, address: &str| lab.on(node, &["busybox", "ping", "-c1", "-W1", address]).code == 0;
    assert!(lab.lab(&["ls"]).ok().contains("behind NAT as 10.92.2.2"));
    let addresses = lab.on(2, &["ip", "-4", "-o", "address"]).ok();
    assert!(addresses.contains("10.92.2.2/") && !addresses.contains(lab.address(2)), "{addresses}");
    eventually(SOON, "both directions work", || reaches(1, lab.address(2)) && reaches(2, lab.address(1)));
    assert!(!reaches(2, lab.address(2)));
    lab.lab(&["kill", "node2"]).ok();
    assert!(!reaches(1, lab.address(2)), "the router does not answer for a dead host");
    lab.lab(&["start", "node2"]).ok();
    eventually(SOON, "the host is reached again", || reaches(1, lab.address(2)));
}

/// The "machine" is host 1 of another lab, so that this machine's firewall stays as it is. Host 2 is the outside.
#[test]
fn a_lab_reaches_the_outside_and_gets_the_machines_images() {
    let outer = Lab::hosts(2);
    if outer.is_dockerd() {
        return;
    }
    outer.give_busybox();
    outer.docker(2, "run -d -p 80:80 busybox httpd -f -h /etc").ok();
    let script = r#"lab() { verb=$1; shift; "$0" lab $verb --name $name "$@"; }; name=$1
        printf 'nameserver 127.0.0.53\nnameserver %s\n' $2 >/etc/resolv.conf
        iptables -P FORWARD DROP; echo 0 >/proc/sys/net/ipv4/ip_forward
        trap 'lab down >/dev/null; nft list ruleset | grep -c skeplab || true' EXIT
        lab up --workers 0 >/dev/null
        lab load busybox
        lab load nothing 2>&1 | grep -o 'neither a file nor an image'
        lab exec node1 -- cat /etc/resolv.conf
        lab exec node1 -- docker run --rm busybox timeout 10 wget -qO- $2/group | head -1"#;
    let (skep, name, outside) = (skep_e2e::skep_binary(), format!("{}-inner", outer.name()), outer.address(2));
    let said = outer.on(1, &["sh", "-ec", script, skep.to_str().unwrap(), &name, outside]).ok();
    assert_eq!(
        said,
        format!("node1: Loaded image: busybox:latest\nneither a file nor an image\nnameserver {outside}\nroot:x:0:\n0")
    );
}

/// The "machine" is again host 1 of another lab. It forwards packets, has a daemon.json, and its user has a swarm.
#[test]
fn an_isolated_lab_gets_neither_the_machines_routes_nor_its_settings() {
    let outer = Lab::hosts(2);
    if outer.is_dockerd() {
        return;
    }
    let script = r#"lab() { verb=$1; shift; "$0" lab $verb --name $name "$@"; }; name=$1
        mkdir /run/etc; mount -t tmpfs tmpfs /run/etc; mkdir /run/etc/upper /run/etc/work
        mount -t overlay -o lowerdir=/etc,upperdir=/run/etc/upper,workdir=/run/etc/work overlay /etc
        mkdir -p /etc/skep; echo '{"labels": ["of=machine"]}' >/etc/skep/daemon.json
        echo 1 >/proc/sys/net/ipv4/ip_forward
        nft 'table ip seen { chain through { type filter hook forward priority -300; counter; }; }'
        trap 'lab down >/dev/null' EXIT
        lab up --isolated --workers 0 >/dev/null
        lab exec node1 -- docker info --format '{{len .Labels}} labels'
        SKEP_URL=https://$2 lab exec node1 -- "$0" service ls --quiet
        lab exec node1 -- curl -s --max-time 1 http://$2 || true
        nft list table ip seen | grep -o 'packets [0-9]*'"#;
    let (skep, name, outside) = (skep_e2e::skep_binary(), format!("{}-inner", outer.name()), outer.address(2));
    assert_eq!(outer.on(1, &["sh", "-ec", script, skep.to_str().unwrap(), &name, outside]).ok(), "0 labels\npackets 0");
}
