//! Counts the requests to each route of the built-in reverse proxy. It adds up the counts of all hosts, and records the
//! request rates over time.

use std::collections::BTreeMap;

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

#[derive(Default)]
pub struct RouteTraffic {
    /// Each host's last totals by router, with their time in seconds since 1970.
    hosts: BTreeMap<NodeId, (u64, BTreeMap<String, RequestCounts>)>,
    /// The growth of the totals in this round of samples, and its rates, by router.
    round: BTreeMap<String, Sums>,
    round_began: Option<u64>,
    routes: BTreeMap<(ServiceId, String), Sums>,
}

#[derive(Clone, Copy, Default)]
struct Sums {
    total: RequestCounts,
    rates: RequestCounts,
    recent: RequestCounts,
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
            self.round.entry(router.clone()).or_default().add(Sums {
                total,
                rates: total.per(now.saturating_sub(then).max(1) as f64),
                ..Sums::default()
            });
        }
    }

    pub(crate) fn end_round(&mut self, view: &View, history: &mut History, now: u64) {
        const LONGEST_ROUND: u64 = 300;
        self.hosts.retain(|id, _| view.node(id).is_some());
        let (round, earlier) = (std::mem::take(&mut self.round), std::mem::take(&mut self.routes));
        for (router, route) in &Sites::of(view).routes {
            for service in &route.services {
                let key = (service.clone(), route.name.clone());
                let total = earlier.get(&key).map(|sums| sums.total).unwrap_or_default();
                self.routes
                    .entry(key)
                    .or_insert(Sums { total, ..Sums::default() })
                    .add(round.get(router).copied().unwrap_or_default());
            }
        }
        let Some(began) = self.round_began.replace(now).filter(|began| (*began..began + LONGEST_ROUND).contains(&now))
        else {
            return;
        };
        for ((service, route), sums) in self.routes.iter_mut().filter(|(_, sums)| sums.total.requests > 0.0) {
            let series = Self::series(service, route);
            history.record(&series, began..=now, Usage::from_array(sums.rates.to_array()));
            let mean = history.mean(&series, now.saturating_sub(RECENT)..now).unwrap_or_default();
            sums.recent = RequestCounts::from_array(mean.to_array());
        }
    }

    /// Whether the host's proxy has had a visitor since its start.
    pub(crate) fn has_had_requests(&self, node: &NodeId) -> bool {
        self.hosts.get(node).is_some_and(|(_, totals)| totals.values().any(|counts| counts.requests > 0.0))
    }

    /// Returns each route with its service and the requests since this manager began to count.
    pub fn totals(&self) -> impl Iterator<Item = (&ServiceId, &str, RequestCounts)> {
        self.routes.iter().map(|((service, route), sums)| (service, route.as_str(), sums.total))
    }

    pub(crate) fn rows(&self, view: &View) -> Rows<TrafficRow> {
        let mut rows = Rows::new();
        for ((service, route), sums) in self.routes.iter().filter(|((id, _), _)| view.service(id).is_some()) {
            for (key, route) in [(service.to_string(), ""), (format!("{service} {route}"), route)] {
                let empty =
                    || TrafficRow { service: service.to_string(), route: route.to_owned(), ..TrafficRow::default() };
                let row = rows.entry(key).or_default().get_or_insert_with(empty);
                row.rates.add(sums.rates);
                row.recent.add(sums.recent);
            }
        }
        rows
    }
}
