//! The commands that manage servers over SSH: `skep setup`, `skep takeover` and `skep node reboot`. The crate
//! `provision` makes the decisions; these modules talk to the hosts and to the user.
//!
//! ```text
//!   setup, takeover -> fleet (all hosts at once) -> host (`skep provision` on one) -> ssh
//! ```

mod downloads;
mod extras;
mod fleet;
mod host;
mod readiness;
mod reboot;
mod setup;
mod ssh;
mod takeover;
mod uninstall;

pub(crate) use self::downloads::Downloads;
pub(crate) use self::reboot::Reboot;
pub(crate) use self::setup::Setup;
pub(crate) use self::takeover::Takeover;
