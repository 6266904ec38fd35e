//! The containers of one pod on its host: their order, probes, hooks and restarts (ADR 0040).
//!
//! A pod is a task with several containers, and has two state machines. The pod's state machine runs the containers.
//! The task's state machine, which every task has, sees the whole pod as a single container. That container is healthy
//! once the pod is ready, and exits when the pod has ended.
//!
//! The container engine stores all state that must survive a restart of the daemon, and reports this state as
//! [`PodFacts`] after every change. The pod's state machine always works from these facts. So it needs no separate code
//! to take over a running pod after the daemon has restarted.

mod machine;
mod member;
mod prober;
#[cfg(test)]
mod tests;

use std::time::Duration;

pub(crate) use machine::PodMachine;
pub(crate) use member::{backoff, policy_in_place};
use skep_model::Timestamp;
use skep_model::services::lifecycle::ProbeKind;
use skep_model::services::pod_status::WaitReason;

use crate::observation::{ContainerFacts, Exit, Health, Observation, Started};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodFacts {
    /// True while the pod's namespaces exist.
    pub is_open: bool,
    /// True while a Kubernetes pod has its folders on disk. They outlast a reboot, and go when the pod is closed.
    pub can_reopen: bool,
    /// In the order of the spec.
    pub containers: Vec<RunFacts>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RunFacts {
    pub container_id: String,
    /// Number of processes that the container has had.
    pub runs: u32,
    pub process: Process,
    /// True if the host has gone down during its last run, or since.
    pub ran_before_reboot: bool,
    pub started_at: Timestamp,
    pub previous_started_at: Timestamp,
    /// Only the containers of Kubernetes pods have these two.
    pub image_id: String,
    pub termination_message: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Process {
    #[default]
    NoContainer,
    NeverRun,
    Running {
        pid: i64,
        health: Option<Health>,
        has_run_hooks: bool,
    },
    Exited {
        exit: Exit,
        at: Timestamp,
    },
}

impl PodFacts {
    /// The pod as the task's machine sees it. `network` has its ports and addresses.
    pub fn observation(&self, network: Started) -> Observation {
        let container_id = self.containers.first().map(|main| main.container_id.clone()).unwrap_or_default();
        if self.is_open || self.containers.iter().any(|facts| facts.runs > 0) {
            let Started { pid, host_ports, addresses, .. } = network;
            let state = ContainerFacts::Running { pid, health: Some(Health::Starting), host_ports, addresses };
            Observation::Known { container_id, state }
        } else if self.containers.iter().any(|facts| facts.process == Process::NoContainer) {
            Observation::Absent
        } else {
            Observation::Known { container_id, state: ContainerFacts::Created }
        }
    }
}

/// An action on one container, which is answered with [`PodEvent::Done`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Order {
    /// The container's position in the spec.
    pub index: usize,
    pub container_id: String,
    /// [`RunFacts::runs`] at the time of the order. An answer about an earlier run is dropped.
    pub run: u32,
    pub action: Action,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Start it with a fresh root file system. After a reboot, create the pod's namespaces first.
    Start,
    /// Run its `post_start` hooks, and record their success in its facts.
    RunHooks,
    /// Wait, and run the probe's test once.
    Probe {
        kind: ProbeKind,
        after: Duration,
    },
    /// Wait until the pod listens on a published port, as [`crate::task::Effect::Start`] does for a plain task.
    AwaitPorts,
    /// As [`crate::task::Effect::Stop`]. Its `pre_stop` hooks run within `grace`.
    Stop {
        drain: crate::drain::Drain,
        grace: Duration,
    },
    Kill,
    /// Remove the pod's namespaces. It is ordered for the main container.
    Close,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Passed,
    Failed(String),
    /// The task may not use its volumes any more, so another start would not help.
    Barred(String),
    /// The container was not started, and waits.
    MustWait(WaitReason),
    /// A probe met a container that was frozen for a backup.
    Inconclusive,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PodEvent {
    Facts(PodFacts),
    Done(Order, Outcome),
}
