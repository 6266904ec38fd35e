//! Produces the events of a Kubernetes watch from the manager's log of changes.
//!
//! The events from entry N of the Raft log have the resource version 2N, and so do the objects in these events. Lists
//! and bookmarks have the version 2N+1.
//!
//! A client resumes a watch from the last version that it received, perhaps on another manager. A client that resumes
//! from 2N may have received only the first event of entry N, so the other events of that entry are sent again. Most
//! entries have only one event.

use std::collections::VecDeque;
use std::sync::Arc;

use serde_json::{Value, json};
use skep_kubeapi::Status;
use skep_model::Timestamp;
use skep_store::View;

use super::listing::{self, complete_version};
use super::shape::Shape;
use super::target::Target;
use crate::changes::{Change, ChangeLog, State, Step};
use crate::custom;

const CHUNK_BYTES: usize = 64 << 10;
/// Limit of the steps that one call looks at.
const MAX_STEPS: usize = 256;

/// The type of the event, and its object.
type Event = (&'static str, Arc<State>);

/// A client's place in the log of changes.
pub struct Cursor {
    target: Target,
    shape: Shape,
    /// The client has all changes up to this index once it has read `unsent`.
    index: u64,
    unsent: VecDeque<Event>,
}

impl Cursor {
    /// Begins after this View, and with `adds_objects` sends its objects first.
    pub fn at(view: &View, log: &ChangeLog, target: Target, shape: Shape, adds_objects: bool) -> Self {
        log.versions(target.resource, view.index());
        let mut objects = if adds_objects { listing::selected(view, &target) } else { Vec::new() };
        log.stamp(view, target.resource, &mut objects);
        // A client that is cut off resumes from the last of them.
        objects.sort_by_cached_key(crate::meta::index_of);
        let unsent = objects.iter().map(|object| ("ADDED", State::of(target.resource, object))).collect();
        Self { target, shape, index: view.index(), unsent }
    }

    pub fn resume(version: u64, log: &ChangeLog, target: Target, shape: Shape) -> Result<Self, Status> {
        let index = version / 2;
        let mut cursor = Self { target, shape, index, unsent: VecDeque::new() };
        if version.is_multiple_of(2) {
            let steps = log.steps_after(index.saturating_sub(1), 1);
            // A watch of one object begins at the version of that object, which may be where the log begins.
            let steps = if cursor.target.name.is_empty() { steps? } else { steps.unwrap_or_default() };
            steps.iter().filter(|step| step.index() == index).for_each(|step| cursor.pass(step));
            cursor.unsent.pop_front();
        }
        log.steps_after(index, 0)?;
        log.versions(cursor.target.resource, index);
        Ok(cursor)
    }

    pub fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    pub fn is_behind(&self, view: &View) -> bool {
        self.has_unsent() || self.index < view.index()
    }

    /// False once the definition of a custom kind is gone or serves it differently. The watch then ends.
    pub fn is_served(&self, view: &View) -> bool {
        let resource = self.target.resource;
        resource.custom.is_none()
            || custom::find(view, resource.group, resource.version, resource.plural) == Some(resource)
    }

    /// Takes the next events from the log, if the earlier ones are sent. Fails for a client that is too slow.
    pub fn advance(&mut self, log: &ChangeLog) -> Result<(), Status> {
        if self.has_unsent() {
            return Ok(());
        }
        for step in log.steps_after(self.index, MAX_STEPS)? {
            self.pass(&step);
            if self.unsent.iter().map(|(_, state)| state.json.len()).sum::<usize>() >= CHUNK_BYTES {
                break;
            }
        }
        log.versions(self.target.resource, self.index);
        Ok(())
    }

    fn pass(&mut self, step: &Step) {
        self.unsent.extend(step.changes(self.target.resource).iter().filter_map(|change| event(&self.target, change)));
        self.index = step.index();
    }

    /// Returns the next lines, or nothing.
    pub fn take_lines(&mut self, now: Timestamp) -> String {
        let mut lines = String::new();
        while lines.len() < CHUNK_BYTES
            && let Some((happened, state)) = self.unsent.pop_front()
        {
            if self.shape == Shape::Whole && !self.target.may_hide_values() {
                lines += &line(happened, &state.json);
                continue;
            }
            let mut object = state.json.parse::<Value>().unwrap_or_default();
            self.target.hide_values(&mut object);
            lines += &line(happened, &self.shape.one(self.target.resource, object, now));
        }
        lines
    }

    /// The line that tells a client how far it has come. All events must be sent.
    pub fn bookmark(&self, ends_initial_events: bool) -> String {
        let resource = self.target.resource;
        let mut metadata = json!({"resourceVersion": complete_version(self.index)});
        if ends_initial_events {
            metadata["annotations"] = json!({"k8s.io/initial-events-end": "true"});
        }
        let object = json!({"kind": resource.kind, "apiVersion": resource.api_version(), "metadata": metadata});
        line("BOOKMARK", &self.shape.one(resource, object, Timestamp::ZERO))
    }
}

/// An object that enters the selection is added, and one that leaves it is deleted.
fn event(target: &Target, change: &Change) -> Option<Event> {
    let is_selected = |state: &&Arc<State>| {
        target.scope().has(&change.namespace, &change.name) && target.filter.matches(&state.selectable)
    };
    match [&change.old, &change.new].map(|state| state.as_ref().filter(is_selected)) {
        [None, Some(new)] => Some(("ADDED", new.clone())),
        [Some(_), Some(new)] => Some(("MODIFIED", new.clone())),
        [Some(old), None] => Some(("DELETED", old.clone())),
        [None, None] => None,
    }
}

pub fn error_line(status: &Status) -> String {
    line("ERROR", &status.to_json())
}

fn line(kind: &str, object: &dyn std::fmt::Display) -> String {
    format!("{{\"type\":\"{kind}\",\"object\":{object}}}\n")
}
