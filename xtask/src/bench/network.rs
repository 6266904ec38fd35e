//! Benchmarks skep's network against alternatives.
//!
//! Each network path is measured in requests per CPU-second. The CPU time is that of client, server and proxy together.
//! Other load on the machine has little effect on this figure. Each round of the benchmark measures every path in turn.
//!
//! Docker's routing mesh needs IPVS, which the benchmark machine's kernel lacks. So the benchmark imitates that mesh
//! with nftables rules. A packet goes from the host to an ingress namespace, which translates its source and
//! destination, and then over a VXLAN to the task. haproxy, nginx, wrk and iperf3 come from Debian's packages.

mod load;
mod paths;
mod spread;

use std::path::Path;
use std::process::Command;

use anyhow::{Context, bail};

use super::Figures;
use super::services::ImageTar;

/// Reads the figures that `skep bench-network` prints: milliseconds and counts.
fn alone(skep: &Path, arguments: &[&str], out: &mut Figures) -> anyhow::Result<()> {
    let output = Command::new(skep).arg("bench-network").args(arguments).output().context("skep bench-network")?;
    if !output.status.success() {
        bail!("skep bench-network: {}", String::from_utf8_lossy(&output.stderr));
    }
    for line in String::from_utf8(output.stdout)?.lines() {
        let (name, value) = line.split_once(' ').context("a figure")?;
        out.entry(name.to_owned()).or_default().push(value.parse()?);
    }
    Ok(())
}

pub(super) fn measure(skep: &Path, options: &super::Options, tar: &ImageTar, out: &mut Figures) -> anyhow::Result<()> {
    for _ in 0..options.network_rounds {
        alone(skep, &["services"], out)?;
    }
    alone(skep, &["swaps"], out)?;
    alone(skep, &["swaps", "--mesh"], out)?;
    paths::measure(skep, options, tar, out)?;
    spread::measure(skep, options, tar, out)
}
