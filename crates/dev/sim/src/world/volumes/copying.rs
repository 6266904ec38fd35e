//! The rounds of a move: the target asks, the source reads its volume, and the data takes a while to arrive.

use std::time::Duration;

use skep_agent::volumes::must_fetch;
use skep_model::TaskId;
use skep_model::volume::{Arrival, ArrivalState, Duty};

use super::{Folder, Stage, VolumeDue, Writes};
use crate::HostId;
use crate::node_ids::host_of;
use crate::trace::Detail;
use crate::world::World;

/// Pause before the target asks again, and the time after which it gives up a source that does not serve it.
const RETRY: Duration = Duration::from_millis(100);
const PATIENCE: Duration = Duration::from_secs(10);

/// A move as its target's daemon remembers it.
pub(super) struct Fetch {
    pub(super) arrival: Arrival,
    /// Tells this attempt's rounds from those of a cancelled one.
    attempt: u64,
    source: HostId,
    rounds: u32,
    /// True while no round is under way, because the target waits for the last one.
    is_idle: bool,
    /// Time at which the source last served the target, or had a good reason not to.
    served_at: Duration,
}

pub(crate) struct Round {
    name: String,
    attempt: u64,
    step: RoundStep,
}

enum RoundStep {
    Ask,
    Receive { writes: Writes, is_last: bool, source_life: u64 },
    Install(Writes),
}

enum Refusal {
    /// The source cannot be reached, or has no grant for this target.
    NotServed,
    /// The tasks have not stopped yet.
    Wait,
    Failed(String),
}

impl World {
    /// Begins and cancels copies, as the orders say.
    pub(super) fn follow_fetch_orders(&mut self, host: HostId) {
        let Some(orders) = self.volumes.keepers[host.0].orders.clone() else { return };
        let disk = self.volumes.disks[host.0].report(|_| false);
        let mut known = std::mem::take(&mut self.volumes.keepers[host.0].fetches);
        for (name, order) in orders.into_iter().filter(|(name, order)| must_fetch(name, order, &disk)) {
            let Duty::Fetch { from, epoch, is_last, .. } = order.duty else { continue };
            let mut fetch = known.remove(&name).filter(|fetch| fetch.arrival.epoch == epoch).unwrap_or_else(|| Fetch {
                arrival: Arrival { epoch, state: copying(1) },
                attempt: self.volumes.next_serial(),
                source: host_of(&from),
                rounds: 0,
                is_idle: true,
                served_at: self.now,
            });
            if fetch.is_idle && (is_last || fetch.rounds == 0) {
                (fetch.is_idle, fetch.served_at) = (false, self.now);
                let round = Round { name: name.clone(), attempt: fetch.attempt, step: RoundStep::Ask };
                self.plan_volumes(host, Duration::ZERO, VolumeDue::Round(round));
            }
            self.volumes.keepers[host.0].fetches.insert(name, fetch);
        }
    }

    pub(super) fn round_due(&mut self, host: HostId, Round { name, attempt, step }: Round) {
        let fetches = &mut self.volumes.keepers[host.0].fetches;
        let Some(mut fetch) = fetches.remove(&name) else { return };
        let next = match step {
            _ if fetch.attempt != attempt => Ok(None),
            RoundStep::Ask => self.ask_source(host, &name, &mut fetch),
            RoundStep::Receive { source_life, .. } if !self.is_served_by(host, fetch.source, source_life) => {
                Ok(Some((RETRY, RoundStep::Ask)))
            }
            RoundStep::Receive { writes, is_last, .. } => self.receive(host, &name, &mut fetch, writes, is_last),
            RoundStep::Install(writes) => self.install(host, &name, &fetch, writes),
        };
        match next {
            Ok(Some((delay, step))) => {
                self.plan_volumes(host, delay, VolumeDue::Round(Round { name: name.clone(), attempt, step }));
            }
            Ok(None) => {}
            Err(why) => {
                self.tell(Detail::Step, format!("{host}: the copy of {name} fails: {why}"));
                fetch.arrival.state = ArrivalState::Failed(why);
            }
        }
        let marker = self.volumes.order(host, &name).map(|order| order.marker(fetch.arrival.epoch));
        let is_installed = marker.is_some() && self.volumes.disks[host.0].marker(&name) == marker.as_ref();
        if !is_installed {
            self.volumes.keepers[host.0].fetches.insert(name, fetch);
        }
        self.wake_volumes(host);
    }

    pub(super) fn is_served_by(&self, target: HostId, source: HostId, life: u64) -> bool {
        self.lives(source, life) && self.hosts[source.0].frozen_until <= self.now && self.net.reaches(target, source)
    }

    fn ask_source(&mut self, host: HostId, name: &str, fetch: &mut Fetch) -> Next {
        let order = self.volumes.order(host, name);
        let is_last = order.is_some_and(|order| matches!(order.duty, Duty::Fetch { is_last: true, .. }));
        let writes = match self.serve(host, name, fetch, is_last) {
            Ok(writes) => writes,
            Err(Refusal::Failed(why)) => return Err(why),
            Err(Refusal::NotServed) if self.now > fetch.served_at + PATIENCE => {
                return Err(format!("{} does not serve the volume", fetch.source));
            }
            Err(Refusal::NotServed) => return Ok(Some((RETRY, RoundStep::Ask))),
            Err(Refusal::Wait) => {
                fetch.served_at = self.now;
                return Ok(Some((RETRY, RoundStep::Ask)));
            }
        };
        fetch.served_at = self.now;
        let writers: Vec<TaskId> = self.writers(fetch.source, name).map(|writer| writer.id.clone()).collect();
        writers.iter().for_each(|task| self.write_volumes(task));
        self.move_reaches(if is_last { Stage::LastRound } else { Stage::Copying }, name, fetch.source, host);
        let takes = self.volumes.dice.millis(20, if is_last { 200 } else { 700 });
        Ok(Some((takes, RoundStep::Receive { writes, is_last, source_life: self.hosts[fetch.source.0].life })))
    }

    /// Reads the volume on the source.
    fn serve(&self, target: HostId, name: &str, fetch: &Fetch, is_last: bool) -> Result<Writes, Refusal> {
        let source = fetch.source;
        let is_reached = self.is_served_by(target, source, self.hosts[source.0].life);
        let order = self.volumes.order(source, name).filter(|_| is_reached).ok_or(Refusal::NotServed)?;
        let Duty::Keep { epoch, grant: Some(grant), .. } = &order.duty else { return Err(Refusal::NotServed) };
        let is_granted = grant.node == self.hosts[target.0].node_id && grant.epoch == fetch.arrival.epoch;
        if !is_granted || (is_last && !order.is_sealed()) {
            return Err(Refusal::NotServed);
        }
        let folder = self.volumes.disks[source.0].volumes.get(name);
        let folder = folder.filter(|folder| folder.marker == Some(order.marker(*epoch)));
        let folder = folder.ok_or_else(|| Refusal::Failed(format!("{source} does not have the data")))?;
        if is_last && let Some(other) = self.writers(source, name).find(|w| !grant.services.contains(&w.service)) {
            return Err(Refusal::Failed(format!("{} writes to the volume", other.name)));
        }
        if is_last && self.is_mounted(source, name) { Err(Refusal::Wait) } else { Ok(folder.writes.clone()) }
    }

    fn receive(&mut self, host: HostId, name: &str, fetch: &mut Fetch, writes: Writes, is_last: bool) -> Next {
        if self.volumes.disks[host.0].is_full {
            return Err("no space left on device".to_owned());
        }
        fetch.rounds += 1;
        if is_last {
            return Ok(Some((self.volumes.dice.millis(1, 20), RoundStep::Install(writes))));
        }
        if fetch.rounds < 3 && self.volumes.dice.percent(40) {
            fetch.arrival.state = copying(fetch.rounds + 1);
            return Ok(Some((Duration::ZERO, RoundStep::Ask)));
        }
        fetch.arrival.state = ArrivalState::CaughtUp { total_bytes: 1, expected_pause: RETRY };
        fetch.is_idle = true;
        self.move_reaches(Stage::CaughtUp, name, fetch.source, host);
        Ok(None)
    }

    /// Makes the copy the volume. A volume with its name and any data is set aside first, in a step of its own.
    fn install(&mut self, host: HostId, name: &str, fetch: &Fetch, writes: Writes) -> Next {
        let epoch = fetch.arrival.epoch;
        let is_ordered = |duty: &Duty| matches!(duty, Duty::Fetch { epoch: ordered, .. } if *ordered == epoch);
        let Some(order) = self.volumes.order(host, name).filter(|order| is_ordered(&order.duty)) else {
            return Ok(None);
        };
        let marker = Some(order.marker(epoch));
        if self.is_mounted(host, name) {
            return Err("a container uses a volume with this name".to_owned());
        }
        let (id, clock) = (self.volumes.next_serial(), self.hosts[host.0].clock(self.now));
        let disk = &mut self.volumes.disks[host.0];
        if disk.volumes.get(name).is_some_and(|folder| !folder.writes.is_empty()) {
            disk.set_aside(name, clock);
            return Ok(Some((Duration::from_millis(1), RoundStep::Install(writes))));
        }
        disk.volumes.insert(name.to_owned(), Folder { id, marker, writes });
        self.move_reaches(Stage::Installed, name, fetch.source, host);
        Ok(None)
    }
}

/// The next step of a copy with its delay, if there is one, or the reason why the copy has failed.
type Next = Result<Option<(Duration, RoundStep)>, String>;

fn copying(round: u32) -> ArrivalState {
    ArrivalState::Copying { round, done_bytes: 0, total_bytes: 1, expected_pause: None }
}
