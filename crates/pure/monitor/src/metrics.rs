//! Turns the nodes' samples of resource usage into current rates, such as CPU use per second, and keeps a history of
//! these rates.

use std::collections::BTreeMap;

use skep_control::large_swarm::is_large;
use skep_model::NodeId;
use skep_model::monitoring::overview::PathRow;
use skep_model::monitoring::signals::HostSaturation;
use skep_model::monitoring::usage::{Sample, Usage};
use skep_store::View;

use crate::history::{History, series_of};
use crate::sampling::turns;
use crate::saturation::Saturation;

/// Seconds after which a node's last sample says nothing about the present, if it is asked in every round.
const MAX_AGE: u64 = 100;

#[derive(Default)]
pub struct Metrics {
    pub history: History,
    pub traffic: crate::traffic::RouteTraffic,
    nodes: BTreeMap<NodeId, Latest>,
    /// It outlasts a gap in the samples, which a host that is short of memory is likely to have.
    saturation: BTreeMap<NodeId, Saturation>,
}

struct Latest {
    at: u64,
    expires_at: u64,
    uptime: f64,
    disk_size: u64,
    paths: Vec<PathRow>,
    /// Totals and rates, by the id of the node or task.
    usage: BTreeMap<String, (Usage, Usage)>,
}

impl Metrics {
    /// `now` is in seconds since 1970. A node can report only on its own tasks.
    pub fn add(&mut self, view: &View, node_id: &NodeId, sample: &Sample, now: u64) {
        let last = self
            .nodes
            .remove(node_id)
            .filter(|last| last.uptime < sample.uptime && (last.at..last.expires_at).contains(&now));
        let tasks = view.tasks_of_node(node_id).filter_map(|task| {
            let containers = task.status.container_ids().filter_map(|id| sample.containers.get(id));
            let totals = containers.copied().reduce(|sum, more| sum.zip(more, |a, b| a + b))?;
            Some((task.id.to_string(), series_of(task), totals))
        });
        let (mut usage, mut sums) = (BTreeMap::new(), BTreeMap::<String, Usage>::new());
        for (id, series, totals) in tasks.chain([(node_id.to_string(), node_id.to_string(), sample.host)]) {
            let before = last.as_ref().and_then(|last| Some((last.usage.get(&id)?.0, sample.uptime - last.uptime)));
            let rates = rates(totals, before.unwrap_or((totals, 1.0)));
            sums.entry(series).and_modify(|sum| *sum = sum.zip(rates, |a, b| a + b)).or_insert(rates);
            usage.insert(id, (totals, rates));
        }
        // An older host reports nothing, which must not be taken for counts of zero.
        let earlier = self.saturation.remove(node_id).filter(|earlier| earlier.host != HostSaturation::default());
        let saturation = Saturation::of(view, node_id, sample, earlier.as_ref(), now);
        if let Some(earlier) = earlier.filter(|_| last.is_some() && !is_large(view)) {
            saturation.record_lookups(node_id, &earlier, &mut self.history);
            saturation.record_log_errors(view, &earlier, &mut self.history);
        }
        self.saturation.insert(node_id.clone(), saturation);
        if let Some(last) = last {
            // The history has room for a few of a large swarm's tasks, and a service's chart would sum only those.
            sums.retain(|series, _| !is_large(view) || series == node_id.as_str());
            sums.iter().for_each(|(series, sum)| self.history.record(series, last.at..=now, *sum));
        }
        self.traffic.add(node_id, &sample.routers, now);
        let paths = path_rows(view, sample);
        self.nodes.insert(
            node_id.clone(),
            Latest {
                at: now,
                expires_at: now + MAX_AGE * turns(view) as u64,
                uptime: sample.uptime,
                disk_size: sample.disk_size,
                paths,
                usage,
            },
        );
    }

    /// Call it when all nodes of a round have answered.
    pub fn end_round(&mut self, view: &View, now: u64) {
        // In a large swarm the nodes take turns, so no round has all requests.
        if !is_large(view) {
            self.traffic.end_round(view, &mut self.history, now);
        }
        self.nodes.retain(|_, last| now.abs_diff(last.at) < last.expires_at - last.at);
        self.saturation.retain(|id, _| view.node(id).is_some());
        self.history.expire(now);
    }

    /// The rates of a node and its tasks, by id.
    pub fn current(&self, node_id: &NodeId) -> impl Iterator<Item = (&String, Usage)> {
        self.nodes.get(node_id).into_iter().flat_map(|it| &it.usage).map(|(id, (_, rates))| (id, *rates))
    }

    /// Returns the bytes of each measured node that are not in use.
    pub fn free_memory(&self, view: &View) -> BTreeMap<NodeId, u64> {
        let measured = view.nodes().filter_map(|node| Some((node, self.rates_of(&node.id, node.id.as_str())?.memory)));
        let free = |total: i64, used: f64| total.unsigned_abs().saturating_sub(used as u64);
        measured.map(|(node, used)| (node.id.clone(), free(node.description.memory_bytes, used))).collect()
    }

    /// The rates of a node or of one of its tasks.
    pub(crate) fn rates_of(&self, node_id: &NodeId, id: &str) -> Option<Usage> {
        self.nodes.get(node_id)?.usage.get(id).map(|(_, rates)| *rates)
    }

    pub(crate) fn paths(&self, node_id: &NodeId) -> Vec<PathRow> {
        self.nodes.get(node_id).map(|latest| latest.paths.clone()).unwrap_or_default()
    }

    pub(crate) fn saturation(&self, node_id: &NodeId) -> Option<&Saturation> {
        self.nodes.get(node_id).and(self.saturation.get(node_id))
    }

    pub(crate) fn disk_size(&self, node_id: &NodeId) -> u64 {
        self.nodes.get(node_id).map_or(0, |it| it.disk_size)
    }
}

/// A node can report only paths to the swarm's nodes.
fn path_rows(view: &View, sample: &Sample) -> Vec<PathRow> {
    const LONGEST_HOSTNAME: usize = 255;
    let mut rows = Vec::from_iter(sample.paths.peers.iter().filter_map(|(id, path)| {
        let node = view.node(&id.parse().ok()?)?;
        Some(PathRow {
            peer: node.description.hostname.clone(),
            kind: path.kind,
            via: path.via.chars().take(LONGEST_HOSTNAME).collect(),
            round_trip_ms: path.round_trip_us.div_ceil(1000),
        })
    }));
    rows.sort_by(|a, b| a.peer.cmp(&b.peer));
    rows
}

/// Rates are rounded, so that an idle task causes no message.
fn rates(totals: Usage, (before, seconds): (Usage, f64)) -> Usage {
    let rates = totals.zip(before, |now, before| ((now - before).max(0.0) / seconds * 1000.0).round() / 1000.0);
    Usage { memory: totals.memory, disk: totals.disk, ..rates }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_follow_the_nodes_clock_and_start_again_after_a_reboot() {
        let (mut metrics, node) = (Metrics::default(), NodeId::from_bits(1));
        let rates =
            [(100.0, 50.0, 0), (110.0, 65.0, 30), (5.0, 70.0, 60), (15.0, 71.0, 90)].map(|(uptime, cpu, now)| {
                let sample = Sample { uptime, host: Usage { cpu, ..Usage::default() }, ..Sample::default() };
                metrics.add(&View::default(), &node, &sample, now);
                metrics.rates_of(&node, node.as_str()).unwrap().cpu
            });
        assert_eq!(rates, [0.0, 1.5, 0.0, 0.1]);
        metrics.end_round(&View::default(), 200);
        assert_eq!(metrics.rates_of(&node, node.as_str()), None);
    }
}
