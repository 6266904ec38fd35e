//! The results of the leader's test requests to one running task: the task's last answers, the ports on which
//! it listens, and when it is checked next.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

use skep_model::Timestamp;
use skep_model::monitoring::explain::Listener;
use skep_model::monitoring::verdict::{PageAnswer, SiteVerdict, is_server_fault};
use skep_model::services::service::{Protocol, PublishMode, Service};
use skep_model::services::task::Task;

use super::backends::ExpectedPorts;
use super::sites::{Page, Site};
use crate::explain::probes::Target;

/// Time between two checks of a task that is well.
pub(super) const PERIOD: Duration = Duration::from_secs(10);
/// The same during a deploy.
pub(super) const RELEASE_PERIOD: Duration = Duration::from_secs(1);
/// The same for a task with trouble.
const TROUBLE_PERIOD: Duration = Duration::from_secs(5);
/// The same for a task that has just started. It grows with the task's age.
const FIRST_PAUSE: Duration = Duration::from_millis(25);
/// Time limit for a page with its redirects. Two in a row and a period fit into half a minute.
pub const PAGE_TIMEOUT: Duration = Duration::from_secs(8);
/// Least time between the two failed checks that confirm trouble.
const CONFIRMATION: Duration = Duration::from_secs(3);
/// Time after which a task counts as started, whatever it does.
const LONG_RUN: Duration = Duration::from_mins(10);
/// The lowest port that the kernel hands out by itself. Such ports differ from task to task.
pub(super) const FIRST_EPHEMERAL_PORT: u16 = 32_768;

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Trouble {
    /// Nothing listens on this port, to which a route leads.
    RouteClosed(u16),
    /// The same for a published port.
    PortClosed(u16),
    /// A backend's new task has not opened this port, and still has time for that.
    NotYetListening(u16),
    Answer {
        url: String,
        answer: PageAnswer,
    },
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) enum State {
    #[default]
    Unknown,
    Well,
    /// The times are those of the first and the last check that have failed in a row.
    Troubled {
        trouble: Trouble,
        since: Timestamp,
        until: Timestamp,
    },
}

/// The facts about a service that decide how its tasks are checked.
pub(super) struct Watch<'a> {
    pub(super) site: &'a Site,
    pub(super) service: &'a Service,
    pub(super) verdict: &'a SiteVerdict,
    /// The beginning of its deploy or rollback, while that is under way.
    pub(super) release: Option<Timestamp>,
    /// True if another service waits until this one listens.
    pub(super) is_awaited: bool,
    /// Only for a backend.
    pub(super) expected: Option<ExpectedPorts>,
}

/// The timing of one kind of check.
#[derive(Default)]
struct Turn {
    began_at: Timestamp,
    is_under_way: bool,
    /// Beginning of the last check that has ended.
    known_at: Timestamp,
}

#[derive(Default)]
pub(super) struct Observations {
    pub(super) state: State,
    /// True if it has passed a check, or has run for long.
    pub(super) has_started: bool,
    /// The port to which routes without one lead for this task.
    pub(super) implied_port: Option<u16>,
    pub(super) answers: Vec<(Page, PageAnswer)>,
    pub(super) listeners: Option<Vec<Listener>>,
    /// The ports that were open in the look before the last.
    earlier_ports: BTreeSet<u16>,
    /// True if the ports were looked at since the task has started, which tells what its successors may listen on.
    has_usual_ports: bool,
    first_seen: Timestamp,
    address: Option<Ipv4Addr>,
    pages: Vec<Page>,
    wants_listeners: bool,
    release: Option<Timestamp>,
    visit: Turn,
    look: Turn,
}

/// Returns the next multiple of the period, so that all checks wake the leader and each host together.
pub(super) fn next_beat(last: Timestamp, period: Duration) -> Timestamp {
    let period = Timestamp::ZERO.plus(period).0;
    Timestamp((last.0 / period + 1) * period)
}

impl Turn {
    fn begin(&mut self, now: Timestamp) {
        (self.began_at, self.is_under_way) = (now, true);
    }

    fn end(&mut self) {
        (self.known_at, self.is_under_way) = (self.began_at, false);
    }
}

impl Observations {
    pub(super) fn new(task: &Task, now: Timestamp) -> Self {
        Self { first_seen: now, has_started: now.since(task.meta.updated_at) > LONG_RUN, ..Self::default() }
    }

    pub(super) fn needs_checks(&self) -> bool {
        self.wants_listeners || !self.pages.is_empty()
    }

    pub(super) fn is_well(&self) -> bool {
        self.state == State::Well
    }

    /// Returns the trouble, if checks have found it for at least this long.
    pub(super) fn trouble_for(&self, time: Duration) -> Option<&Trouble> {
        match &self.state {
            State::Troubled { trouble, since, until } if until.since(*since) >= time => Some(trouble),
            State::Unknown | State::Well | State::Troubled { .. } => None,
        }
    }

    pub(super) fn confirmed_trouble(&self) -> Option<&Trouble> {
        self.trouble_for(CONFIRMATION)
    }

    pub(super) fn open_ports(&self) -> impl Iterator<Item = u16> {
        self.listeners.iter().flatten().filter(|listener| !listener.is_loopback).map(|listener| listener.port)
    }

    pub(super) fn listens_on(&self, port: u16) -> bool {
        self.open_ports().any(|open| open == port)
    }

    pub(super) fn has_kept_listening_on(&self, port: u16) -> bool {
        self.earlier_ports.contains(&port) && self.listens_on(port)
    }

    /// Whether it listens on a port that is not expected, or on this one only for itself.
    pub(super) fn listens_in_place_of(&self, port: u16, is_expected: impl Fn(u16) -> bool) -> bool {
        let has_port = self.listeners.iter().flatten().any(|it| it.port == port);
        // The port may have opened since the last request was refused.
        !self.listens_on(port) && (has_port || self.open_ports().any(|open| !is_expected(open)))
    }

    /// Takes the service's present routes and ports, and judges the last answers by them.
    pub(super) fn follow(&mut self, watch: &Watch<'_>, task: &Task) {
        let Watch { site, service, verdict, release, is_awaited, ref expected } = *watch;
        self.release = release;
        let attachment = task.networks.iter().find(|own| Some(&own.network_id) == site.network.as_ref());
        self.address = attachment.map(|own| own.address.addr());
        self.implied_port = site.implied_port.map(|present| self.choose_port(task, present));
        let own_port =
            |port: u16| if site.implied_port == Some(port) { self.implied_port.unwrap_or(port) } else { port };
        let mut pages = Vec::new();
        let mut silent_ports = Vec::new();
        for (port, page) in &site.routed {
            match page.clone() {
                Some(mut page) if self.address.is_some() => {
                    page.server.port = own_port(*port);
                    pages.push(page);
                }
                Some(_) | None => silent_ports.push(own_port(*port)),
            }
        }
        if pages != self.pages {
            (self.pages, self.state) = (pages, State::Unknown);
        }
        let published = Target::published(service).filter(|target| target.protocol == Protocol::Tcp);
        // The mesh leads to an old task by the service's present ports. Those of a host stay as they were.
        let leads_to_task =
            |port: &u16| task.ports.iter().any(|own| own.target_port == *port || own.mode == PublishMode::Ingress);
        let published = BTreeSet::from_iter(published.map(|target| target.port).filter(leads_to_task));
        let has_other_way =
            !site.routed.is_empty() || Target::published(service).any(|target| target.protocol != Protocol::Tcp);
        let is_refused = self.answers.iter().any(|(_, answer)| *answer == PageAnswer::Refused);
        // A backend's ports matter only to its successors, so the looks end once it has had time to open all.
        let is_young_backend = expected.is_some() && self.look.known_at.since(task.meta.updated_at) < LONG_RUN;
        self.wants_listeners =
            is_awaited || is_young_backend || is_refused || !published.is_empty() || !silent_ports.is_empty();
        // A host of an older release never tells the listeners.
        let lacks_listeners = self.wants_listeners
            && self.listeners.is_none()
            && self.look.known_at.since(self.first_seen) < CONFIRMATION;
        if !self.has_answers() || lacks_listeners {
            return;
        }
        let closed = self.listeners.as_ref().and_then(|_| {
            let of_route = silent_ports.into_iter().find(|port| !self.listens_on(*port)).map(Trouble::RouteClosed);
            let is_shut = !has_other_way && !published.iter().any(|port| self.listens_on(*port));
            let needed = verdict
                .needed_ports(service)
                .find(|port| published.contains(port) && !self.listens_on(*port))
                .or(published.first().copied().filter(|_| is_shut));
            let unopened = expected.as_ref().and_then(|expected| self.unopened_port(expected));
            of_route.or(needed.map(Trouble::PortClosed)).or(unopened.map(Trouble::NotYetListening))
        });
        let found = self
            .bad_answer(verdict)
            .map(|trouble| (trouble, self.visit.known_at))
            .or(closed.map(|trouble| (trouble, self.look.known_at)));
        self.state = match (found, &self.state) {
            (None, _) => State::Well,
            (Some((trouble, until)), State::Troubled { since, .. }) => {
                State::Troubled { trouble, since: *since, until }
            }
            (Some((trouble, until)), State::Unknown | State::Well) => State::Troubled { trouble, since: until, until },
        };
        self.has_started |= self.is_well();
    }

    /// A task that listens on a new port has other settings than the last, and is not held to their ports.
    fn unopened_port(&self, expected: &ExpectedPorts) -> Option<u16> {
        let has_new_port = self.open_ports().any(|port| port < FIRST_EPHEMERAL_PORT && !expected.ports.contains(&port));
        let has_time = !self.has_started && self.look.known_at.since(self.first_seen) < expected.patience;
        expected.ports.iter().copied().find(|port| !self.listens_on(*port)).filter(|_| has_time && !has_new_port)
    }

    /// Takes the image's only exposed port. Release 0.2.0 always took 80, so a task that listens only there keeps it.
    fn choose_port(&self, task: &Task, present: u16) -> u16 {
        let exposed = task.status.container.as_ref().and_then(|container| container.exposed_port).unwrap_or(80);
        let open = [present, exposed, 80].into_iter().find(|port| self.listens_on(*port));
        open.unwrap_or(if self.listeners.is_some() { exposed } else { present })
    }

    fn has_answers(&self) -> bool {
        self.pages.is_empty() || self.answers.iter().map(|(page, _)| page).eq(&self.pages)
    }

    fn bad_answer(&self, verdict: &SiteVerdict) -> Option<Trouble> {
        self.answers.iter().filter(|(page, _)| self.pages.contains(page)).find_map(|(page, answer)| {
            let url = page.url();
            match answer {
                PageAnswer::Refused if page.is_guessed => Some(Trouble::PortClosed(page.server.port)),
                PageAnswer::Refused => Some(Trouble::RouteClosed(page.server.port)),
                _ if page.is_guessed && !verdict.pages.contains(&url) => None,
                PageAnswer::Status(400 | 403 | 404) if verdict.pages.contains(&url) => {
                    Some(Trouble::Answer { url, answer: answer.clone() })
                }
                PageAnswer::Status(status) if !is_server_fault(*status) => None,
                // Such a backend may speak only gRPC.
                PageAnswer::Broken(_)
                    if page.server.scheme == skep_routes::service::Scheme::AsClient
                        && !verdict.pages.contains(&url) =>
                {
                    None
                }
                PageAnswer::Status(_) | PageAnswer::Unreachable | PageAnswer::TimedOut | PageAnswer::Broken(_) => {
                    Some(Trouble::Answer { url, answer: answer.clone() })
                }
            }
        })
    }

    fn next_turn(&self, turn: &Turn, period: Duration) -> Option<Timestamp> {
        let period = match self.state {
            _ if turn.is_under_way => return None,
            _ if self.release.is_some() => RELEASE_PERIOD,
            State::Well => period,
            State::Unknown | State::Troubled { .. } => TROUBLE_PERIOD.max(period / 2),
        };
        let beat = next_beat(turn.began_at, period);
        if self.has_started {
            return Some(beat);
        }
        Some(beat.min(turn.began_at.plus(FIRST_PAUSE.max(turn.began_at.since(self.first_seen) / 2))))
    }

    pub(super) fn next_visit(&self, period: Duration) -> Option<(Timestamp, Ipv4Addr)> {
        self.pages.first()?;
        let at = self.next_turn(&self.visit, period)?;
        Some((if self.has_answers() { at } else { Timestamp::ZERO }, self.address?))
    }

    pub(super) fn next_look(&self, period: Duration) -> Option<Timestamp> {
        if self.has_started && !self.has_usual_ports && !self.look.is_under_way {
            return Some(Timestamp::ZERO);
        }
        if self.wants_listeners { self.next_turn(&self.look, period) } else { None }
    }

    pub(super) fn begin_visit(&mut self, now: Timestamp) -> Vec<Page> {
        self.visit.begin(now);
        self.pages.clone()
    }

    pub(super) fn begin_look(&mut self, now: Timestamp) {
        self.look.begin(now);
        self.has_usual_ports = self.has_started;
    }

    pub(super) fn take_pages(&mut self, answers: Vec<(Page, PageAnswer)>) {
        self.visit.end();
        self.answers = answers;
    }

    /// Without an answer of the host, its last one stands.
    pub(super) fn take_listeners(&mut self, listeners: Option<Vec<Listener>>) {
        self.look.end();
        if listeners.is_some() {
            self.earlier_ports = self.open_ports().collect();
        }
        self.listeners = listeners.or(self.listeners.take());
    }
}
