//! Tests of the sealed copies on which a release is tried: what a copy may have, how it is judged, and that it always
//! goes away. The lab tests in `backups::sealed_copies` have copies with data, and backup checks.

use std::time::Duration;

use serde_json::{Value, json};
use skep_access::{Consent, Intent, RegistryAuthFrom, StackRollback};
use skep_model::deploys::stack::previews::Preview;
use skep_model::deploys::stack::sealed::SealedCopy;
use skep_model::deploys::stack::{Outcome, Phase, Stack};
use skep_model::nodes::disk::NEARLY_FULL_LABEL;
use skep_model::services::service::{Mode, ServiceSpec};
use skep_routes::selection::may_have_routes;
use skep_store::Change;

use crate::swarm::{STACK, Swarm, node_id};
use crate::website::{FRONT_PAGE, IMAGE, Website};

/// A stack whose service `web` asks for every release to be tried. `more` has further keys of that service.
fn shop(version: u8, more: Value) -> Value {
    let mut web = json!({
        "image": IMAGE,
        "environment": {"VERSION": version},
        "deploy": {"labels": {"skep.http": "http://shop.test", "skep.try": "always"}},
    });
    for (key, value) in more.as_object().into_iter().flatten() {
        web[key] = value.clone();
    }
    json!({"services": {"web": web}})
}

fn deployed(compose: &Value) -> Swarm {
    let mut swarm = Swarm::new(2);
    assert_eq!(swarm.deploy(&compose.to_string()), Outcome::Deployed);
    swarm.rest();
    swarm
}

/// Submits a deploy, and lets the swarm work until its sealed copy runs. No time passes, so the copy stays.
fn begin_try(swarm: &mut Swarm, compose: &Value) -> Vec<ServiceSpec> {
    swarm.submit(&compose.to_string(), Consent::default(), false).expect("the deploy is admitted");
    swarm.settle();
    let (copy, _) = swarm.view().sealed_copies().next().expect("a copy runs");
    let last = swarm.view().revisions(copy).pop().expect("the copy has a revision");
    last.content.services.values().map(|entry| entry.spec.clone()).collect()
}

#[track_caller]
fn assert_no_copy_is_left(swarm: &mut Swarm) {
    swarm.rest();
    let view = swarm.view();
    let names = view.services().map(|service| service.spec.name.as_str());
    let names = names.chain(view.networks().map(|network| network.spec.name.as_str()));
    let names = names.chain(view.all::<Stack>().map(|it| it.name)).chain(view.all::<Preview>().map(|it| it.name));
    assert_eq!(Vec::from_iter(names.filter(|name| name.contains("--try"))), [""; 0]);
}

#[track_caller]
fn assert_stopped_by_try(outcome: &Outcome, cause: &str) {
    let is_meant = |reason: &str| reason.starts_with("on a sealed copy") && reason.contains(cause);
    assert!(matches!(outcome, Outcome::TakenBack { failure, .. } if is_meant(&failure.reason)), "{outcome:?}");
}

#[test]
fn a_copy_has_only_internal_networks_and_no_route_port_or_schedule() {
    let mut compose = shop(1, json!({"ports": ["8080:8080"], "container_name": "front", "secrets": ["password"]}));
    compose["secrets"] = json!({"password": {"file": "password.txt"}});
    compose["services"]["nightly"] = json!({"image": "one-shot", "deploy": {"labels": {"skep.cron": "@daily"}}});
    compose["services"]["on_bridge"] = json!({"image": "busybox", "network_mode": "bridge"});
    let mut swarm = deployed(&compose);
    compose["services"]["web"]["environment"]["VERSION"] = json!(2);
    let specs = begin_try(&mut swarm, &compose);

    assert_eq!(Vec::from_iter(specs.iter().map(ServiceSpec::short_name)), ["on_bridge", "web"]);
    for spec in &specs {
        assert!(!may_have_routes(spec) && spec.endpoint.iter().all(|endpoint| endpoint.ports.is_empty()));
        let [attachment] = spec.networks() else { panic!("{} has not one network", spec.name) };
        assert!(swarm.view().find_network(&attachment.target).unwrap().spec.internal, "{}", spec.name);
    }
    let web = &specs[1];
    assert!(["web", "shop_web", "front"].iter().all(|name| web.networks()[0].aliases.iter().any(|it| it == name)));
    let production = &swarm.view().service_named("shop_web").unwrap().spec;
    assert_eq!(web.task.container.secrets, production.task.container.secrets);
    assert!(production.task.container.env.contains(&"VERSION=1".to_owned()));

    assert_eq!(swarm.finish_deploy(), Outcome::Deployed);
    assert_no_copy_is_left(&mut swarm);
}

#[test]
fn a_stack_that_cannot_be_sealed_says_why_until_the_service_is_left_out() {
    for (keys, obstacle) in [
        (json!({"volumes": ["/var/run/docker.sock:/var/run/docker.sock"]}), "docker.sock"),
        (json!({"volumes": ["/etc/shop:/etc/shop:ro"]}), "/etc/shop"),
        (json!({"privileged": true}), "privileged"),
        (json!({"cap_add": ["NET_ADMIN"]}), "NET_ADMIN"),
        (json!({"network_mode": "host"}), "host's network"),
        (json!({"pid": "host"}), "pid"),
    ] {
        let mut compose = shop(1, json!({}));
        compose["services"]["agent"] = keys;
        compose["services"]["agent"]["image"] = json!("busybox");
        let mut swarm = Swarm::new(1);
        let refusal = swarm.submit(&compose.to_string(), Consent::default(), false).err().expect("it is refused");
        let refusal = format!("{refusal:?}");
        assert!(refusal.contains("agent") && refusal.contains(obstacle) && refusal.contains("skip"), "{refusal}");

        compose["services"]["agent"]["deploy"] = json!({"labels": {"skep.try": "skip"}});
        assert_eq!(begin_try(&mut swarm, &compose).len(), 1);
    }
}

#[test]
fn a_release_that_fails_on_the_copy_changes_no_service_and_no_answer() {
    let mut website = Website::new();
    assert_eq!(website.deploy(&shop(1, json!({})).to_string()), Outcome::Deployed);
    website.visit(&[FRONT_PAGE], Duration::from_millis(200));
    website.pass(Duration::from_secs(15));
    let web = |website: &Website| website.swarm.view().service_named("shop_web").unwrap().spec_version;
    let before = web(&website);
    let mut migrated = shop(2, json!({"depends_on": {"migrate": {"condition": "service_completed_successfully"}}}));
    migrated["services"]["migrate"] = json!({"image": "broken"});
    for (compose, cause) in [
        (shop(2, json!({"image": "broken"})), "shop_web failed"),
        (shop(2, json!({"environment": {"STATUS": 500}})), "status 500"),
        (shop(2, json!({"environment": {"STATUS": 404}})), "was served before"),
        (migrated, "shop_migrate failed"),
    ] {
        assert_stopped_by_try(&website.deploy(&compose.to_string()), cause);
        assert_eq!((web(&website), website.exit_code()), (before, 3));
        assert!(website.swarm.view().service_named("shop_migrate").is_none());
    }
    assert!(website.statuses.iter().all(|status| *status == 200), "{:?}", website.statuses);
    assert_no_copy_is_left(&mut website.swarm);
}

#[test]
fn the_cure_of_a_broken_production_passes_its_try() {
    let mut swarm = Swarm::new(1);
    let mut broken = shop(1, json!({"image": "broken"}));
    broken["services"]["web"]["deploy"] = json!({});
    assert!(matches!(swarm.deploy(&broken.to_string()), Outcome::NotRestored { .. }));
    assert_eq!(swarm.deploy(&shop(2, json!({})).to_string()), Outcome::Deployed);
}

#[test]
fn no_copy_starts_without_room() {
    let mut swarm = deployed(&shop(1, json!({})));
    swarm.used_memory = 58 << 30;
    assert_stopped_by_try(&swarm.deploy(&shop(2, json!({})).to_string()), "of memory for web");
    assert!(swarm.view().sealed_copies().next().is_none());
}

#[test]
fn a_nearly_full_disk_is_named_as_the_reason_why_no_copy_starts() {
    let mut swarm = Swarm::new(1);
    assert_eq!(swarm.deploy(&shop(1, json!({})).to_string()), Outcome::Deployed);
    let mut description = swarm.view().node(&node_id(1)).unwrap().description.clone();
    description.engine_labels.insert(NEARLY_FULL_LABEL.0.into(), NEARLY_FULL_LABEL.1.into());
    swarm.commit(vec![Change::SetNodeDescription { node_id: node_id(1), description: Box::new(description) }]);
    assert_stopped_by_try(&swarm.deploy(&shop(2, json!({})).to_string()), "the disk of node1 is nearly full");
}

#[test]
fn a_copy_needs_the_memory_that_its_services_reserve_beside_that_which_production_reserves() {
    let reserving = |version, replicas| {
        let mut compose = shop(version, json!({"scale": replicas}));
        compose["services"]["web"]["deploy"]["resources"] = json!({"reservations": {"memory": "40G"}});
        compose
    };
    let mut swarm = deployed(&reserving(1, 1));
    swarm.used_memory = 20 << 30;
    assert_stopped_by_try(&swarm.deploy(&reserving(2, 1).to_string()), "no node has 40");
    swarm.used_memory = 0;
    assert_eq!(swarm.deploy(&reserving(2, 2).to_string()), Outcome::Deployed);
    assert_stopped_by_try(&swarm.deploy(&reserving(3, 2).to_string()), "no node has 40");
}

#[test]
fn a_rollback_and_a_change_without_new_tasks_are_not_tried() {
    let mut swarm = deployed(&shop(1, json!({})));
    assert_eq!(swarm.deploy(&shop(2, json!({})).to_string()), Outcome::Deployed);
    assert_eq!(swarm.deploy(&shop(2, json!({"scale": 2})).to_string()), Outcome::Deployed);
    let rollback = StackRollback { stack: STACK.into(), to: Some(1), ..StackRollback::default() };
    swarm.write(&Intent::RollBackStack(rollback), false);
    assert_eq!(swarm.finish_deploy(), Outcome::Deployed);
    assert_eq!(Vec::from_iter(swarm.view().all::<SealedCopy>().map(|copy| copy.name)), ["shop@1", "shop@2"]);
}

#[test]
fn dockers_api_cannot_take_a_release_past_the_try() {
    let mut compose = shop(1, json!({}));
    compose["services"]["worker"] = json!({"image": "busybox"});
    let mut swarm = deployed(&compose);
    let mut update = |name: &str, edit: fn(&mut ServiceSpec)| {
        let service = swarm.view().service_named(name).unwrap();
        let (version, mut spec) = (service.meta.version, Box::new(service.spec.clone()));
        edit(&mut spec);
        let (reference, credentials) = (name.to_owned(), RegistryAuthFrom::default());
        let intent = Intent::UpdateService { reference, version, spec, credentials, pin_image: false };
        swarm.try_write(&intent, false).err().map(|denied| format!("{denied:?}"))
    };
    for name in ["shop_web", "shop_worker"] {
        let refusal = update(name, |spec| spec.task.container.env.push("VERSION=2".into())).expect("it is refused");
        assert!(refusal.contains("skep deploy --no-try"), "{refusal}");
        assert_eq!(update(name, |spec| spec.task.force_update += 1), None);
        assert_eq!(update(name, |spec| spec.mode = Mode::Replicated { replicas: 2 }), None);
    }
    let without_label = |spec: &mut ServiceSpec| {
        spec.labels.remove("skep.try");
        spec.task.container.env.push("VERSION=2".into());
    };
    assert!(update("shop_web", without_label).is_some());
    assert_eq!(update("shop_web", |spec| _ = spec.labels.remove("skep.try")), None);
    assert_eq!(update("shop_worker", |spec| spec.task.container.env.push("VERSION=2".into())), None);

    let labels = [("skep.try".to_owned(), "always".to_owned())].into();
    let task = swarm.view().service_named("shop_worker").unwrap().spec.task.clone();
    let spec = Box::new(ServiceSpec { name: "alone".into(), labels, task, ..ServiceSpec::default() });
    let refusal = swarm.try_write(&Intent::CreateService { spec, pin_image: false }, false).err().unwrap();
    assert!(format!("{refusal:?}").contains("only `skep deploy` can try"), "{refusal:?}");
}

#[test]
fn a_copy_goes_when_its_deploy_is_overtaken_or_its_stack_is_removed() {
    let mut swarm = deployed(&shop(1, json!({})));
    begin_try(&mut swarm, &shop(2, json!({})));
    assert_eq!(swarm.deploy(&shop(3, json!({})).to_string()), Outcome::Deployed);
    assert_no_copy_is_left(&mut swarm);

    begin_try(&mut swarm, &shop(4, json!({})));
    let phase = &swarm.view().get::<Stack>(STACK).unwrap().status.rollout.as_ref().unwrap().phase;
    assert_eq!(*phase, Phase::Trying);
    swarm.write(&Intent::RemoveStack { name: STACK.into() }, false);
    assert_no_copy_is_left(&mut swarm);
    assert!(swarm.view().all::<SealedCopy>().next().is_none() && swarm.view().services().next().is_none());
}

#[test]
fn a_copy_that_is_removed_by_hand_fails_its_deploy() {
    let mut swarm = deployed(&shop(1, json!({})));
    begin_try(&mut swarm, &shop(2, json!({})));
    let name = swarm.view().sealed_copies().next().unwrap().0.to_owned();
    swarm.write(&Intent::RemoveStack { name }, false);
    assert_stopped_by_try(&swarm.finish_deploy(), "removed by hand");
    assert_no_copy_is_left(&mut swarm);
}
