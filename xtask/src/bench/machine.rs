//! Describes the machine on which the benchmarks run: its processors, memory and kernel. The measured times mean little
//! without this description.

use std::fs::read_to_string;

use anyhow::Context;

pub(super) fn describe() -> anyhow::Result<String> {
    let cores = std::thread::available_parallelism()?;
    let processors = read_to_string("/proc/cpuinfo")?;
    // ARM64 has no such line.
    let model = field(&processors, "model name").unwrap_or(std::env::consts::ARCH);
    let memory = read_to_string("/proc/meminfo")?;
    let total = field(&memory, "MemTotal").context("/proc/meminfo has no MemTotal")?;
    let gibibytes = total.trim_end_matches(" kB").parse::<f64>()? / (1024.0 * 1024.0);
    let kernel = read_to_string("/proc/sys/kernel/osrelease")?;
    Ok(format!("{cores} cores of {model}, {gibibytes:.0} GiB of memory, Linux {}", kernel.trim()))
}

/// Returns the value of the first line of the form `name: value`.
fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let (_, value) = text.lines().filter_map(|line| line.split_once(':')).find(|(key, _)| key.trim() == name)?;
    Some(value.trim())
}
