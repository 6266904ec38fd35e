//! Runs the scheduler benchmark of the crate `skep-control`, which needs no daemon, and prints skep's times beside
//! swarmkit's.
//!
//! swarmkit's times are constants in that benchmark. They were measured with swarmkit's scheduler in memory, on a
//! machine of the same kind.

use std::process::Command;

use anyhow::{Context, bail};
use serde_json::Value;

pub(super) fn measure() -> anyhow::Result<()> {
    let output = Command::new(env!("CARGO"))
        .args(["bench", "--quiet", "--locked", "--package", "skep-control", "--bench", "scheduler"])
        .output()
        .context("cargo bench")?;
    if !output.status.success() {
        bail!("the scheduler's benchmark: {}", String::from_utf8_lossy(&output.stderr));
    }
    let title = "scheduler, seconds";
    println!("\n{title:<44} {:>10} {:>10} {:>8} {:>14}", "skep", "swarmkit", "ratio", "a tenth again");
    for line in String::from_utf8(output.stdout)?.lines().filter(|l| l.starts_with('{')) {
        let case: Value = serde_json::from_str(line)?;
        let number = |key: &str| case[key].as_f64().unwrap_or(f64::NAN);
        let name = format!("{} tasks of {} services on {} nodes", case["tasks"], case["services"], case["nodes"]);
        let [ours, theirs, again] = ["placed_ms", "swarmkit_ms", "again_placed_ms"].map(|key| number(key) / 1000.0);
        println!("{name:<44} {ours:>10.3} {theirs:>10.3} {:>8.3} {again:>14.3}", ours / theirs);
    }
    Ok(())
}
