//! Registry failures in Docker's words, because tools match them and people search for them.

use std::error::Error as _;

use rustls::CertificateError::{Expired, ExpiredContext, NotValidForName, NotValidForNameContext, UnknownIssuer};
use rustls::Error as TlsError;
use serde::Deserialize;
use skep_model::error::sentence;

use crate::ImageError;
use crate::error::ACCESS_DENIED;

const NO_SUCH_HOST: &str = "no such host";

/// An error in a response: `{"errors":[{"code":"DENIED","message":"…"}]}`.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Refusal {
    #[serde(skip)]
    pub(crate) status: u16,
    #[serde(default)]
    pub(crate) code: String,
    #[serde(default)]
    pub(crate) message: String,
}

impl Refusal {
    /// Parses the registry's error. If there is none, uses the usual one for the status.
    pub(crate) fn parse(status: u16, body: &[u8]) -> Self {
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct Body {
            errors: Vec<Refusal>,
            /// Format of Docker Hub's token server.
            details: String,
        }
        let body = serde_json::from_slice::<Body>(body).unwrap_or_default();
        let details = Some(body.details).filter(|details| !details.is_empty()).map(|message| {
            let code = match status {
                401 => "UNAUTHORIZED",
                429 => "TOOMANYREQUESTS",
                _ => "UNKNOWN",
            };
            Self { status, code: code.to_owned(), message }
        });
        let said = details.or_else(|| body.errors.into_iter().next());
        let refusal = said.filter(|refusal| !refusal.code.is_empty()).unwrap_or_else(|| {
            let (code, message) = match status {
                401 => ("UNAUTHORIZED", "authentication required"),
                403 => ("DENIED", "requested access to the resource is denied"),
                404 => ("NOT_FOUND", "not found"),
                429 => ("TOOMANYREQUESTS", "too many requests"),
                _ => ("UNKNOWN", "unknown error"),
            };
            Self { status, code: code.to_owned(), message: message.to_owned() }
        });
        Self { status, ..refusal }
    }

    /// Returns the error that a challenge names for the token that was sent (RFC 6750). It takes precedence over the
    /// body, as in distribution's client.
    pub(crate) fn of_token(status: u16, error: &str, description: Option<String>) -> Option<Self> {
        let (code, message) = match error {
            "invalid_token" => ("UNAUTHORIZED", "authentication required"),
            "insufficient_scope" => ("DENIED", "requested access to the resource is denied"),
            _ => return None,
        };
        Some(Self { status, code: code.to_owned(), message: description.unwrap_or_else(|| message.to_owned()) })
    }

    /// Same as Go's `errcode.Error`: `manifest unknown: manifest unknown`.
    pub(crate) fn text(&self) -> String {
        let code = self.code.to_ascii_lowercase().replace('_', " ");
        if self.message.is_empty() || self.code == "UNKNOWN" && self.status >= 500 {
            return format!("received unexpected HTTP status: {}", status_text(self.status));
        }
        format!("{code}: {}", self.message)
    }

    /// Same as moby's `translatePullError`.
    pub(crate) fn into_pull_error(self, familiar: &str, familiar_name: &str) -> ImageError {
        let text = self.text();
        match self.code.as_str() {
            "DENIED" => ImageError::NotFound(format!(
                "{ACCESS_DENIED} for {familiar_name}, repository does not exist or may require 'docker login': {text}"
            )),
            "MANIFEST_UNKNOWN" => ImageError::NotFound(format!("manifest for {familiar} not found: {text}")),
            "NAME_UNKNOWN" => ImageError::NotFound(format!("repository {familiar_name} not found: {text}")),
            "NOT_FOUND" => {
                ImageError::NotFound(format!("manifest for {familiar} not found: manifest unknown: manifest unknown"))
            }
            _ => self.into_error(),
        }
    }

    pub(crate) fn into_error(self) -> ImageError {
        let text = self.text();
        match self.status {
            401 | 403 => ImageError::Unauthorized(text),
            404 => ImageError::NotFound(text),
            status if skep_outbound::retry::is_temporary(status) => ImageError::Unavailable(text),
            _ => ImageError::Registry(text),
        }
    }
}

fn status_text(status: u16) -> String {
    reqwest::StatusCode::from_u16(status).map_or_else(|_| status.to_string(), |status| status.to_string())
}

/// Returns the text of Go's `net/http` for a failed request: `Get "https://host/v2/": dial tcp …`.
pub(crate) fn transport(method: &str, url: &str, error: &reqwest::Error) -> ImageError {
    let text = format!("{} \"{url}\": {}", verb(method), reason(url, error));
    if error.is_redirect() || error.is_builder() || tls_error(error).is_some() || text.ends_with(NO_SUCH_HOST) {
        ImageError::Registry(text)
    } else if error.is_connect() && !error.is_timeout() {
        ImageError::Unreachable(text)
    } else {
        ImageError::Unavailable(text)
    }
}

/// Returns the error for a registry that accepts the connection, but does not answer.
pub(crate) fn silent(method: &str, url: &str) -> ImageError {
    let reason = "net/http: request canceled (Client.Timeout exceeded while awaiting headers)";
    ImageError::Unavailable(format!("{} \"{url}\": {reason}", verb(method)))
}

/// Go writes `Get`, not `GET`.
fn verb(method: &str) -> String {
    let mut verb = method.to_ascii_lowercase();
    if let Some(first) = verb.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    verb
}

fn reason(url: &str, error: &reqwest::Error) -> String {
    let authority = url.split("://").nth(1).unwrap_or(url).split('/').next().unwrap_or_default();
    let default_port = if url.starts_with("https") { 443 } else { 80 };
    let has_port = authority.rsplit_once(':').is_some_and(|(_, port)| port.bytes().all(|b| b.is_ascii_digit()));
    let address = if has_port { authority.to_owned() } else { format!("{authority}:{default_port}") };
    let host = if has_port { authority.rsplit_once(':').map_or(authority, |(host, _)| host) } else { authority };
    let text = sentence(error);
    let mut source = error.source();
    while let Some(cause) = source {
        if let Some(io) = cause.downcast_ref::<std::io::Error>() {
            match io.kind() {
                std::io::ErrorKind::ConnectionRefused => {
                    return format!("dial tcp {address}: connect: connection refused");
                }
                std::io::ErrorKind::HostUnreachable => return format!("dial tcp {address}: connect: no route to host"),
                std::io::ErrorKind::NetworkUnreachable => {
                    return format!("dial tcp {address}: connect: network is unreachable");
                }
                std::io::ErrorKind::UnexpectedEof => return "EOF".to_owned(),
                std::io::ErrorKind::ConnectionReset => return "read: connection reset by peer".to_owned(),
                _ => {}
            }
        }
        source = cause.source();
    }
    if error.is_timeout() {
        return if error.is_connect() {
            format!("dial tcp {address}: i/o timeout")
        } else {
            "net/http: request canceled (Client.Timeout exceeded while awaiting headers)".to_owned()
        };
    }
    // The resolver's error has no public type.
    if text.contains("dns error") || text.contains("failed to lookup address") {
        let has_no_answer = text.contains("Temporary failure");
        let reason = if has_no_answer { "Temporary failure in name resolution" } else { NO_SUCH_HOST };
        return format!("dial tcp: lookup {host}: {reason}");
    }
    let unverified = "tls: failed to verify certificate: x509: certificate";
    match tls_error(error) {
        Some(TlsError::InvalidMessage(_)) => "http: server gave HTTP response to HTTPS client".to_owned(),
        Some(TlsError::InvalidCertificate(UnknownIssuer)) => format!("{unverified} signed by unknown authority"),
        Some(TlsError::InvalidCertificate(NotValidForName | NotValidForNameContext { .. })) => {
            format!("{unverified} is not valid for {host}")
        }
        Some(TlsError::InvalidCertificate(Expired | ExpiredContext { .. })) => {
            format!("{unverified} has expired or is not yet valid")
        }
        Some(TlsError::AlertReceived(alert)) => format!("remote error: tls: {}", spaced(&format!("{alert:?}"))),
        _ => text,
    }
}

/// Finds the TLS error among the causes. `io::Error::source` skips the error that it wraps.
fn tls_error<'a>(error: &'a (dyn std::error::Error + 'static)) -> Option<&'a TlsError> {
    match error.downcast_ref::<std::io::Error>() {
        Some(io) => tls_error(io.get_ref()?),
        None => error.downcast_ref().or_else(|| tls_error(error.source()?)),
    }
}

/// Formats `BadCertificate` as Go does: `bad certificate`.
fn spaced(name: &str) -> String {
    let mut words = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && words.ends_with(|c: char| c.is_ascii_lowercase()) {
            words.push(' ');
        }
        words.push(letter);
    }
    words.to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tls_alerts_have_gos_texts() {
        assert_eq!(spaced("BadCertificate"), "bad certificate");
        assert_eq!(spaced("UnknownCA"), "unknown ca");
    }

    #[test]
    fn refusals_have_dockers_texts() {
        let body = br#"{"errors":[{"code":"MANIFEST_UNKNOWN","message":"manifest unknown","detail":{"Tag":"x"}}]}"#;
        let error = Refusal::parse(404, body).into_pull_error("r:5000/a:x", "r:5000/a");
        assert_eq!(error.to_string(), "manifest for r:5000/a:x not found: manifest unknown: manifest unknown");
        let error = Refusal::parse(403, b"").into_pull_error("a:x", "a");
        assert_eq!(
            error.to_string(),
            "pull access denied for a, repository does not exist or may require 'docker login': denied: requested access \
             to the resource is denied"
        );
        let error = Refusal::parse(401, br#"{"details":"incorrect username or password"}"#).into_error();
        assert_eq!(error.to_string(), "unauthorized: incorrect username or password");
        let error = Refusal::parse(502, b"<html>").into_error();
        assert_eq!(error.to_string(), "received unexpected HTTP status: 502 Bad Gateway");
    }
}
