//! Fencing on the host, for a task that must be the only writer of shared storage (ADR 0022).
//!
//! It decides when such a task may start, and when it must stop because the host is cut off from the swarm. The
//! leader's half, which delays the failover, is `control::only_writer`.
//!
//! Times are durations since the host's boot.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_model::worker::assignment::{Guard, Predecessor};
use skep_model::{TaskId, Timestamp};

use crate::task::TaskMachine;

/// A leader's answer is recent for at least this long: the leader's own node is answered only once a second.
const RECENT: Duration = Duration::from_secs(3);

/// The guards of this host's tasks.
#[derive(Clone, Debug, Default)]
pub(crate) struct Guards {
    told: BTreeMap<TaskId, Guard>,
    /// For each task whose predecessor's node is down: the leader's time of that verdict, and when it arrived here.
    away: BTreeMap<TaskId, (Timestamp, Duration)>,
}

/// Stop of a task on a host that is cut off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Retreat {
    /// Silence of the leader after which the task gets its stop signal.
    pub(crate) after: Duration,
    pub(crate) grace: Duration,
}

impl Guards {
    pub(crate) fn assign(&mut self, guards: &BTreeMap<TaskId, Guard>, now: Duration) {
        self.told.clone_from(guards);
        let before = std::mem::take(&mut self.away);
        for (id, guard) in guards {
            if let Predecessor::Away(since) = guard.predecessor {
                let known = before.get(id).copied().filter(|(known, _)| *known == since);
                self.away.insert(id.clone(), known.unwrap_or((since, now)));
            }
        }
    }

    pub(crate) fn tasks(&self) -> impl Iterator<Item = &TaskId> {
        self.told.keys()
    }

    /// The task's guard, if the spec or this host's volumes show that its storage is shared.
    pub(crate) fn of(&self, machine: &TaskMachine) -> Option<&Guard> {
        self.told.get(&machine.task().id).filter(|guard| guard.is_shared || machine.has_shared_volume())
    }

    /// Whether the task may start. It needs a recent answer of a leader, because a host that is out of touch does not
    /// know whether the task was replaced. `answered` is the time at which the last answered heartbeat was sent.
    pub(crate) fn allow_start(&self, machine: &TaskMachine, answered: Option<Duration>, now: Duration) -> bool {
        let Some(guard) = self.of(machine) else { return true };
        let is_in_touch = answered.is_some_and(|sent| now.saturating_sub(sent) < RECENT.max(guard.delay / 3));
        let has_predecessor_ended = match guard.predecessor {
            Predecessor::Ended => true,
            Predecessor::Away(_) => {
                self.away.get(&machine.task().id).is_some_and(|(_, told)| *told + guard.delay <= now)
            }
            Predecessor::Stopping => false,
        };
        is_in_touch && has_predecessor_ended
    }

    /// The task's stop on a host that is cut off; `None` if it runs on. It is killed after five sixths of the delay, at
    /// the latest. The leader counts the delay from a later moment than the last answered heartbeat, so it is over
    /// before its replacement starts.
    pub(crate) fn retreat(&self, machine: &TaskMachine) -> Option<Retreat> {
        let may_write = machine.may_run() && !machine.is_dormant();
        let guard = self.of(machine).filter(|guard| guard.stops_when_alone && may_write)?;
        let grace = machine.task().stop_grace_period().min(guard.delay / 3);
        let retreat = Retreat { after: guard.delay * 5 / 6 - grace, grace };
        debug_assert!(retreat.after + retreat.grace <= guard.delay, "the task may outlast the failover delay");
        Some(retreat)
    }
}
