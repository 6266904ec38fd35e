//! Tests of pods with extra containers, such as sidecars. Such a container can be copied from the spec of another
//! service, called its *template*.
//!
//! Roles and quotas must apply to every container of a pod.

use skep_model::admin::quota::Quota;
use skep_model::services::lifecycle::{ContainerRole, Hook};
use skep_model::services::service::Mode;
use skep_model::services::task::{FileTarget, SecretReference};
use skep_store::Refused;

use super::automation::label;
use super::stacks::{deploying, shop, spec_in};
use super::*;

fn template(stack: &str, edit: impl FnOnce(&mut ServiceSpec)) -> ServiceSpec {
    ServiceSpec { name: format!("{stack}_side"), mode: Mode::Replicated { replicas: 0 }, ..web(stack, edit) }
}

fn with_sidecar() -> ServiceSpec {
    web("shop", |spec| label(spec, &[("skep.sidecars", "side")]))
}

fn set_argument(text: &str) -> impl FnOnce(&mut ServiceSpec) {
    move |spec| spec.task.container.args = vec![text.to_owned()]
}

fn sidecars_argument(swarm: &Swarm) -> &str {
    &swarm.service("shop_web").spec.task.members()[0].container.args[0]
}

#[test]
fn a_pod_follows_its_template_but_a_rollback_holds() {
    let mut swarm = Swarm::new();
    assert!(
        swarm.deploy(SHOP, with_sidecar()).unwrap().reply.warnings[0].contains("wait until the service side exists")
    );
    swarm.deploy(SHOP, template("shop", set_argument("1"))).unwrap();
    swarm.update(SHOP, "shop_side", set_argument("2")).unwrap();
    assert_eq!(sidecars_argument(&swarm), "2");
    swarm.roll_back(SHOP, "shop_web").unwrap();
    let version = swarm.service("shop_web").spec_version;
    swarm.update(SHOP, "shop_web", |spec| spec.mode = Mode::Replicated { replicas: 3 }).unwrap();
    assert_eq!((sidecars_argument(&swarm), swarm.service("shop_web").spec_version), ("1", version));
    swarm.update(SHOP, "shop_web", |spec| drop(spec.labels.remove("skep.sidecars"))).unwrap();
    assert_eq!(swarm.service("shop_web").spec.task.pod, None);
}

#[test]
fn a_version_that_only_a_template_has_overtaken_is_accepted() {
    let mut swarm = Swarm::new();
    swarm.deploy(SHOP, template("shop", set_argument("1"))).unwrap();
    swarm.deploy(SHOP, with_sidecar()).unwrap();
    let read_before = swarm.deployment(with_sidecar());
    swarm.update(SHOP, "shop_side", set_argument("2")).unwrap();
    swarm.ask(SHOP, &read_before).unwrap();
    let previous = swarm.service("shop_web").previous_spec.as_ref().unwrap();
    assert_eq!(previous.task.members()[0].container.args, ["1"]);
    swarm.update(SHOP, "shop_web", set_argument("own")).unwrap();
    swarm.update(SHOP, "shop_side", set_argument("3")).unwrap();
    assert!(matches!(swarm.ask(SHOP, &read_before), Err(Denied::Store(Refused::OutOfSequence))));
}

#[test]
fn an_operator_gains_no_privilege_through_a_template() {
    let privileges: [fn(&mut ServiceSpec); 5] = [
        |spec| _ = add_mount(spec, "/etc"),
        |spec| _ = add_mount(spec, "bank_data"),
        |spec| spec.task.container.capability_add.push("CAP_NET_ADMIN".to_owned()),
        |spec| label(spec, &[("skep.devices", "/dev/net/tun")]),
        |spec| spec.task.container.image = "skep.internal/bank/web".to_owned(),
    ];
    for privilege in privileges {
        let mut swarm = Swarm::new();
        forbidden(swarm.deploy(SHOP, template("shop", privilege)));
        swarm.deploy(ADMIN, template("shop", privilege)).unwrap();
        forbidden(swarm.deploy(SHOP, with_sidecar()));
        swarm.deploy(ADMIN, with_sidecar()).unwrap();
        swarm.deploy(SHOP, with_sidecar()).unwrap();
    }
}

#[test]
fn a_template_of_another_stack_is_never_used() {
    let mut swarm = Swarm::new();
    swarm.deploy(SHOP, web("shop", |spec| label(spec, &[("skep.sidecars", "side,bank_side")]))).unwrap();
    swarm.deploy(ADMIN, template("bank", |_| {})).unwrap();
    swarm.update(SHOP, "shop_web", |_| {}).unwrap();
    assert_eq!(swarm.service("shop_web").spec.task.members(), []);
}

#[test]
fn a_secret_of_a_sidecar_is_in_use_and_is_rotated() {
    let mut swarm = Swarm::new();
    let secret_id = swarm.view().find_secret("shop_key").unwrap().id.clone();
    let file = FileTarget { name: "key".into(), ..FileTarget::default() };
    let used = SecretReference { secret_id, secret_name: "shop_key".into(), file };
    swarm.deploy(SHOP, template("shop", |spec| spec.task.container.secrets.push(used))).unwrap();
    swarm.deploy(SHOP, with_sidecar()).unwrap();
    swarm.ask(SHOP, &Intent::RemoveService { reference: "shop_side".into() }).unwrap();
    let kind = BlobKind::Secret;
    assert!(swarm.ask(SHOP, &Intent::RemoveBlob { kind, reference: "shop_key".into() }).is_err());
    let rotation =
        Intent::SetBlob { kind, name: "shop_key".into(), data: SecretBytes(b"new".to_vec()), author: String::new() };
    assert_eq!(swarm.ask(SHOP, &rotation).unwrap().reply.services, ["shop_web"]);
}

#[test]
fn a_quota_counts_every_container() {
    let mut swarm = Swarm::new();
    let quota = Quota { memory_bytes: Some(2 << 30), ..Quota::default() };
    swarm.ask(ADMIN, &Intent::SetQuota { stack: "shop".into(), quota }).unwrap();
    let limit = |gib: i64| {
        move |spec: &mut ServiceSpec| {
            spec.task.resources.get_or_insert_default().limits.get_or_insert_default().memory_bytes = gib << 30
        }
    };
    swarm.deploy(SHOP, template("shop", limit(1))).unwrap();
    swarm.deploy(SHOP, web("shop", limit(1))).unwrap();
    swarm.update(SHOP, "shop_web", |spec| label(spec, &[("skep.sidecars", "side")])).unwrap();
    forbidden(swarm.update(SHOP, "shop_side", limit(2)));
}

/// The shop, whose web container runs in the database's task.
fn joined(edit: fn(&mut ServiceSpec)) -> Intent {
    deploying(shop(|requested| {
        requested.services.get_mut("shop_web").unwrap().member_of = Some("shop_db".to_owned());
        let spec = spec_in(requested, "shop_web");
        spec.labels = of_stack("shop");
        spec.pod_mut().main.role = ContainerRole::Guest;
        edit(spec);
    }))
}

#[test]
fn a_member_from_a_file_is_checked_and_keeps_its_pin() {
    let mut swarm = Swarm::new();
    forbidden(swarm.ask(SHOP, &joined(|spec| _ = add_mount(spec, "/etc"))));
    forbidden(
        swarm.ask(
            SHOP,
            &joined(|spec| spec.pod_mut().main.pre_stop.push(Hook { is_privileged: true, ..Hook::default() })),
        ),
    );
    swarm.roll_out(SHOP, &joined(|_| {}));
    assert!(swarm.view().find_service("shop_web").is_err());
    swarm.pushes += 1;
    assert!(!swarm.ask(SHOP, &joined(|_| {})).unwrap().reply.revisions[0].is_new);
    swarm.update(SHOP, "shop_db", set_argument("new")).unwrap();
    assert!(swarm.service("shop_db").spec.task.members()[0].container.image.contains("web:1@sha256:"));
}
