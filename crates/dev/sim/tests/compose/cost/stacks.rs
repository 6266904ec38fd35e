//! Tests that memory allocations grow only linearly with the size of a stack, both in a dry run and in a deploy.

use std::cell::Cell;

use serde_json::{Value, json};
use skep_model::deploys::stack::Outcome;
use skep_model::services::service::{AUTO_PORT_FIRST, AUTO_PORT_LAST};

use super::{MAX_GROWTH, growth_of, named};
use crate::swarm::Swarm;

const MAX_SERVICES: usize = 500;
/// The most that a host reports.
const MAX_VOLUMES: usize = skep_model::data::volume::MAX_REPORTED;
/// With its default network, the stack has 2,000 objects.
const MAX_OBJECTS: usize = 1999;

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
    growth_of(
        limit,
        |size| (Swarm::new(3), with_room(compose(size))),
        |(mut swarm, compose)| work(&mut swarm, &compose),
    )
}

#[track_caller]
fn assert_plan_and_deploy_are_linear(limit: usize, compose: Compose) {
    let growths = [plan, deploy].map(|work| growth(work, limit, compose));
    assert!(growths.iter().all(|growth| *growth <= MAX_GROWTH), "{growths:.1?}");
}

/// Gives the default network addresses for thousands of tasks.
fn with_room(mut compose: Value) -> String {
    compose["networks"]["default"] = json!({"ipam": {"config": [{"subnet": "10.64.0.0/16"}]}});
    compose.to_string()
}

fn chain(count: usize) -> Value {
    let service = |number: usize| json!({"image": "app", "depends_on": Vec::from_iter(number.checked_sub(1).map(|last| format!("s{last}")))});
    json!({"services": named("s", count, service)})
}

#[test]
fn volumes_of_one_service() {
    assert_plan_and_deploy_are_linear(MAX_VOLUMES, |count| {
        let mounts = Vec::from_iter((0..count).map(|number| format!("v{number}:/v{number}")));
        json!({"services": {"web": {"image": "app", "volumes": mounts}}, "volumes": named("v", count, |_| json!({}))})
    });
}

#[test]
fn services() {
    assert_plan_and_deploy_are_linear(
        MAX_SERVICES,
        |count| json!({"services": named("s", count, |_| json!({"image": "app"}))}),
    );
}

#[test]
fn services_with_a_volume_each() {
    assert_plan_and_deploy_are_linear(MAX_SERVICES, |count| {
        let service = |number| json!({"image": "app", "volumes": [format!("v{number}:/data")]});
        json!({"services": named("s", count, service), "volumes": named("v", count, |_| json!({}))})
    });
}

#[test]
fn services_that_share_a_volume() {
    assert_plan_and_deploy_are_linear(MAX_SERVICES, |count| {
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
    assert_plan_and_deploy_are_linear(
        3000,
        |count| json!({"services": {"web": {"image": "app", "deploy": {"replicas": count}}}}),
    );
}

#[test]
fn configs_of_one_service() {
    assert_plan_and_deploy_are_linear(MAX_OBJECTS, |count| {
        let configs = named("c", count, |number| json!({"content": number.to_string()}));
        json!({"services": {"web": {"image": "app", "configs": Vec::from_iter(configs.keys())}}, "configs": configs})
    });
}

#[test]
fn secrets_of_one_service() {
    assert_plan_and_deploy_are_linear(MAX_OBJECTS, |count| {
        let secrets = named("s", count, |_| json!({"file": "password.txt"}));
        json!({"services": {"web": {"image": "app", "secrets": Vec::from_iter(secrets.keys())}}, "secrets": secrets})
    });
}

#[test]
fn networks_of_one_service() {
    assert_plan_and_deploy_are_linear(MAX_OBJECTS + 1, |count| {
        let networks = named("n", count, |_| json!({}));
        json!({"services": {"web": {"image": "app", "networks": networks}}, "networks": networks})
    });
}

/// So many nearly fill a revision.
#[test]
fn networks_of_services() {
    assert_plan_and_deploy_are_linear(250, |count| {
        let service = |number: usize| json!({"image": "app", "networks": ["default", format!("n{number}")]});
        json!({"services": named("s", count, service), "networks": named("n", count, |_| json!({}))})
    });
}

#[test]
fn routes_of_services() {
    assert_plan_and_deploy_are_linear(MAX_SERVICES, |count| {
        let labels = |number: usize| json!({"skep.http": format!("s{number}.test"), "skep.http.port": "80"});
        json!({"services": named("s", count, |number| json!({"image": "app", "deploy": {"labels": labels(number)}}))})
    });
}

#[test]
fn published_ports_of_one_service() {
    assert_plan_and_deploy_are_linear(2000, |count| {
        let ports = Vec::from_iter((10_000..10_000 + count).map(|port| format!("{port}:{port}")));
        json!({"services": {"web": {"image": "app", "ports": ports}}})
    });
}

#[test]
fn automatic_ports_of_one_service() {
    assert_plan_and_deploy_are_linear(
        (AUTO_PORT_FIRST..=AUTO_PORT_LAST).len(),
        |count| json!({"services": {"web": {"image": "app", "ports": Vec::from_iter(1..=count)}}}),
    );
}

/// The ingress network has 253 addresses: one for each node, and two for each of these services.
#[test]
fn services_with_an_automatic_port_each() {
    assert_plan_and_deploy_are_linear(
        125,
        |count| json!({"services": named("s", count, |_| json!({"image": "app", "ports": [80]}))}),
    );
}

/// With the Compose file, they nearly fill a revision.
#[test]
fn variables_of_one_service() {
    assert_plan_and_deploy_are_linear(
        20_000,
        |count| json!({"services": {"web": {"image": "app", "environment": named("V", count, |_| json!("1"))}}}),
    );
}

/// All tasks are made in one decision.
#[test]
fn a_plan_ends_within_a_decision_when_nobody_waits_for_it() {
    let services = named("s", 20, |_| json!({"image": "app", "deploy": {"replicas": 200}}));
    let (swarm, compose) = (Swarm::new(1), with_room(json!({"services": services})));
    let [whole, abandoned] = [u32::MAX, 30].map(|patience| {
        let asked = Cell::new(0);
        let is_abandoned = move || asked.replace(asked.get() + 1) >= patience;
        allocation_counter::measure(|| drop(swarm.plan_until(&compose, is_abandoned))).count_total
    });
    assert!(abandoned < whole / 10, "{abandoned} of {whole}");
}

/// Returns how many times the work of `change` grows, from 50 to 500 other services with four tasks each.
fn growth_with_the_swarm(own: &Value, change: fn(&mut Swarm)) -> f64 {
    let [small, large] = [MAX_SERVICES / 10, MAX_SERVICES - 1].map(|count| {
        let mut services = named("s", count, |_| json!({"image": "app", "deploy": {"replicas": 4}}));
        services.insert("own".to_owned(), own.clone());
        let mut swarm = Swarm::new(3);
        deploy(&mut swarm, &with_room(json!({"services": services, "volumes": {"data": {}}})));
        swarm.rest();
        swarm.leaders_allocations = 0;
        change(&mut swarm);
        swarm.leaders_allocations as f64
    });
    large / small
}

#[test]
fn a_restart_after_its_delay_costs_by_the_service_and_not_by_the_swarm() {
    for volumes in [json!([]), json!(["data:/data"])] {
        let growth = growth_with_the_swarm(&json!({"image": "app", "volumes": volumes}), |swarm| swarm.crash("own"));
        assert!(growth <= 2.0, "{volumes}: {growth:.1}");
    }
}
