//! Converts a refusal by the crate `access`, which decides whether a user's request is allowed, into the `NodeError`
//! that the user gets.

use skep_access::Denied;

use crate::NodeError;

/// Converts a refusal to the error that has its text and status.
pub fn node_error(denied: Denied) -> NodeError {
    match denied {
        Denied::Forbidden(text) => NodeError::Forbidden(text),
        Denied::Lookup(error) => error.into(),
        Denied::Invalid(text) => NodeError::Invalid(text),
        Denied::MissingImage(text) => NodeError::MissingImage(text),
        Denied::BadRequest(text) => NodeError::BadRequest(text),
        Denied::WrongRecoveryKey(text) => NodeError::WrongRecoveryKey(text),
        Denied::Busy(text) => NodeError::Busy(text),
        Denied::Rpc { code, text, kind } => NodeError::Refused { code, text, kind },
        Denied::Store(refused) => NodeError::Store(refused),
        Denied::NotImplemented(what) => NodeError::NotImplemented(what),
        Denied::Internal(text) => NodeError::Internal(text),
        Denied::NoSwarm => NodeError::NoSwarm,
        Denied::Lacks(_) => NodeError::Internal("a write was decided without all its facts".into()),
    }
}
