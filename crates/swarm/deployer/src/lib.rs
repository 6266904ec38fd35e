//! Turns Compose files into deploys on a manager: those that a client sends, and those of a git commit. On the leader
//! it follows the branches that stacks name (ADR 0034), and the registries of services that ask for updates.
//!
//! ```text
//!   Bundle ------------------------------+
//!   git --fetch--> Commit --collect, build--> translate --> Deployment --> the door
//! ```
//!
//! Decides nothing: `translate` gives the files their meaning, `access::git` has the rules of roles, and
//! `control::following` says when to look and which commit to try. Must not know routes.
//!
//! Read first: [`Deployer`], then `follow`, then `git`.

#![forbid(unsafe_code)]

mod builds;
mod commit;
mod context;
mod deployer;
mod follow;
mod git;
mod git_status;
mod image_updates;
mod variables;

// Every public async function returns its future in a box: a plain one is compiled again in each crate that awaits it.
use skep_boxed::boxed;

pub use builds::Messages;
pub use deployer::{Author, Deployer, Host, Purpose, Ready};
pub use follow::follow_branches;
pub use git_status::ask_to_look;
pub use image_updates::update_images;
