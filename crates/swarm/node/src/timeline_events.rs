//! The queue that carries a manager's events, such as state changes and build output, to the loop that records them for
//! `skep timeline`.

use std::sync::{Arc, Mutex};

use skep_model::{Labels, Timestamp};
use skep_os::locked;
use skep_store::{Event, Object};
use tokio::sync::mpsc;

use crate::clock::now;

/// Number of events that can wait for the timeline.
const QUEUE: usize = 16_384;
/// Number of last bytes that are kept of a build's output.
const BUILD_BYTES: usize = 64 << 10;

pub enum TimelineEvent {
    /// A change of the state, with its number in its entry of the log.
    Changed {
        event: Event,
        nth: u32,
        for_docker: Option<DockerEvent>,
    },
    /// A change that only this manager sees, such as a new leader.
    Seen {
        at: Timestamp,
        event: DockerEvent,
    },
    Audited {
        at: Timestamp,
        who: String,
        what: String,
        name: String,
    },
    Built {
        at: Timestamp,
        stack: String,
        service: String,
        output: String,
        error: Option<String>,
    },
}

pub struct DockerEvent {
    pub kind: &'static str,
    pub action: &'static str,
    pub attributes: Labels,
}

/// Cheap to clone.
#[derive(Clone, Debug)]
pub struct TimelineQueue {
    sender: mpsc::Sender<TimelineEvent>,
    receiver: Arc<Mutex<Option<mpsc::Receiver<TimelineEvent>>>>,
}

impl TimelineQueue {
    pub(crate) fn new() -> Self {
        let (sender, receiver) = mpsc::channel(QUEUE);
        Self { sender, receiver: Arc::new(Mutex::new(Some(receiver))) }
    }

    /// Only the first caller gets the queue. It has all that has happened since the daemon's start.
    pub fn take(&self) -> Option<mpsc::Receiver<TimelineEvent>> {
        locked(&self.receiver).take()
    }

    pub(crate) fn send(&self, timeline_event: TimelineEvent) {
        if self.sender.try_send(timeline_event).is_ok() && self.sender.capacity() == 0 {
            tracing::warn!("the timeline is behind, and may miss entries");
        }
    }

    /// Leaves out the ordinary steps of tasks, which are most changes.
    pub(crate) fn changed(&self, event: &Event, nth: u32, for_docker: Option<DockerEvent>) {
        let is_news = match &event.object {
            Object::Task(Some(old), Some(new)) => {
                (new.status.state.ended_by_itself() && !old.status.state.is_terminal())
                    || old.status.check != new.status.check
                    || old.failures_in_place() != new.failures_in_place()
            }
            Object::Node(..) | Object::Resource(..) => true,
            _ => for_docker.is_some(),
        };
        if is_news {
            self.send(TimelineEvent::Changed { event: event.clone(), nth, for_docker });
        }
    }

    /// Returns `None` unless the image is one that a deploy builds for a service.
    pub fn build_of(&self, image: &str) -> Option<BuildLog> {
        let (stack, service) = image.strip_prefix("skep.internal/")?.split(':').next()?.split_once('/')?;
        Some(BuildLog {
            queue: self.clone(),
            stack: format!("{stack:.100}"),
            service: format!("{service:.100}"),
            output: String::new(),
            error: None,
            has_image: false,
        })
    }
}

/// The output of one build. It enters the timeline when it is dropped, if there is any.
pub struct BuildLog {
    queue: TimelineQueue,
    pub stack: String,
    service: String,
    output: String,
    error: Option<String>,
    has_image: bool,
}

impl BuildLog {
    /// Takes a message of Docker's classic build protocol.
    pub fn add(&mut self, message: &serde_json::Value) {
        self.output.push_str(message["stream"].as_str().unwrap_or_default());
        self.output.drain(..self.output.floor_char_boundary(self.output.len().saturating_sub(BUILD_BYTES)));
        self.error = self.error.take().or(message["error"].as_str().map(str::to_owned));
        self.has_image |= message["aux"]["ID"].is_string();
    }
}

impl Drop for BuildLog {
    fn drop(&mut self) {
        const INTERRUPTED: &str = "The build was cancelled, by a newer commit or by the end of its client.";
        if self.output.is_empty() && self.error.is_none() {
            return;
        }
        let error = self.error.take().or_else(|| (!self.has_image).then(|| INTERRUPTED.to_owned()));
        let [stack, service, output] = [&mut self.stack, &mut self.service, &mut self.output].map(std::mem::take);
        self.queue.send(TimelineEvent::Built { at: now(), stack, service, output, error });
    }
}
