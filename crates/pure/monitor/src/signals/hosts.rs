//! The rules that decide when a host is abnormal, by the use, saturation and errors of each of its resources.

use std::ops::Range;
use std::time::Duration;

use skep_model::admin::settings::{ALERTS_DISK_PERCENT, METRICS_ENABLED};
use skep_model::monitoring::signals::{Fill, HostSaturation, Pressure};
use skep_model::nodes::disk::{Mark, Space};
use skep_model::nodes::node::Node;
use skep_model::size::format_bytes;
use skep_model::time::in_words;

use super::Round;
use super::shares::{Events, Rule};
use super::table::{DISK_FILLING, DISK_FULL, HOST_BUSY, KERNEL_LIMIT, LOOKUPS_FAILING, MEMORY_FULL, SLOW};
use crate::saturation::lookup_series;

/// The disk's growth is measured in four steps of such a length, in seconds. Each comes with the number of steps
/// within which a full disk is a signal.
const FORECASTS: [(u64, f64); 3] = [(120, 30.0), (3600, 24.0), (86_400, 10.0)];
const FULL_MEMORY: f64 = 0.95;
/// Seconds. A build may fill the memory for less.
const FULL_MEMORY_LASTS: u64 = 300;
const KERNEL_LIMIT_PERCENT: u64 = 90;
/// A swarm without a way to the internet has no look-up that works.
const FAILED_LOOKUPS: Rule = Rule { floor: 0.5, needed_past: 1.0, is_never_usual: true };
/// Percent of the time from which waiting for a resource makes a service slow.
const NOTICEABLE_WAIT: f64 = 30.0;

pub(super) fn judge(round: &mut Round<'_>) {
    let view = round.view;
    if !view.settings().is_on(METRICS_ENABLED) {
        return;
    }
    for node in view.nodes() {
        match round.metrics.saturation(&node.id).filter(|_| !view.is_down(&node.id)) {
            Some(saturation) => {
                disk(round, node, &saturation.host);
                memory(round, node);
                kernel(round, node, &saturation.host);
                lookups(round, node);
            }
            // A disk does not get emptier because its host is silent.
            None => round.keep(&[DISK_FULL, DISK_FILLING, LOOKUPS_FAILING], &node.description.hostname),
        }
    }
}

fn disk(round: &mut Round<'_>, node: &Node, host: &HostSaturation) {
    let name = &node.description.hostname;
    let used = round.metrics.rates_of(&node.id, node.id.as_str()).map_or(0, |usage| usage.disk as u64);
    let bytes = Fill { used, limit: round.metrics.disk_size(&node.id) };
    let space = Space::new(bytes.limit, bytes.free()).with_inodes(host.inodes.limit, host.inodes.free());
    let advice = format!("`skep node df {name}` shows what fills it, and what can go.");
    if host.is_read_only {
        let says = format!("The disk of node {name} is read-only, as after an error.");
        round.raise(DISK_FULL, name, &says, "`dmesg` on that host has the error. Check the disk, then reboot.");
    } else if space.falls_below(Mark::Reserve, 0) {
        let left = match space.lacks_inodes {
            true => format!("{} inodes are left, so no more files fit", host.inodes.free()),
            false => format!("{} of space are left", format_bytes(space.free)),
        };
        round.raise(DISK_FULL, name, &format!("The disk of node {name} is full: {left}."), &advice);
    }
    let limit = u64::from(round.view.settings().number(ALERTS_DISK_PERCENT));
    // The percentage is rounded up, as in `df`.
    let percent = used.saturating_mul(100).div_ceil(bytes.limit.max(1));
    let time_left = time_left(round, node, bytes.free()).filter(|_| !round.has(DISK_FULL, name));
    let time_left = time_left.map(|time| format!(" It may be full in {}.", in_words(time)));
    let state = if host.inodes.percent() >= limit && host.inodes.percent() > percent {
        format!("The disk of node {name} has used {}% of its inodes.", host.inodes.percent())
    } else if percent >= limit || time_left.is_some() {
        format!("The disk of node {name} is {percent}% full.")
    } else {
        return;
    };
    round.raise(DISK_FILLING, name, &(state + &time_left.unwrap_or_default()), &advice);
}

/// The least growth among the steps counts, so that one large image or a clean-up makes no forecast.
fn time_left(round: &Round<'_>, node: &Node, free: u64) -> Option<Duration> {
    const STEPS: u64 = 4;
    let was_abnormal = round.earlier(DISK_FILLING, &node.description.hostname).is_some();
    FORECASTS.into_iter().find_map(|(step, horizon)| {
        let mean = |age: u64| {
            let end = round.seconds().checked_sub(age * step)?;
            Some(round.metrics.history.mean(node.id.as_str(), end.checked_sub(step)?..end)?.disk)
        };
        let growth = (0..STEPS).try_fold(f64::MAX, |least, age| {
            Some(least.min(mean(age)? - mean(age + 1)?)).filter(|growth| *growth > 0.0)
        })?;
        let steps = free as f64 / growth;
        let horizon = if was_abnormal { 2.0 * horizon } else { horizon };
        (steps < horizon).then(|| Duration::from_secs_f64(steps * step as f64))
    })
}

fn memory(round: &mut Round<'_>, node: &Node) {
    let (name, size, now) = (&node.description.hostname, node.description.memory_bytes.unsigned_abs(), round.seconds());
    let start = now.saturating_sub(FULL_MEMORY_LASTS);
    let is_full = |times: Range<u64>| {
        round.metrics.history.mean(node.id.as_str(), times).is_some_and(|mean| mean.memory >= FULL_MEMORY * size as f64)
    };
    if size > 0 && is_full(start.saturating_sub(60)..start) && is_full(start..now) {
        let says = format!("Node {name} has used 95% of its {} of memory for five minutes.", format_bytes(size));
        round.raise(MEMORY_FULL, name, &says, "`skep top` shows what uses it. Give that a `mem_limit`, or add memory.");
    }
}

fn kernel(round: &mut Round<'_>, node: &Node, host: &HostSaturation) {
    let (view, name) = (round.view, &node.description.hostname);
    let tables = [
        (host.tracked_connections, "tracked connections", "net.netfilter.nf_conntrack_max"),
        (host.open_files, "open files", "fs.file-max"),
        (host.processes, "processes and threads", "kernel.pid_max and kernel.threads-max"),
    ];
    if let Some((fill, what, sysctl)) = tables.into_iter().find(|(fill, ..)| fill.percent() >= KERNEL_LIMIT_PERCENT) {
        let says = format!("Node {name} has {} {what}, and its kernel allows {}.", fill.used, fill.limit);
        round.raise(KERNEL_LIMIT, name, &says, &format!("Find the program that leaks them, or raise {sysctl} there."));
    }
    let Some(waiting) = awaited_resource(host.pressure) else { return };
    let running = view.tasks_of_node(&node.id).filter(|task| view.is_up(task));
    let services = running.filter_map(|task| view.service(&task.service_id));
    let sites = Vec::from_iter(services.filter(|service| skep_routes::selection::may_have_routes(&service.spec)));
    // If its other sites are quick, the host is not the reason.
    if 2 * sites.iter().filter(|site| round.has(SLOW, &site.spec.name)).count() > sites.len() {
        round.raise(HOST_BUSY, name, &format!("On node {name}, {waiting}."), "`skep top` shows what uses it.");
    }
}

/// Returns a part of a sentence about the resource for which processes wait most, if that is long.
pub(super) fn awaited_resource(pressure: Pressure) -> Option<String> {
    let resources = [(pressure.cpu, "the CPU"), (pressure.io, "the disk"), (pressure.memory, "memory")];
    let (percent, resource) = resources.into_iter().max_by(|one, other| one.0.total_cmp(&other.0))?;
    (percent >= NOTICEABLE_WAIT).then(|| format!("processes waited for {resource} in {percent:.0}% of the last minute"))
}

fn lookups(round: &mut Round<'_>, node: &Node) {
    let (name, series) = (&node.description.hostname, lookup_series(&node.id));
    let count = |times| {
        let [all, bad, ..] = round.metrics.history.total(&series, times).to_array();
        Events { all, bad }
    };
    if let Some(excess) = FAILED_LOOKUPS.excess(count, 0..round.seconds(), round.since(LOOKUPS_FAILING, name)) {
        let says =
            format!("DNS fails on node {name}: {}.", excess.in_words("look-ups of outside names", "got no answer"));
        round.raise(LOOKUPS_FAILING, name, &says, "`skep doctor` tries the name servers of each host.");
    }
}
