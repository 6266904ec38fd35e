//! Root cause analysis for `skep explain` and for alerts: looks for the cause of a service's trouble along this chain
//! of dependencies.
//!
//! ```text
//!   domain -> the proxy's ports -> service -> the services that it uses -> their tasks, volumes and hosts
//! ```
//!
//! This module reports every abnormal measurement (signal) and every open alert along the chain. It begins with the
//! deepest cause.

use std::collections::BTreeSet;
use std::time::Duration;

use skep_control::stacks::used_services;
use skep_model::admin::settings::{ALERTS_CHECK_NETWORK, METRICS_ENABLED};
use skep_model::data::volume::mounts;
use skep_model::monitoring::alerts::Problems;
use skep_model::monitoring::explain::{Explanation, Finding, Topic};
use skep_model::monitoring::overview::Tone;
use skep_model::monitoring::signals::Signals;
use skep_model::monitoring::timeline::{EntryKind, TimelineEntry};
use skep_model::services::service::{Mode, Service};
use skep_model::time::in_words;
use skep_model::{STACK_LABEL, Timestamp};
use skep_store::View;

use crate::services::row_of_service;
use crate::signals::table::{DISK_FILLING, DISK_FULL, DOMAIN, Meaning, PORT_CLOSED, SLOW, SWARM, Signal, Subject};
use crate::signals::{self, Abnormal};
use crate::timeline::entries::CHANGED_FIELDS;
use crate::urls::domain_of;

/// Changes within this time before the trouble are mentioned.
pub const RECENT_CHANGES: Duration = Duration::from_hours(1);
/// The kinds of the timeline's entries that are changes.
pub const CHANGE_KINDS: [EntryKind; 6] = [
    EntryKind::Automation,
    EntryKind::Change,
    EntryKind::Deploy,
    EntryKind::Host,
    EntryKind::Service,
    EntryKind::Volume,
];
const MAX_CHANGES: usize = 4;
const MAX_SERVICES: usize = 50;

struct Graph<'a> {
    view: &'a View,
    service: &'a Service,
    /// The services that it uses, directly or not. The deepest is first.
    used: Vec<&'a Service>,
    /// The hostnames and volumes of all their tasks.
    hosts: BTreeSet<&'a str>,
    volumes: BTreeSet<String>,
    now: Timestamp,
}

fn finding(about: Topic, abnormal: Abnormal<'_>) -> Finding {
    Finding { about, says: abnormal.report.says.clone(), advice: abnormal.report.advice.clone() }
}

impl<'a> Graph<'a> {
    fn of(view: &'a View, service: &'a Service, now: Timestamp) -> Self {
        let mut services = vec![service];
        let mut visited = 0;
        while let Some(user) = services.get(visited).copied().filter(|_| visited < MAX_SERVICES) {
            for other in used_services(view, user) {
                if services.iter().all(|known| known.id != other.id) {
                    services.push(other);
                }
            }
            visited += 1;
        }
        let (mut hosts, mut volumes) = (BTreeSet::new(), BTreeSet::new());
        for member in &services {
            // The host of a task that has just failed may be the cause.
            let newest = view.tasks_of_service(&member.id).filter(|task| task.node_id.is_some());
            let newest = newest.max_by_key(|task| task.meta.created_at);
            for task in view.tasks_of_service(&member.id).filter(|task| task.is_live()).chain(newest) {
                let node = task.node_id.as_ref().and_then(|id| view.node(id));
                hosts.extend(node.map(|node| node.description.hostname.as_str()));
                volumes.extend(mounts::of_task(member, task).into_iter().map(|mount| mount.name));
            }
        }
        Self { view, service, used: services.into_iter().skip(1).rev().collect(), hosts, volumes, now }
    }

    fn is_site(&self) -> bool {
        skep_routes::selection::may_have_routes(&self.service.spec)
    }

    fn of_hosts(&self) -> impl Iterator<Item = Abnormal<'a>> {
        self.hosts.iter().flat_map(|host| signals::of(self.view, Subject::Host, host))
    }

    fn own_signals(&self) -> impl Iterator<Item = Abnormal<'a>> {
        signals::of(self.view, Subject::Service, &self.service.spec.name)
    }

    /// Returns what can make the service fail, the deepest first.
    fn causes(&self) -> Vec<Finding> {
        let is_cause = |abnormal: &Abnormal<'_>| abnormal.signal.meaning == Meaning::Cause;
        let of_network = signals::of(self.view, Subject::Swarm, SWARM).filter(|_| self.hosts.len() > 1);
        let mut found = Vec::from_iter(self.of_hosts().filter(is_cause).map(|it| finding(Topic::Node, it)));
        found.extend(self.used.iter().flat_map(|used| self.trouble_of(used)));
        found.extend(self.own_signals().filter(is_cause).map(|abnormal| finding(Topic::Failing, abnormal)));
        // The closed path may be one that this service does not use.
        found.extend(of_network.map(|abnormal| finding(Topic::Node, abnormal)));
        found
    }

    fn slowness(&self) -> Option<Abnormal<'a>> {
        self.own_signals().find(|abnormal| abnormal.signal.kind == SLOW.kind)
    }

    /// Returns what may be harmless. A busy host explains less than a service's own limit, and only slowness.
    fn hints(&self) -> Vec<Finding> {
        let is_hint = |abnormal: &Abnormal<'_>| abnormal.signal.meaning == Meaning::Hint;
        let own = self.own_signals().filter(is_hint).map(|abnormal| finding(Topic::Failing, abnormal));
        let of_hosts = self.of_hosts().filter(|abnormal| is_hint(abnormal) && self.slowness().is_some());
        own.chain(of_hosts.map(|abnormal| finding(Topic::Node, abnormal))).collect()
    }

    fn trouble_of(&self, used: &Service) -> Vec<Finding> {
        let (view, name) = (self.view, &used.spec.name);
        let say = |state: &str, advice: String| Finding {
            about: Topic::Failing,
            says: format!("{} uses {name}, which {state}", self.service.spec.name),
            advice,
        };
        if view.is_stopped(&used.id) && !view.is_sleeper(used) {
            let stack = used.spec.labels.get(STACK_LABEL).map_or("", String::as_str);
            return vec![say(
                "is stopped.",
                format!("Start it with `skep start -p {stack} {}`.", used.spec.short_name()),
            )];
        }
        if used.spec.mode == (Mode::Replicated { replicas: 0 }) && view.scaled_count(used).is_none() {
            return vec![say("is scaled to 0.", format!("Start it with `docker service scale {name}=1`."))];
        }
        let of_signals = signals::of(view, Subject::Service, name);
        // Its user is not served through its domain, and is not broken by what may be harmless.
        let may_matter = |signal: &Signal| signal.needs_action() || self.slowness().is_some();
        let of_signals = of_signals.filter(|it| !it.signal.kind.starts_with(DOMAIN.kind) && may_matter(it.signal));
        let mut found = Vec::from_iter(of_signals.map(|abnormal| Finding {
            advice: abnormal.report.advice.clone(),
            ..say(&format!("has trouble. {}", abnormal.report.says), String::new())
        }));
        let row = row_of_service(view, used, self.now);
        let is_unwell = row.health.tone == Tone::Bad || row.running < row.desired;
        if let Some(cause) = row.finding.filter(|_| is_unwell) {
            let advice = format!("{} `skep explain {name}` has more.", cause.advice).trim_start().to_owned();
            found.push(say(&format!("is {}. {}", row.health.state, cause.says), advice));
        }
        found
    }

    /// Returns the service's symptoms, the faults of its way in, and then what threatens it.
    fn effects(&self, alerts: &Problems, domains: &BTreeSet<String>) -> Vec<Finding> {
        let view = self.view;
        let symptoms = self.own_signals().filter(|abnormal| abnormal.signal.meaning == Meaning::Symptom);
        let entrances = view.nodes().filter(|_| self.is_site());
        let closed = entrances.flat_map(|node| signals::of(view, Subject::Host, &node.description.hostname));
        let closed = closed.filter(|abnormal| abnormal.signal.kind == PORT_CLOSED.kind);
        let is_full = |host: &str| self.of_hosts().any(|it| it.subject == host && it.signal.kind == DISK_FULL.kind);
        let filling = self.of_hosts().filter(|it| it.signal.kind == DISK_FILLING.kind && !is_full(it.subject));
        let mut found = Vec::from_iter(closed.chain(symptoms).map(|abnormal| finding(Topic::Route, abnormal)));
        // Visitors may come through another host, even if all its tasks are on one.
        let has_entrances = self.is_site() || self.service.spec.is_on_ingress();
        let of_network = signals::of(view, Subject::Swarm, SWARM).filter(|_| has_entrances);
        found.extend(of_network.chain(filling).map(|abnormal| finding(Topic::Node, abnormal)));
        for (key, text) in alerts {
            let (kind, subject) = key.split_once('/').unwrap_or_default();
            let about = match kind.split('-').next().unwrap_or_default() {
                "backup" | "standby" | "volume" if self.volumes.contains(subject) => Topic::Data,
                "certificate" if subject.split(", ").any(|name| covers_any(name, domains)) => Topic::Route,
                "guard" if subject == self.service.spec.name => Topic::Route,
                _ => continue,
            };
            // The service's own findings have these in their present state.
            if !["volume-waiting", "certificate-missing"].contains(&kind) {
                let advice = format!("See `{}`.", crate::alerts::cause_of(view, key).1);
                found.push(Finding { about, says: text.clone(), advice });
            }
        }
        found
    }

    /// Returns the last changes of anything on the graph before the trouble began, as sentences.
    fn changes(&self, timeline: &[TimelineEntry]) -> Vec<String> {
        let stack = crate::services::stack_of(self.service);
        let is_on_graph = |subject: &str| {
            [stack, &self.service.spec.name].contains(&subject)
                || self.used.iter().any(|used| used.spec.name == subject)
                || self.hosts.contains(subject)
                || self.volumes.contains(subject)
        };
        let mut changes =
            Vec::from_iter(timeline.iter().rev().filter(|it| !it.subject.is_empty() && is_on_graph(&it.subject)));
        changes.retain(|entry| entry.kind != EntryKind::Service || entry.text.contains(CHANGED_FIELDS));
        // The timeline has several entries for one change: its request, its start and its result.
        let mut known = BTreeSet::new();
        changes.retain(|entry| known.insert((&entry.subject, entry.kind == EntryKind::Change)));
        let time = |entry: &TimelineEntry| Timestamp::parse_rfc3339(&entry.time).unwrap_or_default();
        let results = Vec::from_iter(changes.iter().copied().filter(|entry| entry.kind != EntryKind::Change));
        let has_result = |request: &TimelineEntry| {
            results.iter().any(|it| it.subject == request.subject && time(it) >= time(request))
        };
        changes.retain(|entry| entry.kind != EntryKind::Change || !has_result(entry));
        let sentences = changes.into_iter().take(MAX_CHANGES).filter_map(|entry| {
            let ago = in_words(self.now.since(Timestamp::parse_rfc3339(&entry.time)?));
            Some(format!("Changed {ago} ago: {}", entry.text))
        });
        sentences.collect()
    }
}

fn covers_any(name: &str, domains: &BTreeSet<String>) -> bool {
    domains.iter().any(|url| skep_routes::rule::covers(name, domain_of(url)))
}

/// Returns the volumes of a service, and of the services that it uses.
pub(crate) fn volumes_of(view: &View, service: &Service) -> BTreeSet<String> {
    Graph::of(view, service, Timestamp::ZERO).volumes
}

/// Returns the hostnames of a service's tasks, and of the tasks that it uses.
pub(crate) fn hosts_of<'a>(view: &'a View, service: &'a Service) -> BTreeSet<&'a str> {
    Graph::of(view, service, Timestamp::ZERO).hosts
}

/// Returns a service and then those that it uses, the nearest first.
pub(crate) fn with_used<'a>(view: &'a View, service: &'a Service) -> impl Iterator<Item = &'a Service> {
    [service].into_iter().chain(Graph::of(view, service, Timestamp::ZERO).used.into_iter().rev())
}

/// Returns the time at which the oldest abnormal signal of a service or its hosts began, or else `now`.
pub fn trouble_began(view: &View, service: &Service, now: Timestamp) -> Timestamp {
    let graph = Graph::of(view, service, now);
    let present = graph.of_hosts().chain(graph.own_signals()).filter(|it| it.signal.meaning != Meaning::Forecast);
    present.map(|abnormal| abnormal.report.since).min().unwrap_or(now)
}

/// Adds the findings on the service's graph. `changes` are the entries before [`trouble_began`], the oldest first.
pub fn explain(
    view: &View,
    service: &Service,
    alerts: &Problems,
    changes: &[TimelineEntry],
    explanation: &mut Explanation,
    now: Timestamp,
) {
    if view.is_stopped(&service.id) {
        return;
    }
    let graph = Graph::of(view, service, now);
    let domains = crate::urls::sites(view).remove(&service.spec.name).unwrap_or_default();
    let own = std::mem::replace(&mut explanation.findings, graph.causes());
    explanation.add(own);
    let (hints, effects) = (graph.hints(), graph.effects(alerts, &domains));
    let in_order = if graph.slowness().is_some() { [hints, effects] } else { [effects, hints] };
    explanation.add(in_order.into_iter().flatten());
    explanation.as_asked &= explanation.findings.is_empty();
    if !explanation.as_asked {
        explanation.past.extend(graph.changes(changes));
    }
    list_checks(&graph, &domains, explanation);
}

fn list_checks(graph: &Graph<'_>, domains: &BTreeSet<String>, explanation: &mut Explanation) {
    let Explanation { checked, not_checked, .. } = explanation;
    let settings = graph.view.settings();
    if !graph.used.is_empty() {
        let names = Vec::from_iter(graph.used.iter().map(|used| used.spec.name.as_str()));
        checked.push(format!("the services that it uses: {}", names.join(", ")));
    }
    match settings.is_on(METRICS_ENABLED) {
        true => checked.push("the limits of its tasks and hosts, as of their last sample".to_owned()),
        false => not_checked.push("the limits of its tasks and hosts: metrics.enabled is off".to_owned()),
    }
    let reached = graph.view.only::<Signals>().reached;
    for url in domains {
        match settings.is_on(ALERTS_CHECK_NETWORK) {
            true if reached.contains_key(url) => checked.push(format!("the DNS records of {url}")),
            true => {
                not_checked.push(format!("the DNS records of {url}: the swarm has not yet reached itself by that name"))
            }
            false => not_checked.push(format!("the DNS records of {url}: {} is off", ALERTS_CHECK_NETWORK.key)),
        }
    }
}

/// Adds its deepest cause to the alert of each service, unless the alert names a cause already.
pub fn add_to_alerts(view: &View, present: &mut Problems, now: Timestamp) {
    for (key, text) in present {
        let Some(service) = key.strip_prefix("task-failing/").and_then(|name| view.service_named(name)) else {
            continue;
        };
        let graph = Graph::of(view, service, now);
        let mut causes = graph.causes();
        if graph.slowness().is_some_and(|slow| text.contains(&slow.report.says)) {
            causes.extend(graph.hints());
        }
        // An alert that names a cause, such as a frozen process, must not blame a second fault for it.
        if causes.iter().any(|cause| text.contains(&cause.says)) {
            continue;
        }
        if let Some(cause) = causes.first() {
            *text = format!("{text} Probable cause: {:.400}", cause.says);
        }
    }
}
