//! Retry policy for a backup target that is unavailable: for how long a failed request is repeated.

use std::time::Duration;

use skep_outbound::retry::PATIENCE;

use crate::limits::LONGEST_OUTAGE;

const SHORT: Duration = Duration::from_secs(5);

/// Times after a request's first try in which further ones may begin.
#[derive(Clone, Copy)]
pub(crate) struct Patience {
    /// While the job has never reached the target, to which this host may have no route.
    pub(super) at_first: Duration,
    pub(super) once_reached: Duration,
}

impl Patience {
    pub(crate) const NONE: Self = Self { at_first: Duration::ZERO, once_reached: Duration::ZERO };
    /// For a change that the job can do without.
    pub(super) const OPTIONAL: Self = Self { at_first: SHORT, once_reached: SHORT };
    /// Somebody has just typed the address, which may be wrong.
    pub(crate) const NEW_TARGET: Self = Self { at_first: SHORT, once_reached: PATIENCE };
    /// Somebody waits for the answer, without a sign of progress.
    pub(crate) const LISTING: Self = Self { at_first: PATIENCE, once_reached: PATIENCE };
    pub(crate) const JOB: Self = Self { at_first: PATIENCE, once_reached: LONGEST_OUTAGE };
}
