//! Error responses, and the reasons for which a request is refused.

use serde::{Deserialize, Serialize};
use skep_model::ErrorKind;

/// `{"message": "…"}`: the body of every response that is not a success.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorResponse {
    pub message: String,
}

/// A refusal that a client treats differently from others. The response names it in the header `X-Skep-Refusal`,
/// because the body has the form of Docker's errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalKind {
    WrongRecoveryKey,
}

impl RefusalKind {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::WrongRecoveryKey => "wrong-recovery-key",
        }
    }

    /// Whether a refusal is of this kind. Older daemons send no header, so their message decides.
    pub fn matches(self, header: Option<&str>, message: &str) -> bool {
        let old_phrase = match self {
            Self::WrongRecoveryKey => "wrong recovery key",
        };
        header.map_or_else(|| message.contains(old_phrase), |word| word == self.as_str())
    }
}

/// Reason for which a request's body cannot be converted to the model.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConvertError {
    /// The request is invalid: 400.
    #[error("{0}")]
    Invalid(String),
    /// The request combines settings that exclude each other: 403.
    #[error("{0}")]
    Forbidden(String),
    /// The request is valid in Docker, but not supported here: 501.
    #[error("{0} is not supported")]
    Unserved(String),
}

impl ConvertError {
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Invalid(_) => ErrorKind::Invalid,
            Self::Forbidden(_) => ErrorKind::Forbidden,
            Self::Unserved(_) => ErrorKind::NotImplemented,
        }
    }

    pub fn invalid<T>(text: impl Into<String>) -> Result<T, Self> {
        Err(Self::Invalid(text.into()))
    }

    pub fn forbidden<T>(text: impl Into<String>) -> Result<T, Self> {
        Err(Self::Forbidden(text.into()))
    }

    pub fn unserved<T>(what: impl Into<String>) -> Result<T, Self> {
        Err(Self::Unserved(what.into()))
    }
}

impl From<skep_model::deploys::validate::Invalid> for ConvertError {
    fn from(error: skep_model::deploys::validate::Invalid) -> Self {
        Self::Invalid(error.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_message_decides_a_refusals_kind_only_without_the_header() {
        let (kind, message) = (RefusalKind::WrongRecoveryKey, "wrong recovery key for the backups in /backups");
        assert!(kind.matches(Some("wrong-recovery-key"), "other words"));
        assert!(kind.matches(None, message));
        assert!(!kind.matches(Some("of-a-newer-release"), message));
        assert!(!kind.matches(None, "other words"));
    }
}
