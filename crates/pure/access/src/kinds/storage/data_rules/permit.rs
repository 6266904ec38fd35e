//! A user's consent to a write that would otherwise be refused because it could lose data. Depending on the client, the
//! consent comes as the flag `--give-up` or as a label.

use skep_model::data::volume::mounts::LEAVE_LABEL;
use skep_model::services::service::ServiceSpec;

#[derive(Clone, Copy)]
pub(super) enum Permit {
    Flag,
    Label,
    /// The label, as an annotation of a Kubernetes workload.
    Annotation,
    /// `docker service rollback` can carry no consent of its own, so the label of the earlier spec counts.
    Rollback,
}

impl Permit {
    pub(super) fn is_in_label(spec: &ServiceSpec, name: &str) -> bool {
        spec.labels.get(LEAVE_LABEL).is_some_and(|names| names.split(',').any(|left| left == name))
    }

    pub(super) fn outcome(self) -> &'static str {
        match self {
            Self::Flag => "nothing was deployed",
            Self::Label | Self::Rollback => "the service was not changed",
            Self::Annotation => "the workload was not changed",
        }
    }

    pub(super) fn way_to_give_up(self, name: &str) -> String {
        match self {
            Self::Flag => format!("add: --give-up {name}"),
            Self::Label => format!(
                "label the service (--label-add, or deploy.labels; commas separate names): {LEAVE_LABEL}={name}"
            ),
            Self::Annotation => {
                format!("annotate the workload (metadata.annotations; commas separate names): {LEAVE_LABEL}={name}")
            }
            Self::Rollback => {
                format!("set the earlier values with `docker service update … --label-add {LEAVE_LABEL}={name}`")
            }
        }
    }
}
