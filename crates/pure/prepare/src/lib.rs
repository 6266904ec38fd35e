//! Prepares the requests that change a stack, by loading Compose files against the swarm's state.
//!
//! ```text
//!   a client's files ------------------------------> load -----+
//!   a revision's files + other variables --> change_variables -+--> Deployment --> admission control
//!   an old revision's files + present keys --> roll_back ------+
//! ```
//!
//! `translate` knows only files, and `access` only specs. This crate joins the two. The crate `deployer` does the I/O
//! around it.
//!
//! Read first: `load.rs`.
#![forbid(unsafe_code)]

mod load;
mod projects;
mod promotion;
mod rollback;
mod variables;

pub use load::load;
pub use projects::{known_stack, shared_keys};
pub use promotion::find_promotions;
pub use rollback::roll_back;
pub use variables::{VariablesChange, change_variables};
