//! Counts the requests that are lost while a service is updated, scaled down and moved off a node.
//!
//! A thousand requests per second go to the hosts. In one variant, each request opens a new connection to the published
//! port. In another variant, the requests go to the built-in proxy on keep-alive connections.
//!
//! dockerd is not measured: its routing mesh needs IPVS, which the benchmark machine's kernel lacks.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context;
use serde_json::{Value, json};
use skep_e2e::kept;
use skep_e2e::load::{Load, get};

use super::api::Api;
use super::lab::Lab;
use super::{Figures, Size, median};

const CLIENTS: usize = 16;
const PACE: Duration = Duration::from_millis(16);
const PORT: u16 = 8080;

/// Prefix of the figures, port, and request.
type Way = (&'static str, u16, fn(SocketAddr) -> std::io::Result<()>);
pub(super) const WAYS: [Way; 3] = [("drops", PORT, get), ("drops_h1", 80, kept::post), ("drops_h2", 80, kept::get)];

fn spec(replicas: u64, env: &str, order: &str) -> Value {
    json!({
        "Name": "web",
        "Labels": { "skep.http": "http://web" },
        "TaskTemplate": { "ContainerSpec": { "Image": "skep/whoami:latest", "Env": [env] } },
        "Mode": { "Replicated": { "Replicas": replicas } },
        "UpdateConfig": { "Parallelism": 2, "Monitor": 1, "Order": order },
        "EndpointSpec": { "Ports": [{ "Protocol": "tcp", "TargetPort": 80, "PublishedPort": PORT }] },
    })
}

pub(super) fn measure(skep: &Path, (prefix, port, request): Way, size: Size, out: &mut Figures) -> anyhow::Result<()> {
    let lab = Lab::up(skep, "drops", None, 1, 2)?;
    let mut api = lab.api(0)?;
    let nodes = api.call("GET", "/nodes", None)?;
    let nodes = nodes.as_array().context("no nodes")?;
    let hosts: Vec<SocketAddr> = nodes
        .iter()
        .map(|n| Ok(format!("{}:{port}", n["Status"]["Addr"].as_str().context("no address")?).parse()?))
        .collect::<anyhow::Result<_>>()?;
    let id = api.create(&spec(6, "V=1", "stop-first"))?;
    api.await_running(&id, 6, |_| true)?;
    api.until(|_| Ok(hosts.iter().all(|host| get(*host).is_ok())))?;
    let pace = PACE * 100 / size.of(100) as u32;
    let load = Load::start(CLIENTS, pace, &hosts, request);
    let mut note = |what: &str, begun: Instant| {
        // Count requests that are still under way.
        std::thread::sleep(Duration::from_secs(2));
        let (seconds, results) = (begun.elapsed().as_secs_f64(), load.take());
        for reason in results.iter().filter_map(|outcome| outcome.as_ref().err()) {
            eprintln!("lost, {what}: {reason}");
        }
        let mut answered: Vec<f64> = results.iter().flatten().map(|took| took.as_secs_f64() * 1000.0).collect();
        answered.sort_by(f64::total_cmp);
        let mut put = |name: &str, value: f64| out.entry(format!("{prefix}_{what}_{name}")).or_default().push(value);
        put("lost", (results.len() - answered.len()) as f64);
        put("requests", results.len() as f64);
        put("requests_per_s", results.len() as f64 / seconds);
        put("median_ms", median(&answered));
        put("p99_ms", answered.get(answered.len() * 99 / 100).copied().unwrap_or(f64::NAN));
    };
    let begun = Instant::now();
    note("quiet", begun);
    for (order, env) in [("stop-first", "V=2"), ("start-first", "V=3")] {
        let begun = Instant::now();
        api.update(&id, &spec(6, env, order))?;
        api.await_running(&id, 6, |t| t["Spec"]["ContainerSpec"]["Env"] == json!([env]))?;
        note(order, begun);
    }
    let begun = Instant::now();
    api.update(&id, &spec(3, "V=3", "start-first"))?;
    api.until(|api| Ok(api.tasks(&id)?.iter().filter(|t| t["Status"]["State"] == "running").count() == 3))?;
    note("scale_down", begun);
    let worker = nodes.iter().find(|n| n["Spec"]["Role"] == "worker").context("no worker")?["ID"].clone();
    let begun = Instant::now();
    availability(&mut api, &worker, "drain")?;
    await_elsewhere(&mut api, &id, &worker, 3)?;
    note("drain", begun);
    // A single task, so that no other one answers while it moves.
    availability(&mut api, &worker, "active")?;
    let placed = |replicas: u64| {
        let mut spec = spec(replicas, "V=3", "start-first");
        spec["TaskTemplate"]["Placement"] = json!({ "Constraints": ["node.role==worker"] });
        spec
    };
    api.update(&id, &placed(1))?;
    let constrained = |t: &Value| t["Spec"]["Placement"]["Constraints"][0].is_string();
    api.await_running(&id, 1, constrained)?;
    api.until(|api| Ok(api.tasks(&id)?.iter().filter(|t| t["Status"]["State"] == "running").count() == 1))?;
    let home = api.tasks(&id)?.iter().find(|t| t["Status"]["State"] == "running").context("no task")?["NodeID"].clone();
    load.take();
    let begun = Instant::now();
    availability(&mut api, &home, "drain")?;
    await_elsewhere(&mut api, &id, &home, 1)?;
    note("drain_of_the_only_one", begun);
    Ok(())
}

fn availability(api: &mut Api, node: &Value, wanted: &str) -> anyhow::Result<()> {
    let path = format!("/nodes/{}", node.as_str().unwrap_or_default());
    let node = api.call("GET", &path, None)?;
    let spec = json!({ "Role": node["Spec"]["Role"], "Availability": wanted });
    api.call("POST", &format!("{path}/update?version={}", node["Version"]["Index"]), Some(&spec)).map(drop)
}

/// Waits until `count` tasks run, and none of them on that node.
fn await_elsewhere(api: &mut Api, service: &str, node: &Value, count: usize) -> anyhow::Result<()> {
    api.until(|api| {
        let tasks = api.tasks(service)?;
        let running = || tasks.iter().filter(|t| t["Status"]["State"] == "running");
        Ok(running().count() == count && !running().any(|t| t["NodeID"] == *node))
    })
}
