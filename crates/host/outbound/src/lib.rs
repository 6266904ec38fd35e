//! Shared setup of all HTTP clients that connect to outside services: the daemon's proxies, the trusted certificate
//! authorities, and the retry policy. Registries, S3, ACME, single sign-on, alerts and git all use it.
//!
//! The settings hold for the whole process, as the environment does. A child process gets them by [`environment`].
//! Knows nothing of what the requests are for.
//!
//! Read first: [`client_builder`], then [`tls`] and [`retry`].

#![forbid(unsafe_code)]

mod git;
mod proxies;
pub mod retry;
mod settings;
pub mod tls;

use std::time::Duration;

use reqwest::redirect::Policy;
use reqwest::{ClientBuilder, Proxy, Url};

pub use self::git::{git_environment, git_has_proxy, git_may_succeed_later};
pub use self::proxies::Proxies;
pub use self::settings::{environment, set_proxies, set_trusted_ca, trusted_ca};

pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// A connection whose peer acknowledges nothing for this time counts as broken.
const DEAD_PEER_TIMEOUT: Duration = Duration::from_secs(60);
const USER_AGENT: &str = concat!("skep/", env!("CARGO_PKG_VERSION"));

/// Where a client follows redirects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Redirects {
    /// A redirect to another origin is returned as the response, so no header or body with a secret gets there.
    SameOrigin,
    /// For downloads. Other origins get no `Authorization`, so a request must have no secret anywhere else.
    Anywhere,
}

impl Redirects {
    fn policy(self) -> Policy {
        const MAX_REDIRECTS: usize = 10;
        Policy::custom(move |attempt| {
            let leaves = attempt.previous().first().is_some_and(|first| first.origin() != attempt.url().origin());
            if leaves && self == Self::SameOrigin {
                attempt.stop()
            } else {
                Policy::limited(MAX_REDIRECTS).redirect(attempt)
            }
        })
    }
}

/// Begins a client. Each of its requests takes the proxies of that moment, so it may be kept across a reload. The
/// caller adds the time limit of a whole request, which depends on its size.
pub fn client_builder(tls: rustls::ClientConfig) -> ClientBuilder {
    builder(tls, |proxies, url| proxies.proxy_of(url).or_else(|| proxies.fallback_of(url)))
        .redirect(Redirects::SameOrigin.policy())
}

/// Like [`client_builder`], but without `ALL_PROXY`, which dockerd ignores for registries and builds.
pub fn registry_client_builder(tls: rustls::ClientConfig, redirects: Redirects) -> ClientBuilder {
    builder(tls, Proxies::proxy_of).redirect(redirects.policy())
}

#[expect(clippy::disallowed_methods, reason = "this is the one place")]
fn builder(tls: rustls::ClientConfig, choose: for<'a> fn(&'a Proxies, &Url) -> Option<&'a str>) -> ClientBuilder {
    reqwest::Client::builder()
        .tls_backend_preconfigured(tls)
        .user_agent(USER_AGENT)
        // The URL before a redirect may have a token.
        .referer(false)
        .connect_timeout(CONNECT_TIMEOUT)
        // reqwest's read timeout would also end long uploads.
        .tcp_user_timeout(DEAD_PEER_TIMEOUT)
        .tcp_keepalive(DEAD_PEER_TIMEOUT)
        .pool_idle_timeout(Duration::from_secs(20))
        .no_proxy()
        .proxy(Proxy::custom(move |url| choose(&settings::proxies(), url).map(str::to_owned)))
}
