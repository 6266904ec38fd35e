//! Builds the program of the packages: the profile `release`, with the linker's options that make it smaller.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail};
use cargo_metadata::Metadata;

use super::release::host_target;

/// Returns the program's path. It does not contain the folders of this machine, because these differ on another one.
pub(crate) fn build(metadata: &Metadata) -> anyhow::Result<PathBuf> {
    let root = metadata.workspace_root.as_std_path();
    let host = host_target()?;
    let cargo_home = std::env::var("CARGO_HOME").or_else(|_| std::env::var("HOME").map(|home| home + "/.cargo"))?;
    let renamed = [(root.display().to_string(), "/skep"), (cargo_home, "/cargo")];
    let flags = renamed.map(|(from, to)| format!("\"--remap-path-prefix={from}={to}\"")).join(", ");
    let link_options = link_options(links_with_lld(&host)?, &output_of("getconf", &["GNU_LIBC_VERSION"])?);
    let status = Command::new(env!("CARGO"))
        .args(["rustc", "--release", "--locked", "--package", "skep", "--bin", "skep", "--config"])
        .arg(format!("target.{host}.rustflags = [{flags}]"))
        .arg("--")
        .args(link_options.iter().map(|option| format!("-Clink-arg=-Wl,{option}")))
        .current_dir(root)
        .status()
        .context("cargo rustc")?;
    if !status.success() {
        bail!("the release does not build");
    }
    Ok(metadata.target_directory.as_std_path().join(host).join("release/skep"))
}

/// The Rust project's toolchain for x86-64 links with its own lld. Others use GNU ld.
fn links_with_lld(host: &str) -> anyhow::Result<bool> {
    let sysroot = output_of("rustc", &["--print", "sysroot"])?;
    let lld = Path::new(&sysroot).join("lib/rustlib").join(host).join("bin/gcc-ld/ld.lld");
    Ok(host.starts_with("x86_64") && lld.exists())
}

/// `libc` is the answer of getconf, such as `glibc 2.36`.
fn link_options(has_lld: bool, libc: &str) -> Vec<&'static str> {
    let version = libc.trim_start_matches("glibc ").split('.').map_while(|number| number.parse::<u32>().ok());
    // A static program relocates itself, and the code of an older glibc would skip packed relocations.
    let reads_packed_relocations = version.ge([2, 36]);
    let mut options = Vec::new();
    if has_lld {
        // Keeps one copy of functions with the same code, which are mostly instances of generics.
        options.push("--icf=all");
        if reads_packed_relocations {
            options.push("-z,pack-relative-relocs");
        }
    }
    options
}

fn output_of(program: &str, arguments: &[&str]) -> anyhow::Result<String> {
    let output = Command::new(program).args(arguments).output().with_context(|| format!("cannot run {program}"))?;
    if !output.status.success() {
        bail!("{program} {}: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relocations_are_packed_only_for_a_glibc_that_reads_them() {
        assert_eq!(link_options(true, "glibc 2.36"), ["--icf=all", "-z,pack-relative-relocs"]);
        for older in ["glibc 2.35", "glibc 2.4", "unknown"] {
            assert_eq!(link_options(true, older), ["--icf=all"], "{older}");
        }
        assert!(link_options(false, "glibc 2.41").is_empty());
    }
}
