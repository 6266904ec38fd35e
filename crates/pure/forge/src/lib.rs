//! The protocols of forges, which are servers of git repositories: GitHub, GitLab, Gitea and Forgejo (ADR 0034).
//!
//! The crate makes the requests and judges the answers. `deployer` sends the requests.
//!
//! | module | subject |
//! |---|---|
//! | [`api`] | which forge a server is, and where a repository's API is |
//! | [`ci`] | the results of a commit's CI, and which commit they release |
//! | [`statuses`] | the commit statuses that skep sends |
//! | [`submodules`] | the address of a submodule, and whether it gets the credentials |
//! | [`lfs`] | the pointer files and the batch API of Git LFS |
//! | [`http`] | requests, and the rule that credentials go only to their own server |

#![forbid(unsafe_code)]

pub mod api;
pub mod ci;
pub mod http;
pub mod lfs;
pub mod statuses;
pub mod submodules;
