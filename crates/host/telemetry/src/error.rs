//! Errors in sending to other systems.

use reqwest::StatusCode;
use skep_model::error::sentence;
use skep_outbound::tls::with_advice;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The request could not be sent, or its response could not be read.
    #[error("{}", with_advice(sentence(.0)))]
    Http(reqwest::Error),
    /// `reason` is the one that the response gives.
    #[error("the server answered {status}{}", .reason.as_ref().map_or(String::new(), |text| format!(" ({text:.400})")))]
    Refused { status: StatusCode, reason: Option<String> },
    #[error("cannot set up TLS: {0}")]
    Tls(#[from] rustls::Error),
    #[error("{key}: {reason}")]
    InvalidSetting { key: &'static str, reason: String },
    #[error("alerts.mail-to is not set")]
    NoRecipient,
    #[error(transparent)]
    Mail(#[from] lettre::error::Error),
    #[error("{}", with_advice(sentence(.0)))]
    Smtp(#[from] lettre::transport::smtp::Error),
    /// The text says what has happened, and what to try.
    #[error("{0}")]
    MailServerUnreachable(String),
    #[error("gRPC is not supported; use http/json and the collector's port 4318")]
    Grpc,
    #[error("cannot read the collector's certificate {path}: {error}")]
    Certificate { path: String, error: std::io::Error },
}

impl Error {
    /// Whether the server was too slow, or has said that it may do better later.
    pub fn is_temporary(&self) -> bool {
        match self {
            Self::Http(error) => error.is_timeout(),
            Self::Refused { status, .. } => skep_outbound::retry::is_temporary(status.as_u16()),
            _ => false,
        }
    }
}

/// Removes the URL from the error, because a webhook's URL is a secret.
impl From<reqwest::Error> for Error {
    fn from(error: reqwest::Error) -> Self {
        Self::Http(error.without_url())
    }
}
