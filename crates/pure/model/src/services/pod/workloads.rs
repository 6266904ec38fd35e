//! The name and the labels of a task that is the pod of a Kubernetes workload.

use crate::kubernetes::pod_identity::{PodIdentity, PodNaming};
use crate::kubernetes::workload::Orphans;
use crate::services::service::Service;
use crate::services::task::Task;
use crate::{Labels, Timestamp};

/// Number of characters of a task's id in the name of its pod.
pub const NAME_SUFFIX_LENGTH: usize = 5;
/// The name is also a hostname, which has at most 63 characters.
const MAX_PREFIX_LENGTH: usize = 62 - NAME_SUFFIX_LENGTH;
pub const JOB_NAME_LABELS: [&str; 2] = ["batch.kubernetes.io/job-name", "job-name"];
pub const JOB_UID_LABELS: [&str; 2] = ["batch.kubernetes.io/controller-uid", "controller-uid"];
/// The template of an Indexed Job has this label with an empty value, and each pod has it with its index.
pub const JOB_INDEX_LABEL: &str = "batch.kubernetes.io/job-completion-index";

impl Task {
    pub fn identity(&self) -> Option<&PodIdentity> {
        self.spec.pod.as_ref()?.identity.as_ref()
    }

    pub fn pod_name(&self) -> Option<String> {
        Some(match &self.identity()?.naming {
            PodNaming::Fixed(name) => name.clone(),
            PodNaming::Ordinal { prefix, .. } => format!("{prefix}-{}", self.ordinal()?),
            PodNaming::Random { prefix } => {
                let run = self.indexed_name().or_else(|| self.run_name());
                let prefix = run.as_ref().unwrap_or(prefix);
                format!("{prefix:.MAX_PREFIX_LENGTH$}-{:.NAME_SUFFIX_LENGTH$}", self.id.as_str())
            }
        })
    }

    pub fn ordinal(&self) -> Option<u64> {
        let PodNaming::Ordinal { first, .. } = self.identity()?.naming else { return None };
        first.checked_add(self.slot?.checked_sub(1)?)
    }

    /// Whether the next task of its slot has the same name as a pod.
    pub fn has_fixed_pod_name(&self) -> bool {
        self.identity().is_some_and(|identity| !matches!(identity.naming, PodNaming::Random { .. }))
    }

    /// The name of its Job, if that is the run of a CronJob. Other Jobs stay at the iteration 0.
    pub fn run_name(&self) -> Option<String> {
        let PodNaming::Random { prefix } = &self.identity()?.naming else { return None };
        self.job_iteration.filter(|iteration| *iteration > 0).map(|iteration| format!("{prefix}-{iteration}"))
    }

    pub fn job_index(&self) -> Option<u64> {
        let is_indexed = self.job_iteration.is_some() && self.identity()?.labels.get(JOB_INDEX_LABEL)?.is_empty();
        if is_indexed { self.slot } else { None }
    }

    /// `JOB-INDEX` for the pod of an Indexed Job. It is the pod's hostname, and begins its name.
    pub fn indexed_name(&self) -> Option<String> {
        let PodNaming::Random { prefix } = &self.identity()?.naming else { return None };
        let index = self.job_index()?;
        Some(format!("{}-{index}", self.run_name().as_ref().unwrap_or(prefix)))
    }

    /// The labels that the pod was made with. `View::pod_labels` has the present ones.
    pub fn first_pod_labels(&self) -> Labels {
        let mut labels = self.identity().map_or_else(Labels::new, |identity| identity.labels.clone());
        if let Some(ordinal) = self.ordinal() {
            labels.insert("apps.kubernetes.io/pod-index".to_owned(), ordinal.to_string());
            labels.extend(self.pod_name().map(|name| ("statefulset.kubernetes.io/pod-name".to_owned(), name)));
        }
        labels.extend(self.job_index().map(|index| (JOB_INDEX_LABEL.to_owned(), index.to_string())));
        if let Some(run) = self.run_name() {
            labels.extend(JOB_NAME_LABELS.map(|key| (key.to_owned(), run.clone())));
        }
        labels
    }

    /// The time since which it is ready, by its host's clock. A restart of a container begins it again.
    pub fn ready_since(&self) -> Option<Timestamp> {
        let starts = self.container_reports().map(|(_, report)| report.started_at);
        starts.chain(self.ran_since).max().filter(|_| self.is_ready())
    }
}

impl Service {
    /// Returns `None` unless the service has outlived its Kubernetes object.
    pub fn orphans(&self) -> Option<Orphans> {
        self.spec.workload.as_ref()?.orphans
    }

    /// Whether the task has the service's template. A workload that returns to an earlier one keeps the pods of that.
    pub fn is_current(&self, task: &Task) -> bool {
        task.spec_version == self.spec_version || (self.spec.workload.is_some() && *task.spec == self.spec.task)
    }
}
