//! Tests of writes to services: names are resolved, concurrent changes are detected, and the audit log is written.

use skep_model::services::task::{FileTarget, SecretReference};
use skep_store::Refused;

use super::*;

fn pinning(spec: ServiceSpec) -> Intent {
    Intent::CreateService { spec: Box::new(spec), pin_image: true }
}

fn is_out_of_sequence<T>(result: &Result<T, Denied>) -> bool {
    matches!(result, Err(Denied::Store(Refused::OutOfSequence)))
}

#[test]
fn a_service_is_stored_with_ids_of_networks_and_audited_by_name() {
    let mut swarm = Swarm::new();
    let spec = web("shop", |spec| {
        attach(spec, "shared");
        attach(spec, "id-of-host");
    });
    let admitted = swarm.deploy(ADMIN, spec).unwrap();
    let service = swarm.service("shop_web");
    let targets = Vec::from_iter(service.spec.networks().iter().map(|attachment| attachment.target.as_str()));
    assert_eq!(targets, [swarm.view().find_network("shared").unwrap().id.as_str(), "host"]);
    assert_eq!(admitted.reply.id, service.id.as_str());
    let [line] = &admitted.audit[..] else { panic!("{:?}", admitted.audit) };
    assert_eq!((line.action.as_str(), &*line.id, &*line.name), ("service.create", service.id.as_str(), "shop_web"));
}

#[test]
fn a_service_joins_no_network_that_is_missing_reserved_or_of_one_host() {
    let mut swarm = Swarm::new();
    let mut join = |network: &str| swarm.deploy(ADMIN, web("shop", |spec| _ = attach(spec, network)));
    assert!(forbidden(join("mine")).starts_with("The network mine cannot be used with services."));
    assert!(matches!(join("ingress"), Err(Denied::Invalid(text)) if text.contains("ingress network")));
    for name in ["none", "missing"] {
        assert!(
            matches!(join(name), Err(Denied::Lookup(error)) if error.to_string() == format!("network {name} not found"))
        );
    }
}

#[test]
fn no_registry_is_asked_for_a_request_that_is_refused() {
    let mut swarm = Swarm::new();
    forbidden(swarm.ask(SHOP, &pinning(web("bank", |_| ()))));
    forbidden(swarm.ask("read-only", &pinning(web("shop", |_| ()))));
    forbidden(swarm.ask(SHOP, &pinning(web("shop", |spec| _ = add_mount(spec, "/")))));
    assert_eq!(swarm.resolved, [""; 0]);
    swarm.ask(SHOP, &pinning(web("shop", |_| ()))).unwrap();
    assert_eq!(swarm.resolved, ["registry.test/web:1"]);
    assert!(swarm.service("shop_web").spec.task.container.image.starts_with("registry.test/web:1@sha256:aaa"));
    let lost = swarm.ask(ADMIN, &pinning(web("bank", |spec| spec.task.container.image = "lost".into()))).unwrap();
    assert!(lost.reply.warnings[0].starts_with("image lost could not be accessed on a registry"));
}

#[test]
fn an_operators_batch_fails_if_an_admin_has_taken_its_objects_away_meanwhile() {
    let mut swarm = Swarm::new();
    swarm.deploy(SHOP, web("shop", |_| ())).unwrap();
    let removal = swarm.admit(&caller(SHOP), &Intent::RemoveService { reference: "shop_web".into() }).unwrap();
    swarm.update(ADMIN, "shop_web", |spec| spec.labels = of_stack("bank")).unwrap();
    assert!(is_out_of_sequence(&swarm.apply(&removal.batch)));

    let secret = swarm.view().find_secret("shop_key").unwrap().clone();
    let file = FileTarget { name: "key".into(), ..FileTarget::default() };
    let intent = swarm.deployment(web("shop", |spec| {
        spec.name = "shop_api".into();
        spec.task.container.secrets =
            vec![SecretReference { secret_id: secret.id.clone(), secret_name: secret.name.clone(), file }];
    }));
    let creation = swarm.admit(&caller(SHOP), &intent).unwrap();
    let relabelling = Change::SetSecretLabels { secret_id: secret.id.clone(), labels: of_stack("bank") };
    swarm.apply(&Batch::new(Timestamp::ZERO, vec![relabelling])).unwrap();
    assert!(is_out_of_sequence(&swarm.apply(&creation.batch)));
}

#[test]
fn an_update_is_admitted_only_on_the_version_that_it_names() {
    let mut swarm = Swarm::new();
    swarm.deploy(SHOP, web("shop", |_| ())).unwrap();
    for offset in [-1, 1] {
        let mut intent = swarm.deployment(web("shop", |_| ()));
        let Intent::UpdateService { version, .. } = &mut intent else { panic!("the service exists") };
        *version = version.wrapping_add_signed(offset);
        assert!(is_out_of_sequence(&swarm.admit(&caller(SHOP), &intent)));
    }
}

#[test]
fn a_skep_label_of_a_services_containers_gets_a_warning() {
    let mut swarm = Swarm::new();
    let spec = web("shop", |spec| _ = spec.task.container.labels.insert("skep.htp".into(), "shop.test".into()));
    for write in ["create", "update"] {
        let warnings = swarm.deploy(ADMIN, spec.clone()).unwrap().reply.warnings;
        let [warning] = &warnings[..] else { panic!("{write}: {warnings:?}") };
        assert!(warning.starts_with("unknown label skep.htp: the nearest known one is skep.http,"), "{warning}");
    }
}
