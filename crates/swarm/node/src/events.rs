//! The swarm's events for `docker events`, derived from changes in the store. Besides Docker's own events there are
//! events for stacks and automation.

mod stacks;

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::str::FromStr;
use std::sync::{Mutex, PoisonError};

use skep_cluster::{NodeError, Result};
use skep_model::Timestamp;
use skep_model::deploys::automation::AutomationRecord;
use skep_store::{Action, Object, ObjectKind};
use tokio::sync::{broadcast, watch};

use crate::timeline_events::{DockerEvent, TimelineEvent, TimelineQueue};

/// Number of kept events: a client can be this far behind when it resumes or reads.
const KEPT: usize = 4096;

/// Docker's event types with scope `swarm`, and skep's own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EventKind {
    Service,
    Node,
    Network,
    Secret,
    Config,
    Stack,
    Automation,
}

impl EventKind {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Service => "service",
            Self::Node => "node",
            Self::Network => "network",
            Self::Secret => "secret",
            Self::Config => "config",
            Self::Stack => "stack",
            Self::Automation => "automation",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventAction {
    Create,
    Update,
    Remove,
}

impl From<Action> for EventAction {
    fn from(action: Action) -> Self {
        match action {
            Action::Create => Self::Create,
            Action::Update => Self::Update,
            Action::Remove => Self::Remove,
        }
    }
}

impl EventAction {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Update => "update",
            Self::Remove => "remove",
        }
    }
}

/// Position of an event in the log. It is the same on every manager, so that a client can resume at any of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct EventCursor {
    /// Index of the log entry.
    pub index: u64,
    /// Number of the event in that entry.
    pub nth: u32,
}

impl fmt::Display for EventCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.index, self.nth)
    }
}

impl FromStr for EventCursor {
    type Err = NodeError;

    fn from_str(text: &str) -> Result<Self> {
        let parts = text.split_once('.').and_then(|(index, nth)| Some((index.parse().ok()?, nth.parse().ok()?)));
        let (index, nth) = parts.ok_or_else(|| NodeError::BadRequest(format!("invalid cursor: {text:?}")))?;
        Ok(Self { index, nth })
    }
}

/// One line of `docker events --filter scope=swarm`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SwarmEvent {
    pub kind: EventKind,
    pub action: EventAction,
    pub id: String,
    /// `name`, and the changes: `replicas.old`, `replicas.new`, `state.new`, …
    pub attributes: BTreeMap<String, String>,
    pub at: Timestamp,
    /// Events that only this manager sees (a new leader, a change of reachability) have the cursor of the previous
    /// event.
    pub cursor: EventCursor,
}

impl SwarmEvent {
    fn for_timeline(&self) -> DockerEvent {
        DockerEvent { kind: self.kind.as_str(), action: self.action.as_str(), attributes: self.attributes.clone() }
    }

    /// Returns the event of new decisions of automation. Those of one log entry share an event.
    fn of_decisions(event: &skep_store::Event, cursor: EventCursor) -> Option<Self> {
        let Object::Resource(old, new) = &event.object else { return None };
        let [old, new] = [old, new].map(|resource| Some(resource.as_ref()?.of_kind::<AutomationRecord>()?.spec));
        let notes = new?.notes_since(old);
        let attributes = BTreeMap::from([
            ("name".to_owned(), new?.service_name.clone()),
            ("feature".to_owned(), notes.last()?.feature.as_str().to_owned()),
            ("decision".to_owned(), Vec::from_iter(notes.iter().map(|note| note.text.as_str())).join(" ")),
        ]);
        let (kind, action) = (EventKind::Automation, EventAction::Update);
        Some(Self { kind, action, id: event.name(), attributes, at: event.at, cursor })
    }

    /// Returns `None` for events that are not reported.
    fn from_store(event: &skep_store::Event, cursor: EventCursor) -> Option<Self> {
        if event.is_about::<AutomationRecord>() {
            return Self::of_decisions(event, cursor);
        }
        if let Object::Resource(old, new) = &event.object {
            let (action, attributes) = stacks::describe(old.as_deref(), new.as_deref())?;
            let kind = EventKind::Stack;
            return Some(Self { kind, action: action.into(), id: event.name(), attributes, at: event.at, cursor });
        }
        if !event.is_public() {
            return None;
        }
        let kind = match event.kind() {
            ObjectKind::Node => EventKind::Node,
            ObjectKind::Service => EventKind::Service,
            ObjectKind::Network => EventKind::Network,
            ObjectKind::Secret => EventKind::Secret,
            ObjectKind::Config => EventKind::Config,
            ObjectKind::Cluster | ObjectKind::Task | ObjectKind::Resource => return None,
        };
        let action = event.action().into();
        Some(Self { kind, action, id: event.id(), attributes: event.attributes(), at: event.at, cursor })
    }
}

/// Stream of events. `None` means that some were missed; a listener with a cursor must end there.
pub type EventFeed = broadcast::Receiver<Option<SwarmEvent>>;

/// The swarm's latest events, as this manager applied them.
pub(crate) struct EventLog {
    kept: Mutex<Kept>,
    sender: broadcast::Sender<Option<SwarmEvent>>,
    /// Also signals the changes that make no event.
    pub(crate) changed: watch::Sender<()>,
    pub(crate) timeline_queue: TimelineQueue,
}

#[derive(Default)]
struct Kept {
    events: VecDeque<SwarmEvent>,
    /// All events after this one are kept or still to come.
    complete_after: EventCursor,
    last: EventCursor,
}

impl EventLog {
    pub(crate) fn new() -> Self {
        Self {
            kept: Mutex::default(),
            sender: broadcast::channel(KEPT).0,
            changed: watch::Sender::new(()),
            timeline_queue: TimelineQueue::new(),
        }
    }

    /// Restarts the history after `index`; earlier events are unknown.
    pub(crate) fn begin_after(&self, index: u64) {
        self.changed.send_replace(());
        let mut kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        let cursor = EventCursor { index, nth: u32::MAX };
        *kept = Kept { events: VecDeque::new(), complete_after: cursor, last: cursor };
        let _ = self.sender.send(None);
    }

    pub(crate) fn applied(&self, index: u64, events: &[skep_store::Event]) {
        self.changed.send_replace(());
        let mut kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        for (nth, event) in (0..).zip(events) {
            let cursor = EventCursor { index, nth };
            let public = SwarmEvent::from_store(event, cursor);
            self.timeline_queue.changed(event, nth, public.as_ref().map(SwarmEvent::for_timeline));
            let Some(event) = public else { continue };
            kept.last = cursor;
            self.put(&mut kept, event);
        }
    }

    /// Adds an event that is not in the log: a new leader, or a change of reachability.
    pub(crate) fn seen(&self, mut event: SwarmEvent) {
        self.changed.send_replace(());
        let mut kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        event.cursor = kept.last;
        self.timeline_queue.send(TimelineEvent::Seen { at: event.at, event: event.for_timeline() });
        self.put(&mut kept, event);
    }

    fn put(&self, kept: &mut Kept, event: SwarmEvent) {
        if kept.events.len() >= KEPT
            && let Some(oldest) = kept.events.pop_front()
        {
            kept.complete_after = kept.complete_after.max(oldest.cursor);
        }
        kept.events.push_back(event.clone());
        // It fails without listeners, which is fine.
        let _ = self.sender.send(Some(event));
    }

    /// Returns the requested past events and the stream of new ones, without gap or overlap.
    pub(crate) fn subscribe(&self, from: EventsFrom) -> Result<(Vec<SwarmEvent>, EventFeed)> {
        let kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        let past = match from {
            EventsFrom::Now => Vec::new(),
            EventsFrom::Time(since) => kept.events.iter().filter(|e| e.at >= since).cloned().collect(),
            EventsFrom::Cursor(after) if after < kept.complete_after => {
                return Err(NodeError::Gone(format!(
                    "events after {after} are not all known to this manager, only those after {}: ask another manager, or list the objects and begin anew",
                    kept.complete_after
                )));
            }
            EventsFrom::Cursor(after) => kept.events.iter().filter(|e| e.cursor > after).cloned().collect(),
        };
        Ok((past, self.sender.subscribe()))
    }
}

/// Start of an event stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventsFrom {
    Now,
    /// Includes past events, as far as they are kept.
    Time(Timestamp),
    /// Starts after this event, and fails if some of the following may be missing.
    Cursor(EventCursor),
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(name: &str) -> SwarmEvent {
        SwarmEvent {
            kind: EventKind::Node,
            action: EventAction::Update,
            id: name.into(),
            attributes: BTreeMap::new(),
            at: Timestamp::from_secs(1),
            cursor: EventCursor::default(),
        }
    }

    fn names(log: &EventLog, from: EventsFrom) -> Vec<String> {
        log.subscribe(from).unwrap().0.into_iter().map(|e| e.id).collect()
    }

    #[test]
    fn a_cursor_takes_up_where_it_was_and_says_if_it_cannot() {
        let log = EventLog::new();
        log.begin_after(10);
        let put = |index, nth, name: &str| {
            let mut kept = log.kept.lock().unwrap();
            kept.last = EventCursor { index, nth };
            log.put(&mut kept, SwarmEvent { cursor: EventCursor { index, nth }, ..seen(name) });
        };
        put(11, 0, "a");
        put(11, 2, "b");
        log.seen(seen("led"));
        put(14, 0, "c");
        let after = |text: &str| EventsFrom::Cursor(text.parse().unwrap());
        assert_eq!(names(&log, after("11.0")), ["b", "led", "c"]);
        assert_eq!(names(&log, after("11.2")), ["c"]);
        assert_eq!(names(&log, after("12.0")), ["c"]);
        assert_eq!(names(&log, EventsFrom::Now), [""; 0]);
        assert_eq!(names(&log, EventsFrom::Time(Timestamp::from_secs(1))).len(), 4);
        assert!(log.subscribe(after("9.0")).is_err());
        for n in 0..u32::try_from(KEPT).unwrap() {
            put(20, n, "many");
        }
        assert!(log.subscribe(after("11.2")).is_err(), "c is forgotten");
        assert_eq!(names(&log, after("14.0")).len(), KEPT);
        assert!("x".parse::<EventCursor>().is_err());
    }
}
