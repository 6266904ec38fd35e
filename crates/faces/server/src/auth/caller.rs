//! Identifies who sent an API request: the account or token, and its role.
//!
//! A long-running request, such as a log stream, can also wait here for the moment at which its credential expires, is
//! revoked, or gets another role.

use std::time::Duration;

use axum::extract::Request;
use skep_model::Timestamp;
use skep_model::admin::access::{Account, Role};
use skep_model::deploys::stack::git::GitIdentity;
use skep_node::Node;
use skep_os::clock::now;
use skep_store::View;

use super::session::{COOKIE, Session};
use super::token;
use crate::error::{ApiError, Result};

#[derive(Clone, PartialEq)]
pub(crate) enum Credential {
    /// Access to the read-only socket.
    Socket,
    Token(String),
    Session {
        cookie: String,
        csrf: String,
    },
}

impl Credential {
    /// Removes the credential from a request, which may go on to a worker.
    pub(crate) fn take(request: &mut Request) -> Result<Option<Self>> {
        let [authorization, cookies, mut csrf] = ["authorization", "cookie", "x-skep-csrf"].map(|name| {
            let value = request.headers_mut().remove(name);
            value.map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned()).unwrap_or_default()
        });
        // WebSockets and downloads cannot have headers.
        if let Some((rest, token)) = request.uri().to_string().split_once("&csrf=") {
            *request.uri_mut() = rest.parse().map_err(|_| ApiError::invalid("malformed request path"))?;
            token.clone_into(&mut csrf);
        }
        let bearer = authorization.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
        let cookie = cookies.split(';').find_map(|cookie| cookie.trim().strip_prefix(COOKIE)?.strip_prefix('='));
        let session = cookie.map(|cookie| Self::Session { cookie: cookie.to_owned(), csrf });
        Ok(bearer.map(|(_, token)| Self::Token(token.trim().to_owned())).or(session))
    }
}

#[derive(Clone, PartialEq)]
pub(crate) struct Caller {
    /// `account ada`, `oidc ada@example.com [sub 42]`, `token ci` or `read-only socket`.
    pub(crate) name: String,
    /// The role of the account or token.
    pub(crate) granted: Role,
    /// The same with the previews that it had when the request began.
    pub(crate) role: Role,
    pub(crate) session: Option<Session>,
    ends: Option<Timestamp>,
    credential: Credential,
}

impl Caller {
    pub(crate) fn identify(node: &Node, credential: Credential) -> Result<Self> {
        let (name, granted, ends, session) = match &credential {
            Credential::Socket => ("read-only socket".to_owned(), Role::ReadOnly, None, None),
            Credential::Token(text) => {
                let found = token::find(&node.view()?, text, now());
                let (name, token) = found.ok_or_else(|| {
                    ApiError::unauthorized("the token is unknown or has expired, or its account has lost that role")
                })?;
                (format!("token {name}"), token.role, token.expires_at, None)
            }
            Credential::Session { cookie, csrf } => {
                let found = Session::verify(&node.view()?, cookie, csrf, now());
                let (session, role) =
                    found.ok_or_else(|| ApiError::unauthorized("the session has ended; sign in again"))?;
                let kind = if session.oidc_role.is_some() { "oidc" } else { "account" };
                (format!("{kind} {}", session.user), role, Some(session.ends), Some(session))
            }
        };
        let role = node.view().map_or_else(|_| granted.clone(), |view| view.role_with_previews(&granted));
        Ok(Self { name, granted, role, session, ends, credential })
    }

    /// Returns the caller's account or token; `None` after single sign-on.
    pub(crate) fn identity(&self, view: &View) -> Option<GitIdentity> {
        if let Credential::Token(text) = &self.credential {
            let (name, token) = token::find(view, text, now())?;
            return Some(GitIdentity::Token { name: name.to_owned(), created_at: token.created_at });
        }
        let name = self.session.as_ref().filter(|session| session.oidc_role.is_none())?.user.clone();
        Some(GitIdentity::Account { created_at: view.get::<Account>(&name)?.spec.created_at, name })
    }

    /// Whether the credential is still valid, with the same role.
    pub(crate) fn is_current(&self, node: &Node) -> bool {
        Self::identify(node, self.credential.clone())
            .is_ok_and(|present| Self { role: self.role.clone(), ..present } == *self)
    }

    /// Completes when the credential has ended or its role has changed.
    pub(crate) async fn lapse(self, node: Node) {
        const PAUSE: Duration = Duration::from_millis(200);
        /// In case the clock jumps, or the host is no longer a manager.
        const MAX_REST: Duration = Duration::from_secs(60);
        let mut changes = node.changes();
        while self.is_current(&node) {
            let rest = self.ends.map_or(MAX_REST, |ends| ends.since(now()).min(MAX_REST));
            let _ = tokio::time::timeout(rest, changes.changed()).await;
            tokio::time::sleep(PAUSE).await;
        }
    }
}
