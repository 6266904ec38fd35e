//! The rules for accounts, API tokens and sessions.

pub(crate) mod accounts;
pub(crate) mod leavers;
pub(crate) mod lockout;
pub(crate) mod sessions;
