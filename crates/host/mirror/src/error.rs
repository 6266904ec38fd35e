//! Errors of a folder copy, on both the source and the target.

use std::io;

pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Paths in errors are relative to the root folder, and shortened if they are very long.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The text that one of the source's [`Hooks`](crate::Hooks) returned. Connection and update can take more rounds.
    #[error("{0}")]
    Refused(String),
    /// The text of the error with which the source's `serve` ended.
    #[error("the source failed: {0}")]
    Source(String),
    #[error("not enough room on the target: the copy needs {} more, and {} are free", size(*needed), size(*free))]
    NoRoom { needed: u64, free: u64 },
    #[error("not enough inodes on the target: the copy needs {needed} more, and {free} are free")]
    NoInodes { needed: u64, free: u64 },
    #[error("{path} changed during the last round of the copy: stop every process that writes to the folder")]
    Changed { path: String },
    /// The source has a mount below its root. This path is the host's, as `umount` takes it.
    #[error(
        "{path} is a mount point, and the copy would lack its files: unmount it, and put the files that belong to the \
         data in its place"
    )]
    Mount { path: String },
    #[error("cannot {action} {path}: {cause}")]
    File { action: &'static str, path: String, cause: io::Error },
    #[error("cannot copy {path}: it exceeds the limit of {limit} {unit}")]
    Limit { path: String, limit: usize, unit: &'static str },
    #[error("the connection to the other host was lost: {0}")]
    Connection(io::Error),
    #[error("the other host sent an invalid message: {0}")]
    Protocol(String),
    #[error("an earlier round failed on this connection: open a new one")]
    Unusable,
    /// The caller broke the order of an update's steps. Nothing was changed.
    #[error("cannot update the copy: {0}")]
    Update(&'static str),
    #[error("the journal of the copy is damaged: remove the copy and the journal, and copy again")]
    DamagedJournal,
    #[error("the journal of the copy has version {found}, and this build reads {known}: run the build that wrote it")]
    JournalVersion { found: u64, known: u64 },
}

impl Error {
    pub(crate) fn protocol(fault: &str) -> Error {
        Error::Protocol(fault.to_owned())
    }

    pub(crate) fn changed(path: &[u8]) -> Error {
        Error::Changed { path: shown(path) }
    }

    pub(crate) fn limit(path: &[u8], limit: usize, unit: &'static str) -> Error {
        Error::Limit { path: shown(path), limit, unit }
    }
}

/// Adds the action and the path to the error of a system call.
pub(crate) trait Context<T> {
    fn context(self, action: &'static str, path: &[u8]) -> Result<T>;
}

impl<T, E: Into<io::Error>> Context<T> for Result<T, E> {
    fn context(self, action: &'static str, path: &[u8]) -> Result<T> {
        // Every system call on a file passes here, so tests can interrupt the work after each.
        #[cfg(test)]
        crate::tests::after_system_call(action)?;
        self.map_err(|cause| Error::File { action, path: shown(path), cause: cause.into() })
    }
}

/// Quotes a path for a message. Containers choose the names, so control characters are escaped.
pub(crate) fn shown(path: &[u8]) -> String {
    const KEPT_AT_EACH_END: usize = 120;
    if path.is_empty() {
        return "the root folder".to_owned();
    }
    if path.len() <= 2 * KEPT_AT_EACH_END {
        return format!("{:?}", String::from_utf8_lossy(path));
    }
    let start = String::from_utf8_lossy(&path[..KEPT_AT_EACH_END]);
    let end = String::from_utf8_lossy(&path[path.len() - KEPT_AT_EACH_END..]);
    format!("{:?}", format!("{start}…{end}"))
}

fn size(bytes: u64) -> String {
    let (unit, shift) = match bytes {
        0..0x10_0000 => ("KiB", 10),
        0x10_0000..0x4000_0000 => ("MiB", 20),
        _ => ("GiB", 30),
    };
    format!("{:.1} {unit}", bytes as f64 / (1u64 << shift) as f64)
}
