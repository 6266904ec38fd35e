//! Measures how a container's start time grows with the number of services on its network.
//!
//! Each service has two tasks on a simulated worker, which runs no containers. The timed containers run on a real
//! worker.

use std::net::Ipv4Addr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::ensure;
use serde_json::{Value, json};

use super::api::Api;
use super::crowd::Crowd;
use super::lab::Lab;
use super::wait::poll;
use super::{Figures, ImageTar};

const WORKER: usize = 1;
const CROWD: Crowd = Crowd { host: 2, subnet: Ipv4Addr::new(10, 93, 0, 0) };
const SAMPLES: usize = 15;
/// Time in which the kernel and all hosts finish with the last container.
const SETTLES: Duration = Duration::from_millis(300);

pub(super) fn measure(skep: &Path, sizes: &[u32], busybox: &ImageTar, out: &mut Figures) -> anyhow::Result<()> {
    ensure!(sizes.is_sorted(), "--neighbours must be in ascending order");
    let lab = Lab::up(skep, "start", None, 1, 2)?;
    CROWD.prepare(&lab, CROWD.host)?;
    CROWD.start(&lab, 1)?;
    lab.run_on(0, "docker network create --driver overlay --attachable --subnet 10.201.0.0/16 shared")?;
    lab.run_on(WORKER, &format!("docker import {} busybox", busybox.0.display()))?;
    let (mut manager, mut worker) = (lab.api(0)?, lab.api(WORKER)?);
    manager.create(&service("web", "node.hostname==node2"))?;
    let mut services = 1;
    for size in sizes {
        while services < *size {
            manager.create(&service(&format!("other{services}"), "node.hostname!=node2"))?;
            services += 1;
        }
        let running = || anyhow::Ok(manager.text("/services?status=true")?.matches(r#""RunningTasks":2,"#).count());
        poll("all tasks run", || Ok(running()? == services as usize))?;
        for _ in 0..SAMPLES {
            for (name, time) in ["running", "answered"].into_iter().zip(run_client(&mut worker)?) {
                out.entry(format!("start_{size}_{name}_ms")).or_default().push(time.as_secs_f64() * 1000.0);
            }
        }
    }
    Ok(())
}

fn service(name: &str, constraint: &str) -> Value {
    let template = json!({
        "ContainerSpec": { "Image": "skep/whoami:latest" },
        "Networks": [{ "Target": "shared" }],
        "Placement": { "Constraints": ["node.role==worker", constraint] },
    });
    json!({ "Name": name, "TaskTemplate": template, "Mode": { "Replicated": { "Replicas": 2 } } })
}

/// Returns the times until a container runs, and until it has ended after one request to a service.
fn run_client(api: &mut Api) -> anyhow::Result<[Duration; 2]> {
    let command = ["busybox", "wget", "-qO/dev/null", "http://web"];
    let container = json!({ "Image": "busybox", "Cmd": command, "HostConfig": { "NetworkMode": "shared" } });
    api.call("POST", "/containers/create?name=client", Some(&container))?;
    std::thread::sleep(SETTLES);
    let begun = Instant::now();
    api.call("POST", "/containers/client/start", None)?;
    let running = begun.elapsed();
    let end = api.call("POST", "/containers/client/wait", None)?;
    let answered = begun.elapsed();
    ensure!(end["StatusCode"] == 0, "the container's request has failed: {end}");
    api.call("DELETE", "/containers/client", None)?;
    Ok([running, answered])
}
