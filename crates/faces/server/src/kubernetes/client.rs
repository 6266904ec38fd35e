//! Identifies the user who has sent a request to the Kubernetes API. This module also notices when the user's token or
//! permission ends, so that a long request, such as a watch, can be cut off.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http::HeaderMap;
use skep_access::kubernetes::{Action, User, authorize, impersonate, user_of_token};
use skep_kubeapi::Status;
use skep_model::Timestamp;
use skep_model::admin::access::Role;
use skep_os::clock::now;
use skep_store::View;

use super::answer::{Result, status_of};
use super::face::Face;

use crate::extract::header;
use crate::gate;
use crate::quota::Ticket;

/// Least time between two checks of a stream's rights.
const CHECK_PAUSE: Duration = Duration::from_millis(200);
/// Most time between them, in case the clock jumps or the token of an account expires.
const MAX_REST: Duration = Duration::from_secs(60);

pub(super) struct Client {
    pub(super) user: User,
    /// The request counts for its user until this is dropped.
    pub(super) ticket: Arc<Ticket>,
    /// The client's name for limits. The Docker API uses the same, so both share a token's limits.
    label: String,
    peer: IpAddr,
    token: String,
    expires_at: Option<Timestamp>,
}

impl Client {
    pub(super) fn identify(face: &Face, view: &View, headers: &HeaderMap, peer: IpAddr) -> Result<Self> {
        let credential = header(headers, "authorization").split_once(' ');
        let token = credential
            .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"))
            .map_or("", |(_, token)| token.trim());
        let (user, expires_at) =
            user_of_token(view, token, now()).ok_or_else(|| Status::new(401, "Unauthorized", "Unauthorized"))?;
        crate::auth::last_use::note(face.state.node(), token);
        let label = match &user {
            User::Person { name, .. } => format!("token {name}"),
            User::Account { .. } | User::Impersonated { .. } => user.name(),
        };
        let ticket = face.quota.admit(&label, user.caller().role == Role::Admin).map_err(status_of)?;
        let user = acting_user(view, user, headers)?;
        Ok(Self { user, ticket, label, peer, token: token.to_owned(), expires_at })
    }

    /// The author of lines in the audit log.
    pub(super) fn who(&self) -> String {
        match &self.user {
            User::Impersonated { name, .. } => format!("{} as {name:?} ({})", self.label, self.peer),
            _ => format!("{} ({})", self.label, self.peer),
        }
    }

    pub(super) fn is_current(&self, view: &View) -> bool {
        let Some((sender, _)) = user_of_token(view, &self.token, now()) else { return false };
        match &self.user {
            User::Impersonated { name, groups, .. } => {
                impersonate(view, &sender, name, groups).as_ref() == Ok(&self.user)
            }
            user => *user == sender,
        }
    }

    pub(super) fn limit_audit_rate(&self, line: &str) -> Result<()> {
        gate::limit_audit_rate(&self.label, &self.user.caller().role, line).map_err(status_of)
    }

    /// Writes a request that changes no object to the audit log.
    pub(super) async fn audit(&self, face: &Face, line: &str) -> Result<()> {
        self.limit_audit_rate(line)?;
        skep_node::audit::by(self.who(), async { face.node().audit().note("request", line) }).await;
        Ok(())
    }

    /// Completes when the token or the right to `action` has ended, or the port is closed. A stream owns this future.
    pub(super) fn lapse(self, face: &Face, action: Action) -> BoxFuture<'static, ()> {
        let node = face.node().clone();
        let lapsed = async move {
            let mut changes = node.changes();
            while node.view().is_ok_and(|view| self.is_current(&view) && authorize(&view, &self.user, &action).is_ok())
            {
                let rest = self.expires_at.map_or(MAX_REST, |end| end.since(now()).min(MAX_REST));
                let _ = tokio::time::timeout(rest, changes.changed()).await;
                tokio::time::sleep(CHECK_PAUSE).await;
            }
        };
        face.closed.clone().run_until_cancelled_owned(lapsed).map(drop).boxed()
    }
}

/// Returns the user that the headers of `kubectl --as` name, or else the sender. No rule looks at a uid or an extra.
fn acting_user(view: &View, sender: User, headers: &HeaderMap) -> Result<User> {
    if !headers.keys().any(|name| name.as_str().starts_with("impersonate-")) {
        return Ok(sender);
    }
    let values = |name: &str| {
        Vec::from_iter(headers.get_all(name).iter().map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned()))
    };
    let name = values("impersonate-user").into_iter().next().unwrap_or_default();
    impersonate(view, &sender, &name, &values("impersonate-group")).map_err(|why| Status::new(403, "Forbidden", why))
}
