//! Errors of certificates and their orders, and the reasons for which a connection ends early.

use std::io;
use std::process::ExitStatus;

/// A certificate cannot be read, made or ordered.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("there is no unencrypted private key")]
    NoKey,
    #[error("there is no certificate")]
    NoCertificate,
    #[error("the key does not fit the first certificate: {0}")]
    KeyMismatch(rustls::Error),
    #[error(transparent)]
    Malformed(#[from] x509_parser::error::X509Error),
    #[error(transparent)]
    Tls(#[from] rustls::Error),
    #[error(transparent)]
    ClientAuthorities(#[from] rustls::server::VerifierBuilderError),
    #[error(transparent)]
    Signing(#[from] rcgen::Error),
    #[error(transparent)]
    Http(#[from] reqwest::Error),
    #[error(transparent)]
    Acme(Box<instant_acme::Error>),
    #[error("the credentials of the ACME account are invalid: {0}")]
    Credentials(#[from] serde_json::Error),
    #[error("eab.hmacencoded is not in base64url: {0}")]
    BindingKey(#[from] base64::DecodeError),
    #[error("the order has no authorization")]
    NoAuthorization,
    #[error("the server does not offer this challenge; wildcards need dnschallenge")]
    ChallengeNotOffered,
    /// The answer to a challenge did not reach the proxies. The text is the caller's reason.
    #[error("{0}")]
    NotPublished(String),
    #[error(transparent)]
    ChallengeFailed(Box<instant_acme::Problem>),
    #[error("the server refused the order")]
    OrderRefused,
    #[error("cannot run {hook}: {error}")]
    HookNotRun { hook: String, error: io::Error },
    #[error("{hook} ended with {status}: {stderr:.500}")]
    HookFailed { hook: String, status: ExitStatus, stderr: String },
}

impl From<instant_acme::Error> for Error {
    fn from(error: instant_acme::Error) -> Self {
        Self::Acme(Box::new(error))
    }
}

/// A connection from a client or to a backend has ended early. Only the debug log shows the reason.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectionError {
    #[error("the entry point was removed")]
    EntryPointRemoved,
    #[error("the PROXY header is invalid")]
    InvalidProxyHeader,
    #[error("the TLS hello is incomplete")]
    IncompleteHello,
    #[error("the client was an ACME server")]
    ChallengeAnswered,
    #[error("there is no TLS configuration for the connection")]
    NoTlsConfiguration,
    #[error("the router refuses the client")]
    ClientRefused,
    #[error("all weights are zero")]
    NoWeight,
    #[error("no backend takes the connection")]
    NoBackend,
    #[error("the caller has no certificate yet")]
    NoIdentity,
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    TimedOut(#[from] tokio::time::error::Elapsed),
    #[error(transparent)]
    Http(#[from] hyper::Error),
    #[error(transparent)]
    Header(#[from] http::header::InvalidHeaderValue),
    #[error(transparent)]
    ServerName(#[from] rustls::pki_types::InvalidDnsNameError),
    #[error(transparent)]
    Tls(#[from] rustls::Error),
    #[error(transparent)]
    Certificate(#[from] Error),
}
