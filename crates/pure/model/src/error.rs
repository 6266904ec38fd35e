//! The classes of errors that all crates share. `skep-server` derives the HTTP status of a failed request from its
//! error's class.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The request is invalid (400).
    Invalid,
    /// The key is wrong (401).
    Unauthorized,
    /// The request is valid but never allowed (403).
    Forbidden,
    /// No such object (404).
    NotFound,
    /// The object is already as requested (304).
    NotModified,
    /// The name is taken, or the object is in use (409).
    Conflict,
    /// The object existed and was deleted (410).
    Gone,
    /// Not possible in the current state of this host or swarm, for example without a leader (503).
    Unavailable,
    /// Docker supports it, skep does not (501).
    NotImplemented,
    /// An error of skep or of the host (500).
    Internal,
}

/// A spec is invalid. Clients print the text as it is.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Invalid(pub String);

pub(crate) fn invalid<T>(text: impl Into<String>) -> Result<T, Invalid> {
    Err(Invalid(text.into()))
}

/// Joins an error and its sources in one line, without repetition.
pub fn sentence(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let part = cause.to_string();
        if !text.contains(&part) {
            text = format!("{text}: {part}");
        }
        source = cause.source();
    }
    text
}

/// gRPC status codes. dockerd gets a swarm's errors from swarmkit by gRPC and shows them with their code, so clients
/// match these texts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RpcCode {
    Unknown,
    InvalidArgument,
    NotFound,
    AlreadyExists,
    PermissionDenied,
    ResourceExhausted,
    FailedPrecondition,
    Unimplemented,
    Unavailable,
}

impl RpcCode {
    /// Formats an error as dockerd shows it.
    pub fn text(self, description: impl std::fmt::Display) -> String {
        format!("rpc error: code = {self:?} desc = {description}")
    }

    /// Takes the code out of an error's text. Only Docker's clients expect it.
    pub fn removed_from(text: &str) -> String {
        let parts = text.split_once("rpc error: code = ");
        let parts = parts.and_then(|(before, rest)| Some([before, rest.split_once(" desc = ")?.1]));
        parts.map_or_else(|| text.to_owned(), |parts| parts.concat())
    }
}
