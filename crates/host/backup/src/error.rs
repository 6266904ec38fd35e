//! Errors of a backup job. Each has a kind that code can match on, and a message that ends with advice for the user.

use std::{fmt, io};

use serde::{Deserialize, Serialize};
use skep_model::error::Invalid;

pub type Result<T> = std::result::Result<T, Error>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Error {
    pub kind: ErrorKind,
    /// The message holds no secret.
    pub message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ErrorKind {
    Invalid,
    /// The target does not exist, or failed.
    Unavailable,
    /// No connection to the target came about.
    Unreachable,
    /// The target is overloaded or too slow, or has closed the connection.
    Busy,
    /// The target refused the credentials, or is read-only.
    Denied,
    Full,
    /// The bucket has moved data to a storage class from which it cannot be read.
    Archived,
    WrongKey,
    NoRepository,
    NoSnapshot,
    /// Another job or restic holds a lock. The job can be repeated later.
    Locked,
    Damaged,
    /// A file of the volume could not be read.
    Source,
    Hook,
    /// The writers of a paused backup were not frozen for the whole capture.
    Pause,
    /// The changed files of a paused backup could not be kept.
    Scratch,
    /// The restored files could not be written.
    Destination,
    Cancelled,
    /// The job made no progress for ten minutes.
    Stalled,
    /// The job's process did not start, or ended without a result.
    Crashed,
    Internal,
}

impl ErrorKind {
    /// Whether the same request to the target may succeed later.
    pub(crate) fn is_temporary(self) -> bool {
        matches!(self, Self::Unreachable | Self::Busy)
    }

    /// Returns the remedy, for the kinds that have the same one in every case.
    fn advice(self) -> Option<&'static str> {
        Some(match self {
            Self::Busy => "try again later, or check the state of the target's server",
            Self::Unavailable | Self::Unreachable => "check that the target exists and that this host reaches it",
            Self::Denied => "check the target's credentials and permissions",
            Self::Full => "make room on the target",
            Self::Archived => {
                "a lifecycle rule has moved data to an archive class; remove that rule, and move the objects back"
            }
            Self::WrongKey => {
                "use the newest recovery key of this target. A swarm takes it by `skep backup target set URL --recovery-key-file FILE`"
            }
            Self::NoRepository => "check the volume's name, and that the target is the right one and mounted",
            Self::NoSnapshot => "list the volume's snapshots and choose one",
            Self::Locked => "try again later; a lock that is not refreshed expires after 30 minutes",
            Self::Damaged => "run `restic check --read-data` on the repository",
            Self::Source => "check the file and its disk",
            Self::Hook => "check the hook's command and its log",
            Self::Pause => "try again, and stop programs outside the swarm that write to the volume",
            Self::Scratch => "make room on the volume's disk, or back it up by a hook",
            Self::Destination => "check the disk and make room on it",
            Self::Stalled => "check the target, the volume's disk and the hook",
            Self::Crashed => "check the host's free memory and the kernel's log",
            Self::Internal => "report this as a fault of skep",
            Self::Invalid | Self::Cancelled => return None,
        })
    }
}

impl Error {
    pub(crate) fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into() }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Invalid, message)
    }

    pub(crate) fn damaged(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Damaged, message)
    }

    pub(crate) fn wrong_key() -> Self {
        Self::new(ErrorKind::WrongKey, "the key does not open the repository")
    }

    pub(crate) fn not_one_snapshot(count: usize, prefix: &str) -> Self {
        Self::new(ErrorKind::NoSnapshot, format!("{count} snapshots have the id {prefix:?}"))
    }

    pub(crate) fn internal(cause: impl fmt::Display) -> Self {
        Self::new(ErrorKind::Internal, cause.to_string())
    }

    /// Classifies the failure of a target that is a folder.
    pub(crate) fn of_folder(action: impl fmt::Display, cause: &io::Error) -> Self {
        let kind = match cause.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => ErrorKind::Full,
            io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => ErrorKind::Denied,
            _ => ErrorKind::Unavailable,
        };
        Self::new(kind, format!("{action}: {cause}"))
    }

    /// Puts the job's description before the message, and the remedy after it.
    pub(crate) fn in_job(self, description: &str) -> Self {
        let advice = self.kind.advice().map(|advice| format!(": {advice}")).unwrap_or_default();
        Self::new(self.kind, format!("cannot {description}: {}{advice}", self.message))
    }
}

impl From<Invalid> for Error {
    fn from(invalid: Invalid) -> Self {
        Self::invalid(invalid.0)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.message)
    }
}

impl std::error::Error for Error {}
