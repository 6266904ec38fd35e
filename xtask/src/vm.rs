//! `cargo xtask vm`: tests skep on hosts with kernels, systemd and firewalls of their own.
//!
//! The hosts are virtual machines without KVM, so this takes minutes. People start it by hand and before a release; CI
//! never does. The scripts in `scripts/vm` do the work, and can be used alone.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail};

/// Installed on every host: firewalls and a resolver that users have.
const PACKAGES: [&str; 7] = ["sudo", "apparmor", "ufw", "firewalld", "systemd-resolved", "xfsprogs", "e2fsprogs"];

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Debian releases to test; trixie-cloud resembles the image of a rented server
    #[arg(default_values = ["trixie-cloud", "bookworm"])]
    suites: Vec<String>,
    /// Program to put on the hosts [default: the release build]
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Install this package instead, and test that it is started, upgraded, removed and purged
    #[arg(long, value_name = "DEB", conflicts_with = "binary")]
    package: Option<PathBuf>,
    /// With --package: install it on three hosts, and test that their swarm loses no containers or writes when they
    /// restart. The swarm mixes both default releases, so no release can be named
    #[arg(long, requires = "package", conflicts_with = "suites")]
    swarm: bool,
    /// Test only `skep upgrade`; with --package, only its upgrade from the released programs
    #[arg(long, conflicts_with = "swarm")]
    upgrade: bool,
    /// Directory for the hosts' disks, 3 GiB per release [default: vm in the target folder]
    #[arg(long, value_name = "DIR")]
    folder: Option<PathBuf>,
    /// Leave the hosts running
    #[arg(long)]
    keep: bool,
}

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let metadata = cargo_metadata::MetadataCommand::new().no_deps().exec().context("cargo metadata")?;
    let scripts = metadata.workspace_root.as_std_path().join("scripts/vm");
    let target = metadata.target_directory.as_std_path();
    let folder = options.folder.clone().unwrap_or_else(|| target.join("vm"));
    let share = folder.join("share");
    std::fs::create_dir_all(&share).with_context(|| format!("cannot make {}", share.display()))?;
    let (file, name, check) = match (&options.package, &options.binary) {
        (Some(package), _) => (package.clone(), "skep.deb", "check-package"),
        (None, Some(binary)) => (binary.clone(), "skep", "check"),
        (None, None) => (release_binary(target)?, "skep", "check"),
    };
    std::fs::copy(&file, share.join(name)).with_context(|| format!("cannot copy {}", file.display()))?;
    for suite in &options.suites {
        if !folder.join(suite).join("disk.img").exists() {
            println!("{suite}: making its disk, which takes some minutes");
            // cloud-init conflicts with firewalld.
            let packages = PACKAGES.into_iter().filter(|name| *name != "firewalld" || !suite.ends_with("-cloud"));
            call(&scripts, "make", &folder, &Vec::from_iter([suite.as_str()].into_iter().chain(packages)))?;
        }
    }
    let wrong =
        if options.swarm { ask_swarm(&scripts, &folder)? } else { ask_hosts(options, &scripts, &folder, check)? };
    if !options.keep {
        call(&scripts, "vm", &folder, &["down"])?;
    }
    if !wrong.is_empty() {
        bail!("wrong answers on {}", wrong.join(" and "));
    }
    Ok(())
}

/// Returns the hosts that failed.
fn ask_hosts(options: &Options, scripts: &Path, folder: &Path, check: &str) -> anyhow::Result<Vec<String>> {
    make_image(scripts, folder, "l1", &["1"])?;
    make_image(scripts, folder, "l5", &["5"])?;
    let mut wrong = Vec::new();
    for (index, suite) in options.suites.iter().enumerate() {
        println!("{suite}:");
        let upgrade = if options.package.is_some() { "check-released" } else { "check-upgrade" };
        if call(scripts, upgrade, folder, &[suite]).is_err() {
            wrong.push(format!("{suite} (upgrade)"));
        }
        if options.upgrade {
            continue;
        }
        let (host, number) = (format!("check-{suite}"), (index + 1).to_string());
        forget(scripts, folder, &host)?;
        call(scripts, "vm", folder, &["up", &host, &number, suite])?;
        if call(scripts, check, folder, &[&host, suite]).is_err() {
            wrong.push(suite.clone());
        }
        if !options.keep {
            call(scripts, "vm", folder, &["cut", &host])?;
            forget(scripts, folder, &host)?;
        }
    }
    Ok(wrong)
}

fn ask_swarm(scripts: &Path, folder: &Path) -> anyhow::Result<Vec<String>> {
    // Debian's package redis-tools has the server under this name.
    let server = folder.join("redis-server");
    std::fs::copy("/usr/bin/redis-check-rdb", &server).context("redis is missing: install the package redis-tools")?;
    make_image(scripts, folder, "db", &["10", &server.to_string_lossy()])?;
    for host in ["s1", "s2", "s3"] {
        forget(scripts, folder, host)?;
    }
    let answers = call(scripts, "check-swarm", folder, &[]);
    Ok(answers.is_err().then(|| "the swarm".to_owned()).into_iter().collect())
}

/// Removes a host of an earlier run, so that the new one starts empty.
fn forget(scripts: &Path, folder: &Path, host: &str) -> anyhow::Result<()> {
    if folder.join(format!("vms/{host}.n")).exists() { call(scripts, "vm", folder, &["rm", host]) } else { Ok(()) }
}

fn make_image(scripts: &Path, folder: &Path, name: &str, arguments: &[&str]) -> anyhow::Result<()> {
    let tar = Command::new(scripts.join("mkimage")).arg(name).args(arguments).output().context("scripts/vm/mkimage")?;
    if !tar.status.success() {
        bail!("mkimage: {}", String::from_utf8_lossy(&tar.stderr));
    }
    std::fs::write(folder.join("share").join(format!("{name}.tar")), tar.stdout)?;
    Ok(())
}

fn release_binary(target: &Path) -> anyhow::Result<PathBuf> {
    let host = Command::new("rustc").arg("-vV").output().context("rustc -vV")?;
    let host = String::from_utf8(host.stdout)?;
    let host = host.lines().find_map(|line| line.strip_prefix("host: ")).context("rustc names no host")?;
    let path = target.join(host).join("release/skep");
    if !path.exists() {
        bail!("{} is not there: cargo build --release --package skep, or name a program with --binary", path.display());
    }
    Ok(path)
}

fn call(scripts: &Path, script: &str, folder: &Path, arguments: &[&str]) -> anyhow::Result<()> {
    let status = Command::new(scripts.join(script)).arg(folder).args(arguments).status();
    if !status.with_context(|| format!("scripts/vm/{script}"))?.success() {
        bail!("scripts/vm/{script} {}: failed", arguments.join(" "));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use clap::error::ErrorKind;

    #[test]
    fn a_release_cannot_be_chosen_for_the_swarm() {
        let refusal = |line: &str| crate::Cli::try_parse_from(line.split(' ')).err().map(|error| error.kind());
        assert_eq!(refusal("xtask vm --package skep.deb --swarm"), None);
        assert_eq!(refusal("xtask vm --package skep.deb trixie"), None);
        assert_eq!(refusal("xtask vm --package skep.deb --swarm trixie"), Some(ErrorKind::ArgumentConflict));
    }
}
