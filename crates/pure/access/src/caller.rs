//! The authenticated caller of a write. The API that received the request has already checked the caller's credential.

use skep_model::Timestamp;
use skep_model::admin::access::Role;

use crate::denied::Denied;
use crate::kubernetes::User;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    pub role: Role,
    /// `None` unless the caller has signed in to the dashboard.
    pub session: Option<CallerSession>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallerSession {
    pub id: String,
    pub user: String,
    /// False after single sign-on.
    pub has_account: bool,
    pub ends: Timestamp,
}

impl Caller {
    /// A client of the daemon's own socket, or the leader.
    pub const OWNER: Self = Self { role: Role::Admin, session: None };

    pub(crate) fn own_session(&self) -> Result<&CallerSession, Denied> {
        self.session.as_ref().ok_or_else(|| Denied::BadRequest("the request has no session".into()))
    }

    /// Whether the caller may list and end the sessions of this user.
    pub fn manages_sessions_of(&self, user: &str) -> bool {
        self.role == Role::Admin || self.session.as_ref().is_some_and(|session| session.user == user)
    }

    /// Returns the name of the account that the caller has signed in to.
    pub fn own_account(&self) -> Result<&str, Denied> {
        let session = self.own_session()?;
        if session.has_account {
            Ok(&session.user)
        } else {
            Err(Denied::BadRequest("the session has no account".into()))
        }
    }
}

impl User {
    /// The caller to give to admission control, which adds the rights from bindings itself.
    pub fn caller(&self) -> Caller {
        Caller { role: self.role(), session: None }
    }
}
