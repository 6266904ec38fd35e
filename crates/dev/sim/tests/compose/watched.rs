//! A test fixture: a simulated swarm of three hosts that runs a web shop. The leader runs all of its monitoring code. A
//! test causes a fault by changing the [`Conditions`].

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use serde_json::{Value, json};
use skep_control::doctor::routine;
use skep_control::visits::{Order, Report, Sites, Visitor};
use skep_model::deploys::stack::Outcome;
use skep_model::monitoring::alerts::Problems;
use skep_model::monitoring::explain::{Explanation, Listener};
use skep_model::monitoring::signals::{ContainerSaturation, DomainAnswer, HostSaturation, UnknownNames, host_mark};
use skep_model::monitoring::timeline::TimelineEntry;
use skep_model::monitoring::usage::{RequestCounts, Sample, Usage};
use skep_model::monitoring::verdict::{HostAnswer, PageAnswer};
use skep_model::networking::doctor::ProbeReport;
use skep_model::{NodeId, Timestamp};
use skep_monitor::overview::{Listed, listing};
use skep_monitor::signals::{Watch, to_store};
use skep_monitor::{Metrics, alerts, causes};

use crate::swarm::{Swarm, address, node_id};
use crate::website::EXPOSED_PORT;

const STEP: Duration = Duration::from_secs(5);
const STEPS_PER_TEST: u64 = 3;
const STEPS_PER_SAMPLE: u64 = 12;
pub(crate) const DISK_BYTES: u64 = 20 << 30;

/// The world around the swarm. Each step has one visitor.
pub(crate) struct Conditions {
    /// Every so many requests fails; 0 for none.
    pub(crate) failing_request: u64,
    pub(crate) page_time: Duration,
    /// The usage of node1, which has the shop. It looks up one name in each step.
    pub(crate) usage: Usage,
    pub(crate) host: HostSaturation,
    pub(crate) has_resolver: bool,
    pub(crate) disk_growth_per_step: f64,
    /// The saturation of the service `web`.
    pub(crate) container: ContainerSaturation,
    pub(crate) throttled_share: f64,
    /// Errors in the log of `web`, and requests for missing pages, in each step.
    pub(crate) logged_errors: u64,
    pub(crate) refused_requests: f64,
    /// A name that `web` looks up in vain, in each step.
    pub(crate) unknown_name: Option<&'static str>,
    /// The ports that the firewall of node2 closes.
    pub(crate) closed_ports: Vec<u16>,
    pub(crate) domain: Result<BTreeMap<IpAddr, DomainAnswer>, String>,
}

pub(crate) struct Watched {
    pub(crate) swarm: Swarm,
    pub(crate) conditions: Conditions,
    /// The present problems.
    pub(crate) alerts: Problems,
    /// All problems since the deploy.
    pub(crate) all_alerts: Problems,
    /// The changes that `explain` is given, the oldest first.
    pub(crate) timeline: Vec<TimelineEntry>,
    pub(crate) watch: Watch,
    pub(crate) leader: NodeId,
    pub(crate) metrics: Metrics,
    checks: Visitor,
    counts: RequestCounts,
    steps: u64,
}

pub(crate) fn page(status: u16, text: &str, is_of_cdn: bool) -> DomainAnswer {
    DomainAnswer::Page { status, text: text.to_owned(), is_of_cdn }
}

/// The report's runs end at once on node1, and never on another node.
pub(crate) fn shop(node_of_report: &str) -> Value {
    let on = |node: &str| json!({"constraints": [format!("node.hostname=={node}")]});
    json!({"volumes": {"data": {}}, "services": {
        "web": {
            "image": "site", "restart": "always", "environment": {"DATABASE": "mysql://db"}, "mem_limit": "64m", "cpus": 0.5,
            "deploy": {"placement": on("node1"), "labels": {"skep.http": "http://shop.test"}},
        },
        "db": {"image": "mariadb", "restart": "always", "volumes": ["data:/var/lib/mysql"], "deploy": {"placement": on("node1")}},
        "worker": {"image": "worker", "restart": "on-failure", "deploy": {"placement": on("node2")}},
        "report": {"image": "slow-on-workers", "deploy": {"placement": on(node_of_report), "labels": {"skep.cron": "* * * * *"}}},
    }})
}

impl Watched {
    /// The shop has run well for ten minutes.
    pub(crate) fn new() -> Self {
        Self::with(|_| {})
    }

    pub(crate) fn with(change: impl FnOnce(&mut Conditions)) -> Self {
        let records =
            [1, 2].map(|number| (address(number).into(), page(200, &host_mark(&format!("node{number}")), false)));
        let mut conditions = Conditions {
            failing_request: 0,
            page_time: Duration::from_millis(20),
            usage: Usage { disk: DISK_BYTES as f64 / 2.0, ..Usage::default() },
            host: HostSaturation::default(),
            has_resolver: true,
            disk_growth_per_step: 0.0,
            container: ContainerSaturation::default(),
            throttled_share: 0.0,
            logged_errors: 0,
            refused_requests: 0.0,
            unknown_name: None,
            closed_ports: Vec::new(),
            domain: Ok(records.into()),
        };
        change(&mut conditions);
        let mut watched = Self {
            swarm: Swarm::new(3),
            conditions,
            alerts: Problems::new(),
            all_alerts: Problems::new(),
            timeline: Vec::new(),
            watch: Watch::default(),
            leader: node_id(1),
            metrics: Metrics::default(),
            checks: Visitor::default(),
            counts: RequestCounts::default(),
            steps: 0,
        };
        watched.deploy(&shop("node1"));
        watched.all_alerts.clear();
        watched.pass_minutes(10);
        watched
    }

    pub(crate) fn deploy(&mut self, compose: &Value) {
        self.swarm.submit(&compose.to_string(), Default::default(), false).expect("the deploy is admitted");
        while self.swarm.outcome().is_none() {
            self.step();
        }
        assert_eq!(self.swarm.outcome(), Some(Outcome::Deployed));
    }

    pub(crate) fn pass_minutes(&mut self, minutes: u64) {
        (0..minutes * STEPS_PER_SAMPLE).for_each(|_| self.step());
    }

    pub(crate) fn explain(&self, service: &str) -> Explanation {
        let (view, now) = (self.swarm.view(), self.swarm.now);
        let service = view.service_named(service).expect("the service exists");
        let mut explanation = skep_control::explain(view, service, now);
        causes::explain(view, service, &self.alerts, &self.timeline, &mut explanation, now);
        explanation
    }

    fn seconds(&self) -> u64 {
        self.swarm.now.since(Timestamp::ZERO).as_secs()
    }

    fn step(&mut self) {
        self.swarm.pass(STEP);
        self.steps += 1;
        let conditions = &mut self.conditions;
        self.counts.requests += 1.0 + conditions.refused_requests;
        self.counts.refused += conditions.refused_requests;
        conditions.container.error_lines += conditions.logged_errors;
        self.counts.errors += f64::from(self.steps.is_multiple_of(conditions.failing_request));
        conditions.host.lookups += 1;
        conditions.host.failed_lookups += u64::from(!conditions.has_resolver);
        conditions.usage.disk += conditions.disk_growth_per_step;
        conditions.container.throttled_seconds += conditions.throttled_share * STEP.as_secs_f64();
        self.visit();
        if self.steps.is_multiple_of(STEPS_PER_SAMPLE) {
            self.take_samples();
        }
        if self.steps.is_multiple_of(STEPS_PER_TEST) {
            self.test_way_in();
        }
        let now = self.swarm.now;
        let signals = self.watch.judge(self.swarm.view(), &self.leader, &self.metrics, now);
        self.swarm.commit(Vec::from_iter(to_store(self.swarm.view(), &signals)));
        let view = self.swarm.view();
        let overview = listing(view, Some(&node_id(1)), &self.metrics, Listed::Nothing, now);
        self.alerts = alerts::problems(&overview, &[], &signals, now);
        causes::add_to_alerts(view, &mut self.alerts, now);
        self.all_alerts.extend(self.alerts.clone());
    }

    /// All requests arrive on node1.
    fn routers(&self, node: &NodeId) -> BTreeMap<String, RequestCounts> {
        let router = Sites::of(self.swarm.view()).routes.keys().next().cloned().filter(|_| *node == node_id(1));
        router.map(|name| (name, self.counts)).into_iter().collect()
    }

    fn visit(&mut self) {
        let round = self.checks.step(self.swarm.view(), self.swarm.now);
        let seconds = self.seconds();
        for order in round.orders {
            let report = match order {
                Order::Visit { task, pages, .. } => {
                    let visited = self.swarm.view().task(&task).expect("the task exists");
                    self.watch.page_times.record(
                        &mut self.metrics.history,
                        visited,
                        self.conditions.page_time,
                        seconds,
                    );
                    Report::Visited {
                        task,
                        answers: pages.into_iter().map(|it| (it, PageAnswer::Status(200))).collect(),
                    }
                }
                Order::Ask { node, question } => {
                    let open = vec![Listener { port: EXPOSED_PORT, ..Listener::default() }];
                    let listeners = question.containers.into_iter().map(|id| (id, open.clone())).collect();
                    let routers = question.counts.then(|| self.routers(&node));
                    Report::Asked { node, answer: Some(HostAnswer { listeners, routers, closed_ports: Vec::new() }) }
                }
            };
            self.checks.take(report);
        }
        self.swarm.commit(round.changes);
        self.swarm.settle();
    }

    fn take_samples(&mut self) {
        let (view, seconds) = (self.swarm.view(), self.seconds());
        let web = view.service_named("shop_web").into_iter().flat_map(|web| view.tasks_of_service(&web.id));
        let containers = BTreeMap::from_iter(web.map(|task| (task.id.to_string(), self.conditions.container)));
        for node in [1, 2, 3].map(node_id) {
            let mut sample = Sample { uptime: seconds as f64, disk_size: DISK_BYTES, ..Sample::default() };
            if node == node_id(1) {
                (sample.host, sample.saturation) = (self.conditions.usage, self.conditions.host);
                let unknown =
                    self.conditions.unknown_name.map(|name| UnknownNames { count: self.steps, last: name.into() });
                sample.unknown_names = containers.keys().cloned().zip(unknown).collect();
                sample.containers = containers.keys().map(|id| (id.clone(), Usage::default())).collect();
                (sample.container_saturation, sample.routers) = (containers.clone(), self.routers(&node));
            }
            self.metrics.add(view, &node, &sample, seconds);
        }
        self.metrics.end_round(view, seconds);
    }

    fn test_way_in(&mut self) {
        let (view, now) = (self.swarm.view(), self.swarm.now);
        let plan = self.watch.way_in.plan(view, now);
        plan.sites.iter().for_each(|url| self.watch.way_in.take_site(view, url, &self.conditions.domain, now));
        if !plan.tests_hosts {
            return;
        }
        let is_closed = |host: IpAddr, port: u16| host == address(2) && self.conditions.closed_ports.contains(&port);
        let answers = routine::requests(view, 0).into_iter().map(|(mut host, request)| {
            let own = request.hosts[usize::from(request.own)];
            let mut report = ProbeReport::default();
            let refused = request.tcp.iter().filter(|(_, to)| is_closed(to.ip(), to.port()));
            report.refused.extend(refused.map(|(_, to)| (*to, "refused".to_owned())));
            for port in request.udp.iter().filter(|port| !is_closed(own.into(), **port)) {
                report.heard.extend((0..3).map(|sender| (sender, *port, request.sizes[0])));
            }
            host.answer = Ok((report, 0));
            host
        });
        self.watch.way_in.take_hosts(routine::results(view, &Vec::from_iter(answers)), now);
    }
}
