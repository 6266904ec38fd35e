//! `Recorder`, a hook that is called with every new state of the store, for a reader that must not miss any state.

use std::sync::Arc;

use crate::event::Event;
use crate::view::View;

/// A reader that must get every view. It is called before any other reader can see the view, so it must not block.
pub trait Recorder: Send + Sync {
    /// `events` lead from the previous view to this one. They are `None` at the start and after a snapshot.
    fn record(&self, view: &View, events: Option<Arc<[Event]>>);
}
