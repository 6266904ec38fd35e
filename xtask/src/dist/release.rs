//! Determines the name, version and date of a release from the git commit.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, bail};
use cargo_metadata::Metadata;

#[derive(Debug)]
pub(super) struct Release {
    /// `0.1.0` for the commit with the tag v0.1.0. The version of any other commit also has its time and id.
    pub(super) version: String,
    pub(super) commit: String,
    /// Time of the commit in seconds since 1970: the date of every file.
    pub(super) time: u64,
    /// `x86_64` or `aarch64`.
    pub(super) machine: String,
}

impl Release {
    pub(super) fn of_head(root: &Path, metadata: &Metadata) -> anyhow::Result<Self> {
        let git = |arguments: &[&str]| -> anyhow::Result<String> {
            let output = Command::new("git").args(arguments).current_dir(root).output().context("git")?;
            if !output.status.success() {
                bail!("git {}: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr).trim());
            }
            Ok(String::from_utf8(output.stdout)?.trim().to_owned())
        };
        let skep =
            metadata.packages.iter().find(|package| package.name.as_str() == "skep").context("no package skep")?;
        let number = skep.version.to_string();
        let tagged = git(&["tag", "--points-at", "HEAD"])?.lines().any(|tag| tag == format!("v{number}"));
        let date = git(&["log", "-1", "--date=format-local:%Y%m%d%H%M%S", "--format=%cd"])?;
        let commit = git(&["rev-parse", "HEAD"])?;
        let machine = host_target()?.split('-').next().unwrap_or_default().to_owned();
        Ok(Self {
            version: version(&number, tagged, &date, &commit),
            time: git(&["log", "-1", "--format=%ct"])?.parse()?,
            commit,
            machine,
        })
    }

    /// Debian's name of the processor architecture.
    pub(super) fn debian_architecture(&self) -> &str {
        match self.machine.as_str() {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            other => other,
        }
    }
}

/// Later commits sort after earlier ones, and after the release before them, by the rules of dpkg and of rpm.
fn version(number: &str, tagged: bool, date: &str, commit: &str) -> String {
    if tagged { number.to_owned() } else { format!("{number}+git{date}.{}", &commit[..7]) }
}

pub(super) fn host_target() -> anyhow::Result<String> {
    let output = Command::new("rustc").arg("-vV").output().context("rustc -vV")?;
    let text = String::from_utf8(output.stdout)?;
    let host = text.lines().find_map(|line| line.strip_prefix("host: ")).context("rustc names no host")?;
    Ok(host.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_tagged_commit_has_the_plain_version() {
        assert_eq!(version("0.1.0", true, "20260102030405", "0123456789"), "0.1.0");
        assert_eq!(version("0.1.0", false, "20260102030405", "0123456789"), "0.1.0+git20260102030405.0123456");
    }
}
