//! Errors of the container engine. Their texts are dockerd's, because Docker's tools parse them. The API server derives
//! the HTTP status from [`EngineError::kind`].

use std::path::PathBuf;

use skep_model::ErrorKind;

#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    #[error("No such container: {0}")]
    NoSuchContainer(String),
    #[error("No such image: {0}")]
    NoSuchImage(String),
    #[error("No such exec instance: {0}")]
    NoSuchExec(String),
    #[error("multiple IDs found with provided prefix: {0}")]
    AmbiguousPrefix(String),
    #[error(
        "Conflict. The container name \"/{name}\" is already in use by container \"{id}\". You have to remove (or rename) \
         that container to be able to reuse that name."
    )]
    NameInUse { name: String, id: String },
    #[error("container {0} is not running")]
    NotRunning(String),
    #[error("{0}")]
    Conflict(String),
    /// The container is already in the requested state (start of a running one, stop of a stopped one): 304 without a
    /// body.
    #[error("{0}")]
    NotModified(String),
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    NotFound(String),
    #[error("{0}")]
    Forbidden(String),
    #[error("{0}")]
    Unavailable(String),
    #[error("{0}")]
    NotImplemented(String),
    /// The container's process could not be started; `exit_code` is 126, 127 or 128 as Docker's CLI expects.
    #[error("{message}")]
    StartFailed { message: String, exit_code: i32 },
    #[error("{what} {path}: {source}")]
    File { what: &'static str, path: PathBuf, source: std::io::Error },
    #[error("{0}")]
    Internal(String),
}

impl From<skep_os::Interrupted> for EngineError {
    fn from(error: skep_os::Interrupted) -> Self {
        Self::Internal(format!("a worker thread failed: {error}"))
    }
}

impl EngineError {
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::NoSuchContainer(_) | Self::NoSuchImage(_) | Self::NoSuchExec(_) | Self::NotFound(_) => {
                ErrorKind::NotFound
            }
            Self::AmbiguousPrefix(_) | Self::Invalid(_) => ErrorKind::Invalid,
            Self::NameInUse { .. } | Self::NotRunning(_) | Self::Conflict(_) => ErrorKind::Conflict,
            Self::NotModified(_) => ErrorKind::NotModified,
            Self::Forbidden(_) => ErrorKind::Forbidden,
            Self::Unavailable(_) => ErrorKind::Unavailable,
            Self::NotImplemented(_) => ErrorKind::NotImplemented,
            // moby returns 400 for 126 and 127 (errdefs.InvalidParameter), and 500 for the rest.
            Self::StartFailed { exit_code: 126 | 127, .. } => ErrorKind::Invalid,
            Self::StartFailed { .. } | Self::File { .. } | Self::Internal(_) => ErrorKind::Internal,
        }
    }

    /// Wraps an error of another crate, with its text.
    pub fn of_kind(kind: ErrorKind, text: String) -> Self {
        match kind {
            ErrorKind::NotFound => Self::NotFound(text),
            ErrorKind::Conflict => Self::Conflict(text),
            ErrorKind::Invalid => Self::Invalid(text),
            ErrorKind::Forbidden => Self::Forbidden(text),
            ErrorKind::Unavailable => Self::Unavailable(text),
            ErrorKind::NotImplemented => Self::NotImplemented(text),
            ErrorKind::NotModified | ErrorKind::Unauthorized | ErrorKind::Gone | ErrorKind::Internal => {
                Self::Internal(text)
            }
        }
    }

    /// Converts the error of a file operation, for `map_err`.
    pub fn file(what: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.into();
        move |source| Self::File { what, path, source }
    }
}

pub type Result<T, E = EngineError> = std::result::Result<T, E>;
