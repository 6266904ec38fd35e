//! Measures the load of the services that the leader asks about, for autoscaling.
//!
//! This module also forwards the proxy's requests to wake a service that is scaled to zero. While no service is
//! measured, the module has no timer running and no socket open.

use std::future::pending;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use skep_agent::load::{CpuTimes, is_measuring, measured_tasks};
use skep_model::ServiceId;
use skep_model::routing::load::{LoadReport, READING_PERIOD, Reading};
use skep_model::worker::assignment::AssignmentSet;
use tokio::net::UnixDatagram;
use tokio::sync::{broadcast, watch};
use tokio::time::{Instant, sleep_until};

use super::executor::Executor;
use super::session::Assignments;
use crate::clock::now;

/// Number of reports that can wait for the session.
const QUEUE: usize = 64;
/// More than the longest name of a service.
const NAME_BYTES: usize = 256;

/// Returns the channel of reports, and the loop that fills it.
pub(crate) fn measure(
    executor: Arc<dyn Executor>,
    assignments: watch::Receiver<Option<Assignments>>,
) -> (broadcast::Sender<LoadReport>, BoxFuture<'static, ()>) {
    let reports = broadcast::Sender::new(QUEUE);
    (reports.clone(), Box::pin(run(executor, assignments, reports)))
}

async fn run(
    executor: Arc<dyn Executor>,
    mut assignments: watch::Receiver<Option<Assignments>>,
    reports: broadcast::Sender<LoadReport>,
) {
    let mut cpu = CpuTimes::default();
    let mut socket = None;
    let mut due = Instant::now();
    loop {
        // The set is not kept while this waits, or the session would have to copy it for each change.
        let (has_work, has_sleeper) =
            assignments.borrow_and_update().as_ref().map_or((false, false), |Assignments { set, .. }| {
                (is_measuring(set), set.meters.values().any(|meter| meter.may_sleep))
            });
        socket = if has_sleeper { socket.or_else(|| listen(&*executor)) } else { None };
        let called = tokio::select! {
            changed = assignments.changed() => if changed.is_ok() { continue } else { return },
            name = receive(socket.as_ref()) => Some(name),
            () = sleep_until(due), if has_work => None,
        };
        let Some(set) = assignments.borrow().as_ref().map(|current| current.set.clone()) else { continue };
        let report = match called {
            Some(name) => metered(&set).find(|(_, own)| *own == name).map(|(id, _)| LoadReport::Wake(id.clone())),
            None => {
                due = Instant::now() + READING_PERIOD;
                let executor = executor.clone();
                let (reading, times) = skep_os::blocking(move || read(&*executor, &set, &cpu)).await;
                cpu = times;
                Some(LoadReport::Reading(reading))
            }
        };
        // It fails without a session.
        report.into_iter().for_each(|report| _ = reports.send(report));
    }
}

/// Returns the ids and names of the services whose requests the proxy counts.
fn metered(set: &AssignmentSet) -> impl Iterator<Item = (&ServiceId, &str)> {
    let counted = set.meters.iter().filter(|(_, meter)| meter.counts_requests);
    counted.filter_map(|(id, _)| Some((id, set.routed.get(id)?.name.as_str())))
}

fn read(executor: &dyn Executor, set: &AssignmentSet, earlier: &CpuTimes) -> (Reading, CpuTimes) {
    let tasks =
        measured_tasks(set, now()).filter_map(|(id, container)| Some((id.clone(), executor.cpu_time(container)?)));
    let times = CpuTimes { tasks: tasks.collect(), since_boot: skep_os::clock::since_boot() };
    let mut reading = Reading { cores: times.cores_since(earlier), ..Reading::default() };
    for (id, container) in measured_tasks(set, now()) {
        let meter = set.tasks.get(id).and_then(|task| set.meters.get(&task.service_id));
        if meter.is_some_and(|meter| meter.reads_memory) {
            reading.memory_bytes.extend(executor.working_set(container).map(|bytes| (id.clone(), bytes)));
        }
    }
    if let Some(proxy) = executor.proxy().filter(|_| metered(set).next().is_some()) {
        let loads = proxy.take_loads();
        reading.requests.extend(metered(set).filter_map(|(id, name)| Some((id.clone(), *loads.get(name)?))));
    }
    (reading, times)
}

/// Without the socket a service still wakes, but only with the next reading.
fn listen(executor: &dyn Executor) -> Option<UnixDatagram> {
    let path = executor.proxy()?.wake_socket()?;
    let _ = std::fs::remove_file(&path);
    UnixDatagram::bind(path)
        .inspect_err(|error| tracing::debug!(%error, "cannot listen for the proxy's calls yet"))
        .ok()
}

async fn receive(socket: Option<&UnixDatagram>) -> String {
    let Some(socket) = socket else { return pending().await };
    let mut name = [0; NAME_BYTES];
    match socket.recv(&mut name).await {
        Ok(length) => String::from_utf8_lossy(&name[..length]).into_owned(),
        Err(_) => pending().await,
    }
}
