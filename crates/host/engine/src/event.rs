//! Events of containers, images, volumes and networks, as `docker events` shows them.
//!
//! New events are broadcast to all listeners. The latest events are also kept in a ring buffer, for
//! `docker events --since`. A slow listener loses the oldest events, and is told how many it has lost. Nothing ever
//! waits for a listener.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use serde::{Deserialize, Serialize};
use skep_model::Timestamp;
use skep_os::locked;
use tokio::sync::broadcast;

/// Number of past events kept for `since` (moby's `eventsLimit` is 256, but swarms have more events).
const RING: usize = 1024;

/// `Type` of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EventKind {
    Container,
    Image,
    Volume,
    Network,
    Daemon,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EngineEvent {
    pub kind: EventKind,
    /// `create`, `start`, `die`, `exec_start: sh`, `health_status: healthy`, `pull`, …
    pub action: String,
    pub actor_id: String,
    /// For containers: `name`, `image`, every label, and what the action adds (`exitCode`, `signal`, `execID`, …).
    pub attributes: BTreeMap<String, String>,
    pub time: Timestamp,
}

#[derive(Debug)]
pub struct EventBus {
    sender: broadcast::Sender<EngineEvent>,
    ring: Mutex<VecDeque<EngineEvent>>,
    published: AtomicU64,
}

impl Default for EventBus {
    fn default() -> Self {
        Self {
            sender: broadcast::channel(RING).0,
            ring: Mutex::new(VecDeque::with_capacity(64)),
            published: AtomicU64::new(0),
        }
    }
}

impl EventBus {
    pub fn emit(
        &self,
        kind: EventKind,
        action: impl Into<String>,
        actor_id: impl Into<String>,
        attributes: BTreeMap<String, String>,
    ) {
        let event = EngineEvent {
            kind,
            action: action.into(),
            actor_id: actor_id.into(),
            attributes,
            time: skep_os::clock::now(),
        };
        self.publish(event);
    }

    pub fn publish(&self, event: EngineEvent) {
        let mut ring = locked(&self.ring);
        if ring.len() == RING {
            ring.pop_front();
        }
        self.published.fetch_add(1, Ordering::Relaxed);
        ring.push_back(event.clone());
        // Sent under the lock, so that a subscriber sees each event either in the ring or on the channel.
        let _ = self.sender.send(event);
    }

    /// Numbers of events so far, and of listeners now.
    pub fn counts(&self) -> (u64, usize) {
        (self.published.load(Ordering::Relaxed), self.sender.receiver_count())
    }

    /// Returns the past events from `since` on (none if `None`), and the channel for new ones.
    pub fn subscribe(&self, since: Option<Timestamp>) -> (Vec<EngineEvent>, broadcast::Receiver<EngineEvent>) {
        let ring = locked(&self.ring);
        let past = since.map(|since| ring.iter().filter(|e| e.time >= since).cloned().collect()).unwrap_or_default();
        (past, self.sender.subscribe())
    }
}
