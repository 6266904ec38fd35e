//! The errors with which the store refuses a batch of changes. They have Docker's wording, because Docker's clients
//! match on the text.

use serde::{Deserialize, Serialize};
use skep_model::ErrorKind;
use skep_model::error::RpcCode;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum Refused {
    #[error("{}", RpcCode::Unknown.text("update out of sequence"))]
    OutOfSequence,
    #[error("leadership moved from term {proposed} to {current}")]
    TermMoved { proposed: u64, current: u64 },
    /// `kind` is `service`, `node`, `network`, `secret`, `config`, `task` or `cluster`.
    #[error("{kind} {id} not found")]
    NotFound { kind: String, id: String },
    /// The text depends on the kind of object, as in Docker.
    #[error("{0}")]
    NameConflict(String),
    #[error("{0}")]
    InUse(String),
    #[error("{}", RpcCode::InvalidArgument.text(.0))]
    PortInUse(String),
    #[error("{}", RpcCode::FailedPrecondition.text(.0))]
    Precondition(String),
    #[error("{}", RpcCode::InvalidArgument.text(.0))]
    Invalid(String),
    /// Not an error for users: the same proposal took effect at `index` already.
    #[error("already took effect at index {index}")]
    Repeated { index: u64 },
    /// The proposal is so old that the state no longer remembers whether it took effect.
    #[error("{}", RpcCode::Unavailable.text("the change was proposed too long ago to know whether it took effect: check, and repeat it if it did not"))]
    Forgotten,
    /// A leader's decision that no longer fits. The leader decides again on a newer view.
    #[error("decided on an old view: {0}")]
    Stale(String),
}

impl Refused {
    pub fn kind(&self) -> ErrorKind {
        match self {
            // moby answers "update out of sequence" with 500; clients match the text.
            Self::OutOfSequence => ErrorKind::Internal,
            Self::TermMoved { .. } | Self::Stale(_) | Self::Repeated { .. } | Self::Forgotten => ErrorKind::Unavailable,
            Self::NotFound { .. } => ErrorKind::NotFound,
            Self::NameConflict(_) => ErrorKind::Conflict,
            Self::Precondition(_) | Self::InUse(_) | Self::PortInUse(_) | Self::Invalid(_) => ErrorKind::Invalid,
        }
    }

    /// True if the batch was refused because its proposer decided on an old state. It should decide again on the
    /// current one.
    pub fn is_stale(&self) -> bool {
        matches!(self, Self::TermMoved { .. } | Self::Stale(_) | Self::Repeated { .. } | Self::Forgotten)
    }

    pub(crate) fn not_found(kind: &str, id: &impl ToString) -> Self {
        Self::NotFound { kind: kind.into(), id: id.to_string() }
    }
}
