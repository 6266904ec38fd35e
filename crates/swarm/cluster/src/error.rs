//! `NodeError`, the error type of swarm operations, with the texts that clients show.

use std::io;
use std::path::PathBuf;

use skep_model::ErrorKind;
use skep_model::error::RpcCode;

#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    #[error(
        "This node is not a swarm manager. Use \"docker swarm init\" or \"docker swarm join\" to connect this node to swarm and try again."
    )]
    NoSwarm,
    #[error(
        "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state. Please run this command on a manager node or promote the current node to a manager."
    )]
    NotManager,
    #[error(
        "Swarm is encrypted and needs to be unlocked before it can be used. Please use \"docker swarm unlock\" to unlock it."
    )]
    Locked,
    #[error("Swarm is encrypted and locked. Please unlock it first or use `--force` to ignore this message.")]
    LeaveLocked,
    #[error("swarm is not locked")]
    NotLocked,
    #[error("swarm could not be unlocked: invalid key provided")]
    InvalidUnlockKey,
    #[error("This node is not part of a swarm")]
    NotInSwarm,
    #[error(
        "This node is already part of a swarm. Use \"docker swarm leave\" to leave this swarm and join another one."
    )]
    AlreadyInSwarm,
    #[error(
        "Timeout was reached before node joined. The attempt to join the swarm will continue in the background. Use the \"docker info\" command to see the current swarm status of your node."
    )]
    JoinTimeout,
    #[error("invalid join token")]
    InvalidToken,
    #[error("{}", RpcCode::Unavailable.text(.0))]
    Unreachable(String),
    #[error("{}{}", RpcCode::Unknown.text("The swarm does not have a leader. It's possible that too few managers are online. Make sure more than half of the managers are online."), .0)]
    /// Names the missing managers and says what to do, where that is known.
    NoLeader(String),
    #[error("{}", RpcCode::InvalidArgument.text(.0))]
    Invalid(String),
    /// A bad request that moby refuses in its own words, before swarmkit sees it.
    #[error("{0}")]
    BadRequest(String),
    /// A deploy needs an image that is not there. It may yet be pushed.
    #[error("{0}")]
    MissingImage(String),
    /// The backup target has backups that the given recovery key does not open.
    #[error("{0}")]
    WrongRecoveryKey(String),
    #[error("{}", RpcCode::Unknown.text("update out of sequence"))]
    OutOfSequence,
    /// `service web not found`, `node x not found`, …
    #[error("{object} {name} not found")]
    NotFound { object: &'static str, name: String },
    #[error("{object} {name} is ambiguous ({count} matches found)")]
    Ambiguous { object: &'static str, name: String, count: usize },
    /// `rpc error: code = InvalidArgument desc = secret 'x' is in use by the following service: web` and similar.
    #[error("{}", .code.text(.text))]
    Refused { code: RpcCode, text: String, kind: ErrorKind },
    /// The store refused the change, in Docker's words.
    #[error(transparent)]
    Store(skep_store::Refused),
    /// Leaving would break the swarm; the text says why and what to do.
    #[error("{0}")]
    LeaveRefused(String),
    #[error("{0} is not implemented yet")]
    NotImplemented(&'static str),
    #[error("{0}")]
    Forbidden(String),
    #[error("{0}")]
    Gone(String),
    /// The same request succeeds once some work has ended.
    #[error("{0}")]
    Busy(String),
    /// The cause is in the text, because logs and replies to other nodes have only that.
    #[error("cannot {operation} {path}: {cause}")]
    File { operation: &'static str, path: PathBuf, cause: io::Error },
    #[error("certificate: {0}")]
    Certificate(String),
    #[error("{0}")]
    Internal(String),
}

impl NodeError {
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::NoSwarm
            | Self::NotManager
            | Self::Locked
            | Self::LeaveLocked
            | Self::NotInSwarm
            | Self::AlreadyInSwarm
            | Self::JoinTimeout
            | Self::NoLeader(_)
            | Self::LeaveRefused(_)
            | Self::Unreachable(_) => ErrorKind::Unavailable,
            // moby answers 400 for a malformed token.
            Self::InvalidToken
            | Self::Invalid(_)
            | Self::BadRequest(_)
            | Self::MissingImage(_)
            | Self::WrongRecoveryKey(_)
            | Self::Ambiguous { .. } => ErrorKind::Invalid,
            // moby answers 500 for "update out of sequence"; clients match the text.
            Self::OutOfSequence | Self::Internal(_) | Self::File { .. } | Self::Certificate(_) => ErrorKind::Internal,
            Self::NotFound { .. } => ErrorKind::NotFound,
            Self::Refused { kind, .. } => *kind,
            Self::Store(refused) => refused.kind(),
            Self::NotLocked | Self::Busy(_) => ErrorKind::Conflict,
            Self::InvalidUnlockKey => ErrorKind::Unauthorized,
            Self::NotImplemented(_) => ErrorKind::NotImplemented,
            Self::Forbidden(_) => ErrorKind::Forbidden,
            Self::Gone(_) => ErrorKind::Gone,
        }
    }

    pub fn file(operation: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |cause| Self::File { operation, path, cause }
    }
}

impl From<skep_model::deploys::validate::Invalid> for NodeError {
    fn from(invalid: skep_model::deploys::validate::Invalid) -> Self {
        Self::Invalid(invalid.0)
    }
}

impl From<skep_store::LookupError> for NodeError {
    fn from(error: skep_store::LookupError) -> Self {
        match error {
            skep_store::LookupError::NotFound { kind, reference } => Self::NotFound { object: kind, name: reference },
            skep_store::LookupError::Ambiguous { kind, reference, matches } => {
                Self::Ambiguous { object: kind, name: reference, count: matches }
            }
        }
    }
}

pub type Result<T, E = NodeError> = std::result::Result<T, E>;
