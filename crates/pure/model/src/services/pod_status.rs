//! The readiness and the restarts of a pod's containers. A task's state only advances, but this part of the task's
//! status can change back and forth.

use serde::{Deserialize, Serialize};

use crate::Timestamp;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PodStatus {
    /// Of two reports with the same task state, the one with the higher number is right.
    pub sequence: u64,
    /// True if every container is ready or has ended as it should. Updates and deploys wait for this.
    pub is_ready: bool,
    /// True if the task may get new connections. A guest that is down does not prevent that.
    pub is_serving: bool,
    /// In the order of the spec. Empty until the pod has started.
    pub containers: Vec<ContainerReport>,
    pub failures: Option<Failures>,
}

impl PodStatus {
    /// Removes the parts that a swarm with a manager of release 0.2 does not store.
    pub fn drop_details(&mut self) {
        for report in &mut self.containers {
            report.image_id.clear();
            if let Some(end) = &mut report.last_end {
                end.message.clear();
            }
        }
    }
}

/// The failed pulls, starts and runs in a pod. Each would have ended a plain task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Failures {
    pub count: u32,
    pub first_at: Timestamp,
    pub last_at: Timestamp,
    /// The last one in words, such as `vpn exited with code 1`.
    pub last: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerReport {
    /// It stays the same across restarts.
    pub container_id: String,
    pub phase: ContainerPhase,
    pub restarts: u32,
    /// Start of its present or last run, and of the one before. Zero for none.
    pub started_at: Timestamp,
    pub previous_started_at: Timestamp,
    /// The reason why it is not ready, such as `waits for vpn`.
    pub reason: String,
    /// True once the hooks and the startup probe of its present run have passed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_started: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_end: Option<RunEnd>,
    #[serde(rename = "lack", skip_serializing_if = "Option::is_none")]
    pub wait_reason: Option<WaitReason>,
    /// A host of release 0.4.0 reports it only for Kubernetes' pods.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub image_id: String,
}

/// The end of a run, or a start that failed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RunEnd {
    /// Zero if the start failed.
    pub started_at: Timestamp,
    pub at: Timestamp,
    pub code: i64,
    pub cause: String,
    /// The termination message of a Kubernetes pod's container.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// The reason why a container cannot start yet: something that it needs is missing. Waiting is no failure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Lack")]
pub enum WaitReason {
    /// A value for its variables or a user other than root, in Kubernetes' words.
    Setting(String),
    /// The content of a volume.
    Files(String),
}

impl WaitReason {
    pub fn text(&self) -> &str {
        match self {
            Self::Setting(text) | Self::Files(text) => text,
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ContainerPhase {
    /// It waits for another container.
    #[default]
    Waiting,
    /// It has a process, but has not been ready in this run.
    Starting,
    Ready,
    /// Its readiness probe fails.
    Unready,
    /// It has ended, and waits for the delay before its next run.
    Restarting,
    Complete,
    Stopped,
}

impl ContainerPhase {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Starting => "starting",
            Self::Ready => "ready",
            Self::Unready => "unready",
            Self::Restarting => "restarting",
            Self::Complete => "complete",
            Self::Stopped => "stopped",
        }
    }
}
