//! Authentication: identifies the caller of a request by token, session, password or single sign-on. The module `gate`
//! then decides what the caller may do.

mod caller;
pub(crate) mod last_use;
pub(crate) mod oidc;
pub(crate) mod password;
pub(crate) mod second_factor;
pub(crate) mod session;
pub(crate) mod token;

pub(crate) use caller::{Caller, Credential};
