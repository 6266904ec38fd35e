//! `skep setup` and `skep takeover`. The crate `provision` decides; these modules reach the hosts and the user.
//!
//! ```text
//!   setup, takeover -> fleet (all hosts at once) -> host (`skep provision` on one) -> ssh
//! ```

mod downloads;
mod extras;
mod fleet;
mod host;
mod readiness;
mod setup;
mod ssh;
mod takeover;

pub(crate) use self::setup::Setup;
pub(crate) use self::takeover::Takeover;
