//! The errors with which admission refuses a write. The variants differ in the text and status that Docker's clients
//! expect.

use skep_model::ErrorKind;
use skep_model::error::{Invalid, RpcCode};
use skep_store::{LookupError, Refused};

use crate::facts::FactRequest;

#[derive(Debug)]
pub enum Denied {
    /// The caller may not do this (403).
    Forbidden(String),
    /// A reference names no single object.
    Lookup(LookupError),
    /// swarmkit's `InvalidArgument` (400).
    Invalid(String),
    /// A bad request that is answered without a gRPC code (400).
    BadRequest(String),
    /// The same request is admitted once some work has ended (409).
    Busy(String),
    /// A deploy names an image that is not there, or not yet (400).
    MissingImage(String),
    /// The backup target has backups that the given recovery key does not open (400).
    WrongRecoveryKey(String),
    /// Another error of swarmkit, with the status that moby gives it.
    Rpc {
        code: RpcCode,
        text: String,
        kind: ErrorKind,
    },
    /// The store would refuse the batch for this reason.
    Store(Refused),
    /// Docker has this feature, and skep does not (501).
    NotImplemented(&'static str),
    /// moby answers 500.
    Internal(String),
    NoSwarm,
    /// Not a refusal: the caller is authorized, but the decision needs a fact that takes work. Add it to the facts and
    /// ask again.
    Lacks(FactRequest),
}

impl Denied {
    pub(crate) fn precondition(text: impl Into<String>) -> Self {
        Self::Rpc { code: RpcCode::FailedPrecondition, text: text.into(), kind: ErrorKind::Invalid }
    }

    pub(crate) fn no_stack(name: &str) -> Self {
        Self::Lookup(LookupError::NotFound { kind: "stack", reference: name.to_owned() })
    }

    /// Names the object of a stack that the refusal is about. A conflict names it already.
    pub(crate) fn about(self, noun: &str, name: &str) -> Self {
        let named = |text: &dyn std::fmt::Display| format!("{noun} {name}: {text}");
        match self {
            Self::Forbidden(text) => Self::Forbidden(named(&text)),
            Self::Invalid(text) | Self::BadRequest(text) | Self::Rpc { text, .. } => Self::BadRequest(named(&text)),
            Self::Busy(text) => Self::Busy(named(&text)),
            Self::MissingImage(text) => Self::MissingImage(named(&text)),
            Self::WrongRecoveryKey(text) => Self::WrongRecoveryKey(named(&text)),
            Self::Lookup(error) => Self::BadRequest(named(&error)),
            Self::Store(_) | Self::NotImplemented(_) | Self::Internal(_) | Self::NoSwarm | Self::Lacks(_) => self,
        }
    }
}

impl From<LookupError> for Denied {
    fn from(error: LookupError) -> Self {
        Self::Lookup(error)
    }
}

impl From<Invalid> for Denied {
    fn from(invalid: Invalid) -> Self {
        Self::Invalid(invalid.0)
    }
}

pub(crate) type Result<T> = std::result::Result<T, Denied>;
