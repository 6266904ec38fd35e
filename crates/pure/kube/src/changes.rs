//! The change log behind Kubernetes watches and `resourceVersion`. Each manager keeps a bounded log of the recent
//! changes (ADR 0041).
//!
//! ```text
//!   entry of the Raft log --> step: both Views and the store's events
//!                               --reach--> the objects that may differ --compare--> the changes of one kind
//! ```
//!
//! A *step* is the record of one Raft entry: the snapshots of the state (Views) before and after the entry, and the
//! store's events. Recording a step only copies a few pointers. The changes to one kind of object are computed from the
//! step when they are first needed. The module `reach` lists the objects that the step may have changed, and each of
//! those objects is then compared in the two snapshots.

mod log;
mod reach;
mod step;
#[cfg(test)]
mod tests;
mod versions;

pub use self::log::{ChangeLog, expired};
pub use self::step::{Change, State, Step};
#[cfg(test)]
pub(crate) use self::tests::assert_complete;
pub use self::versions::Versions;
