//! Stacks: services that are deployed together, as numbered revisions (ADR 0032).
//!
//! ```text
//!   Compose files --load, translate--> StackRequest --admit--> Revision --the leader's Rollout--> Outcome
//! ```
//!
//! A deploy translates the Compose files into a `StackRequest`. A manager checks (admits) the request, stores it as a
//! [`Revision`], and marks that revision as the wanted one. The leader then updates the revision's services in the
//! order of their dependencies, and rolls the services back if one of them fails. A `Rollout` records the progress of
//! this work, and an `Outcome` records how it ended.

pub mod chores;
pub mod commit;
pub mod forge;
pub mod git;
pub mod keys;
pub mod plan;
pub mod previews;
pub mod project;
pub mod request;
mod revision;
mod rollout;
pub mod sealed;
pub mod target;
pub mod tree;
pub mod variables;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use self::revision::{
    BuildRecord, Condition, Content, Conversion, DataStep, Gate, Origin, Revision, Source, StackService,
};
pub use self::rollout::{Ended, Failure, Outcome, Phase, Rollout};

/// Number of revisions that a stack keeps. The last good one is kept, too.
pub const KEPT_REVISIONS: usize = 10;
/// Limit of services in one stack.
pub const MAX_SERVICES: usize = 500;

/// The spec of a stack. The resource has the stack's name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stack {
    /// Number of the newest revision; 0 if there is none.
    pub wanted: u64,
    /// A service of the stack was created, changed or removed by another request since the newest revision was made.
    /// That ends its rollout, so the leader never overwrites a later decision of a user.
    pub is_edited: bool,
    /// The leader removes the services and networks. It then takes the stack down if that has volumes, and else removes
    /// it with its secrets and configs.
    pub is_removed: bool,
    /// The stack has no services, and keeps its history for the sake of its volumes. The next deploy is an update.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_down: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StackStatus {
    /// It can be of an older revision than the wanted one, while that revision's migration runs.
    pub rollout: Option<Rollout>,
    /// A rollback that has put its old data in place, and has not succeeded. Tasks of other releases wait meanwhile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub has_data_of: Option<u64>,
    /// By the number of the revision. A revision with [`Origin::Found`] has none, because it was never rolled out.
    pub ended: BTreeMap<u64, Ended>,
}

impl Stack {
    /// Whether the wanted revision waits for its rollout, or is in it.
    pub fn is_busy(&self, status: &StackStatus) -> bool {
        status.rollout.is_some() || (self.wanted > 0 && !status.ended.contains_key(&self.wanted))
    }
}
