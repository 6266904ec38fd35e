//! A test fixture: a swarm in memory with simulated web servers and visitors. The leader probes the servers, and
//! watches the status codes that the visitors get.
//!
//! The environment variables of a task with the image [`IMAGE`] say how its web server behaves:
//!
//! - `PORTS`: where it listens, instead of [`EXPOSED_PORT`];
//! - `DELAY`: the seconds until it listens;
//! - `CRASH`: the seconds after which it fails;
//! - `EARLY_PORT`: a port on which it listens without that delay;
//! - `STATUS`: its answer to every request, instead of 200;
//! - `CART`: its answer to [`CART`] alone;
//! - `WITHOUT_BACKEND`: its answer while the service `app` does not listen.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_access::{Consent, Intent, StackRollback};
use skep_control::visits::{Order, Report, Sites, Visitor};
use skep_model::deploys::stack::{Outcome, Stack};
use skep_model::monitoring::explain::Listener;
use skep_model::monitoring::overview::{Health, each};
use skep_model::monitoring::usage::RequestCounts;
use skep_model::monitoring::verdict::{HostAnswer, HostQuestion, PageAnswer, is_server_fault};
use skep_model::services::task::{Task, TaskState, TaskStatus};
use skep_model::worker::assignment::TaskReport;
use skep_model::{TaskId, Timestamp};
use skep_monitor::Metrics;
use skep_monitor::overview::{Listed, listing};
use skep_store::Change;

use crate::swarm::{STACK, Swarm};

pub(crate) const IMAGE: &str = "site";
pub(crate) const EXPOSED_PORT: u16 = 8080;
pub(crate) const FRONT_PAGE: &str = "/";
/// A page that visitors ask for, and the leader does not.
pub(crate) const CART: &str = "/cart";

const STEP: Duration = Duration::from_millis(100);
/// No deploy of these tests takes this long.
const DEPLOY_LIMIT: Duration = Duration::from_mins(10);
/// The proxy's answers if a task refuses the connection, and if there is no task.
const BAD_GATEWAY: u16 = 502;
const UNAVAILABLE: u16 = 503;

/// A swarm of one host. Its stack has its route in the service `web`.
pub(crate) struct Website {
    pub(crate) swarm: Swarm,
    checks: Visitor,
    /// The visitors ask for these pages in turn, with this pause between two.
    pages: &'static [&'static str],
    pause: Duration,
    next_request: Timestamp,
    /// The status of each request since the visitors began.
    pub(crate) statuses: Vec<u16>,
    /// The proxy's totals.
    counts: RequestCounts,
    /// True once the leader has lifted a fault of `web`.
    pub(crate) has_recovered: bool,
}

fn variable<'a>(task: &'a Task, name: &str) -> Option<&'a str> {
    task.spec.container.env.iter().find_map(|entry| entry.strip_prefix(name)?.strip_prefix('='))
}

fn number(task: &Task, name: &str) -> Option<u16> {
    variable(task, name).map(|text| text.parse().expect("a number"))
}

impl Website {
    /// Its deploys monitor new tasks for half a second.
    pub(crate) fn new() -> Self {
        let mut swarm = Swarm::new(1);
        swarm.monitor = Some(Duration::from_millis(500));
        Self {
            swarm,
            checks: Visitor::default(),
            pages: &[],
            pause: STEP,
            next_request: Timestamp::ZERO,
            statuses: Vec::new(),
            counts: RequestCounts::default(),
            has_recovered: false,
        }
    }

    /// From now on, visitors ask for these pages in turn.
    pub(crate) fn visit(&mut self, pages: &'static [&'static str], pause: Duration) {
        (self.pages, self.pause) = (pages, pause);
        self.statuses.clear();
    }

    /// Deploys a Compose file, and lets time pass until the deploy has ended.
    pub(crate) fn deploy(&mut self, compose: &str) -> Outcome {
        self.swarm.submit(compose, Consent::default(), false).expect("the deploy is admitted");
        self.finish()
    }

    /// Returns to the previous revision, and lets time pass until that has ended.
    pub(crate) fn roll_back(&mut self) -> Outcome {
        self.swarm
            .write(&Intent::RollBackStack(StackRollback { stack: STACK.into(), ..StackRollback::default() }), false);
        self.finish()
    }

    /// Asks for a restart of the stack, and returns at once.
    pub(crate) fn restart(&mut self) {
        let service = self.swarm.view().service_named(&format!("{STACK}_web")).expect("it is deployed");
        let (service_id, mut spec) = (service.id.clone(), Box::new(service.spec.clone()));
        spec.task.force_update += 1;
        self.swarm.commit(vec![Change::SetServiceSpec { service_id, spec }]);
        self.swarm.settle();
    }

    fn finish(&mut self) -> Outcome {
        let begun = self.swarm.now;
        loop {
            self.pass(STEP);
            if let Some(outcome) = self.swarm.outcome() {
                return outcome;
            }
            assert!(self.swarm.now.since(begun) < DEPLOY_LIMIT, "the deploy does not end: {:?}", self.health());
        }
    }

    pub(crate) fn pass(&mut self, time: Duration) {
        let end = self.swarm.now.plus(time);
        while self.swarm.now < end {
            self.swarm.pass(STEP);
            self.let_tasks_crash();
            self.let_a_visitor_ask();
            let round = self.checks.step(self.swarm.view(), self.swarm.now);
            for order in round.orders {
                let report = self.carry_out(order);
                self.checks.take(report);
            }
            if !round.changes.is_empty() {
                let had_fault = self.has_fault();
                self.swarm.commit(round.changes);
                self.has_recovered |= had_fault && !self.has_fault();
                self.swarm.settle();
            }
        }
    }

    /// The stack's line in `skep stack ls`.
    pub(crate) fn health(&self) -> Health {
        let overview = listing(self.swarm.view(), None, &Metrics::default(), Listed::Nothing, self.swarm.now);
        each(&overview.stacks).next().expect("the stack is listed").1.health.clone()
    }

    /// The code with which the last `skep deploy` has ended.
    pub(crate) fn exit_code(&self) -> u8 {
        let view = self.swarm.view();
        let revision = view.get::<Stack>(STACK).expect("the stack exists").spec.wanted;
        let progress = skep_monitor::stacks::progress::of(view, STACK, revision, self.swarm.now);
        progress.end.expect("the deploy has ended").exit_code
    }

    fn has_fault(&self) -> bool {
        let view = self.swarm.view();
        let verdict = view.service_named(&format!("{STACK}_web")).and_then(|web| view.verdict(&web.id));
        verdict.is_some_and(|verdict| verdict.fault.is_some())
    }

    /// The tasks of a service that get requests.
    pub(crate) fn serving(&self, service: &str) -> Vec<TaskId> {
        let view = self.swarm.view();
        let service = view.service_named(&format!("{STACK}_{service}"));
        let tasks = service.into_iter().flat_map(|service| view.tasks_of_service(&service.id));
        tasks.filter(|task| view.is_up(task)).map(|task| task.id.clone()).collect()
    }

    /// The status that a visitor gets now. It is not counted.
    pub(crate) fn get(&self, page: &str) -> u16 {
        let tasks = self.serving("web");
        if tasks.is_empty() {
            return UNAVAILABLE;
        }
        let task = self.task(&tasks[self.statuses.len() % tasks.len()]);
        self.answer(task, EXPOSED_PORT, page).unwrap_or(BAD_GATEWAY)
    }

    fn task(&self, id: &TaskId) -> &Task {
        self.swarm.view().task(id).expect("the task exists")
    }

    fn open_ports(&self, task: &Task) -> Vec<u16> {
        let delay = Duration::from_secs(number(task, "DELAY").unwrap_or(0).into());
        if task.status.state != TaskState::Running {
            return Vec::new();
        }
        let mut ports = match variable(task, "PORTS") {
            _ if self.swarm.now.since(task.status.at) < delay => Vec::new(),
            Some(ports) => ports.split(' ').map(|port| port.parse().expect("a port")).collect(),
            None => vec![EXPOSED_PORT],
        };
        ports.extend(number(task, "EARLY_PORT"));
        ports
    }

    /// Returns `None` if the connection is refused.
    fn answer(&self, task: &Task, port: u16, page: &str) -> Option<u16> {
        if !self.open_ports(task).contains(&port) {
            return None;
        }
        if let Some(status) = number(task, "WITHOUT_BACKEND") {
            let tasks = self.serving("app");
            if tasks.is_empty() || tasks.iter().any(|id| self.open_ports(self.task(id)).is_empty()) {
                return Some(status);
            }
        }
        let of_page = if page == CART { number(task, "CART") } else { None };
        of_page.or(number(task, "STATUS")).or(Some(200))
    }

    fn let_tasks_crash(&mut self) {
        let (view, now) = (self.swarm.view(), self.swarm.now);
        let tasks = view.services().flat_map(|service| view.tasks_of_service(&service.id));
        let running = tasks.filter(|task| task.status.state == TaskState::Running);
        let is_due =
            |task: &Task| number(task, "CRASH").is_some_and(|it| now.since(task.status.at).as_secs() >= it.into());
        let status = TaskStatus { state: TaskState::Failed, at: now, ..TaskStatus::default() };
        let crashed = running.filter(|task| is_due(task));
        let reports =
            Vec::from_iter(crashed.map(|task| TaskReport { task_id: task.id.clone(), status: status.clone() }));
        if !reports.is_empty() {
            self.swarm.commit(vec![Change::SetTaskStatus(reports)]);
            self.swarm.settle();
        }
    }

    fn let_a_visitor_ask(&mut self) {
        if self.pages.is_empty() || self.swarm.now < self.next_request {
            return;
        }
        let status = self.get(self.pages[self.statuses.len() % self.pages.len()]);
        self.statuses.push(status);
        self.counts.requests += 1.0;
        self.counts.errors += f64::from(is_server_fault(status));
        self.next_request = self.swarm.now.plus(self.pause);
    }

    fn carry_out(&self, order: Order) -> Report {
        match order {
            Order::Visit { task, pages, .. } => {
                let answers = pages.into_iter().map(|page| {
                    let status = self.answer(self.task(&task), page.server.port, &page.path);
                    (page, status.map_or(PageAnswer::Refused, PageAnswer::Status))
                });
                Report::Visited { answers: answers.collect(), task }
            }
            Order::Ask { node, question } => Report::Asked { node, answer: Some(self.answer_of_host(&question)) },
        }
    }

    fn answer_of_host(&self, question: &HostQuestion) -> HostAnswer {
        let listeners = question.containers.iter().map(|container| {
            let ports = self.open_ports(self.task(&container.parse().expect("the id of its task")));
            let listeners = ports.into_iter().map(|port| Listener { port, is_udp: false, is_loopback: false });
            (container.clone(), listeners.collect())
        });
        let router = Sites::of(self.swarm.view()).routes.keys().next().cloned();
        let routers = question.counts.then(|| BTreeMap::from_iter(router.map(|name| (name, self.counts))));
        HostAnswer { listeners: listeners.collect(), routers, closed_ports: Vec::new() }
    }
}
