//! Keeps somebody who has signed in from closing the dashboard to all admins. The daemon's socket, and so SSH, can
//! still do that, because it can also undo it.

use std::time::Duration;

use skep_model::admin::access::{Account, Role};
use skep_model::admin::settings::{DASHBOARD_PORT, DASHBOARD_SESSION, Settings};
use skep_model::services::service::Protocol;

use crate::denied::{Denied, Result};
use crate::ports::holder_of;
use crate::request::Request;

/// Nobody could undo a shorter session within one.
const SHORTEST_SESSION: Duration = Duration::from_mins(5);

fn refusal(reason: &str) -> Denied {
    Denied::BadRequest(format!("that would lock every admin out of the dashboard: {reason}"))
}

/// Single sign-on counts only beside an account, because the dashboard is off without one.
fn has_admin(roles_of_accounts: &[&Role], settings: &Settings) -> bool {
    roles_of_accounts.contains(&&Role::Admin) || (!roles_of_accounts.is_empty() && settings.has_oidc_admins())
}

/// `role` is the account's new one, or `None` for its removal.
pub(super) fn check_account(request: &Request<'_>, name: &str, role: Option<&Role>) -> Result<()> {
    let others = request.view.all::<Account>().filter(|other| other.name != name);
    let roles = Vec::from_iter(others.map(|other| &other.spec.role).chain(role));
    if request.caller.session.is_some() && !has_admin(&roles, &request.view.settings()) {
        return Err(refusal("give another account the role admin first"));
    }
    Ok(())
}

pub(in crate::kinds) fn check_settings(request: &Request<'_>, wanted: &Settings) -> Result<()> {
    if request.caller.session.is_none() {
        return Ok(());
    }
    let (view, present) = (request.view, request.view.settings());
    if !has_admin(&Vec::from_iter(view.all::<Account>().map(|account| &account.spec.role)), wanted) {
        return Err(refusal("give an account the role admin first"));
    }
    let (port, session) = (wanted.number(DASHBOARD_PORT), wanted.duration(DASHBOARD_SESSION));
    if port != present.number(DASHBOARD_PORT)
        && let Some(holder) = holder_of(view, (Protocol::Tcp, port))
    {
        return Err(refusal(&format!("{holder} uses port {port}, so choose another")));
    }
    if session < SHORTEST_SESSION.min(present.duration(DASHBOARD_SESSION)) {
        return Err(refusal(&format!("let a session last at least {}m", SHORTEST_SESSION.as_secs() / 60)));
    }
    Ok(())
}
