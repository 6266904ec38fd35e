//! The extra settings and state of a service that was compiled from a Kubernetes workload, such as the limits and
//! progress of its rollout. Docker's service spec has no place for them.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::kubernetes::object_name::ObjectName;
use crate::{Labels, Timestamp};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Workload {
    pub object: ObjectName,
    pub rules: WorkloadRules,
    /// The present labels of a pod that a user made. They are not in its template, because they replace no task.
    pub pod_labels: Option<Labels>,
    /// `None` until the object is deleted.
    #[serde(rename = "remains", default, skip_serializing_if = "Option::is_none")]
    pub orphans: Option<Orphans>,
    /// The uid of the deleted object that made the service. Templates go on naming it, so that they replace no pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_uid: Option<String>,
    /// The names of users' pods that count as replicas. Each has its own service, so this one's mode leaves them out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub adopted_pods: Vec<String>,
    /// The first rule that matches a job's failed pod decides what the failure means.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failure_rules: Vec<FailureRule>,
}

/// The part of a workload that outlives its object. A new object of the same name takes the service over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Remains")]
pub enum Orphans {
    /// A Deployment's ReplicaSets or a CronJob's Jobs, which still replace their pods.
    Controllers,
    /// All pods. None is replaced.
    Pods,
    /// The pods that had left the workload before. The others stop.
    ReleasedPods,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailureRule {
    pub cause: FailureCause,
    pub effect: FailureEffect,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailureCause {
    /// The named container, or any, has failed with one of these codes. With `is_negated` it has failed with another.
    Exit { container: Option<String>, codes: Vec<i64>, is_negated: bool },
    /// The pod was stopped, or has lost its node.
    Disruption,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailureEffect {
    Count,
    Ignore,
    FailJob,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum WorkloadRules {
    /// Pods that run until they are replaced.
    Lasting(RolloutRules),
    Job(JobRules),
    /// One pod that runs to its end, and is never replaced.
    #[default]
    Once,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutRules {
    pub strategy: RolloutStrategy,
    /// `None` if the pods are interchangeable.
    pub ordinals: Option<OrdinalRules>,
    /// Time for which a pod must be ready until it counts as available.
    pub min_ready: Duration,
    /// Time without progress after which a rollout is reported as stalled. It still goes on if it can.
    pub progress_deadline: Option<Duration>,
    pub is_paused: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RolloutStrategy {
    Rolling {
        surge: PodCount,
        unavailable: PodCount,
    },
    /// All old pods end before a new one starts.
    Recreate,
    /// A new template applies only to pods that are made anyway.
    #[default]
    OnDelete,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PodCount {
    Pods(u32),
    Percent(u32),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrdinalRules {
    /// True if a pod starts and stops without waiting for its neighbours.
    pub is_parallel: bool,
    /// Number of slots, from the first, that keep the settled template.
    pub partition: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobRules {
    /// Number of failures that are tried again.
    pub backoff_limit: u64,
    pub deadline: Option<Duration>,
    pub is_suspended: bool,
    /// True if the pods share one queue of work: after the first success no pod is started.
    pub is_work_queue: bool,
    /// True if each pod is told its slot, as the index of its part of the work.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_indexed: bool,
    /// Time after its end at which the job is deleted.
    pub time_to_live: Option<Duration>,
    /// The remaining fields concern the runs of a schedule.
    pub may_overlap: bool,
    pub kept_successes: u64,
    pub kept_failures: u64,
}

impl PodCount {
    pub fn rounded_up(self, total: usize) -> usize {
        self.hundredths(total).div_ceil(100)
    }

    pub fn rounded_down(self, total: usize) -> usize {
        self.hundredths(total) / 100
    }

    fn hundredths(self, total: usize) -> usize {
        match self {
            Self::Pods(pods) => (pods as usize).saturating_mul(100),
            Self::Percent(percent) => (percent as usize).saturating_mul(total),
        }
    }
}

impl RolloutStrategy {
    /// The surge and the unavailable pods that a rollout of interchangeable replicas may have. They are not both zero.
    pub fn limits(self, replicas: usize) -> (usize, usize) {
        match self {
            Self::Rolling { surge, unavailable } => {
                let surge = surge.rounded_up(replicas);
                (surge, unavailable.rounded_down(replicas).max(usize::from(surge == 0)))
            }
            Self::Recreate => (0, replicas.max(1)),
            Self::OnDelete => (0, 1),
        }
    }
}

/// The leader's record of a workload. The resource has the service's id as its name, and is owned by the service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WorkloadProgress {
    /// The last `spec_version` that the leader has acted on.
    pub seen_version: u64,
    /// The last `spec_version` that was rolled out completely. The store keeps its spec as the previous one.
    pub settled_version: Option<u64>,
    /// Number of pods that the rollout has left on the settled template. One that is lost gets that template again.
    pub settled_pods: u64,
    /// The replicas and the surge of which `settled_pods` is a share, while it is not zero.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollout_size: Option<u64>,
    /// True once a taint or a priority has stopped a pod that a user made. It is deleted, and not replaced.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_evicted: bool,
    pub phase: RolloutPhase,
    pub phase_since: Timestamp,
    /// Pods that were ready by this time have been ready for long enough. So readers need no clock.
    pub available_if_ready_by: Timestamp,
    /// Number of stored tasks. It makes the record's version rise when a task is removed.
    pub tasks: u64,
    /// One for a job, and one for each kept run of a schedule. The oldest comes first.
    pub jobs: Vec<JobRecord>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RolloutPhase {
    #[default]
    Progressing,
    Paused,
    Stalled,
    Complete,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JobRecord {
    /// The `job_iteration` of its tasks.
    pub iteration: u64,
    /// `None` while it is suspended.
    pub started_at: Option<Timestamp>,
    pub succeeded: u64,
    pub failed: u64,
    pub outcome: Option<JobOutcome>,
    /// Set when it has an outcome and all its pods have ended.
    pub ended_at: Option<Timestamp>,
    /// The time of a run's deletion in the foreground. Such a run is shown until its pods have ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deleted_at: Option<Timestamp>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobOutcome {
    Complete,
    TooManyFailures,
    TooLate,
    /// A user has deleted this run of a schedule.
    Deleted,
    /// A pod has matched a rule with [`FailureEffect::FailJob`].
    FailedByRule,
}

impl JobOutcome {
    /// Empty for a success.
    pub fn reason(self) -> &'static str {
        match self {
            Self::Complete => "",
            Self::TooManyFailures => "its pods failed more often than its backoffLimit allows",
            Self::TooLate => "it ran for longer than its activeDeadlineSeconds",
            Self::Deleted => "its Job was deleted",
            Self::FailedByRule => "a pod matched a rule of its podFailurePolicy",
        }
    }
}

/// The metadata of one pod that a user has changed. The resource has the task's id as its name, and is owned by the
/// service. That of a user's own pod has the pod's uid as its name, and is owned by its document.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodEdit {
    /// Its present `activeDeadlineSeconds`, if that is not its template's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline: Option<Duration>,
    pub labels: Labels,
    pub annotations: Labels,
    /// True while the workload's selector does not match the labels. The pod runs on, and another takes its place.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_released: bool,
    /// While it has any, its task is not removed. The resource then has no owner, because it may outlive the service.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub finalizers: Vec<String>,
    /// The JSON of the status that clients have written, unless the pod's document has that.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub status: String,
    /// The readiness gates whose conditions are true in that status.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub open_gates: Vec<String>,
}

/// The owners of a document that can vanish without a write, such as a pod. The leader's sweep looks for them. The
/// resource is named like the document.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchedOwners {
    pub by_uid: BTreeMap<String, ObjectName>,
}

/// The limits of a ResourceQuota on the sums of its namespace's pods. The resource is named like the quota's document.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodQuota {
    pub namespace: String,
    pub limits: Vec<(PodMeasure, u64)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PodMeasure {
    Pods,
    RequestedMilliCpus,
    RequestedBytes,
    LimitOfMilliCpus,
    LimitOfBytes,
}

/// The templates that a workload has had, the present one last. The resource is named like the workload's document.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TemplateHistory {
    pub templates: Vec<KeptTemplate>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptTemplate {
    pub revision: u64,
    pub hash: String,
    pub json: String,
    /// Those of the workload, such as the cause of the change.
    pub annotations: Labels,
    pub created_at: Timestamp,
}
