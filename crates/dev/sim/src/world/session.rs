//! Simulates an agent's session with the leader (modelled on `agent_loop/session.rs`).
//!
//! `skep_agent::search` decides which managers the agent asks for a session. `skep_agent::session` decides when the
//! agent sends heartbeats, and when the agent gives up on a silent leader.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_agent::search::{self, Search, Unopened};
use skep_agent::session::{Due, HEARTBEAT, Session};
use skep_control::dispatch::{Heard, Tell};
use skep_model::worker::images::{HostImages, ImageOrder, ImageState};

use crate::HostId;
use crate::node_ids::host_of;
use crate::trace::Detail;
use crate::world::wire::{Down, Stream, Up};
use crate::world::{Event, World};

#[derive(Debug)]
pub(crate) struct Line {
    /// Set while there is no session.
    search: Option<Search<HostId>>,
    /// Streams that wait for an answer.
    asking: BTreeMap<u64, HostId>,
    open: Option<Open>,
    /// Manager of the last session, and whether that was lost.
    last: Option<(HostId, bool)>,
    session: Session<HostId>,
    /// The last report about the images of stacks in this session.
    images: Option<HostImages>,
}

#[derive(Debug)]
struct Open {
    stream: u64,
    manager: HostId,
    /// Time of the next planned check.
    wakes: Duration,
    heartbeat_period: Duration,
}

impl Line {
    pub(crate) fn new(now: Duration) -> Self {
        Self { search: None, asking: BTreeMap::new(), open: None, last: None, session: Session::new(now), images: None }
    }

    fn open_stream(&self) -> Option<u64> {
        self.open.as_ref().map(|o| o.stream)
    }
}

impl World {
    fn line(&mut self, host: HostId) -> Option<&mut Line> {
        self.hosts[host.0].daemon.as_mut().map(|d| &mut d.agent.line)
    }

    /// Returns the stream of the host's session.
    pub(crate) fn open_stream(&self, host: HostId) -> Option<u64> {
        self.hosts[host.0].daemon.as_ref()?.agent.line.open_stream()
    }

    /// Asks the managers that are due for a session.
    pub(crate) fn seek(&mut self, host: HostId) {
        self.rescue_if_stranded(host);
        let (now, known) = (self.now, self.hosts[host.0].known_managers.clone());
        let period = self.heartbeat_period(host);
        let Some(daemon) = &mut self.hosts[host.0].daemon else { return };
        let line = &mut daemon.agent.line;
        if line.open.is_some() {
            return;
        }
        let last = line.last;
        let search = line.search.get_or_insert_with(|| Search::new(last, now).with_heartbeat_period(period));
        search.know(known, now, &mut || self.dice.wire.number() as u32);
        let (due, next) = (search.due(now), search.next(now));
        let life = self.hosts[host.0].life;
        for manager in due {
            self.stream_ids += 1;
            let id = self.stream_ids;
            let node_id = self.hosts[host.0].node_id.clone();
            self.streams.insert(id, Stream::new(host, node_id, manager));
            if let Some(line) = self.line(host) {
                line.asking.insert(id, manager);
            }
            let role = self.hosts[host.0].role;
            self.send_up(id, Up::Hello(role));
            let period = self.hosts[host.0].saved.as_ref().and_then(|set| set.large_swarm_period());
            self.after(search::open_deadline(period, false), Event::OpenDeadline { host, life, stream: id });
        }
        self.at(next.max(now + Duration::from_millis(1)), Event::Seek { host, life });
    }

    pub(crate) fn open_deadline(&mut self, host: HostId, stream: u64) {
        self.unopened(host, stream, Unopened::Failed);
    }

    /// Handles a manager's refusal to open a session.
    pub(crate) fn unopened(&mut self, host: HostId, stream: u64, why: Unopened<HostId>) {
        let now = self.now;
        let Some(daemon) = &mut self.hosts[host.0].daemon else { return };
        let line = &mut daemon.agent.line;
        let Some(manager) = line.asking.remove(&stream) else { return };
        if let Some(search) = &mut line.search {
            search.answered(manager, why, now, &mut || self.dice.wire.number() as u32);
        }
        self.agent_closes(stream);
        self.seek(host);
    }

    fn opened(&mut self, host: HostId, stream: u64) {
        let now = self.now;
        let Some(line) = self.line(host) else { return };
        let Some(manager) = line.asking.remove(&stream) else { return };
        line.search = None;
        line.images = None;
        line.open = Some(Open { stream, manager, wakes: now, heartbeat_period: HEARTBEAT });
        line.session.begin(manager, HEARTBEAT, now);
        for other in std::mem::take(&mut line.asking).into_keys() {
            self.agent_closes(other);
        }
        if let Some(daemon) = &mut self.hosts[host.0].daemon {
            daemon.agent.reports.send_all_again();
        }
        self.report(host);
        self.report_volumes_again(host);
        self.send_heartbeat(host);
        self.plan_check(host);
    }

    /// Ends the session. `lost` is true if the leader fell silent.
    pub(crate) fn line_ended(&mut self, host: HostId, lost: bool) {
        let Some(open) = self.line(host).and_then(|line| line.open.take()) else { return };
        self.agent_closes(open.stream);
        if let Some(line) = self.line(host) {
            line.last = Some((open.manager, lost));
        }
        self.seek(host);
    }

    /// Sends a heartbeat if one is due, or gives up a silent leader.
    pub(crate) fn beat(&mut self, host: HostId, stream: u64) {
        let now = self.now;
        let Some(line) = self.line(host).filter(|l| l.open_stream() == Some(stream)) else { return };
        // A change of the period has planned another check.
        let Some(open) = line.open.as_ref().filter(|open| open.wakes <= now) else { return };
        match line.session.due(open.wakes, now) {
            Due::Lost => return self.line_ended(host, true),
            Due::Heartbeat => self.send_heartbeat(host),
            Due::Nothing => {}
        }
        self.plan_check(host);
    }

    fn plan_check(&mut self, host: HostId) {
        let (now, life) = (self.now, self.hosts[host.0].life);
        let Some(line) = self.line(host) else { return };
        let Some(open) = &mut line.open else { return };
        open.wakes = line.session.wakes_at(now, |heartbeat| heartbeat);
        let (at, stream) = (open.wakes, open.stream);
        self.at(at, Event::Beat { host, life, stream });
    }

    fn heartbeat_period(&self, host: HostId) -> Duration {
        self.hosts[host.0].saved.as_ref().and_then(|set| set.large_swarm_period()).unwrap_or(HEARTBEAT)
    }

    /// Takes over the period of the host's assignments.
    fn follow_period(&mut self, host: HostId) {
        let (now, period) = (self.now, self.heartbeat_period(host));
        let Some(line) = self.line(host) else { return };
        let Some(open) = line.open.as_mut().filter(|open| open.heartbeat_period != period) else { return };
        open.heartbeat_period = period;
        line.session.set_period(period, now);
        self.send_heartbeat(host);
        self.plan_check(host);
    }

    fn send_heartbeat(&mut self, host: HostId) {
        let Some(stream) = self.open_stream(host) else { return };
        let sent = self.hosts[host.0].since_boot(self.now);
        let sent = u64::try_from(sent.as_nanos()).unwrap_or(u64::MAX);
        self.send_up(stream, Up::Said(Heard::Heartbeat(sent)));
    }

    /// Tells the leader that the daemon is about to restart.
    pub(crate) fn announce_restart(&mut self, host: HostId) {
        if let Some(stream) = self.open_stream(host) {
            self.send_up(stream, Up::Restarts);
        }
    }

    /// Sends the unsent statuses, if there is a session.
    pub(crate) fn report(&mut self, host: HostId) {
        let Some(stream) = self.open_stream(host) else { return };
        while let Some(daemon) = &mut self.hosts[host.0].daemon {
            let reports = daemon.agent.reports.take();
            if reports.is_empty() {
                return;
            }
            self.send_up(stream, Up::Said(Heard::Reports(reports)));
        }
    }

    /// Answers the orders to fetch images. Every host has every image at once, except those named `absent`.
    fn report_images(&mut self, host: HostId, stream: u64) {
        let there = &mut self.hosts[host.0];
        let (Some(daemon), Some(set)) = (&mut there.daemon, &there.saved) else { return };
        let report = HostImages::of(&set.images, |name| match set.images.get(name)? {
            _ if !name.starts_with("absent") => Some(ImageState::Present),
            ImageOrder::Fetch { attempt, .. } => Some(ImageState::failed(*attempt, "no such image")),
            ImageOrder::Watch => None,
        });
        let sent = &mut daemon.agent.line.images;
        if sent.as_ref().map_or(!report.images.is_empty(), |sent| *sent != report) {
            *sent = Some(report.clone());
            self.send_up(stream, Up::Said(Heard::Images(Box::new(report))));
        }
    }

    pub(crate) fn agent_hears(&mut self, id: u64, message: Down) {
        let now = self.now;
        let Some(host) = self.streams.get(&id).filter(|s| s.agent_open).map(|s| s.agent) else {
            if matches!(message, Down::Closed) {
                self.streams.remove(&id);
            }
            return;
        };
        if matches!(message, Down::Closed)
            && let Some(stream) = self.streams.get_mut(&id)
        {
            stream.manager_open = false;
        }
        let Some(line) = self.line(host) else { return };
        if line.asking.contains_key(&id) {
            return match message {
                Down::Welcome(managers) => {
                    self.told_managers(host, managers);
                    self.opened(host, id);
                }
                Down::Elsewhere(leader) => self.unopened(host, id, Unopened::Elsewhere(leader)),
                Down::Removed => self.was_removed(host, id),
                _ => self.unopened(host, id, Unopened::Failed),
            };
        }
        if line.open_stream() != Some(id) {
            return;
        }
        line.session.heard(now);
        match message {
            Down::Heartbeat(sent) => {
                let is_next_due = line.session.answered(now);
                if line.session.is_current() {
                    self.answered_heartbeat(host, Duration::from_nanos(sent));
                }
                if is_next_due {
                    self.send_heartbeat(host);
                }
            }
            Down::Tell(Tell::Managers(managers)) => {
                self.told_managers(host, managers.iter().map(|(id, _)| host_of(id)).collect());
            }
            Down::Tell(Tell::Role(role)) => self.told_role(host, role),
            Down::Tell(Tell::Complete { results_in, set, .. }) => {
                line.session.complete(results_in);
                *self.hosts[host.0].change_assignments(now) = Some(*set);
                self.take_assignments(host, true);
                self.follow_period(host);
                self.send_up(id, Up::Said(Heard::Applied(results_in)));
                self.report_images(host, id);
            }
            Down::Tell(Tell::Incremental { applies_to, results_in, change, .. }) => {
                if !line.session.incremental(applies_to, results_in) {
                    return self.send_up(id, Up::Said(Heard::Resync));
                }
                if let Some(set) = self.hosts[host.0].change_assignments(now) {
                    set.apply(*change);
                }
                self.take_assignments(host, true);
                self.follow_period(host);
                self.send_up(id, Up::Said(Heard::Applied(results_in)));
                self.report_images(host, id);
            }
            Down::Closed => {
                if self.trace_on {
                    self.tell(Detail::Step, format!("{host}: the manager closed the session"));
                }
                self.line_ended(host, true);
            }
            Down::Welcome(_) | Down::Elsewhere(_) | Down::Removed => {}
        }
    }
}
