//! Stops the services of an idle preview (a disposable copy of a stack), and starts the services again. The leader
//! decides when to do so.

use skep_model::deploys::stack::chores::ServiceStop;
use skep_model::deploys::stack::previews::Preview;
use skep_model::deploys::stack::{Condition, Gate};
use skep_routes::selection::may_have_routes;
use skep_store::{Change, View};

use super::chores::{lasting_gates, runs_once, stop};
use super::present::Present;

pub fn put_to_sleep(view: &View, stack: &str) -> Vec<Change> {
    let present = Present::of(view, stack);
    let mut services = Vec::from_iter(present.live.values().copied());
    services.retain(|service| !runs_once(view, service) && !view.is_scheduled(&service.spec));
    services.retain(|service| view.is_sleeper(service) || !view.is_stopped(&service.id));
    let mut changes = stop(&present, &present.found(), &services);
    if let Some(preview) = view.get::<Preview>(stack).filter(|_| !changes.is_empty()) {
        changes.push(view.put(preview.with_status(services.iter().map(|service| service.id.clone()).collect())));
    }
    changes
}

/// The proxy holds a request until its service runs. So that service starts last, also without `depends_on`.
pub fn wake_up(view: &View, stack: &str) -> Vec<Change> {
    let sleepers = Vec::from_iter(view.services_of(stack).filter(|service| view.is_sleeper(service)));
    if sleepers.is_empty() {
        return Vec::new();
    }
    let content = Present::of(view, stack).found();
    let is_visited = |name: &String| content.services.get(name).is_some_and(|entry| may_have_routes(&entry.spec));
    let names = sleepers.iter().map(|service| service.spec.name.clone());
    let backends = names.filter(|name| !content.with_dependencies([name.clone()].into()).iter().any(is_visited));
    let backends =
        Vec::from_iter(backends.map(|service| Gate { service, condition: Condition::Healthy, restarts: false }));
    let starts = sleepers.iter().filter(|service| view.is_stopped(&service.id)).map(|service| {
        let mut gates = lasting_gates(&content, &service.spec.name);
        gates.extend(backends.iter().filter(|_| may_have_routes(&service.spec)).cloned());
        view.put_stop(&service.id, ServiceStop::Starting(gates))
    });
    starts.collect()
}
