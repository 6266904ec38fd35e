//! Admits the writes that users of every role may make for themselves: signing in and out, and changing their own
//! password.

use skep_model::admin::access::{Account, EndedSession, OpenSession, SecondFactor};
use skep_model::resource::{Resource, Stored};
use skep_store::{Change, Format, LookupError, View};

use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::request::Request;

/// Limit of one user's sessions. A further sign-in ends the oldest.
const MAX_SESSIONS: usize = 50;

/// Stores a new second factor, or one whose code has just been used. `verified` is the account as it was checked, so of
/// two sign-ins with one code only the first passes.
pub(crate) fn store_second_factor(
    request: &Request<'_>,
    name: &str,
    verified: &Account,
    factor: &SecondFactor,
) -> Result<Admitted> {
    if request.view.get::<Account>(name).is_none_or(|present| present.spec != verified) {
        return Err(Denied::Forbidden("the code has been used: wait for the next one".into()));
    }
    let action = match &verified.second_factor {
        Some(old) if old.recovery_digests == factor.recovery_digests => "",
        Some(old) if old.key == factor.key => "account.recovery-code",
        Some(_) | None => "account.second-factor",
    };
    let account = Account { second_factor: Some(factor.clone()), ..verified.clone() };
    let mut admitted = request.admit_as(action, name, vec![request.view.put(Resource::new(name, account))]);
    admitted.audit.retain(|_| !action.is_empty());
    Ok(admitted)
}

/// Lists a session. Its sign-in is in the audit log already.
pub(crate) fn record(request: &Request<'_>, id: &str, session: &OpenSession) -> Admitted {
    let view = request.view;
    let mut earlier = Vec::from_iter(view.all::<OpenSession>().filter(|open| open.spec.user == session.user));
    earlier.sort_by_key(|open| std::cmp::Reverse(open.spec.began));
    let ended = earlier.iter().skip(MAX_SESSIONS - 1).flat_map(|open| ending(view, open));
    // During an upgrade, a mere sign-in must not keep the managers from going back.
    let is_listed = view.needs().managers >= Format::THIRD;
    let changes = ended.chain(is_listed.then(|| view.put(Resource::new(id, session.clone())))).collect();
    Admitted { audit: Vec::new(), ..request.admit_as("", "", changes) }
}

fn ending(view: &View, open: &Stored<'_, OpenSession>) -> Vec<Change> {
    view.delete::<OpenSession>(open.name)
        .into_iter()
        .chain([view.put(Resource::new(open.name, EndedSession(open.spec.ends)))])
        .collect()
}

/// Ends all sessions of a user, or the one whose id begins with `reference`. Only an admin ends those of others.
pub(crate) fn end_named(request: &Request<'_>, reference: &str) -> Result<Admitted> {
    const SHORTEST_ID: usize = 8;
    let view = request.view;
    let may_end = |user: &str| request.caller.manages_sessions_of(user);
    let is_meant = |open: &Stored<'_, OpenSession>| {
        open.spec.user == reference || (reference.len() >= SHORTEST_ID && open.name.starts_with(reference))
    };
    let meant = Vec::from_iter(view.all::<OpenSession>().filter(|open| is_meant(open) && may_end(&open.spec.user)));
    let mut changes = Vec::from_iter(meant.iter().flat_map(|open| ending(view, open)));
    // This also ends the sessions that began while no leader could list them.
    if let Some(account) = view.get::<Account>(reference).filter(|_| may_end(reference)) {
        changes.push(
            view.put(Resource::new(
                reference,
                Account { signed_out_at: Some(request.facts.now), ..account.spec.clone() },
            )),
        );
    }
    if changes.is_empty() {
        return Err(LookupError::NotFound { kind: "session or account", reference: reference.to_owned() }.into());
    }
    Ok(request.admit_as("session.revoke", meant.first().map_or(reference, |open| &open.spec.user), changes))
}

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
