//! Writes that every role may make for itself: signing out, and changing the own password.

use skep_model::access::{Account, EndedSession};
use skep_model::resource::Resource;

use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::request::Request;

pub(crate) fn end(request: &Request<'_>) -> Result<Admitted> {
    let session = request.caller.own_session()?;
    let ended = Resource::new(&session.id, EndedSession(session.ends));
    Ok(request.admit_as("session.end", &session.user, vec![request.view.put(ended)]))
}

/// Ends all sessions of the account, because their key depends on the password.
pub(crate) fn change_password(request: &Request<'_>, verified_hash: &str, new_hash: &str) -> Result<Admitted> {
    let name = request.caller.own_account()?;
    // An admin may have set another password since the caller's was checked.
    let present = request.view.get::<Account>(name).filter(|account| account.spec.password_hash == verified_hash);
    let present = present.ok_or_else(|| Denied::Forbidden("wrong name or password".into()))?;
    let account = Account { password_hash: new_hash.to_owned(), ..present.spec.clone() };
    Ok(request.admit_as("account.password", name, vec![request.view.put(Resource::new(name, account))]))
}
