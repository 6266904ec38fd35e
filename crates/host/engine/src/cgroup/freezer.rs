//! [`Freezer`] freezes and thaws one cgroup. The daemon sends a `Freezer` to the supervisor (the parent process of all
//! containers), and the supervisor does the freezing.

use std::io::{ErrorKind, Write};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// A cgroup's directory in the hierarchy that freezes. A group that is gone has no process, so it is no error.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Freezer {
    V1(PathBuf),
    V2(PathBuf),
}

fn is_gone(error: &std::io::Error) -> bool {
    error.kind() == ErrorKind::NotFound || error.raw_os_error() == Some(libc::ENODEV)
}

impl Freezer {
    /// Asks the kernel to freeze or thaw, and does not wait for it.
    pub(crate) fn set(&self, frozen: bool) -> std::io::Result<()> {
        let (directory, file, value) = match self {
            Self::V1(directory) => (directory, "freezer.state", if frozen { "FROZEN" } else { "THAWED" }),
            Self::V2(directory) => (directory, "cgroup.freeze", if frozen { "1" } else { "0" }),
        };
        let opened = std::fs::OpenOptions::new().write(true).open(directory.join(file));
        match opened.and_then(|mut file| file.write_all(value.as_bytes())) {
            Err(error) if is_gone(&error) && !directory.exists() => Ok(()),
            written => written,
        }
    }

    /// Returns whether all processes of the group and of those below it are frozen.
    pub(crate) fn is_still(&self) -> bool {
        let (path, frozen) = match self {
            Self::V1(directory) => (directory.join("freezer.state"), "FROZEN"),
            Self::V2(directory) => (directory.join("cgroup.events"), "frozen 1"),
        };
        match std::fs::read_to_string(path) {
            Ok(text) => text.lines().any(|line| line == frozen),
            Err(error) => is_gone(&error),
        }
    }
}
