//! Tests of the network after failures. DNS, load balancing and the routing mesh must lead to exactly the running
//! tasks, and each host's kernel must forget the tasks that have ended.
//!
//! These tests do not run against dockerd, whose load balancing needs IPVS in the kernel.

use std::collections::BTreeSet;
use std::time::Instant;

use serde_json::Value;
use skep_e2e::shell::Shell;
use skep_e2e::{LATER, Lab, eventually};

/// Addresses of a service's running tasks on the network `back`: (host, address).
fn addresses(lab: &Lab, service: &str) -> BTreeSet<(String, String)> {
    let format = "{{.ID}} {{.Node}} {{.CurrentState}}";
    let words = ["service", "ps", "--no-trunc", "--filter", "desired-state=running", "--format", format, service];
    let listed = lab.docker_words(1, &words).stdout;
    let rows = listed.lines().filter_map(|line| {
        let mut words = line.split_whitespace();
        let (id, host) = (words.next()?, words.next()?);
        let task: Value = serde_json::from_str(&lab.docker_words(1, &["inspect", "--type", "task", id]).stdout).ok()?;
        let on_back = |a: &&Value| a["Network"]["Spec"]["Name"] == "back";
        let attachment = task[0]["NetworksAttachments"].as_array()?.iter().find(on_back)?;
        let address = attachment["Addresses"][0].as_str()?.split('/').next()?;
        (words.next() == Some("Running")).then(|| (host.to_owned(), address.to_owned()))
    });
    rows.collect()
}

fn hostnames(answers: impl Iterator<Item = skep_e2e::Ran>) -> Result<BTreeSet<String>, String> {
    let name = |answer: skep_e2e::Ran| {
        let found = answer.stdout.lines().find_map(|line| line.strip_prefix("Hostname:")).map(|n| n.trim().to_owned());
        found.ok_or_else(|| format!("a request was not answered: {}", answer.stderr))
    };
    answers.map(name).collect()
}

/// Checks the hosts, given the number of tasks of `api`, and one `client` on each of `hosts`.
fn problems(lab: &Lab, hosts: &[usize], tasks: usize) -> Result<(), String> {
    let (api, clients) = (addresses(lab, "api"), addresses(lab, "client"));
    let reached: BTreeSet<String> = hosts.iter().map(|host| format!("node{host}")).collect();
    let at = |set: &BTreeSet<(String, String)>| set.iter().map(|(host, _)| host.clone()).collect::<BTreeSet<_>>();
    if api.len() != tasks || at(&clients) != reached || !at(&api).is_subset(&reached) {
        return Err(format!("tasks {api:?}, clients {clients:?}"));
    }
    let wanted: BTreeSet<&str> = api.iter().map(|(_, address)| address.as_str()).collect();
    for host in hosts {
        let client = lab.docker(*host, "ps -q --filter name=^client").stdout.trim().to_owned();
        let run = |command: &str| lab.docker_words(*host, &["exec", &client, "sh", "-c", command]);
        let looked_up = run("nslookup tasks.api 127.0.0.11").stdout;
        let named: BTreeSet<&str> = looked_up
            .lines()
            .filter_map(|line| line.strip_prefix("Address")?.rsplit(' ').next())
            .filter(|address| address.starts_with("10."))
            .collect();
        if named != wanted {
            return Err(format!("node{host} names {named:?}, and there are {wanted:?}"));
        }
        let url = format!("http://{}:8080", lab.address(*host));
        let by_name = hostnames((0..2 * tasks).map(|_| run("timeout 2 wget -qO- http://api")))?;
        let by_port = hostnames((0..2 * tasks).map(|_| lab.curl(&url)))?;
        if by_name.len() != tasks || by_name != by_port {
            return Err(format!("node{host} balances over {by_name:?}, its port over {by_port:?}"));
        }
        let elsewhere: BTreeSet<&str> = api
            .iter()
            .chain(&clients)
            .filter(|(on, _)| *on != format!("node{host}"))
            .map(|(_, address)| address.as_str())
            .collect();
        let entries = lab.on(*host, &["sh", "-c", "for o in /run/skep/netns/ov-*; do nsenter --net=$o ip neigh; done"]);
        // Only the network `back`. The other one, 10.0.0.0/24, is the mesh's.
        let entries: BTreeSet<&str> = entries
            .stdout
            .lines()
            .filter(|line| line.contains("PERMANENT"))
            .filter_map(|line| line.split(' ').next())
            .filter(|address| !address.starts_with("10.0.0."))
            .collect();
        // A task on a host that is not reached may still run, and keeps its entry until its end is known.
        let all_are_reached = hosts.len() == lab.size();
        if !entries.is_superset(&elsewhere) || (all_are_reached && entries != elsewhere) {
            return Err(format!("node{host} has entries for {entries:?}, and elsewhere are {elsewhere:?}"));
        }
    }
    Ok(())
}

#[track_caller]
fn await_right(lab: &Lab, what: &str, hosts: &[usize], tasks: usize) {
    let begun = Instant::now();
    let mut last = String::new();
    while let Err(wrong) = problems(lab, hosts, tasks) {
        assert!(begun.elapsed() < 2 * LATER, "{what}: {wrong}");
        if wrong != last {
            eprintln!("{what}: {wrong}");
            last = wrong;
        }
    }
}

#[test]
fn names_balancing_and_mesh_are_right_again_after_every_fault() {
    let lab = Lab::swarm(1, 2);
    if lab.is_dockerd() {
        return;
    }
    lab.give_busybox();
    lab.docker(1, "network create --driver overlay back").ok();
    lab.docker(1, "service create --detach --name api --replicas 4 --network back --publish 8080:80 skep/whoami").ok();
    let client = "service create --stop-grace-period 100ms --detach --name client --mode global --network back";
    lab.docker(1, &format!("{client} busybox sleep 100000")).ok();
    await_right(&lab, "at first", &[1, 2, 3], 4);

    lab.lab(&["kill", "node3"]).ok();
    await_right(&lab, "a host is dead", &[1, 2], 4);
    lab.lab(&["start", "node3"]).ok();
    await_right(&lab, "the host is back", &[1, 2, 3], 4);

    lab.lab(&["partition", "node2"]).ok();
    await_right(&lab, "a host is cut off", &[1, 3], 4);
    lab.docker(1, "service scale --detach api=5").ok();
    await_right(&lab, "something changes meanwhile", &[1, 3], 5);
    lab.lab(&["heal"]).ok();
    await_right(&lab, "the link is restored", &[1, 2, 3], 5);

    for step in 0..3 {
        lab.change(1, &format!("service update --detach --update-parallelism 0 --env-add STEP={step} api"));
        for node in 2..=3 {
            let daemon = lab.on(node, &["cat", "/run/skep.pid"]).ok();
            lab.on(node, &["kill", "-9", &daemon]).ok();
        }
        eventually(LATER, "the daemons are back", || (2..=3).all(|node| lab.docker(node, "ps").code == 0));
    }
    await_right(&lab, "daemons were killed in the middle of changes", &[1, 2, 3], 5);
    lab.await_exact(1, &[("api", 5), ("client", 3)]);

    lab.docker(1, "service rm api client").ok();
    lab.await_exact(1, &[]);
    for node in 1..=3 {
        let left = || lab.on(node, &["sh", "-c", "ls -d /run/skep/netns/ov-* | wc -l"]).ok();
        eventually(LATER, "only the mesh's network is left", || left() == "1");
    }
}

/// A killed daemon has not saved the changes of its last two seconds. The test puts such an older file in place.
#[test]
fn a_restarted_daemon_keeps_networks_that_are_newer_than_its_saved_assignments() {
    let lab = Lab::swarm(1, 1);
    if lab.is_dockerd() {
        return;
    }
    lab.give_busybox();
    let saved = lab.data_root(2).join("swarm/worker/assignments");
    eventually(LATER, "the assignments are saved", || saved.exists());
    let older = std::fs::read(&saved).expect("the file is read");

    lab.docker(1, "network create --driver overlay back").ok();
    lab.docker(1, "service create --detach --name api --replicas 2 --network back --publish 8080:80 skep/whoami").ok();
    let create = "service create --stop-grace-period 100ms --detach --name client --mode global --network back";
    lab.docker(1, &format!("{create} busybox sleep 100000")).ok();
    await_right(&lab, "at first", &[1, 2], 2);
    let client = lab.docker(2, "ps -q --filter name=^client").ok();
    let in_client = |command: &str| lab.docker_words(2, &["exec", &client, "sh", "-c", command]).ok();
    let interfaces = || in_client("ip -o -4 address");
    let before = interfaces();

    // No manager corrects the worker. The second daemon must leave the third what it got from the first.
    lab.lab(&["pause", "node1"]).ok();
    for _ in 0..2 {
        lab.lab(&["pause", "node2"]).ok();
        std::fs::write(&saved, &older).expect("the file is written");
        lab.kill_daemon(2);
        // The name is answered once the daemon has applied a plan.
        assert!(in_client("timeout 20 wget -qO- http://api").contains("Hostname:"));
        assert_eq!(interfaces(), before);
        assert!(lab.curl(&format!("http://{}:8080", lab.address(2))).ok().contains("Hostname:"));
    }

    lab.lab(&["resume", "node1"]).ok();
    lab.scale(1, "api", 3);
    await_right(&lab, "the manager is back", &[1, 2], 3);
}

#[test]
fn a_daemon_that_restarts_on_a_full_disk_keeps_the_ports_that_it_could_not_save() {
    let lab = Lab::up(&["--managers", "1", "--workers", "1", "--disk", "512M"]);
    if lab.is_dockerd() {
        return;
    }
    lab.give_busybox();
    lab.docker(1, "network create --driver overlay back").ok();
    let create = "service create --stop-grace-period 100ms --detach --network back";
    lab.docker(1, &format!("{create} --name client --mode global busybox sleep 100000")).ok();
    lab.await_running("client", 2);
    let client = lab.docker(2, "ps -q --filter name=^client").ok();

    // A save that is under way may free a little.
    let fill = format!("cat /dev/zero >>{}", lab.data_root(2).join("fill").display());
    let log = lab.data_root(2).with_file_name("daemon.log");
    let mut unused_ports = 9000..;
    eventually(LATER, "the daemon says why it cannot save", || {
        lab.on(2, &["sh", "-c", &fill]).fails("No space left on device");
        let port = unused_ports.next().expect("a port");
        lab.docker(1, &format!("{create} --replicas 0 --publish {port}:80 skep/whoami")).ok();
        let log = std::fs::read_to_string(&log).expect("the daemon's log");
        log.lines().any(|line| line.contains("cannot save assignments") && line.contains("No space left on device"))
    });
    lab.docker(1, &format!("{create} --name api --constraint node.role==manager --publish 8080:80 skep/whoami")).ok();
    let url = format!("http://{}:8080", lab.address(2));
    eventually(LATER, "the worker publishes the port", || lab.curl(&url).stdout.contains("Hostname:"));

    // No manager corrects the worker. The name is answered once the daemon has applied a plan.
    lab.lab(&["pause", "node1"]).ok();
    lab.kill_daemon(2);
    assert!(lab.docker(2, &format!("exec {client} timeout 20 wget -qO- http://api")).ok().contains("Hostname:"));
    assert!(lab.curl(&url).ok().contains("Hostname:"));
    lab.lab(&["resume", "node1"]).ok();
}

#[test]
fn a_client_that_waits_for_a_task_on_a_lost_host_is_freed_once_that_is_given_up() {
    let Some(shell) = Shell::of(Lab::swarm(1, 1)) else { return };
    shell.lab.give_busybox();
    let create = "docker service create -d --network back --stop-signal KILL";
    let route =
        ["routers.db.rule=HostSNI(`*`)", "routers.db.entrypoints=db", "services.db.loadbalancer.server.port=5432"];
    let labels = route.map(|label| format!("-l 'traefik.tcp.{label}'")).join(" ");
    let server = "busybox nc -ll -p 5432 -e sh -c 'hostname; sleep 1000'";
    shell.sh("docker network create -d overlay back; skep proxy set entrypoints.db.address=:7000").ok();
    shell
        .sh(&format!("{create} --name db --constraint node.role==worker -l traefik.enable=true {labels} {server}"))
        .ok();
    let clients = [("direct", "db 5432"), ("proxied", "$NODE1 7000")];
    for (name, target) in clients {
        let listen = format!("mkfifo /quiet; while :; do nc {target} <>/quiet >>/servers; sleep 0.2; done");
        shell.sh(&format!("{create} --name {name} --constraint node.role==manager busybox sh -c \"{listen}\"")).ok();
    }
    let await_servers = |count: usize| {
        for (name, _) in clients {
            shell
                .soon(&format!("echo $(docker exec {name}.1 sort -u /servers | wc -l) seen"), &format!("{count} seen"));
        }
    };
    await_servers(1);
    shell.lab.lab(&["partition", "node2"]).ok();
    shell.soon("docker node ls", "Down");
    shell.sh("docker node update --availability drain node2").ok();
    shell.sh("docker service update -d --constraint-rm node.role==worker db").ok();
    await_servers(2);
}
