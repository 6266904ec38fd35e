//! Simulates the move of a volume to another host. `skep_agent::volumes::fetch` decides the steps. In each round of
//! copying, the old host reads its volume, and the data takes a while to arrive.

use std::time::Duration;

use skep_agent::volumes::fetch::{Event, Fetch, Step, Summary, is_last_due};
use skep_agent::volumes::must_fetch;
use skep_agent::volumes::round::{Failure, Round};
use skep_model::data::volume::{Arrival, ArrivalState, OrderKind};

use super::link::{Link, Obstacle, POLL};
use super::{Folder, Stage, VolumeDue, Writes};
use crate::HostId;
use crate::node_ids::host_of;
use crate::trace::Detail;
use crate::world::World;

/// A move as its target's daemon remembers it.
pub(super) struct Fetcher {
    pub(super) arrival: Arrival,
    fetch: Fetch,
    name: String,
    /// Tells this attempt's timers from those of a cancelled one.
    attempt: u64,
    source: HostId,
    link: Option<Link>,
    /// Content of the staging folder.
    staged: Writes,
    /// The step that is under way.
    taken: Option<Step>,
}

pub(crate) struct FetchDue {
    attempt: u64,
    work: Work,
    /// Time at which the work was first due.
    since: Duration,
}

enum Work {
    PullImages,
    Read(Round),
    Receive { writes: Writes, took: Duration },
    Install,
}

impl World {
    /// Begins and cancels copies, as the orders say, and takes their next steps.
    pub(super) fn follow_fetch_orders(&mut self, host: HostId) {
        let Some(orders) = self.volumes.keepers[host.0].orders.clone() else { return };
        let disk = self.volumes.disks[host.0].report(|_| false);
        let mut known = std::mem::take(&mut self.volumes.keepers[host.0].fetches);
        for (name, order) in orders.into_iter().filter(|(name, order)| must_fetch(name, order, &disk)) {
            let OrderKind::Fetch { from, epoch, .. } = order.kind else { continue };
            let running = known.remove(&name).filter(|fetcher| fetcher.arrival.epoch == epoch);
            let mut fetcher = running.unwrap_or_else(|| self.begin_fetch(host, name.clone(), host_of(&from), epoch));
            if !matches!(fetcher.arrival.state, ArrivalState::Failed(_)) {
                self.step_fetch(host, &mut fetcher);
            }
            self.volumes.keepers[host.0].fetches.insert(name, fetcher);
        }
    }

    fn begin_fetch(&mut self, host: HostId, name: String, source: HostId, epoch: u64) -> Fetcher {
        let fetch = Fetch::new(self.now);
        let (arrival, attempt) = (Arrival { epoch, state: fetch.state() }, self.volumes.next_serial());
        let fetcher = Fetcher { arrival, fetch, name, attempt, source, link: None, staged: Writes::new(), taken: None };
        let pulls_take = self.volumes.dice.millis(0, 500);
        self.plan_fetch(host, &fetcher, pulls_take, Work::PullImages);
        fetcher
    }

    fn plan_fetch(&mut self, host: HostId, fetcher: &Fetcher, delay: Duration, work: Work) {
        let due = FetchDue { attempt: fetcher.attempt, work, since: self.now + delay };
        self.plan_volumes(host, delay, VolumeDue::Fetch(due));
    }

    fn step_fetch(&mut self, host: HostId, fetcher: &mut Fetcher) {
        let step = fetcher.fetch.next_step(is_last_due(self.volumes.order(host, &fetcher.name)), self.now);
        let before = std::mem::replace(&mut fetcher.arrival.state, fetcher.fetch.state());
        if let (ArrivalState::Copying { .. }, ArrivalState::CaughtUp { .. }) = (before, &fetcher.arrival.state) {
            self.move_reaches(Stage::CaughtUp, &fetcher.name, fetcher.source, host);
        }
        if fetcher.taken.as_ref() == Some(&step) {
            return;
        }
        self.tell(Detail::Step, format!("{host}: the fetch of {}: {step:?}", fetcher.name));
        fetcher.taken = Some(step.clone());
        match step {
            Step::AwaitTurn => {
                fetcher.fetch.note(Event::GotTurn, self.now);
                self.step_fetch(host, fetcher);
            }
            Step::Copy(round) => self.plan_fetch(host, fetcher, Duration::ZERO, Work::Read(round)),
            Step::RestUntil(until) => self.plan_volumes(host, until - self.now, VolumeDue::Keep),
            Step::Install => self.plan_fetch(host, fetcher, Duration::from_millis(1), Work::Install),
            Step::GiveUp(_) => {}
        }
    }

    pub(super) fn fetch_due(&mut self, host: HostId, due: FetchDue) {
        let fetches = &mut self.volumes.keepers[host.0].fetches;
        let found = fetches.extract_if(.., |_, fetcher| fetcher.attempt == due.attempt).next();
        let Some((name, mut fetcher)) = found else { return };
        if let Err(obstacle) = self.work_on_fetch(host, &mut fetcher, &due.work) {
            match obstacle.failure_after(self.now - due.since) {
                Some(failure) => {
                    (fetcher.link, fetcher.taken) = (None, None);
                    fetcher.fetch.note(Event::Failed(failure), self.now);
                }
                None => self.plan_volumes(host, POLL, VolumeDue::Fetch(due)),
            }
        }
        let marker = self.volumes.order(host, &name).map(|order| order.marker(fetcher.arrival.epoch));
        let is_installed = marker.is_some() && self.volumes.disks[host.0].marker(&name) == marker.as_ref();
        if !is_installed {
            self.volumes.keepers[host.0].fetches.insert(name, fetcher);
        }
        self.wake_volumes(host);
    }

    fn work_on_fetch(&mut self, host: HostId, fetcher: &mut Fetcher, work: &Work) -> Result<(), Obstacle> {
        let link = fetcher.link.unwrap_or_else(|| self.link_to(fetcher.source));
        match work {
            Work::PullImages => fetcher.fetch.note(Event::ImagesPulled, self.now),
            Work::Read(round) => {
                self.check_link(host, link)?;
                fetcher.link = Some(link);
                self.serve(host, fetcher, *round)?;
            }
            Work::Receive { writes, took } => {
                self.check_arrival(host, link)?;
                (fetcher.staged, fetcher.taken) = (writes.clone(), None);
                fetcher.fetch.note(Event::Copied(Summary { took: *took, total_bytes: 1 }), self.now);
            }
            Work::Install => self.install(host, fetcher),
        }
        Ok(())
    }

    /// Reads the volume on the source, and sends it.
    fn serve(&mut self, target: HostId, fetcher: &Fetcher, round: Round) -> Result<(), Obstacle> {
        let (source, name) = (fetcher.source, &fetcher.name);
        let grant = self.volumes.order(source, name).and_then(|order| order.grant());
        let caller = &self.hosts[target.0].node_id;
        let grant = grant.filter(|grant| grant.node == *caller && grant.epoch == fetcher.arrival.epoch);
        let grant = grant.ok_or_else(Obstacle::not_granted)?;
        let writes = self.served_folder(source, name)?.writes.clone();
        if round == Round::Last {
            if grant.stop_within.is_none() {
                return Err(Obstacle::Awaited(Failure::Final(format!("{source} has no order to stop its tasks"))));
            }
            if let Some(other) = self.writers(source, name).find(|writer| !grant.services.contains(&writer.service)) {
                return Err(Obstacle::refused(format!("{} writes to the volume", other.name)));
            }
            if self.is_mounted(source, name) {
                self.plan_fetch(target, fetcher, POLL, Work::Read(round));
                return Ok(());
            }
        }
        self.let_write(source, std::slice::from_ref(name));
        let (stage, most_millis) = if round == Round::Last { (Stage::LastRound, 200) } else { (Stage::Copying, 400) };
        self.move_reaches(stage, name, source, target);
        let took = self.volumes.dice.millis(20, most_millis);
        self.plan_fetch(target, fetcher, took, Work::Receive { writes, took });
        Ok(())
    }

    /// Makes the copy the volume. A volume with its name and any data is set aside first, in a step of its own.
    fn install(&mut self, host: HostId, fetcher: &mut Fetcher) {
        let (name, epoch) = (&fetcher.name, fetcher.arrival.epoch);
        let is_ordered =
            |kind: &OrderKind| matches!(kind, OrderKind::Fetch { epoch: ordered, .. } if *ordered == epoch);
        let Some(order) = self.volumes.order(host, name).filter(|order| is_ordered(&order.kind)) else { return };
        let marker = Some(order.marker(epoch));
        if self.is_mounted(host, name) {
            fetcher.arrival.state = ArrivalState::Failed("a container uses a volume with this name".to_owned());
            return;
        }
        let (id, clock) = (self.volumes.next_serial(), self.hosts[host.0].clock(self.now));
        let disk = &mut self.volumes.disks[host.0];
        if disk.volumes.get(name).is_some_and(|folder| !folder.writes.is_empty()) {
            disk.set_aside(name, clock);
            return self.plan_fetch(host, fetcher, Duration::from_millis(1), Work::Install);
        }
        disk.volumes.insert(name.clone(), Folder { id, marker, writes: fetcher.staged.clone(), block_key: None });
        self.move_reaches(Stage::Installed, name, fetcher.source, host);
    }
}
