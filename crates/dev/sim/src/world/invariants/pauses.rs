//! Invariant: a backup keeps a task frozen no longer than the backup's time limit.
//!
//! If several backup jobs share one freeze, the shortest of their limits applies. A running daemon must end the freeze
//! by itself.

use skep_model::data::backup::{Job, Method};

use super::{Holds, Invariant};
use crate::world::volumes::CopyEvent;

pub(crate) struct Pauses;

impl Invariant for Pauses {
    fn copies(&mut self, event: &CopyEvent<'_>) -> Holds {
        if let CopyEvent::Overstayed { host, volumes } = event {
            return Err(format!("the daemon of {host} keeps the tasks of {volumes:?} frozen beyond the limit"));
        }
        let CopyEvent::Freezing { order, volumes, limit } = event else { return Ok(()) };
        for name in *volumes {
            match order.and_then(|order| order.jobs.get(name)).map(|ordered| &ordered.job) {
                Some(Job::Save { method: Method::Paused { max_pause }, .. }) if limit <= max_pause => {}
                job => return Err(format!("the tasks of {name} are frozen for up to {limit:?}, for the job {job:?}")),
            }
        }
        Ok(())
    }
}
