//! The store: the swarm's replicated state, which every manager holds in memory.
//!
//! The state has every object of the swarm, in immutable maps with indexes.
//!
//! [`Store::apply`] applies a batch of changes. It is deterministic, handles every input, and applies either the whole
//! batch or nothing. Readers get a [`View`], an immutable clone of the state. This crate must not know how changes are
//! agreed on, or why they are proposed.
//!
//! Read first: [`change`] (the possible changes), [`apply`](mod@apply) (when a change is accepted), [`view`] (queries),
//! [`event`] (what a change did), [`codec`] (what is written to disk), [`format`](mod@format) (which release can read
//! the stored state).
#![forbid(unsafe_code)]

pub mod change;
pub mod view;

mod address;
pub mod apply;
mod automation;
mod backups;
mod blobs;
mod checkpoint;
mod derived;
mod documents;
mod hidden_secrets;
mod masks;
mod old_forms;
mod pod_network;
mod previews;
mod resource_index;
mod resources;
mod restart;
mod stacks;
mod tables;
mod usage;
mod versions;
mod workloads;

pub mod codec;
pub mod event;
pub mod format;
pub mod messagepack;
mod readers;
mod recorder;
mod refused;
mod requests;

#[cfg(test)]
mod tests;

pub use address::{AddressOwner, Addresses};
pub use change::{Batch, Change, Guard, NewTask, ObjectKey, Request};
pub use checkpoint::Checkpoint;
pub use codec::CodecError;
pub use event::{Action, Event, Object, ObjectKind};
pub use format::{Format, Needs, Reader};
pub use previews::PreviewName;
pub use readers::Readers;
pub use recorder::Recorder;
pub use refused::Refused;
pub use restart::{FailureRecord, RestartRecord, SlotKey};
pub use view::{LookupError, TasksVersion, View};

/// The state machine. Cheap to clone. Readers use [`Store::view`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Store {
    pub(crate) view: View,
}

impl Store {
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the present state. Later changes do not show in it.
    pub fn view(&self) -> View {
        self.view.clone()
    }

    /// Borrows the state instead of cloning it.
    pub fn read(&self) -> &View {
        &self.view
    }
}

/// A store that starts as `view`, to try changes before proposing them.
impl From<View> for Store {
    fn from(view: View) -> Self {
        Self { view }
    }
}
