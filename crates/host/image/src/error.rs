//! Image errors, with Docker's texts where tools match them.

use std::io;
use std::path::PathBuf;

use skep_model::ErrorKind;

/// Beginning of Docker's text for a registry's `DENIED`.
pub(crate) const ACCESS_DENIED: &str = "pull access denied";

#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    #[error("No such image: {0}")]
    NoSuchImage(String),
    #[error("{0}")]
    InvalidReference(#[from] skep_model::containers::reference::InvalidReference),
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    Conflict(String),
    /// The registry does not have the object. The text is Docker's complete message.
    #[error("{0}")]
    NotFound(String),
    /// The registry has refused the credentials.
    #[error("{0}")]
    Unauthorized(String),
    /// The registry has refused every login of a service. The text says how to store a new one.
    #[error("{0}")]
    LoginRefused(String),
    /// The registry's name, certificate or answer is invalid.
    #[error("{0}")]
    Registry(String),
    /// No connection to the registry came about. It may be restarting, or its address may be wrong.
    #[error("{0}")]
    Unreachable(String),
    /// A registry or another node was too slow, broke off, or has said that it cannot serve now. The image may exist,
    /// and another try may get it.
    #[error("{0}")]
    Unavailable(String),
    /// The data does not match its digest.
    #[error("filesystem layer verification failed for digest {expected}: the data has digest {actual}")]
    DigestMismatch { expected: String, actual: String },
    #[error("layer does not match its diff id: the image says {expected}, the data is {actual}")]
    DiffIdMismatch { expected: String, actual: String },
    #[error("another node sent wrong data for layer {layer}: {why}")]
    WrongLayer { layer: String, why: String },
    /// Another host's data was not read to its end. It is either wrong or too large.
    #[error("no space left on device: layer {layer}, as another node sends it, is larger than the disk ({disk})")]
    OversizedLayer { layer: String, disk: String },
    #[error("no space left on device: {0}: free some space, or enlarge the disk")]
    DiskFull(String),
    #[error("failed to register layer: {0}")]
    Layer(String),
    #[error("failed to {action} {}", path.display())]
    Io { action: &'static str, path: PathBuf, source: io::Error },
    #[error("{0}")]
    Internal(String),
    /// The caller has disconnected.
    #[error("context canceled")]
    Canceled,
}

impl From<skep_os::Interrupted> for ImageError {
    fn from(error: skep_os::Interrupted) -> Self {
        Self::Internal(format!("image work was interrupted: {error}"))
    }
}

impl ImageError {
    /// Whether a registry or another node is only slow or busy.
    pub fn is_temporary(&self) -> bool {
        matches!(self, Self::Unavailable(_))
    }

    /// Whether another try may succeed. Deploys and builds repeat these, because nothing else would. A task does not
    /// wait for an unreachable registry: its restart is the next try.
    pub fn may_pass(&self) -> bool {
        matches!(self, Self::Unavailable(_) | Self::Unreachable(_))
    }

    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::NoSuchImage(_) | Self::NotFound(_) => ErrorKind::NotFound,
            Self::InvalidReference(_) | Self::Invalid(_) => ErrorKind::Invalid,
            Self::Conflict(_) => ErrorKind::Conflict,
            Self::Unauthorized(_) | Self::LoginRefused(_) => ErrorKind::Forbidden,
            Self::Registry(_)
            | Self::Unreachable(_)
            | Self::Unavailable(_)
            | Self::DigestMismatch { .. }
            | Self::DiffIdMismatch { .. }
            | Self::WrongLayer { .. }
            | Self::OversizedLayer { .. }
            | Self::DiskFull(_)
            | Self::Layer(_)
            | Self::Io { .. }
            | Self::Internal(_)
            | Self::Canceled => ErrorKind::Internal,
        }
    }

    /// Whether the registry has given no verdict about the image: it was not reached, or has failed.
    pub fn is_without_verdict(&self) -> bool {
        matches!(self, Self::Registry(_) | Self::Unreachable(_) | Self::Unavailable(_))
    }

    /// Whether another login may succeed. Some registries answer "not found" for a repository that the login may not
    /// read.
    pub fn is_refusal(&self) -> bool {
        matches!(self, Self::Unauthorized(_) | Self::NotFound(_))
    }

    /// Whether `registry` has blamed the login. Docker Hub also denies the access to a name that it lacks.
    pub fn blames_login(&self, registry: &str) -> bool {
        match self {
            Self::Unauthorized(_) => true,
            Self::NotFound(text) => text.starts_with(ACCESS_DENIED) && registry != "docker.io",
            _ => false,
        }
    }

    pub fn is_disk_full(&self) -> bool {
        skep_model::nodes::disk::is_named_in(&self.sentence())
    }

    /// Returns whether the sender of the data is at fault.
    pub fn is_wrong_content(&self) -> bool {
        matches!(
            self,
            Self::DigestMismatch { .. }
                | Self::DiffIdMismatch { .. }
                | Self::WrongLayer { .. }
                | Self::OversizedLayer { .. }
        )
    }

    pub(crate) fn io(action: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self::Io { action, path, source }
    }

    /// Returns the error and its sources in one line, for clients that only show text.
    pub fn sentence(&self) -> String {
        skep_model::error::sentence(self)
    }
}
