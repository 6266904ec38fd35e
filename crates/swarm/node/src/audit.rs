//! Audit log: one line of JSON for each change that a user or client requested, written by the manager that received
//! the request.
//!
//! The file is `<data-root>/audit.log`. It is outside the folder `swarm/`, so it stays when the host leaves the swarm.
//! At `MAX_BYTES` the file is rotated to `audit.log.1` and so on.
//!
//! The log omits what skep does by itself, except for the leader's rollbacks. It has only names and ids: no values, no
//! tokens, no labels.

use std::fs;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use serde::Serialize;
use skep_access::AuditLine;
use skep_model::NodeId;

use crate::clock::now;
use crate::timeline_events::{TimelineEvent, TimelineQueue};

const MAX_BYTES: u64 = 8 << 20;
const OLD_FILES: u32 = 4;

tokio::task_local! {
    static REQUESTER: String;
}

/// Runs `work` and attributes the changes that it makes to `who`, a text for people: `unix uid=0 pid=812`, `tls
/// CN=alice 10.0.0.7`, `node 4lnz…`.
pub async fn by<F: Future>(who: String, work: F) -> F::Output {
    REQUESTER.scope(who, work).await
}

/// Keeps the present requester for work that goes on in another task.
pub fn carried<F: Future>(work: F) -> impl Future<Output = F::Output> {
    REQUESTER.scope(requester(), work)
}

fn requester() -> String {
    REQUESTER.try_with(Clone::clone).unwrap_or_else(|_| "this node".into())
}

/// Returns the number of bytes that `name` takes in a line.
pub fn noted_bytes(name: &str) -> usize {
    serde_json::Value::from(cut(name)).to_string().len()
}

fn cut(name: &str) -> String {
    format!("{name:.500}")
}

#[derive(Clone, Debug)]
pub struct AuditLog {
    path: PathBuf,
    timeline: TimelineQueue,
}

#[derive(Serialize)]
struct Line<'a> {
    at: String,
    who: &'a str,
    what: &'a str,
    id: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    name: &'a str,
    /// Index in the swarm's log, the same on every manager.
    #[serde(skip_serializing_if = "Option::is_none")]
    index: Option<u64>,
}

impl AuditLog {
    pub(crate) fn new(data_root: &Path, timeline: TimelineQueue) -> Self {
        Self { timeline, path: data_root.join("audit.log") }
    }

    /// Records the lines of a batch that has taken effect at `index`.
    pub(crate) fn record(&self, index: u64, lines: &[AuditLine]) {
        let who = requester();
        for AuditLine { action, id, name } in lines {
            self.write(&Line {
                at: now().to_string(),
                who: &who,
                what: action,
                id,
                name: &cut(name),
                index: Some(index),
            });
        }
    }

    /// Records an action that is no change of Docker's objects.
    pub fn note(&self, what: &str, name: &str) {
        self.write(&Line { at: now().to_string(), who: &requester(), what, id: "", name: &cut(name), index: None });
    }

    /// Returns the last lines, the newest first. Blocks.
    pub fn tail(&self, count: usize) -> Vec<serde_json::Value> {
        let mut lines = Vec::new();
        for number in 0..=OLD_FILES {
            let missing = count - lines.len();
            let Some(Ok(text)) = (missing > 0).then(|| fs::read(numbered(&self.path, number))) else { break };
            lines.extend(text.rsplit(|byte| *byte == b'\n').flat_map(serde_json::from_slice).take(missing));
        }
        lines
    }

    /// Records that a node left the swarm.
    pub(crate) fn left(&self, node_id: &NodeId) {
        let who = format!("node {node_id}");
        self.write(&Line {
            at: now().to_string(),
            who: &who,
            what: "node.leave",
            id: node_id.as_str(),
            name: "",
            index: None,
        });
    }

    fn write(&self, line: &Line<'_>) {
        tracing::info!(target: "audit", who = line.who, what = line.what, id = line.id, name = line.name, index = line.index);
        let name = if line.name.is_empty() { line.id } else { line.name }.to_owned();
        self.timeline.send(TimelineEvent::Audited {
            at: now(),
            who: line.who.to_owned(),
            what: line.what.to_owned(),
            name,
        });
        static WRITING: Mutex<()> = Mutex::new(());
        let _alone = skep_os::locked(&WRITING);
        let path = &self.path;
        let append = || {
            let mut text = serde_json::to_string(line)?;
            text.push('\n');
            if fs::metadata(path).is_ok_and(|m| m.len() + text.len() as u64 > MAX_BYTES) {
                for number in (0..OLD_FILES).rev() {
                    let _ = fs::rename(numbered(path, number), numbered(path, number + 1));
                }
            }
            fs::OpenOptions::new().create(true).append(true).mode(0o600).open(path)?.write_all(text.as_bytes())
        };
        if let Err(error) = append() {
            tracing::error!(%error, path = %path.display(), "cannot write the audit log");
        }
    }
}

/// Returns `audit.log`, `audit.log.1`, …
fn numbered(path: &Path, number: u32) -> PathBuf {
    match number {
        0 => path.to_owned(),
        n => path.with_extension(format!("log.{n}")),
    }
}
