//! Tries the limits of a stack at their values: ten times the input may cost at most fifteen times as much.
//!
//! The work is counted in allocations, which no clock and no busy machine changes. A loop that allocates nothing is not
//! seen here; `cargo xtask bench` has the times.

use std::cell::Cell;

use serde_json::{Map, Value, json};
use skep_model::stack::Outcome;

use crate::swarm::Swarm;

const MAX_GROWTH: f64 = 15.0;
const MAX_SERVICES: usize = 500;
/// The most that a host reports.
const MAX_VOLUMES: usize = skep_model::volume::MAX_REPORTED;
/// With its network, the stack has 2,000 objects.
const MAX_CONFIGS: usize = 1999;

/// Makes a Compose file of a size.
type Compose = fn(usize) -> Value;

fn plan(swarm: &mut Swarm, compose: &str) {
    assert_ne!(swarm.plan(compose).revision, 0);
}

fn deploy(swarm: &mut Swarm, compose: &str) {
    assert_eq!(swarm.deploy(compose), Outcome::Deployed);
}

/// Returns how many times the work grows from a tenth of the limit to the limit.
fn growth(work: fn(&mut Swarm, &str), limit: usize, compose: Compose) -> f64 {
    let [small, large] = [limit / 10, limit].map(|size| {
        let (mut swarm, compose) = (Swarm::new(3), with_room(compose(size)));
        allocation_counter::measure(|| work(&mut swarm, &compose)).count_total as f64
    });
    large / small
}

#[track_caller]
fn assert_plan_and_deploy_grow_at_most(bar: f64, limit: usize, compose: Compose) {
    let growths = [plan, deploy].map(|work| growth(work, limit, compose));
    assert!(growths.iter().all(|growth| *growth <= bar), "{growths:.1?}");
}

/// Gives the default network addresses for thousands of tasks.
fn with_room(mut compose: Value) -> String {
    compose["networks"] = json!({"default": {"ipam": {"config": [{"subnet": "10.64.0.0/16"}]}}});
    compose.to_string()
}

fn named(prefix: &str, count: usize, value: impl Fn(usize) -> Value) -> Map<String, Value> {
    (0..count).map(|number| (format!("{prefix}{number}"), value(number))).collect()
}

fn chain(count: usize) -> Value {
    let service = |number: usize| json!({"image": "app", "depends_on": Vec::from_iter(number.checked_sub(1).map(|last| format!("s{last}")))});
    json!({"services": named("s", count, service)})
}

#[test]
fn volumes_of_one_service() {
    assert_plan_and_deploy_grow_at_most(MAX_GROWTH, MAX_VOLUMES, |count| {
        let mounts = Vec::from_iter((0..count).map(|number| format!("v{number}:/v{number}")));
        json!({"services": {"web": {"image": "app", "volumes": mounts}}, "volumes": named("v", count, |_| json!({}))})
    });
}

#[test]
fn services() {
    assert_plan_and_deploy_grow_at_most(
        MAX_GROWTH,
        MAX_SERVICES,
        |count| json!({"services": named("s", count, |_| json!({"image": "app"}))}),
    );
}

#[test]
fn services_with_a_volume_each() {
    assert_plan_and_deploy_grow_at_most(MAX_GROWTH, MAX_SERVICES, |count| {
        let service = |number| json!({"image": "app", "volumes": [format!("v{number}:/data")]});
        json!({"services": named("s", count, service), "volumes": named("v", count, |_| json!({}))})
    });
}

#[test]
fn services_that_share_a_volume() {
    assert_plan_and_deploy_grow_at_most(MAX_GROWTH, MAX_SERVICES, |count| {
        let service = |number| json!({"image": format!("app{number}"), "volumes": ["uploads:/data"]});
        json!({"services": named("s", count, service), "volumes": {"uploads": {}}})
    });
}

/// The deploy itself takes a round of the hosts for each link, and each round compares every host's assignments.
#[test]
fn the_plan_of_services_in_a_chain() {
    let growth = growth(plan, MAX_SERVICES, chain);
    assert!(growth <= MAX_GROWTH, "{growth:.1}");
}

#[test]
fn replicas() {
    assert_plan_and_deploy_grow_at_most(
        MAX_GROWTH,
        3000,
        |count| json!({"services": {"web": {"image": "app", "deploy": {"replicas": count}}}}),
    );
}

/// A log entry takes 200 of them, and the whole deploy is checked again before each entry. So the bar is wider.
#[test]
fn configs_of_one_service() {
    assert_plan_and_deploy_grow_at_most(25.0, MAX_CONFIGS, |count| {
        let configs = named("c", count, |number| json!({"content": number.to_string()}));
        json!({"services": {"web": {"image": "app", "configs": Vec::from_iter(configs.keys())}}, "configs": configs})
    });
}

#[test]
fn a_plan_ends_when_nobody_waits_for_it() {
    let decisions = Cell::new(0);
    let is_abandoned = || decisions.replace(decisions.get() + 1) >= 3;
    let plan = Swarm::new(1).plan_until(&with_room(chain(20)), &is_abandoned);
    assert_eq!(decisions.get(), 4);
    assert!(plan.services.last().is_some_and(|service| service.starts.is_empty()));
}
