//! Tests of the facts that the manager gives the dashboard: the requests of the last hour, the states of a stack's
//! services, and the names of its data.

use serde_json::{Value, json};
use skep_model::deploys::stack::Outcome;
use skep_model::monitoring::overview::{HealthState, StackDetail, Tone};
use skep_monitor::{RouteTraffic, overview, protection, stacks};

use crate::swarm::{STACK, Swarm};
use crate::watched::Watched;

/// Returns the requests and the errors of the shop's site. It has 12 requests in each minute.
fn last_hour(watched: &Watched) -> [f64; 2] {
    let view = watched.swarm.view();
    let web = view.service_named("shop_web").expect("the service exists");
    let rows = overview::of(view, None, &watched.metrics, watched.swarm.now).requests_last_hour;
    let counts = rows[web.id.as_str()].expect("the site has had requests");
    [counts.requests, counts.errors]
}

#[test]
fn a_failed_request_is_counted_for_an_hour_and_after_a_restart_of_the_manager() {
    let mut watched = Watched::new();
    let [requests, _] = last_hour(&watched);
    assert!(requests % 12.0 < 0.01, "a new manager estimates nothing, but has {requests} requests");

    watched.conditions.failing_request = 12;
    watched.pass_minutes(5);
    watched.conditions.failing_request = 0;
    watched.pass_minutes(52);
    assert_eq!(last_hour(&watched).map(|count| count as u64), [720, 5]);

    // A manager saves only its history.
    watched.metrics.traffic = RouteTraffic::default();
    watched.pass_minutes(2);
    let [requests, errors] = last_hour(&watched);
    assert!((690.0..730.0).contains(&requests) && (4.5..5.5).contains(&errors), "{errors} of {requests}");

    watched.pass_minutes(61);
    watched.conditions.failing_request = 12;
    watched.pass_minutes(2);
    watched.conditions.failing_request = 0;
    watched.pass_minutes(62);
    assert_eq!(last_hour(&watched).map(|count| count as u64), [720, 0]);
}

fn deployed(compose: &Value) -> (Swarm, StackDetail) {
    let mut swarm = Swarm::new(1);
    assert_eq!(swarm.deploy(&compose.to_string()), Outcome::Deployed);
    let detail = stacks::detail(swarm.view(), STACK, swarm.now).expect("the stack exists");
    (swarm, detail)
}

#[test]
fn the_template_of_a_sidecar_is_not_a_stopped_service() {
    let unscaled = json!({"image": "app", "deploy": {"replicas": 0}});
    let web = json!({"image": "app", "restart": "always", "deploy": {"labels": {"skep.sidecars": "logs"}}});
    let (_, detail) = deployed(&json!({"services": {"logs": unscaled, "spare": unscaled, "web": web}}));
    let states = Vec::from_iter(detail.services.iter().map(|member| member.service.health.state.clone()));
    assert_eq!(states, [HealthState::Template, HealthState::Stopped, HealthState::Running]);
    assert_eq!(detail.services[0].service.health.summary, "Its container runs in the tasks of shop_web.");
    assert_eq!(detail.stack.health.tone, Tone::Good);
}

#[test]
fn a_mount_names_its_data_as_the_backup_status_does() {
    let bound = |device: &str| json!({"driver_opts": {"type": "none", "o": "bind", "device": device}});
    let mounts = ["files:/files", "logs:/logs", "plain:/plain", "/var/run/docker.sock:/docker.sock"];
    let (swarm, detail) = deployed(&json!({
        "services": {"app": {"image": "app", "restart": "always", "volumes": mounts}},
        "volumes": {"files": bound("/srv/files/"), "logs": bound("/var/log"), "plain": {}},
    }));
    let mut names = Vec::from_iter(detail.services[0].mounts.iter().map(|mount| mount.data.as_str()));
    names.sort_unstable();
    assert_eq!(names, ["", "", "/srv/files", "shop_plain"]);
    let status = protection::status(swarm.view(), swarm.now).data;
    let marker = skep_model::data::volume::mounts::marker_name(STACK, "/srv/files");
    assert!(status.iter().any(|row| row.name == "/srv/files" || row.name == marker), "{status:?}");
}
