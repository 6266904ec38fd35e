//! Installs the helper script that the kernel calls on DRBD's events. A host has a single helper for all DRBD
//! resources.

use std::fs::{self, Permissions};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Mutex;

use skep_os::file::{Durability, text_or_empty, write_private};

use crate::error::{Context, Error, Result};
use crate::minors::PATTERN;

/// The names of skep's resources begin with this.
pub(crate) const RESOURCE_PREFIX: &str = "skep-";

const PARAMETER: &str = "/sys/module/drbd/parameters/usermode_helper";
const DEFAULT_HELPER: &str = "/sbin/drbdadm";
const MAX_PATH_BYTES: usize = 79;

static INSTALLING: Mutex<()> = Mutex::new(());

fn script(previous: &str) -> String {
    let previous = previous.replace('\'', r"'\''");
    format!(
        r#"#!/bin/sh
# Skep's daemon decides about its own copies. Status 0 allows a resync, and leaves the writes frozen after fence-peer.
case $2 in {RESOURCE_PREFIX}* | minor-{PATTERN}) exit 0 ;; esac
exec '{previous}' "$@"
"#
    )
}

/// Makes the script at `path` the kernel's helper. It must not be under `/run`, where many hosts execute nothing.
pub(crate) fn install(path: &Path) -> Result<()> {
    install_in(Path::new(PARAMETER), path)
}

fn install_in(parameter: &Path, path: &Path) -> Result<()> {
    if path.as_os_str().len() > MAX_PATH_BYTES {
        return Err(Error::LongPath(path.to_owned()));
    }
    let _alone = skep_os::locked(&INSTALLING);
    let present = fs::read_to_string(parameter).context("read", parameter)?;
    let is_set = Path::new(present.trim_end()) == path;
    if is_set && path.exists() {
        return Ok(());
    }
    let script = script(if is_set { DEFAULT_HELPER } else { present.trim_end() });
    // After a boot the script is there already, and the disk may be full.
    if text_or_empty(path).trim_end() != script.trim_end() {
        write_private(path, script.as_bytes(), Durability::Whole).context("write", path)?;
    }
    fs::set_permissions(path, Permissions::from_mode(0o700)).context("write", path)?;
    fs::write(parameter, path.as_os_str().as_bytes()).context("write", parameter)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_foreign_resources_reach_the_previous_helper() {
        let folder = tempfile::tempdir().unwrap();
        let (parameter, path) = (folder.path().join("parameter"), folder.path().join("helper"));
        fs::write(&parameter, "/bin/echo\n").unwrap();
        install_in(&parameter, &path).unwrap();
        install_in(&parameter, &path).unwrap();
        for (subject, passed_on) in
            [("skep-a-1", ""), ("minor-78001", ""), ("r0", "event r0\n"), ("minor-78", "event minor-78\n")]
        {
            let ended = std::process::Command::new("sh").arg(&path).args(["event", subject]).output().unwrap();
            assert_eq!((ended.status.code(), &ended.stdout[..]), (Some(0), passed_on.as_bytes()));
        }
    }
}
