//! Admission control is the only way for a request handler to write to the swarm's state. It submits each write with
//! the identity of the caller, so that the crate `access` can allow or refuse the write.

use std::convert::Infallible;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use skep_access::{CallerSession, Intent, Reply};
use skep_deployer::Author;
use skep_model::admin::access::Role;
use skep_model::deploys::stack::git::GitIdentity;
use skep_node::{Node, NodeError};

use crate::auth::Caller;
use crate::error::{ApiError, Result};
use crate::gate::{self, PendingLine};
use crate::state::ServerState;

/// Extractor for handlers that write to the swarm's state, or whose answer depends on the role.
pub(crate) struct Admission {
    node: Node,
    /// `None` on the daemon's own sockets, whose clients may do everything.
    caller: Option<Caller>,
    /// Method and path, for errors.
    action: String,
    line: Option<PendingLine>,
}

impl FromRequestParts<ServerState> for Admission {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, state: &ServerState) -> Result<Self, Infallible> {
        Ok(Self {
            node: state.node().clone(),
            caller: parts.extensions.get().cloned(),
            action: format!("{} {}", parts.method, parts.uri.path()),
            line: parts.extensions.remove(),
        })
    }
}

impl Admission {
    pub(crate) async fn write(&self, intent: Intent) -> Result<Reply> {
        let outcome = self.node.write(&self.caller(), intent).await.map_err(ApiError::from);
        let Some(PendingLine(line)) = &self.line else { return outcome };
        match outcome {
            Err(error) if error.status == 403 => Err(self.refusal(&error.message)),
            outcome => {
                self.node.audit().note("request", line);
                outcome
            }
        }
    }

    /// A dry run returns the same reply or refusal, and writes nothing.
    pub(crate) async fn write_or_try(&self, intent: Intent, is_dry_run: bool) -> Result<Reply> {
        if is_dry_run { Ok(self.node.dry_run(&self.caller(), &intent).await?) } else { self.write(intent).await }
    }

    /// Refuses an operator who asks for the logs of an object with these labels, unless they name a stack of the role.
    pub(crate) fn check_logs(&self, labels: &skep_model::Labels) -> Result<()> {
        if self.caller().role.may_read_logs_of(labels) { Ok(()) } else { Err(self.refusal_of_logs()) }
    }

    pub(crate) fn refusal_of_logs(&self) -> ApiError {
        self.refusal("an operator reads only the logs of the role's stacks")
    }

    pub(crate) fn caller(&self) -> skep_access::Caller {
        let Some(caller) = &self.caller else { return skep_access::Caller::OWNER };
        let session = caller.session.as_ref().map(|session| CallerSession {
            id: session.id.clone(),
            user: session.user.clone(),
            has_account: session.oidc_role.is_none(),
            ends: session.ends,
        });
        skep_access::Caller { role: caller.role.clone(), session }
    }

    pub(crate) fn author(&self) -> Author {
        let label = self.caller.as_ref().map_or(GitIdentity::Owner.name(), |caller| &caller.name).to_owned();
        Author { label, caller: self.caller() }
    }

    /// Names the person behind the request: for a token, its owner. So a token's tokens end with that person, too.
    pub(crate) fn person(&self) -> String {
        let Some(caller) = &self.caller else { return GitIdentity::Owner.name().to_owned() };
        let Some(token) = caller.name.strip_prefix("token ") else { return caller.name.clone() };
        let view = self.node.view().unwrap_or_default();
        view.get::<skep_model::admin::access::Token>(token).map(|token| token.spec.made_by.clone()).unwrap_or_default()
    }

    /// Returns the identity by which the caller's role can be looked up after the request.
    pub(crate) fn identity(&self) -> Result<GitIdentity> {
        let Some(caller) = &self.caller else { return Ok(GitIdentity::Owner) };
        caller.identity(&self.node.view()?).ok_or_else(|| {
            self.refusal("the swarm cannot look up the role of a single sign-on later; use an account or a token")
        })
    }

    /// Fails if the caller's access has ended or changed since the request began.
    pub(crate) fn check_again(&self) -> Result<()> {
        match self.caller.as_ref().is_none_or(|caller| caller.is_current(&self.node)) {
            true => Ok(()),
            false => Err(self.refusal("its access has changed during the request")),
        }
    }

    pub(crate) fn is_admin(&self) -> bool {
        self.caller.as_ref().is_none_or(|caller| caller.role == Role::Admin)
    }

    /// Converts the error of a check that is no write. A refusal names the caller.
    pub(crate) fn error(&self, error: NodeError) -> ApiError {
        match error {
            NodeError::Forbidden(reason) => self.refusal(&reason),
            other => other.into(),
        }
    }

    /// Returns the error for a request that the caller's role does not allow.
    pub(crate) fn refusal(&self, reason: &str) -> ApiError {
        match &self.caller {
            Some(caller) => gate::refusal(caller, &self.action, reason),
            None => ApiError::forbidden(reason),
        }
    }
}
