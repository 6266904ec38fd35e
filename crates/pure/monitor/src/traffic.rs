//! Counts the requests to each route of the built-in reverse proxy. It adds up the counts of all hosts, and records the
//! request rates over time.

use std::collections::{BTreeMap, VecDeque};

use skep_control::visits::Sites;
use skep_model::monitoring::overview::{Rows, TrafficRow};
use skep_model::monitoring::usage::{RequestCounts, Usage};
use skep_model::{NodeId, ServiceId};
use skep_store::View;

use crate::history::History;

/// Limit of the routers that are taken from one host's sample.
const MAX_ROUTERS: usize = 10_000;
/// Seconds of [`TrafficRow::recent`], which is also the verdict's long window.
const RECENT: u64 = 600;
const MINUTE: u64 = 60;
const HOUR: u64 = 3600;

#[derive(Default)]
pub struct RouteTraffic {
    /// Each host's last totals by router, with their time in seconds since 1970.
    hosts: BTreeMap<NodeId, (u64, BTreeMap<String, RequestCounts>)>,
    /// The growth of the totals in this round of samples, and its rates, by router.
    round: BTreeMap<String, Sums>,
    round_began: Option<u64>,
    /// Time of the first round. The requests before it are known only from the history.
    counting_since: Option<u64>,
    routes: BTreeMap<(ServiceId, String), Route>,
}

#[derive(Default)]
struct Route {
    /// The requests since this manager began to count, and the present rates.
    sums: Sums,
    /// Per second, in the last [`RECENT`] seconds.
    recent: RequestCounts,
    /// The totals of each minute of the last hour that had requests, by minutes since 1970. They take at most 4 KiB.
    /// The history cannot replace them: it has only means, which do not add up to exact counts.
    minutes: VecDeque<(u64, RequestCounts)>,
    last_hour: RequestCounts,
}

impl Route {
    fn count(&mut self, round: Sums, now: u64) {
        self.sums.add(round);
        match self.minutes.back_mut() {
            Some((minute, counts)) if *minute == now / MINUTE => counts.add(round.total),
            _ if round.total.requests > 0.0 => self.minutes.push_back((now / MINUTE, round.total)),
            _ => {}
        }
    }

    /// Returns the route for the next round. Minutes in the future are dropped too, in case the clock was set back.
    fn carried_over(mut self, now: u64) -> Self {
        self.minutes.retain(|(minute, _)| (minute * MINUTE..minute * MINUTE + HOUR).contains(&now));
        self.minutes.shrink_to_fit();
        Self { sums: Sums { total: self.sums.total, ..Sums::default() }, minutes: self.minutes, ..Self::default() }
    }
}

#[derive(Clone, Copy, Default)]
struct Sums {
    total: RequestCounts,
    rates: RequestCounts,
}

impl Sums {
    fn add(&mut self, other: Self) {
        self.total.add(other.total);
        self.rates.add(other.rates);
    }
}

impl RouteTraffic {
    /// The name of a route's series. Without a route it stands for all of the service.
    pub fn series(service: &ServiceId, route: &str) -> String {
        if route.is_empty() { format!("traffic:{service}") } else { format!("traffic:{service}.<{route}>") }
    }

    pub(crate) fn add(&mut self, node: &NodeId, totals: &BTreeMap<String, RequestCounts>, now: u64) {
        if totals.len() > MAX_ROUTERS {
            return;
        }
        let Some((then, earlier)) = self.hosts.insert(node.clone(), (now, totals.clone())) else { return };
        for (router, counts) in totals {
            let total = counts.since(earlier.get(router));
            self.round
                .entry(router.clone())
                .or_default()
                .add(Sums { total, rates: total.per(now.saturating_sub(then).max(1) as f64) });
        }
    }

    pub(crate) fn end_round(&mut self, view: &View, history: &mut History, now: u64) {
        const LONGEST_ROUND: u64 = 300;
        self.hosts.retain(|id, _| view.node(id).is_some());
        let (round, mut earlier) = (std::mem::take(&mut self.round), std::mem::take(&mut self.routes));
        for (router, route) in &Sites::of(view).routes {
            for service in &route.services {
                let key = (service.clone(), route.name.clone());
                let carried = earlier.remove(&key).unwrap_or_default().carried_over(now);
                self.routes.entry(key).or_insert(carried).count(round.get(router).copied().unwrap_or_default(), now);
            }
        }
        // Only whole minutes are taken from the history, because a later point has requests that are counted here.
        let first_counted_minute = *self.counting_since.get_or_insert(now) / MINUTE;
        let before_counting = ((now / MINUTE + 1) * MINUTE).saturating_sub(HOUR)..first_counted_minute * MINUTE;
        for ((service, name), route) in &mut self.routes {
            if !before_counting.is_empty() {
                let saved = history.total(&Self::series(service, name), before_counting.clone());
                route.last_hour = RequestCounts::from_array(saved.to_array());
            }
            route.minutes.iter().for_each(|(_, counts)| route.last_hour.add(*counts));
        }
        let Some(began) = self.round_began.replace(now).filter(|began| (*began..began + LONGEST_ROUND).contains(&now))
        else {
            return;
        };
        for ((service, name), route) in self.routes.iter_mut().filter(|(_, route)| route.sums.total.requests > 0.0) {
            let series = Self::series(service, name);
            history.record(&series, began..=now, Usage::from_array(route.sums.rates.to_array()));
            let mean = history.mean(&series, now.saturating_sub(RECENT)..now).unwrap_or_default();
            route.recent = RequestCounts::from_array(mean.to_array());
        }
    }

    /// Whether the host's proxy has had a visitor since its start.
    pub(crate) fn has_had_requests(&self, node: &NodeId) -> bool {
        self.hosts.get(node).is_some_and(|(_, totals)| totals.values().any(|counts| counts.requests > 0.0))
    }

    /// Returns each route with its service and the requests since this manager began to count.
    pub fn totals(&self) -> impl Iterator<Item = (&ServiceId, &str, RequestCounts)> {
        self.routes.iter().map(|((service, name), route)| (service, name.as_str(), route.sums.total))
    }

    /// Returns each route twice with the key of a row: that of its whole service without a name, and its own.
    fn keyed<'a>(&'a self, view: &'a View) -> impl Iterator<Item = (String, &'a ServiceId, &'a str, &'a Route)> {
        let existing = self.routes.iter().filter(|((service, _), _)| view.service(service).is_some());
        existing.flat_map(|((service, name), route)| {
            [(service.to_string(), service, "", route), (format!("{service} {name}"), service, name.as_str(), route)]
        })
    }

    pub(crate) fn rows(&self, view: &View) -> Rows<TrafficRow> {
        let mut rows = Rows::new();
        for (key, service, name, route) in self.keyed(view) {
            let empty = || TrafficRow { service: service.to_string(), route: name.to_owned(), ..TrafficRow::default() };
            let row = rows.entry(key).or_default().get_or_insert_with(empty);
            row.rates.add(route.sums.rates);
            row.recent.add(route.recent);
        }
        rows
    }

    pub(crate) fn last_hour(&self, view: &View) -> Rows<RequestCounts> {
        let mut rows = Rows::<RequestCounts>::new();
        for (key, _, _, route) in self.keyed(view).filter(|(_, _, _, route)| route.last_hour.requests > 0.0) {
            rows.entry(key).or_default().get_or_insert_default().add(route.last_hour);
        }
        rows
    }
}
