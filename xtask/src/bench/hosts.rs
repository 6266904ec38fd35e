//! Benchmarks a swarm of many hosts, which run real daemons in namespaces on this machine.
//!
//! It measures the time until all hosts have joined, and the total CPU time that the hosts spend on one task with a
//! published port.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context;

use super::Figures;
use super::idle::published;
use super::lab::Lab;

const REPLICAS_PER_HOST: usize = 4;
/// With more hosts, they and their tasks do not fit into the default ingress network.
const MOST_WITH_TASKS: usize = 50;
const ROUNDS: usize = 3;
/// Time after a change in which all hosts are told, and have saved it.
const SETTLES: Duration = Duration::from_secs(3);

pub(super) fn measure(skep: &Path, hosts: usize, out: &mut Figures) -> anyhow::Result<()> {
    let mut put = |name: &str, value| out.entry(format!("hosts_{hosts}_{name}")).or_default().push(value);
    let begun = Instant::now();
    let lab = Lab::up(skep, "hosts", None, 1, hosts.saturating_sub(1))?;
    put("up_s", begun.elapsed().as_secs_f64());
    if hosts > MOST_WITH_TASKS {
        return Ok(());
    }
    let mut api = lab.api(0)?;
    let replicas = hosts * REPLICAS_PER_HOST;
    for _ in 0..ROUNDS {
        std::thread::sleep(SETTLES);
        let at_rest = busy_seconds()?;
        std::thread::sleep(SETTLES);
        let (before, begun) = (busy_seconds()?, Instant::now());
        let cores_at_rest = (before - at_rest) / SETTLES.as_secs_f64();
        let id = api.create(&published(replicas as u64, None))?;
        api.until(|api| Ok(api.text("/services?status=true")?.contains(&format!(r#""RunningTasks":{replicas},"#))))?;
        put("all_run_s", begun.elapsed().as_secs_f64());
        std::thread::sleep(SETTLES);
        let seconds = busy_seconds()? - before - cores_at_rest * begun.elapsed().as_secs_f64();
        put("ms_of_a_core_per_task", seconds * 1000.0 / replicas as f64);
        api.remove(&id)?;
    }
    Ok(())
}

/// Processor time that the whole machine has used, the kernel's own threads included.
fn busy_seconds() -> anyhow::Result<f64> {
    const TICKS_PER_SECOND: f64 = 100.0;
    let stat = std::fs::read_to_string("/proc/stat")?;
    let ticks = Vec::from_iter(stat.split_whitespace().skip(1).map_while(|number| number.parse::<f64>().ok()));
    let [user, nice, system, _idle, _waiting, interrupts, soft_interrupts] =
        ticks.first_chunk().context("/proc/stat has too few fields")?;
    Ok((user + nice + system + interrupts + soft_interrupts) / TICKS_PER_SECOND)
}
