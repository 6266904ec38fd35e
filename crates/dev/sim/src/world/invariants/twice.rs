//! Invariant: a task of a service with the label `skep.stop-after` never runs at the same time as its replacement. This
//! holds in network partitions, across leader changes, and with wrong clocks.

use std::collections::BTreeMap;

use skep_model::TaskId;

use super::{Holds, Invariant};
use crate::HostId;
use crate::world::engine::Place;

#[derive(Default)]
pub(crate) struct Twice {
    running: BTreeMap<Place, (TaskId, HostId)>,
}

impl Invariant for Twice {
    fn started(&mut self, place: &Place, task: &TaskId, host: HostId) -> Holds {
        match self.running.insert(place.clone(), (task.clone(), host)) {
            Some((other, there)) if other != *task => {
                Err(format!("task {task} was started on {host} while {other} of the same place ran on {there}"))
            }
            Some(_) | None => Ok(()),
        }
    }

    fn ended(&mut self, task: &TaskId) {
        self.running.retain(|_, (id, _)| id != task);
    }
}
