//! Lists and watches the standalone containers (`docker run`) on this host that matter to the built-in proxy:
//! containers with routing labels, and containers that run another reverse proxy.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use skep_agent::spec::LABEL_TASK_ID;
use skep_engine::container::{ContainerRecord, HealthStatus, ListOptions, Status};
use skep_engine::{Engine, EngineEvent};
use skep_model::routing::other_proxy::OtherProxy;
use skep_model::routing::proxy::{RoutedContainer, within_limits};
use skep_routes::containers::may_have_routes;
use tokio::sync::Mutex;
use tokio::sync::broadcast::Receiver;

/// Actions of containers and networks after which a route may differ.
const ACTIONS: [&str; 9] =
    ["start", "die", "destroy", "pause", "unpause", "rename", "health_status", "connect", "disconnect"];

fn is_other_proxy(record: &ContainerRecord) -> bool {
    let words = [&record.path].into_iter().chain(&record.args).map(String::as_str);
    OtherProxy::of(&record.config.image, words).is_some()
}

fn matters(record: &ContainerRecord) -> bool {
    record.task.is_none()
        && !record.config.labels.contains_key(LABEL_TASK_ID)
        && (may_have_routes(&record.config.labels) || is_other_proxy(record))
}

/// Returns the containers that serve, the oldest first, and other proxies even while they are stopped.
pub(crate) fn list(engine: &Engine) -> Vec<RoutedContainer> {
    let serves = |record: &ContainerRecord| {
        record.state.status == Status::Running
            && record.state.health.as_ref().is_none_or(|health| health.status == HealthStatus::Healthy)
    };
    let records = engine.list(ListOptions { all: true });
    let listed = records.iter().rev().filter(|record| matters(record) && (serves(record) || is_other_proxy(record)));
    within_limits(listed.map(|record| {
        let exposed = record.config.exposed_ports.keys().filter_map(|port| port.trim_end_matches("/tcp").parse().ok());
        RoutedContainer {
            name: record.name.clone(),
            labels: record.config.labels.clone(),
            addresses: addresses(record),
            port: exposed.min(),
            is_other_proxy: is_other_proxy(record),
        }
    }))
}

fn addresses(record: &ContainerRecord) -> BTreeMap<String, Ipv4Addr> {
    match &record.sandbox {
        None => BTreeMap::new(),
        Some(sandbox) if sandbox.netns.is_none() => [("host".to_owned(), Ipv4Addr::LOCALHOST)].into(),
        Some(sandbox) => {
            let endpoints = sandbox.endpoints.iter();
            endpoints.filter_map(|endpoint| Some((endpoint.network_name.clone(), endpoint.ipv4()?))).collect()
        }
    }
}

/// A subscription to changes of the containers, for a single reader.
pub(crate) struct Watch {
    engine: Engine,
    events: Mutex<Receiver<EngineEvent>>,
}

impl Watch {
    pub(crate) fn new(engine: &Engine) -> Self {
        Self { engine: engine.clone(), events: Mutex::new(engine.events().subscribe(None).1) }
    }

    /// Returns when [`list`] may have changed since the last return. It is safe to cancel.
    pub(crate) async fn changed(&self) {
        let mut events = self.events.lock().await;
        // The engine outlives the watch, so an error means that events were missed.
        while let Ok(event) = events.recv().await {
            let action = event.action.split(':').next().unwrap_or_default();
            let container = event.attributes.get("container").unwrap_or(&event.actor_id);
            let is_task = event.attributes.contains_key(LABEL_TASK_ID);
            let is_concerned = || match self.engine.inspect(container) {
                Ok(record) => matters(&record),
                Err(_) => {
                    may_have_routes(&event.attributes)
                        || event.attributes.get("image").is_some_and(|image| OtherProxy::of(image, []).is_some())
                }
            };
            if ACTIONS.contains(&action) && !is_task && is_concerned() {
                return;
            }
        }
    }
}
