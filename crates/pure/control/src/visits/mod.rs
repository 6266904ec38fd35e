//! Site checks: the leader sends requests to each service's tasks as a visitor would, and judges whether the service
//! works (ADR 0044).
//!
//! ```text
//!   View --sites--> orders --caller--> answers --> observations, traffic --judge--> SiteVerdict, end of a probation
//! ```
//!
//! A new task is *on probation* until the leader has seen it answer. During that time the task gets no connections.
//!
//! The caller runs [`Visitor::step`], writes the resulting changes to the store, sends the resulting test requests
//! (orders), and passes each answer to [`Visitor::take`]. The answers are kept only in the leader's memory. A new
//! leader keeps each stored verdict until its own checks produce a verdict.

mod backends;
mod comeback;
mod judge;
mod observations;
mod sites;
#[cfg(test)]
mod tests;
mod traffic;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

use self::backends::{expected_ports, is_backend};
pub use self::comeback::start_proof;
use self::judge::Case;
pub use self::observations::PAGE_TIMEOUT;
use self::observations::{Observations, PERIOD, RELEASE_PERIOD, Watch};
pub use self::sites::{Page, Sites};
use self::traffic::Window;
use crate::stacks::{
    is_going_back, is_restarting, recovery_of, recovery_proof, release_of, restarted_dependencies, rollout_of,
};
use skep_model::monitoring::usage::RequestCounts;
use skep_model::monitoring::verdict::{
    HostAnswer, HostQuestion, MAX_ASKED_CONTAINERS, PageAnswer, ProofState, SiteVerdict,
};
use skep_model::resource::{Owner, Resource};
use skep_model::services::service::Service;
use skep_model::services::task::Task;
use skep_model::{NodeId, ServiceId, TaskId, Timestamp};
use skep_store::{Change, View};

/// Number of tasks that are checked in one [`PERIOD`]. With more, the period grows.
const TASKS_PER_PERIOD: usize = 500;
/// Limit of the changes of one step, which are one batch.
const MAX_CHANGES: usize = 100;

pub enum Order {
    /// Ask a task for these pages, all at once.
    Visit {
        task: TaskId,
        address: Ipv4Addr,
        pages: Vec<Page>,
    },
    Ask {
        node: NodeId,
        question: HostQuestion,
    },
}

pub enum Report {
    Visited {
        task: TaskId,
        answers: Vec<(Page, PageAnswer)>,
    },
    /// The answer is `None` if the host cannot be reached, or runs an older release.
    Asked {
        node: NodeId,
        answer: Option<HostAnswer>,
    },
}

#[derive(Default)]
pub struct Round {
    pub changes: Vec<Change>,
    pub orders: Vec<Order>,
    /// Time of the next step, unless the View changes or a report comes before.
    pub due: Option<Timestamp>,
}

#[derive(Default)]
pub struct Visitor {
    observed_tasks: BTreeMap<TaskId, Observations>,
    hosts: BTreeMap<NodeId, Host>,
    windows: BTreeMap<ServiceId, Window>,
    /// The requests that have been reported since the last step, by router.
    uncounted: BTreeMap<String, RequestCounts>,
    last_step: Timestamp,
}

#[derive(Default)]
struct Host {
    /// While a question is under way: the tasks that it is about, with their containers.
    asked: Option<Vec<(TaskId, String)>>,
    counted_at: Timestamp,
    totals: Option<BTreeMap<String, RequestCounts>>,
    closed_ports: Vec<u16>,
}

impl Round {
    /// Whether the time has come. If it has not, a step is due then.
    fn has_come(&mut self, at: Timestamp, now: Timestamp) -> bool {
        if at > now {
            self.due = Some(self.due.map_or(at, |due| due.min(at)));
        }
        at <= now
    }
}

impl Visitor {
    pub fn take(&mut self, report: Report) {
        match report {
            Report::Visited { task, answers } => {
                if let Some(observations) = self.observed_tasks.get_mut(&task) {
                    observations.take_pages(answers);
                }
            }
            Report::Asked { node, answer } => {
                let host = self.hosts.entry(node).or_default();
                let HostAnswer { mut listeners, routers, closed_ports } = answer.unwrap_or_default();
                for (task, container) in host.asked.take().unwrap_or_default() {
                    if let Some(observations) = self.observed_tasks.get_mut(&task) {
                        observations.take_listeners(listeners.remove(&container));
                    }
                }
                let Some(totals) = routers else { return };
                host.closed_ports = closed_ports;
                if let Some(earlier) = &host.totals {
                    for (router, total) in &totals {
                        self.uncounted.entry(router.clone()).or_default().add(total.since(earlier.get(router)));
                    }
                }
                host.totals = Some(totals);
            }
        }
    }

    pub fn step(&mut self, view: &View, now: Timestamp) -> Round {
        // After the clock was set back, nothing would be due for as long.
        if now < self.last_step {
            *self = Self::default();
        }
        self.last_step = now;
        let sites = Sites::of(view);
        self.count(&sites, now);
        let awaited = awaited_services(view, &sites);
        let backends = BTreeSet::from_iter(view.services().filter(|it| is_backend(view, &sites, it)).map(|it| &it.id));
        let is_judged =
            |id: &ServiceId| sites.by_service.contains_key(id) || backends.contains(id) || awaited.contains(id);
        self.observed_tasks
            .retain(|id, _| view.task(id).is_some_and(|task| is_judged(&task.service_id) && is_checked(view, task)));
        self.windows.retain(|id, _| is_judged(id));
        self.hosts.retain(|id, _| view.node(id).is_some() && !view.is_down(id));

        let mut round = Round::default();
        let closed_ports = self.ports_closed_everywhere();
        let no_site = sites::Site::default();
        let mut has_release = false;
        for service in view.services() {
            let stored = view.verdict(&service.id);
            if !is_judged(&service.id) {
                if stored.is_some() {
                    round.changes.extend(end_probations(view, service, |_| true));
                    round.changes.extend(view.delete::<SiteVerdict>(service.id.as_str()));
                }
                continue;
            }
            let site = sites.by_service.get(&service.id).unwrap_or(&no_site);
            let (release, recovery) = (release_of(view, service), recovery_of(view, service));
            has_release |= release.is_some() && !site.entry_ports.is_empty();
            let tasks = Vec::from_iter(view.tasks_of_service(&service.id).filter(|task| is_checked(view, task)));
            let before = last_verdict(view, service);
            let is_awaited = awaited.contains(&service.id);
            let expected = backends.contains(&service.id).then(|| expected_ports(view, service, &before));
            let watch = Watch { site, service, verdict: &before, release: release.or(recovery), is_awaited, expected };
            for task in &tasks {
                self.observed_tasks
                    .entry(task.id.clone())
                    .or_insert_with(|| Observations::new(task, now))
                    .follow(&watch, task);
            }
            let tasks = Vec::from_iter(tasks.into_iter().map(|task| (task, &self.observed_tasks[&task.id])));
            let case = Case {
                view,
                service,
                site,
                before: &before,
                tasks,
                closed_ports: &closed_ports,
                release,
                recovery,
                is_awaited,
                now,
            };
            let verdict = case.verdict(self.windows.entry(service.id.clone()).or_insert_with(|| Window::new(now)));
            // A failed release's tasks must not get visitors while they wait for their rollback.
            let is_over = release.is_none() && !is_going_back(view, service) && !is_restarting(view, service);
            let is_needed = !view.tasks_of_service(&service.id).any(|task| view.is_up(task));
            let is_unproven_site = !verdict.has_served && sites.by_service.contains_key(&service.id);
            // A rollback goes through even if its version does not serve.
            let is_forced = matches!(recovery_proof(view, service), Some(ProofState::Failed { .. }));
            round.changes.extend(end_probations(view, service, |task| {
                is_over || is_forced || is_needed || is_unproven_site || case.may_serve(task)
            }));
            if release.or(recovery).is_some() {
                round.has_come(now.plus(RELEASE_PERIOD), now);
            }
            if stored != Some(&verdict) {
                let owner = Some(Owner::Service(service.id.clone()));
                round.changes.push(view.put(Resource::new(service.id.as_str(), verdict).owned_by(owner)));
            }
        }
        round.changes.truncate(MAX_CHANGES);
        let counting_period = if has_release { RELEASE_PERIOD } else { PERIOD };
        self.order(view, (!sites.routes.is_empty()).then_some(counting_period), &mut round, now);
        round
    }

    fn count(&mut self, sites: &Sites, now: Timestamp) {
        for (router, counts) in std::mem::take(&mut self.uncounted) {
            for service in sites.routes.get(&router).into_iter().flat_map(|route| &route.services) {
                if let Some(window) = self.windows.get_mut(service) {
                    window.add(counts, now);
                }
            }
        }
    }

    /// A port that only some hosts lack may be meant so: the domain's record need not name those.
    fn ports_closed_everywhere(&self) -> Vec<u16> {
        let mut ports = self.hosts.values().next().map(|host| host.closed_ports.clone()).unwrap_or_default();
        ports.retain(|port| self.hosts.values().all(|host| host.closed_ports.contains(port)));
        ports
    }

    fn order(&mut self, view: &View, counting_period: Option<Duration>, round: &mut Round, now: Timestamp) {
        let checked = self.observed_tasks.values().filter(|observations| observations.needs_checks()).count();
        let period = PERIOD * checked.div_ceil(TASKS_PER_PERIOD).max(1) as u32;
        let mut questions = BTreeMap::<&NodeId, Vec<(TaskId, String)>>::new();
        for (id, observations) in &mut self.observed_tasks {
            let Some(task) = view.task(id) else { continue };
            if let Some((at, address)) = observations.next_visit(period)
                && round.has_come(at, now)
            {
                round.orders.push(Order::Visit { task: id.clone(), address, pages: observations.begin_visit(now) });
            }
            let Some((node, container)) = task.node_id.as_ref().zip(task.status.container.as_ref()) else { continue };
            let is_free = self.hosts.get(node).is_none_or(|host| host.asked.is_none());
            let asked = questions.entry(node).or_default();
            if is_free
                && asked.len() < MAX_ASKED_CONTAINERS
                && observations.next_look(period).is_some_and(|at| round.has_come(at, now))
            {
                observations.begin_look(now);
                asked.push((id.clone(), container.container_id.clone()));
            }
        }
        if counting_period.is_none() && questions.is_empty() {
            return;
        }
        for node in view.nodes().map(|node| &node.id).filter(|id| !view.is_down(id)) {
            let host = self.hosts.entry(node.clone()).or_default();
            let asked = questions.remove(node).unwrap_or_default();
            let counts = host.asked.is_none()
                && counting_period
                    .is_some_and(|period| round.has_come(observations::next_beat(host.counted_at, period), now));
            if counts {
                host.counted_at = now;
            }
            if counts || !asked.is_empty() {
                let containers = asked.iter().map(|(_, container)| container.clone()).collect();
                round.orders.push(Order::Ask { node: node.clone(), question: HostQuestion { containers, counts } });
                host.asked = Some(asked);
            }
        }
    }
}

/// A service that takes domains must serve the pages that their owner does, and a sealed copy those of its original.
fn last_verdict(view: &View, service: &Service) -> SiteVerdict {
    let mut verdict = view.verdict(&service.id).cloned().unwrap_or_default();
    if let Some(of_original) = view.original_of(&service.spec).and_then(|original| view.verdict(&original.id)) {
        verdict.pages.clone_from(&of_original.pages);
    }
    if let Some(of_giver) = crate::routing::takings::awaited_giver(view, service).and_then(|giver| view.verdict(&giver))
    {
        verdict.pages.clone_from(&of_giver.pages);
    }
    verdict
}

fn is_checked(view: &View, task: &Task) -> bool {
    task.is_wanted() && task.status.can_serve() && !view.is_lost(task)
}

fn end_probations(view: &View, service: &Service, may_end: impl Fn(&Task) -> bool) -> impl Iterator<Item = Change> {
    let waiting = view
        .tasks_of_service(&service.id)
        .filter(|task| task.is_on_probation && task.is_live() && service.is_current(task));
    waiting.filter(move |task| may_end(task)).map(|task| Change::EndProbation { task_id: task.id.clone() })
}

/// Returns the services of which it matters when they begin to listen: backends on probation, and the dependencies of
/// a deploy's sites and failing services.
fn awaited_services<'a>(view: &'a View, sites: &Sites) -> BTreeSet<&'a ServiceId> {
    let mut awaited = BTreeSet::new();
    for service in view.services() {
        if view.tasks_of_service(&service.id).any(|task| task.is_on_probation && task.is_live()) {
            awaited.extend((!sites.by_service.contains_key(&service.id)).then_some(&service.id));
        }
        if rollout_of(view, service).is_none() {
            continue;
        }
        let has_failed = view.tasks_of_service(&service.id).any(|task| {
            service.is_current(task) && (task.status.state.ended_by_itself() || task.failures_in_place().is_some())
        });
        if has_failed || sites.by_service.contains_key(&service.id) {
            let lasting = restarted_dependencies(view, service)
                .into_iter()
                .filter(|other| crate::census::is_visited(view, other));
            awaited.extend(lasting.map(|other| &other.id));
        }
    }
    awaited
}
