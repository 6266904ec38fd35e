//! The proxy's errors: failures to read, issue or order a certificate, and the reasons for which a connection ends
//! early.

use std::io;
use std::process::ExitStatus;
use std::time::Duration;

/// A certificate cannot be read, made or ordered.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("there is no unencrypted private key")]
    NoKey,
    #[error("there is no certificate")]
    NoCertificate,
    #[error("the certificate cannot sign others: {0}")]
    NoAuthority(&'static str),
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
    #[error(
        "for {name} the server offers {offered}, but the resolver uses {allowed}: change its tlschallenge or \
         httpchallenge; wildcards need dnschallenge"
    )]
    ChallengeNotOffered { name: String, allowed: String, offered: String },
    /// The answer to a challenge did not reach the proxies. The text is the caller's reason.
    #[error("{0}")]
    NotPublished(String),
    /// All challenges that an attempt has tried, in their order.
    #[error("{}", Vec::from_iter(.0.iter().map(ToString::to_string)).join("; then "))]
    ChallengesFailed(Vec<FailedChallenge>),
    #[error("the server has not finished the order within {0}")]
    OrderUnfinished(String),
    #[error("the server refused the order")]
    OrderRefused,
    #[error(transparent)]
    Throttled(Throttled),
    #[error("the server's answer is longer than 1 MiB")]
    AnswerTooLong,
    #[error("cannot update {name} at the name server {server}: {error}")]
    DnsUpdate { server: String, name: String, error: io::Error },
    #[error("cannot change the DNS record at Cloudflare: {0}")]
    Cloudflare(String),
    #[error("cannot reach the DNS hook")]
    HookNotReached(#[source] reqwest::Error),
    #[error("the DNS hook answered {0}")]
    HookRefused(http::StatusCode),
    #[error("cannot run {hook}: {error}")]
    HookNotRun { hook: String, error: io::Error },
    #[error("{hook} ended with {status}: {stderr:.500}")]
    HookFailed { hook: String, status: ExitStatus, stderr: String },
}

/// The text begins with the server's problem, which makes it a `skep_model::routing::certificate::is_public_reason`.
#[derive(Debug, thiserror::Error)]
#[error("{problem} with the challenge {kind}")]
pub struct FailedChallenge {
    pub(crate) kind: String,
    pub(crate) problem: instant_acme::Problem,
    /// The resolver allows another challenge, the server offers it, and it may pass.
    pub(crate) has_alternative: bool,
}

/// An answer 429 or 503 of an ACME server.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub struct Throttled {
    pub(crate) reason: String,
    pub retry_after: Option<Duration>,
    /// True for 503, which concerns all orders.
    pub is_outage: bool,
}

impl From<instant_acme::Error> for Error {
    fn from(error: instant_acme::Error) -> Self {
        let instant_acme::Error::Other(other) = error else { return Self::Acme(Box::new(error)) };
        // The library passes on the errors of our HTTP client.
        other.downcast().map_or_else(|other| Self::Acme(Box::new(instant_acme::Error::Other(other))), |own| *own)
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
    #[error("the certificates are not loaded yet")]
    NoCertificatesYet,
    #[error("the router refuses the client")]
    ClientRefused,
    #[error("the client has its share of the connections")]
    ShareUsed,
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
