//! HTTP requests and answers as plain values, and the rule that credentials go only to their own server.

use serde::de::DeserializeOwned;
use serde_json::Value;
use url::Url;

/// It has no `Debug`, which would show credentials.
#[derive(Clone)]
pub struct Request {
    pub url: Url,
    pub headers: Vec<(String, String)>,
    /// With a body, the method is POST. Otherwise it is GET.
    pub body: Option<Value>,
}

#[derive(Clone, Debug, Default)]
pub struct Answer {
    pub status: u16,
    /// In lower case.
    pub header_names: Vec<String>,
    pub body: Vec<u8>,
}

/// The credentials of a repository over HTTP.
#[derive(Clone)]
pub struct Login {
    /// The repository's URL. Its scheme, host and port are the server that the credentials are for.
    pub repository: Url,
    /// `USER:PASSWORD` in Base64.
    pub basic: String,
    /// The password or token alone.
    pub secret: String,
}

/// A request that has not had the wanted answer. Every role reads the reason, so it has no text of the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub reason: String,
    /// True if the same request may succeed soon.
    pub is_temporary: bool,
}

impl Failure {
    pub fn lasting(reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), is_temporary: false }
    }

    pub fn temporary(reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), is_temporary: true }
    }
}

impl Login {
    pub fn is_for(&self, url: &Url) -> bool {
        self.repository.origin() == url.origin()
    }

    /// Whether a text has the credentials in one of their forms.
    pub(crate) fn is_in(&self, text: &str) -> bool {
        text.contains(&self.basic) || text.contains(&self.secret)
    }
}

impl Request {
    pub fn get(url: Url) -> Self {
        Self { url, headers: Vec::new(), body: None }
    }

    #[must_use]
    pub fn with_header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Returns the request that follows a redirect. Another server gets none of the headers.
    pub fn redirected(mut self, location: &str) -> Result<Self, Failure> {
        let url = self.url.join(location).ok().filter(is_web_address);
        let url = url.ok_or_else(|| Failure::lasting("the server redirects to an invalid address"))?;
        if url.origin() != self.url.origin() {
            if self.body.is_some() {
                let server = url.origin().ascii_serialization();
                return Err(Failure::lasting(format!("the server redirects to {server}: use that address")));
            }
            self.headers.clear();
        }
        Ok(Self { url, ..self })
    }
}

/// Whether skep may send a request to this URL.
pub(crate) fn is_web_address(url: &Url) -> bool {
    matches!(url.scheme(), "http" | "https") && url.username().is_empty() && url.password().is_none()
}

impl Answer {
    pub(crate) fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    pub(crate) fn has_text(&self, text: &str) -> bool {
        String::from_utf8_lossy(&self.body).contains(text)
    }

    /// Whether the server is busy or broken. GitHub answers 403 to a client that is over its rate limit.
    pub(crate) fn is_temporary(&self) -> bool {
        matches!(self.status, 408 | 409 | 429 | 500 | 502..) || (self.status == 403 && self.has_text("rate limit"))
    }

    /// Whether the server lacks the path, or the credentials may not use it.
    pub(crate) fn is_refusal(&self) -> bool {
        matches!(self.status, 401 | 403 | 404) && !self.is_temporary()
    }

    /// Explains an answer that is no success. `action` completes "the credentials may not".
    pub fn failure(&self, action: &str) -> Failure {
        let status = self.status;
        match status {
            403 | 429 if self.is_temporary() => Failure::temporary("the server limits the rate of requests"),
            _ if self.is_temporary() => Failure::temporary(format!("the server answered with status {status}")),
            401 => Failure::lasting("the server wants a token, or has refused the credentials"),
            // Forges hide a private repository behind 404.
            403 | 404 => Failure::lasting(format!("the credentials may not {action} (status {status})")),
            _ => Failure::lasting(format!("the server answered with status {status}")),
        }
    }

    /// Decodes the body of a success.
    pub(crate) fn json<T: DeserializeOwned>(&self, action: &str) -> Result<T, Failure> {
        if !self.is_success() {
            return Err(self.failure(action));
        }
        serde_json::from_slice(&self.body).map_err(|_| Failure::lasting("the server's answer has an unknown format"))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn answer(status: u16, body: &str) -> Answer {
        Answer { status, header_names: Vec::new(), body: body.into() }
    }

    pub(crate) fn login(repository: &str) -> Login {
        Login { repository: repository.parse().unwrap(), basic: "YWRhOmh1bnRlcjI=".into(), secret: "hunter2".into() }
    }

    #[test]
    fn a_redirect_keeps_the_headers_only_on_the_same_scheme_host_and_port() {
        let request = Request::get("https://git.test/a".parse().unwrap()).with_header("X-Token", "hunter2");
        for (location, keeps) in [
            ("/b", true),
            ("https://GIT.test:443/b", true),
            ("http://git.test/a", false),
            ("https://git.test:8443/a", false),
            ("//files.git.test/a", false),
        ] {
            assert_eq!(request.clone().redirected(location).unwrap().headers.len(), usize::from(keeps), "{location}");
        }
        for location in ["file:///etc/hosts", "https://ada@other.test/"] {
            assert!(request.clone().redirected(location).is_err(), "{location}");
        }
        let post = Request { body: Some(Value::Null), ..request };
        assert!(post.clone().redirected("/b").is_ok() && post.redirected("https://other.test/").is_err());
    }

    #[test]
    fn a_rate_limit_is_no_refusal_and_no_failure_quotes_the_server() {
        let limited = answer(403, r#"{"message":"API rate limit exceeded for hunter2"}"#).failure("read");
        let refused = answer(403, r#"{"message":"hunter2 is not allowed"}"#).failure("read");
        assert_eq!(limited, Failure::temporary("the server limits the rate of requests"));
        assert_eq!(refused, Failure::lasting("the credentials may not read (status 403)"));
    }
}
