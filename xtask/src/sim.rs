//! `cargo xtask sim`: builds `skep-sim` with optimisations, and runs it on all cores. `skep-sim` tests the swarm's
//! control plane under simulated random failures.

use std::process::Command;

use anyhow::{Context, bail};

/// The simulator parses the arguments: see `cargo xtask sim --help`.
pub(crate) fn run(arguments: &[String]) -> anyhow::Result<()> {
    let status = Command::new(env!("CARGO"))
        .args(["run", "--quiet", "--locked", "--profile", "sim", "--package", "skep-sim", "--"])
        .args(arguments)
        .status()
        .context("cargo run --package skep-sim")?;
    if !status.success() {
        bail!("the simulation failed");
    }
    Ok(())
}
