//! Progress events of a build, and their conversion to BuildKit's status messages. The module `classic` converts the
//! same events for clients of `POST /build`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use bytes::Bytes;
use skep_build::lint::Warning;
use skep_image::{Digest, ProgressSender};
use skep_model::Timestamp;
use skep_os::clock::now;
use tokio::sync::mpsc;

use crate::error::Result;
use crate::wire::proto;

/// Limit for the output of one step. The build does not wait for a slow client, so unsent output piles up in memory.
const MAX_OUTPUT_BYTES: usize = 16 << 20;

pub(crate) type Events = mpsc::UnboundedReceiver<Event>;

#[derive(Clone)]
pub(crate) struct Progress(mpsc::UnboundedSender<Event>);

pub(crate) struct Event {
    pub(crate) heading: Arc<Heading>,
    pub(crate) change: Change,
    at: Timestamp,
}

pub(crate) enum Change {
    Started,
    Output {
        data: Bytes,
        is_stderr: bool,
    },
    /// Progress of one layer in a pull or push.
    Layer(Box<skep_image::Progress>),
    Transfer {
        name: String,
        bytes: u64,
        is_done: bool,
    },
    Warning(Warning),
    Finished {
        is_cached: bool,
        error: String,
    },
}

pub(crate) struct Heading {
    id: Digest,
    /// Title that BuildKit's clients show; empty for a step that they do not show.
    title: String,
    /// Number among all steps, counted from 1, and the line that classic clients show.
    pub(crate) step: Option<(usize, String)>,
    started: Timestamp,
    output_bytes: AtomicUsize,
}

/// An entry in the progress that the user sees, such as a step or a download.
#[derive(Clone)]
pub(crate) struct Task {
    heading: Arc<Heading>,
    progress: Progress,
}

impl Progress {
    pub(crate) fn channel() -> (Self, Events) {
        let (sender, events) = mpsc::unbounded_channel();
        (Self(sender), events)
    }

    pub(crate) fn start(&self, title: String, step: Option<(usize, String)>) -> Task {
        // buildx shows the tasks of several builds together.
        static NUMBER: AtomicU64 = AtomicU64::new(0);
        let id = Digest::of(&NUMBER.fetch_add(1, Ordering::Relaxed).to_le_bytes());
        let heading = Arc::new(Heading { id, title, step, started: now(), output_bytes: AtomicUsize::new(0) });
        let task = Task { heading, progress: self.clone() };
        task.report(Change::Started);
        task
    }
}

impl Task {
    pub(crate) fn report(&self, change: Change) {
        let _ = self.progress.0.send(Event { heading: self.heading.clone(), change, at: now() });
    }

    pub(crate) fn output(&self, data: &[u8], is_stderr: bool) {
        let data = match self.heading.output_bytes.fetch_add(data.len(), Ordering::Relaxed) {
            before if before > MAX_OUTPUT_BYTES => return,
            before if before + data.len() > MAX_OUTPUT_BYTES => "\n[output clipped, log limit 16MiB reached]\n".into(),
            _ => Bytes::copy_from_slice(data),
        };
        self.report(Change::Output { data, is_stderr });
    }

    pub(crate) fn note(&self, name: String) {
        self.report(Change::Transfer { name, bytes: 0, is_done: true });
    }

    /// Shows the progress of a pull or push.
    pub(crate) async fn transfer<F: Future>(&self, work: impl FnOnce(ProgressSender) -> F) -> F::Output {
        let (sender, mut lines) = mpsc::channel(64);
        let forward = async {
            while let Some(line) = lines.recv().await {
                self.report(Change::Layer(Box::new(line)));
            }
        };
        tokio::join!(work(ProgressSender::new(sender)), forward).0
    }

    pub(crate) fn finish<T>(&self, result: Result<T>) -> Result<T> {
        let error = result.as_ref().err().map(ToString::to_string).unwrap_or_default();
        self.report(Change::Finished { is_cached: false, error });
        result
    }
}

impl Event {
    pub(crate) fn into_status(self) -> Option<proto::StatusUpdate> {
        let vertex = self.heading.id.to_string();
        let name = self.heading.title.clone();
        let started = Some(self.heading.started.into());
        let time = Some(self.at.into());
        let running = proto::Vertex { digest: vertex.clone(), name, started, ..Default::default() };
        let transfer = |name, current, total, is_done| {
            let completed = time.filter(|_| is_done);
            proto::Transfer { name, vertex: vertex.clone(), current, total, time, started, completed }
        };
        let mut update = proto::StatusUpdate::default();
        match self.change {
            _ if running.name.is_empty() => return None,
            Change::Started => update.vertexes.push(running),
            Change::Finished { is_cached: cached, error } => {
                update.vertexes.push(proto::Vertex { cached, error, completed: time, ..running });
            }
            Change::Output { data, is_stderr } => {
                update.logs.push(proto::Log { vertex, time, stream: 1 + i64::from(is_stderr), data });
            }
            Change::Transfer { name, bytes, is_done } => update.transfers.push(transfer(name, bytes, 0, is_done)),
            Change::Layer(line) => {
                let detail = line.detail?;
                let status = line.status?;
                let is_done = ["Pull complete", "Already exists", "Pushed", "Layer already exists"].contains(&&*status);
                update.transfers.push(transfer(format!("layer {}", line.id?), detail.current, detail.total, is_done));
            }
            Change::Warning(warning) => {
                let text = format!("{}: {} (line {})", warning.rule, warning.message, warning.lines.start());
                update.warnings.push(proto::Warning { vertex, level: 1, text, url: warning.url() });
            }
        }
        Some(update)
    }
}
