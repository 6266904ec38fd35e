//! Stops all containers when the host shuts down. Each container gets its own stop signal and stop timeout, and stops
//! before the containers that it depends on.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use skep_model::services::task::NEEDS_LABEL;
use tokio::task::JoinSet;

use super::Engine;
use super::lifecycle::{KILL_WAIT, stop_timeout};
use crate::boxed;
use crate::container::*;
use crate::handle::Container;

/// Time to wait for an operation on a container that is under way.
const OPERATION_WAIT: Duration = Duration::from_secs(5);
/// Used for an infinite stop timeout. Shorter than service managers wait for the daemon (systemd: 90 s).
const LONGEST_STOP: Duration = Duration::from_secs(60);
/// Labels of Docker Compose. Dependencies of a service look like `db:service_healthy:true,cache:service_started:false`.
pub(super) const COMPOSE_PROJECT: &str = "com.docker.compose.project";
const COMPOSE_SERVICE: &str = "com.docker.compose.service";
const COMPOSE_DEPENDS_ON: &str = "com.docker.compose.depends_on";
const SWARM_SERVICE: &str = "com.docker.swarm.service.name";

impl Engine {
    /// Stops every container, and starts no more. Tasks, and containers with a restart policy, are recorded as running:
    /// the next daemon treats them as after a power failure. `report` is called with the time limit of each round.
    #[boxed]
    pub async fn stop_with_host(&self, report: &(dyn Fn(Duration) + Sync)) {
        self.inner.ends_with_host.store(true, Ordering::Release);
        let containers: BTreeMap<_, _> = self.containers().into_iter().map(|c| (c.id.clone(), c)).collect();
        let records: Vec<_> = containers.values().map(|c| c.record()).collect();
        for round in stop_order(&records) {
            let longest = round.iter().map(|record| stop_time(record)).max().unwrap_or_default();
            report(longest + OPERATION_WAIT + KILL_WAIT);
            let mut stopping = JoinSet::new();
            for container in round.iter().filter_map(|record| containers.get(&record.id)) {
                stopping.spawn(self.clone().stop_with_others(Arc::clone(container)));
            }
            while stopping.join_next().await.is_some() {}
        }
        for container in containers.values() {
            self.close_pod_of(container).await;
        }
    }

    async fn stop_with_others(self, container: Arc<Container>) {
        // The container may just be starting.
        let _operation = tokio::time::timeout(OPERATION_WAIT, container.operation.lock()).await;
        if !container.record().state.status.is_alive() {
            return;
        }
        let seconds = i64::try_from(stop_time(&container.record()).as_secs()).ok();
        match self.stop_locked(&container, &StopOptions { timeout_secs: seconds, signal: None }).await {
            Ok(()) => self.emit(&container.record(), "stop", &[]),
            Err(error) => tracing::warn!(container.id = %container.id, %error, "could not stop a container"),
        }
    }

    pub(super) fn ends_with_host(&self) -> bool {
        self.inner.ends_with_host.load(Ordering::Acquire)
    }
}

/// A container with an infinite stop timeout must not hold up the others.
fn stop_time(record: &ContainerRecord) -> Duration {
    stop_timeout(record, None).unwrap_or(LONGEST_STOP)
}

/// Containers that stop together, in order. A container stops after all that need it: those that share its namespaces,
/// and those of its compose project or its stack that depend on its service.
fn stop_order(records: &[Arc<ContainerRecord>]) -> Vec<Vec<Arc<ContainerRecord>>> {
    let mut left: Vec<Arc<ContainerRecord>> = records.to_vec();
    let mut stop_order = Vec::new();
    while !left.is_empty() {
        let needed: BTreeSet<String> = left.iter().flat_map(|record| dependencies(record)).collect();
        let (later, now): (Vec<_>, Vec<_>) =
            left.into_iter().partition(|record| names(record).iter().any(|name| needed.contains(name)));
        // In a dependency cycle, no container can be the first.
        let (later, now) = if now.is_empty() { (now, later) } else { (later, now) };
        stop_order.push(now);
        left = later;
    }
    stop_order
}

fn compose_service(project: &str, service: &str) -> String {
    format!("{project}/{service}")
}

fn swarm_service(name: &str) -> String {
    format!("/{name}")
}

/// Names by which other containers may refer to this one.
fn names(record: &ContainerRecord) -> Vec<String> {
    let label = |name: &str| record.config.labels.get(name);
    let service = label(COMPOSE_PROJECT).zip(label(COMPOSE_SERVICE)).map(|(p, s)| compose_service(p, s));
    let of_task = label(SWARM_SERVICE).map(|name| swarm_service(name));
    [record.id.to_string(), record.name.clone()].into_iter().chain(service).chain(of_task).collect()
}

/// Containers that this one needs, by any of their names.
fn dependencies(record: &ContainerRecord) -> Vec<String> {
    let of_task = record.config.labels.get(NEEDS_LABEL).into_iter().flat_map(|names| names.split(','));
    let of_task = of_task.map(swarm_service);
    if let Some(pod) = record.pod() {
        return pod.needs.iter().cloned().chain(of_task).collect();
    }
    let host = &record.host_config;
    let namespaces = [&host.pid_mode, &host.ipc_mode].into_iter().filter_map(|mode| mode.strip_prefix("container:"));
    let joined = NetworkChoice::of(host).joined_container().into_iter().chain(namespaces).map(str::to_owned);
    let label = |name: &str| record.config.labels.get(name).map_or("", String::as_str);
    let services =
        label(COMPOSE_DEPENDS_ON).split(',').filter_map(|need| need.split(':').next()).filter(|s| !s.is_empty());
    joined.chain(services.map(|service| compose_service(label(COMPOSE_PROJECT), service))).chain(of_task).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(name: &str, change: impl FnOnce(&mut ContainerRecord)) -> Arc<ContainerRecord> {
        let mut record = ContainerRecord::named(name);
        change(&mut record);
        Arc::new(record)
    }

    fn compose(service: &str, dependencies: &str) -> Arc<ContainerRecord> {
        record(&format!("app-{service}-1"), |r| {
            let labels = [(COMPOSE_PROJECT, "app"), (COMPOSE_SERVICE, service), (COMPOSE_DEPENDS_ON, dependencies)];
            r.config.labels.extend(labels.map(|(k, v)| (k.to_owned(), v.to_owned())));
        })
    }

    fn names_of(records: &[Arc<ContainerRecord>]) -> Vec<Vec<String>> {
        let sorted = |round: Vec<Arc<ContainerRecord>>| {
            let mut names: Vec<String> = round.iter().map(|r| r.name.clone()).collect();
            names.sort();
            names
        };
        stop_order(records).into_iter().map(sorted).collect()
    }

    #[test]
    fn dependent_containers_stop_first() {
        let vpn = record("vpn", |_| {});
        let inside = record("inside", |r| r.host_config.network_mode = format!("container:{}", vpn.id));
        let records = [
            compose("db", ""),
            compose("web", "api:service_started:true"),
            compose("api", "db:service_healthy:false,cache:service_started:false"),
            vpn,
            inside,
        ];
        assert_eq!(names_of(&records), [vec!["app-web-1", "inside"], vec!["app-api-1", "vpn"], vec!["app-db-1"]]);
    }

    #[test]
    fn a_stacks_tasks_stop_before_those_that_they_need() {
        let task = |service: &str, needs: &str| {
            let labels = [(SWARM_SERVICE, service), (NEEDS_LABEL, needs)].map(|(k, v)| (k.to_owned(), v.to_owned()));
            record(&format!("{service}.1"), |r| r.config.labels.extend(labels))
        };
        let records = [task("db", ""), task("web", "api,db"), task("api", "db")];
        assert_eq!(names_of(&records), [["web.1"], ["api.1"], ["db.1"]]);
    }

    #[test]
    fn circular_dependencies_are_stopped_too() {
        let records =
            [compose("a", "b:service_started:true"), compose("b", "a:service_started:true"), compose("c", "")];
        assert_eq!(names_of(&records), [vec!["app-c-1"], vec!["app-a-1", "app-b-1"]]);
        assert!(stop_order(&[]).is_empty());
    }
}
