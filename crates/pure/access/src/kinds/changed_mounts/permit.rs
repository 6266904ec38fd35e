//! The consent to take data out of use, in the form that each client can give.

use skep_model::service::ServiceSpec;

/// Label of a service: `--leave-data` for Docker's clients, which have no such flag.
const LEAVE_LABEL: &str = "skep.volume.leave";

/// The volumes and folders whose data a user lets go out of use, by the way in which that is said.
pub(in crate::kinds) enum Permit<'a> {
    Flag(&'a [String]),
    Label(&'a str),
    /// The label, as an annotation of a Kubernetes workload.
    Annotation(&'a str),
    /// `docker service rollback` can carry no consent of its own, so the label of the earlier spec counts.
    Rollback(&'a str),
}

pub(super) fn left_by_label(spec: &ServiceSpec) -> &str {
    spec.labels.get(LEAVE_LABEL).map_or("", String::as_str)
}

impl<'a> Permit<'a> {
    pub(super) fn of(spec: &'a ServiceSpec) -> Self {
        let names = left_by_label(spec);
        if spec.workload.is_some() { Self::Annotation(names) } else { Self::Label(names) }
    }

    /// Says what a refusal has prevented.
    pub(super) fn outcome(&self) -> &'static str {
        match self {
            Self::Flag(_) => "nothing was deployed",
            Self::Label(_) | Self::Rollback(_) => "the service was not changed",
            Self::Annotation(_) => "the workload was not changed",
        }
    }

    /// Returns what the user must add to leave this data, or `None` if that is permitted.
    pub(super) fn missing(&self, name: &str) -> Option<String> {
        match self {
            Self::Flag(names) if !names.iter().any(|left| left == name) => Some(format!("add: --leave-data {name}")),
            Self::Label(names) if !names.split(',').any(|left| left == name) => Some(format!(
                "label the service (--label-add, or deploy.labels; commas separate names): {LEAVE_LABEL}={name}"
            )),
            Self::Annotation(names) if !names.split(',').any(|left| left == name) => Some(format!(
                "annotate the workload (metadata.annotations; commas separate names): {LEAVE_LABEL}={name}"
            )),
            Self::Rollback(names) if !names.split(',').any(|left| left == name) => Some(format!(
                "set the earlier mount with `docker service update --mount-add … --label-add {LEAVE_LABEL}={name}`"
            )),
            Self::Flag(_) | Self::Label(_) | Self::Annotation(_) | Self::Rollback(_) => None,
        }
    }
}
