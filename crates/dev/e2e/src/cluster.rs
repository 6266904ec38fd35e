//! Test helpers for swarms of several managers. The helpers find the leader, and check that exactly the requested
//! services run.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use crate::{LATER, Lab, eventually};

/// A host's kernel objects and files for containers, by name.
struct HostState {
    /// Entries of `netns/`, `bundles/` and `supervisor/state/` that belong to containers.
    containers: [BTreeSet<String>; 3],
    links: Vec<String>,
    tables: Vec<String>,
    /// First twelve digits of the ids of containers that have a link in an overlay's namespace.
    ports: BTreeSet<String>,
}

const LIST_HOST_STATE: &str = "cd /run/skep; for d in netns bundles supervisor/state; do ls $d | sed \"s|^|$d |\"; done; \
    ls /sys/class/net | sed 's/^/link /'; nft list tables; \
    for o in netns/ov-*; do [ -e $o ] && nsenter --net=$o ip -o link | sed -n 's/.* ep-\\([^@:]*\\).*/port \\1/p'; done; true";

impl Lab {
    /// Returns the leading manager as `through` reports it, if there is one.
    pub fn leader(&self, through: usize) -> Option<usize> {
        let listed = self.docker_words(through, &["node", "ls", "--format", "{{.Hostname}} {{.ManagerStatus}}"]).stdout;
        let name = listed.lines().find_map(|line| line.strip_suffix(" Leader"))?;
        name.trim_start_matches("node").parse().ok()
    }

    #[track_caller]
    pub fn await_leader(&self, through: usize) -> usize {
        let mut leader = None;
        eventually(LATER, "a leader", || {
            leader = self.leader(through);
            leader.is_some()
        });
        leader.expect("eventually saw one")
    }

    /// Returns how often a manager has become the leader, by the daemons' logs. A loaded machine adds elections.
    pub fn elections(&self) -> usize {
        let logs = (1..=self.size()).map(|node| crate::daemon_log(self.socket(node).as_ref()));
        logs.map(|log| log.matches(" leading term=").count()).sum()
    }

    /// Waits until `docker node ls`, asked through `through`, shows this status for a node: `Ready` or `Down`.
    #[track_caller]
    pub fn await_node(&self, through: usize, node: usize, status: &str) {
        let line = format!("node{node} {status}");
        eventually(LATER, &line, || {
            let listed = self.docker_words(through, &["node", "ls", "--format", "{{.Hostname}} {{.Status}}"]).stdout;
            listed.lines().any(|listed| listed == line)
        });
    }

    /// Kills a host's daemon with SIGKILL, and waits until the host has started the next one.
    #[track_caller]
    pub fn kill_daemon(&self, node: usize) {
        let pid = || self.on(node, &["cat", "/run/skep.pid"]).stdout.trim().to_owned();
        let killed = pid();
        self.on(node, &["kill", "-9", &killed]).ok();
        eventually(LATER, "the daemon is back", || self.docker(node, "ps").code == 0 && pid() != killed);
    }

    /// Runs a `docker` command that changes something, and repeats it as long as the error says to: if another change
    /// came between its read and its write, or if there is no leader at the moment.
    #[track_caller]
    pub fn change(&self, through: usize, line: &str) {
        eventually(LATER, "the change", || self.docker(through, line).has_changed());
    }

    #[track_caller]
    pub fn scale(&self, through: usize, service: &str, replicas: usize) {
        self.change(through, &format!("service scale --detach {service}={replicas}"));
    }

    /// Hosts that run and that the others reach.
    pub fn reached(&self) -> Vec<usize> {
        let listed = self.lab(&["ls", "--format", "json"]).ok();
        let rows: Vec<serde_json::Value> = serde_json::from_str(&listed).expect("lab ls prints JSON");
        (1..).zip(rows).filter(|(_, row)| row["state"] == "running").map(|(node, _)| node).collect()
    }

    /// Waits until the swarm, asked through `through`, has exactly these services with exactly these running tasks on
    /// hosts that are reached. Those hosts must have the containers, namespaces, links and tables of these tasks and
    /// nothing else.
    #[track_caller]
    pub fn await_exact(&self, through: usize, services: &[(&str, usize)]) {
        let deadline = Instant::now() + LATER * 2;
        loop {
            let wrong = self.problems(through, services);
            if wrong.is_empty() {
                return;
            }
            assert!(Instant::now() < deadline, "after {:?} there is still wrong:\n{}", LATER * 2, wrong.join("\n"));
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    fn problems(&self, through: usize, services: &[(&str, usize)]) -> Vec<String> {
        let mut wrong = Vec::new();
        let listed = self.docker_words(through, &["service", "ls", "--format", "{{.Name}}"]);
        let names: BTreeSet<&str> = listed.stdout.lines().collect();
        if listed.code != 0 || names != services.iter().map(|(name, _)| *name).collect() {
            return vec![format!("services: {names:?} {}", listed.stderr)];
        }
        // (host's name, task) of the tasks that must run, and every task that the swarm remembers.
        let (mut wanted, mut known) = (BTreeSet::new(), BTreeSet::new());
        for (service, replicas) in services {
            let format = "{{.ID}}|{{.Name}}|{{.Node}}|{{.DesiredState}}|{{.CurrentState}}|{{.Error}}";
            let ran = self.docker_words(through, &["service", "ps", "--no-trunc", "--format", format, service]);
            if ran.code != 0 && *replicas > 0 {
                return vec![ran.stderr];
            }
            let mut slots = Vec::new();
            for line in ran.stdout.lines() {
                let &[id, name, host, desired, state, error] = &line.splitn(6, '|').collect::<Vec<_>>()[..] else {
                    continue;
                };
                known.insert(id.to_owned());
                // A global service's task is left alone on a node that is down, and does not count.
                let is_global = name.rsplit('.').next().is_some_and(|slot| slot.parse::<u64>().is_err());
                let is_away = is_global && error.contains("its node is down");
                if desired == "Running" && !is_away {
                    slots.push(name.to_owned());
                    if state.starts_with("Running ") {
                        wanted.insert((host.to_owned(), id.to_owned()));
                    } else {
                        wrong.push(format!("task {line}"));
                    }
                }
            }
            let distinct: BTreeSet<&String> = slots.iter().collect();
            if slots.len() != *replicas || distinct.len() != slots.len() {
                wrong.push(format!("{service} is to have {replicas} tasks and has {slots:?}"));
            }
        }
        let reached = self.reached();
        for (host, task) in &wanted {
            if !reached.iter().any(|node| *host == format!("node{node}")) {
                wrong.push(format!("task {task} is said to run on {host}, which is not reached"));
            }
        }
        for node in reached {
            self.problems_of_host(node, &wanted, &known, &mut wrong);
        }
        wrong
    }

    fn problems_of_host(
        &self,
        node: usize,
        wanted: &BTreeSet<(String, String)>,
        known: &BTreeSet<String>,
        wrong: &mut Vec<String>,
    ) {
        let format = "{{.ID}} {{.State}} {{.Label \"com.docker.swarm.task.id\"}}";
        let listed = self.docker_words(node, &["ps", "-a", "--no-trunc", "--format", format]);
        if listed.code != 0 {
            wrong.push(format!("node{node}: {}", listed.stderr));
            return;
        }
        let rows: Vec<Vec<&str>> = listed.stdout.lines().map(|l| l.split_whitespace().collect()).collect();
        let running: BTreeSet<(String, String)> =
            rows.iter().filter(|r| r[1] == "running").map(|r| (r[0].to_owned(), r[2].to_owned())).collect();
        let tasks: BTreeSet<&str> = running.iter().map(|(_, task)| task.as_str()).collect();
        let here = format!("node{node}");
        let due: BTreeSet<&str> = wanted.iter().filter(|(h, _)| *h == here).map(|(_, task)| task.as_str()).collect();
        if tasks != due || tasks.len() != running.len() {
            wrong.push(format!("{here} runs {tasks:?}, and is to run {due:?}"));
        }
        let unknown: Vec<&&str> = rows.iter().map(|r| &r[2]).filter(|task| !known.contains(**task)).collect();
        if !unknown.is_empty() {
            wrong.push(format!("{here} keeps containers of tasks that the swarm has forgotten: {unknown:?}"));
        }
        if self.is_dockerd() {
            return;
        }
        let containers: BTreeSet<String> = running.into_iter().map(|(id, _)| id).collect();
        let host = self.host_state(node);
        for (place, found) in ["network namespaces", "bundles", "supervised processes"].iter().zip(&host.containers) {
            if *found != containers {
                wrong.push(format!("{here}: {place} of {found:?}, and containers {containers:?}"));
            }
        }
        // A container has one link on the host's side (to docker0 or docker_gwbridge), and one in each overlay.
        let ends = host.links.iter().filter(|link| link.starts_with('v')).count();
        let short: BTreeSet<String> = containers.iter().map(|id| id[..12].to_owned()).collect();
        if ends != containers.len() || !host.ports.is_subset(&short) {
            wrong.push(format!("{here}: {ends} links and ports of {:?} for containers {short:?}", host.ports));
        }
        let strange =
            |link: &&String| !["docker", "eth0", "lo", "ing-", "v"].iter().any(|known| link.starts_with(known));
        let strangers: Vec<&String> = host.links.iter().filter(strange).collect();
        let ours = ["skep-bridge-", "skep-members-", "skep-mesh-", "skep-leg-"];
        let once = |prefix: &&str| host.tables.iter().filter(|t| t.starts_with(*prefix)).count() == 1;
        if !strangers.is_empty() || !ours.iter().all(once) || host.tables.len() != ours.len() {
            wrong.push(format!("{here}: links {strangers:?}, tables {:?}", host.tables));
        }
    }

    fn host_state(&self, node: usize) -> HostState {
        let listed = self.on(node, &["sh", "-c", LIST_HOST_STATE]).ok();
        let mut state =
            HostState { containers: Default::default(), links: Vec::new(), tables: Vec::new(), ports: BTreeSet::new() };
        for line in listed.lines() {
            let words: Vec<&str> = line.split_whitespace().collect();
            match words[..] {
                ["netns", name] if !name.starts_with("ov-") => drop(state.containers[0].insert(name.to_owned())),
                ["bundles", name] => drop(state.containers[1].insert(name.to_owned())),
                ["supervisor/state", name] => drop(state.containers[2].insert(name.to_owned())),
                ["link", name] => state.links.push(name.to_owned()),
                // iptables' own table. The daemon has a part of its chain FORWARD.
                ["table", _, "filter"] => {}
                ["table", _, name] => state.tables.push(name.to_owned()),
                ["port", name] if name != "host" => drop(state.ports.insert(name.to_owned())),
                _ => {}
            }
        }
        state
    }
}
