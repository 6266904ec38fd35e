//! The *gate*, a lock that keeps the set of containers that write to a volume fixed while those containers are frozen,
//! for example for a backup.
//!
//! An operation that would change this set, such as a container's start, must hold a [`Pass`] for the volume. A freeze
//! closes the gate, and holds a [`Closure`] for as long as the gate is closed. The freeze waits until all passes for
//! its volumes are dropped, and new operations must wait until the gate opens again.
//!
//! The holder of a pass must not wait for another pass, or for a container's operation lock.

use std::collections::{BTreeMap, BTreeSet};

use tokio::sync::watch;

type Volumes = BTreeSet<String>;

#[derive(Clone, Default)]
pub(crate) struct Gate {
    state: watch::Sender<State>,
}

#[derive(Default)]
struct State {
    last_number: u64,
    passes: BTreeMap<u64, Volumes>,
    closures: BTreeMap<u64, (Volumes, Phase)>,
}

#[derive(Clone, PartialEq, Eq)]
enum Phase {
    WaitingForPasses,
    Holding,
    /// An operation that cannot wait has begun. The text says which.
    Interrupted(String),
}

pub(crate) struct Pass {
    gate: Gate,
    number: u64,
}

pub(crate) struct Closure {
    gate: Gate,
    number: u64,
}

impl State {
    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    fn is_closed(&self, volumes: &Volumes) -> bool {
        self.closures.values().any(|(closed, _)| !closed.is_disjoint(volumes))
    }

    fn add_pass(&mut self, volumes: &Volumes) -> u64 {
        let number = self.next_number();
        self.passes.insert(number, volumes.clone());
        number
    }
}

impl Gate {
    pub(crate) fn try_enter(&self, volumes: &Volumes) -> Option<Pass> {
        let mut number = None;
        self.state.send_if_modified(|state| {
            number = (!state.is_closed(volumes)).then(|| state.add_pass(volumes));
            false
        });
        number.map(|number| Pass { gate: self.clone(), number })
    }

    /// Waits until none of the volumes is frozen.
    pub(crate) async fn enter(&self, volumes: &Volumes) -> Pass {
        let mut changes = self.state.subscribe();
        loop {
            if let Some(pass) = self.try_enter(volumes) {
                return pass;
            }
            let _ = changes.changed().await;
        }
    }

    /// Enters at once, and ends the freezes that hold one of the volumes.
    pub(crate) fn interrupt(&self, volumes: &Volumes, reason: &str) -> Pass {
        let mut number = 0;
        self.state.send_modify(|state| {
            number = state.add_pass(volumes);
            for (closed, phase) in state.closures.values_mut() {
                if *phase == Phase::Holding && !closed.is_disjoint(volumes) {
                    *phase = Phase::Interrupted(reason.to_owned());
                }
            }
        });
        Pass { gate: self.clone(), number }
    }

    pub(crate) fn close(&self, volumes: Volumes) -> Closure {
        let mut number = 0;
        self.state.send_modify(|state| {
            number = state.next_number();
            state.closures.insert(number, (volumes, Phase::WaitingForPasses));
        });
        Closure { gate: self.clone(), number }
    }
}

impl Closure {
    /// Number that no other closure of this gate has.
    pub(crate) fn number(&self) -> u64 {
        self.number
    }

    /// Waits until no operation has a pass for one of the volumes.
    pub(crate) async fn hold(&self) {
        let mut changes = self.gate.state.subscribe();
        while !self.gate.state.send_if_modified(|state| self.try_hold(state)) {
            let _ = changes.changed().await;
        }
    }

    fn try_hold(&self, state: &mut State) -> bool {
        let Some((volumes, phase)) = state.closures.get_mut(&self.number) else { return false };
        let is_free = state.passes.values().all(|passed| passed.is_disjoint(volumes));
        if is_free {
            *phase = Phase::Holding;
        }
        is_free
    }

    pub(crate) fn interruption(&self) -> Option<String> {
        match self.gate.state.borrow().closures.get(&self.number) {
            Some((_, Phase::Interrupted(reason))) => Some(reason.clone()),
            Some(_) | None => None,
        }
    }

    pub(crate) async fn interrupted(&self) -> String {
        let mut changes = self.gate.state.subscribe();
        loop {
            if let Some(reason) = self.interruption() {
                return reason;
            }
            let _ = changes.changed().await;
        }
    }
}

impl Drop for Pass {
    fn drop(&mut self) {
        self.gate.state.send_modify(|state| drop(state.passes.remove(&self.number)));
    }
}

impl Drop for Closure {
    fn drop(&mut self) {
        self.gate.state.send_modify(|state| drop(state.closures.remove(&self.number)));
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn volumes(names: &[&str]) -> Volumes {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn a_freeze_waits_for_operations_on_its_volumes_and_keeps_new_ones_out() {
        let gate = Gate::default();
        let starting = gate.try_enter(&volumes(&["data", "logs"])).unwrap();
        let closure = gate.close(volumes(&["data"]));
        assert!(closure.hold().now_or_never().is_none());
        assert!(gate.try_enter(&volumes(&["data"])).is_none());
        let _unrelated = gate.try_enter(&volumes(&["logs"])).unwrap();
        drop(starting);
        assert!(closure.hold().now_or_never().is_some());
        drop(closure);
        assert!(gate.try_enter(&volumes(&["data"])).is_some());
    }

    #[test]
    fn a_stop_ends_the_freezes_that_hold_and_delays_those_that_wait() {
        let gate = Gate::default();
        let [holding, waiting, unrelated] = ["data", "data", "logs"].map(|name| gate.close(volumes(&[name])));
        holding.hold().now_or_never().unwrap();
        unrelated.hold().now_or_never().unwrap();
        let stopping = gate.interrupt(&volumes(&["data"]), "stopped");
        assert_eq!([&holding, &waiting, &unrelated].map(Closure::interruption), [Some("stopped".into()), None, None]);
        assert!(waiting.hold().now_or_never().is_none());
        drop(stopping);
        assert!(waiting.hold().now_or_never().is_some());
    }
}
