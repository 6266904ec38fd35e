//! The change feed for readers of the state: the latest snapshot (view), and a bounded stream of the applied changes. A
//! reader that falls behind is told to start again from a snapshot.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use arc_swap::ArcSwap;
use skep_store::{Event, Recorder, View};
use tokio::sync::broadcast;
use tokio_util::sync::CancellationToken;

use crate::boxed;

/// Number of notices that a slow reader may be behind before it has to resync.
const FEED_CAPACITY: usize = 1024;

/// An item of the stream. When a notice arrives, `Consensus::view()` is at least as new.
#[derive(Clone, Debug)]
pub enum Notice {
    /// Entry `index` was applied and had these effects.
    Applied { index: u64, events: Arc<[Event]> },
    /// Events up to `index` were missed, because the reader was slow or a snapshot replaced the store. Read the view
    /// again.
    Resync { index: u64 },
}

/// The latest applied state and the stream of changes. Readers and the writer never wait for each other.
pub(crate) struct Published {
    latest: ArcSwap<(u64, View)>,
    sender: broadcast::Sender<Notice>,
    recorder: Mutex<Option<Weak<dyn Recorder>>>,
    /// Ends every stream; the last view stays readable.
    closed: CancellationToken,
}

impl Published {
    pub(crate) fn new(index: u64, view: View) -> Arc<Self> {
        let (sender, _) = broadcast::channel(FEED_CAPACITY);
        Arc::new(Self {
            latest: ArcSwap::from_pointee((index, view)),
            sender,
            closed: CancellationToken::new(),
            recorder: Mutex::default(),
        })
    }

    pub(crate) fn view(&self) -> View {
        self.latest.load().1.clone()
    }

    pub(crate) fn index(&self) -> u64 {
        self.latest.load().0
    }

    /// Publishes the view before the notice, so that a reader that receives the notice can see the change.
    pub(crate) fn applied(&self, index: u64, view: View, events: Vec<Event>) {
        let events: Arc<[Event]> = events.into();
        self.store(index, view, Some(events.clone()));
        if !events.is_empty() {
            // It fails without listeners, which is fine.
            let _ = self.sender.send(Notice::Applied { index, events });
        }
    }

    pub(crate) fn replaced(&self, index: u64, view: View) {
        self.store(index, view, None);
        let _ = self.sender.send(Notice::Resync { index });
    }

    fn store(&self, index: u64, view: View, events: Option<Arc<[Event]>>) {
        let recorder = self.recorder.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(recorder) = recorder.as_ref().and_then(Weak::upgrade) {
            recorder.record(&view, events);
        }
        self.latest.store(Arc::new((index, view)));
    }

    pub(crate) fn record_with(&self, recorder: &Arc<dyn Recorder>) {
        let mut present = self.recorder.lock().unwrap_or_else(PoisonError::into_inner);
        let new = Arc::downgrade(recorder);
        if !present.as_ref().is_some_and(|present| present.ptr_eq(&new)) {
            recorder.record(&self.view(), None);
            *present = Some(new);
        }
    }

    pub(crate) fn subscribe(self: &Arc<Self>) -> EventStream {
        EventStream { receiver: self.sender.subscribe(), closed: self.closed.clone(), published: Arc::downgrade(self) }
    }

    pub(crate) fn close(&self) {
        self.closed.cancel();
    }
}

/// A reader's end of the stream.
pub struct EventStream {
    receiver: broadcast::Receiver<Notice>,
    closed: CancellationToken,
    /// Weak, so that a reader does not keep a closed feed open.
    published: Weak<Published>,
}

impl EventStream {
    /// Returns the next notice, or `None` once consensus has shut down. Cancel safe.
    #[boxed]
    pub async fn next(&mut self) -> Option<Notice> {
        let received = tokio::select! {
            biased;
            received = self.receiver.recv() => received,
            () = self.closed.cancelled() => return None,
        };
        match received {
            Ok(notice) => Some(notice),
            Err(broadcast::error::RecvError::Closed) => None,
            Err(broadcast::error::RecvError::Lagged(_)) => {
                // Skip what is still queued: the view the reader takes next is newer than all of it.
                self.receiver = self.receiver.resubscribe();
                Some(Notice::Resync { index: self.published.upgrade()?.index() })
            }
        }
    }
}
