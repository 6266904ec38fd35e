//! Measures the cost of metrics and the speed of the dashboard in a large swarm.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::json;
use skep_e2e::Following;

use super::idle::Work;
use super::lab::Lab;
use super::{Figures, Size, viewers};

const HOSTS: usize = 50;
const SERVICES: usize = 50;
const REPLICAS: usize = 20;
/// A multiple of the period of samples.
const LENGTH: Duration = Duration::from_secs(60);

pub(super) fn measure(skep: &Path, size: Size, out: &mut Figures) -> anyhow::Result<()> {
    let lab = Lab::up(skep, "dashboard", None, 3, size.of(HOSTS) - 3)?;
    let services = size.of(SERVICES);
    let mut api = lab.api(0)?;
    let set_metrics = |on: &str| lab.api(0)?.call("POST", "/skep/settings", Some(&json!({ "metrics.enabled": on })));
    set_metrics("false")?;
    for number in 0..services {
        let template = json!({ "ContainerSpec": { "Image": "skep/whoami:latest" } });
        let mode = json!({ "Replicated": { "Replicas": REPLICAS } });
        let spec = json!({ "Name": format!("web{number}"), "TaskTemplate": template, "Mode": mode });
        let id = api.create(&spec)?;
        api.await_running(&id, REPLICAS, |_| true)?;
    }
    cost(&lab, "1_off", out)?;
    set_metrics("true")?;
    cost(&lab, "2_on", out)?;

    let put = |name: &str, value| out.entry(format!("dashboard_{name}")).or_default().push(value);
    viewers::in_browser(&lab, "speed.js", services * REPLICAS, put)?;
    let mut curl = Command::new("curl");
    curl.args(["-so", "/dev/null", "--unix-socket", &lab.hosts[0].socket, "http://skep/skep/watch"]);
    let _watch = Following::start(curl);
    cost(&lab, "3_watched", out)
}

/// A series has its full size from its second sample on, so a minute takes as much memory as a day.
fn cost(lab: &Lab<'_>, state: &str, out: &mut Figures) -> anyhow::Result<()> {
    std::thread::sleep(LENGTH + Duration::from_secs(10));
    let leader = lab.leader(0)?;
    let hosts = [("leader", leader), ("follower", (leader + 1) % 3), ("worker", 3)];
    let before = hosts.map(|(_, host)| Work::of(&lab.hosts[host]));
    std::thread::sleep(LENGTH);
    for ((role, host), before) in hosts.into_iter().zip(before) {
        let (work, before) = (Work::of(&lab.hosts[host])?, before?);
        let mut put = |what: &str, value| out.entry(format!("metrics_{role}_{what}_{state}")).or_default().push(value);
        put("core_percent", (work.ms - before.ms) / LENGTH.as_secs_f64() / 10.0);
        put("wakeups_per_s", work.switches_since(&before) / LENGTH.as_secs_f64());
        put("mib", work.heap_kib / 1024.0);
    }
    Ok(())
}
