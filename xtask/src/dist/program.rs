//! Compiles the `skep` executable as it is shipped in releases, for `cargo xtask dist` and `cargo xtask bench`.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, bail};
use cargo_metadata::Metadata;

use super::release::host_target;

/// Returns the program's path. It does not contain the folders of this machine, because these differ on another one.
pub(crate) fn build(metadata: &Metadata) -> anyhow::Result<PathBuf> {
    build_for(metadata, &host_target()?, "release").map(|folder| folder.join("skep"))
}

/// Builds the client, and for Linux the whole program too. Returns their folder.
pub(super) fn build_for(metadata: &Metadata, target: &str, profile: &str) -> anyhow::Result<PathBuf> {
    let root = metadata.workspace_root.as_std_path();

    let cargo_home = std::env::var("CARGO_HOME").or_else(|_| std::env::var("HOME").map(|home| home + "/.cargo"))?;
    let renamed = [(root.display().to_string(), "/skep"), (cargo_home, "/cargo")];
    let flags = renamed.map(|(from, to)| format!("\"--remap-path-prefix={from}={to}\"")).join(", ");
    let mut cross = Command::new(root.join("scripts/cross"));
    if profile != "dev" {
        // With it, the script would build a missing standard library by unstable options.
        cross.env_remove("SKEP_RUST_SOURCE");
    }
    let status = cross
        .args([target, "build", "--profile", profile, "--locked", "--package=skep-cli"])
        .args(target.contains("linux").then_some("--package=skep"))
        .arg("--config")
        .arg(format!("target.{target}.rustflags = [{flags}]"))
        .current_dir(root)
        .status()
        .context("cargo build")?;
    if !status.success() {
        bail!("the release does not build for {target}");
    }
    Ok(metadata.target_directory.as_std_path().join(target).join(if profile == "dev" { "debug" } else { profile }))
}
