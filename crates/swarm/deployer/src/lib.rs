//! Prepares deploys on a manager, from Compose files that a client sends or that a git commit contains.
//!
//! On the leader, this crate also polls the git branches that stacks are deployed from (ADR 0034), and the registries
//! of services with automatic image updates.
//!
//! In the diagram, a `Bundle` is the files that a client sends. Admission control, in the crate `access`, then accepts
//! or refuses the deploy.
//!
//! ```text
//!   Bundle ------------------------------+
//!   git --fetch--> Commit --collect, build--> translate --> Deployment --> admission control
//! ```
//!
//! This crate only does the I/O, and must not know API routes. `prepare` turns the Compose files into a stack,
//! `access::git` checks roles, and `control::following` says when to poll and which commit to try. The crate `forge`
//! has the protocols of the git servers' APIs.
//!
//! Read first: [`Deployer`], then `follow`, then `git`.

#![forbid(unsafe_code)]

mod builds;
mod catalogue;
mod commit;
mod commit_statuses;
mod completion;
mod context;
mod deployer;
mod follow;
mod forge;
mod git;
mod git_status;
mod green_commits;
mod http;
mod image_updates;
mod lfs;
mod project;
mod promotion;
mod stored_files;

// Every public async function returns its future in a box: a plain one is compiled again in each crate that awaits it.
use skep_boxed::boxed;

pub use builds::Messages;
pub use commit_statuses::send_commit_statuses;
pub use deployer::{Author, Deployer, Host, Purpose, Ready};
pub use follow::follow_branches;
pub use forge::{Unpassed, ci_hold};
pub use git_status::ask_to_look;
pub use image_updates::update_images;
