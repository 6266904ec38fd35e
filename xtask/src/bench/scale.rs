//! Scale benchmark: three real managers with thousands of workers that run no containers (`skep bench-workers`).
//!
//! The workers run on two hosts of a test cluster. A tenth of the workers is on the second host, which is killed during
//! the run.

use std::net::Ipv4Addr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::api::{Api, filter};
use super::cluster::time_without_writes;
use super::crowd::Crowd;
use super::idle::{Work, published};
use super::lab::Lab;
use super::wait::poll;
use super::{Figures, viewers};

const MANAGERS: usize = 3;
pub(super) const TASKS_PER_WORKER: u32 = 30;
/// Number of each worker's tasks that are created last and timed.
const TIMED_PER_WORKER: u32 = 2;
const REPLICAS: u32 = 100;
const LIVING: Crowd = Crowd { host: 3, subnet: Ipv4Addr::new(10, 93, 0, 0) };
const DOOMED: Crowd = Crowd { host: 4, subnet: Ipv4Addr::new(10, 94, 0, 0) };
const SETTLES: Duration = Duration::from_secs(20);
/// It includes a round of samples.
const REST: Duration = Duration::from_mins(1);

pub(super) fn measure(skep: &Path, workers: u32, out: &mut Figures) -> anyhow::Result<()> {
    let lab = Lab::up(skep, "scale", None, MANAGERS, 2)?;
    let mut put = |name: &str, value: f64| {
        eprintln!("{workers} workers: {name} {value:.2}");
        out.entry(format!("scale_{workers}_{name}")).or_default().push(value);
    };
    prepare(&lab)?;
    let mut api = lab.api(0)?;
    let doomed = workers / 10;

    let begun = Instant::now();
    LIVING.start(&lab, workers - doomed)?;
    DOOMED.start(&lab, doomed)?;
    poll("all workers are ready", || Ok(count_nodes(&api, "worker-", "ready")? == workers))?;
    put("join_s", begun.elapsed().as_secs_f64());

    let begun = Instant::now();
    api.create(&published(3, None))?;
    create(&mut api, "base", workers * (TASKS_PER_WORKER - TIMED_PER_WORKER))?;
    put("first_28_tasks_per_worker_s", begun.elapsed().as_secs_f64());
    let begun = Instant::now();
    create(&mut api, "more", workers * TIMED_PER_WORKER)?;
    put("last_2_tasks_per_worker_s", begun.elapsed().as_secs_f64());

    std::thread::sleep(SETTLES);
    let leader = &lab.hosts[lab.leader(0)?];
    let before = Work::of(leader)?;
    std::thread::sleep(REST);
    let at_rest = Work::of(leader)?;
    put("leader_at_rest_core_percent", (at_rest.ms - before.ms) / REST.as_secs_f64() / 10.0);
    put("leader_mib", at_rest.heap_kib / 1024.0);
    for (name, path) in
        [("nodes", "/nodes"), ("services", "/services?status=true"), ("tasks", "/tasks"), ("metrics", "/metrics")]
    {
        let begun = Instant::now();
        ensure!(api.text(path)?.starts_with("HTTP/1.0 200"), "GET {path} failed");
        put(&format!("list_{name}_s"), begun.elapsed().as_secs_f64());
    }

    let begun = Instant::now();
    api.await_event("/skep/watch?focus=")?;
    put("first_overview_s", begun.elapsed().as_secs_f64());
    let nodes = workers as usize + MANAGERS;
    viewers::in_browser(&lab, "large-swarm.js", nodes, &mut put)?;
    viewers::in_terminal(&lab, nodes, REPLICAS, &mut put)?;
    let begun = Instant::now();
    lab.run_on(0, &format!("'{}' swarm backup - >/dev/null", skep.display()))?;
    put("backup_s", begun.elapsed().as_secs_f64());

    let begun = Instant::now();
    lab.run("kill", &[&lab.hosts[DOOMED.host].name])?;
    poll("the dead workers are down", || Ok(count_nodes(&api, "worker-10-94-", "down")? == doomed))?;
    put("tenth_killed_until_down_s", begun.elapsed().as_secs_f64());
    poll("their tasks run elsewhere", || Ok(all_run(&api, "more")? && all_run(&api, "base")?))?;
    put("tenth_killed_until_tasks_run_s", begun.elapsed().as_secs_f64());

    let (leader, begun) = (lab.leader(0)?, Instant::now());
    put("leader_killed_no_write_s", time_without_writes(&lab, leader, 0)?);
    let api = lab.api((leader + 1) % MANAGERS)?;
    poll("the new leader misses the workers", || Ok(count_nodes(&api, "worker-", "unknown")? > 0))?;
    poll("the dead leader is down", || Ok(count_nodes(&api, &lab.hosts[leader].name, "down")? == 1))?;
    put("leader_killed_until_it_is_down_s", begun.elapsed().as_secs_f64());
    poll("the workers are back", || Ok(count_nodes(&api, "worker-", "ready")? == workers - doomed))?;
    put("leader_killed_until_all_ready_s", begun.elapsed().as_secs_f64());
    put("living_called_down", living_called_down(&lab, (leader + 1) % MANAGERS)? as f64);
    Ok(())
}

/// Takes the workers' hosts out of the swarm, keeps tasks off the managers, and makes the ingress network large enough.
fn prepare(lab: &Lab) -> anyhow::Result<()> {
    [LIVING, DOOMED].iter().try_for_each(|crowd| crowd.prepare(lab, MANAGERS))?;
    let script = "for node in $(docker node ls -q); do docker node update --availability drain $node; done
        echo y | docker network rm ingress
        docker network create --driver overlay --ingress --subnet 10.200.0.0/16 ingress";
    lab.run_on(0, script)
}

fn count_nodes(api: &Api, prefix: &str, state: &str) -> anyhow::Result<u32> {
    let nodes = api.text(&format!("/nodes?{}", filter("name", prefix)))?;
    Ok(nodes.matches(&format!(r#""State":"{state}""#)).count().try_into()?)
}

fn all_run(api: &Api, prefix: &str) -> anyhow::Result<bool> {
    let services = api.text(&format!("/services?status=true&{}", filter("name", prefix)))?;
    let complete = services.matches(&format!(r#""RunningTasks":{REPLICAS},"#)).count();
    Ok(complete > 0 && complete == services.matches("RunningTasks").count())
}

/// Creates services with so many tasks in all, and waits until they run. One in a hundred has an overlay network.
fn create(api: &mut Api, prefix: &str, tasks: u32) -> anyhow::Result<()> {
    for number in 0..tasks / REPLICAS {
        let name = format!("{prefix}{number}");
        let mut networks = Vec::new();
        if number % 100 == 0 {
            api.call("POST", "/networks/create", Some(&json!({ "Name": name, "Driver": "overlay" })))?;
            networks.push(json!({ "Target": name }));
        }
        let template = json!({ "ContainerSpec": { "Image": "skep/whoami:latest" }, "Networks": networks });
        let mode = json!({ "Replicated": { "Replicas": REPLICAS } });
        api.create(&json!({ "Name": name, "TaskTemplate": template, "Mode": mode }))?;
    }
    poll("all tasks run", || all_run(api, prefix))
}

/// Counts the living workers that any manager's log calls down.
fn living_called_down(lab: &Lab, observer: usize) -> anyhow::Result<usize> {
    let mut verdicts = String::new();
    for manager in &lab.hosts[..MANAGERS] {
        let folder = Path::new(&manager.socket).ancestors().nth(2).context("a socket outside of a host's folder")?;
        let log = std::fs::read_to_string(folder.join("daemon.log"))?;
        verdicts.extend(log.lines().filter(|line| line.contains("node is down")));
    }
    ensure!(!verdicts.is_empty(), "the managers' logs do not even name the dead workers");
    let living = lab.api(observer)?.call("GET", &format!("/nodes?{}", filter("name", "worker-10-93-")), None)?;
    let ids = living.as_array().into_iter().flatten().filter_map(|node| node.get("ID").and_then(Value::as_str));
    Ok(ids.filter(|id| verdicts.contains(id)).count())
}
