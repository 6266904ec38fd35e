use skep_model::network::Network;
use skep_model::secret::SecretBytes;
use skep_model::service::{EndpointSpec, NetworkAttachmentConfig, PortConfig, Service};
use skep_model::task::{LogDriver, Placement, VolumeOptions};
use skep_model::{ServiceId, Timestamp};
use skep_store::{Batch, Change, Store};

use super::*;

type Edit = fn(&mut ServiceSpec);

fn spec(stack: &str, edit: impl Fn(&mut ServiceSpec)) -> ServiceSpec {
    let labels = [(STACK_LABEL.into(), stack.into())].into();
    let mut spec = ServiceSpec { name: format!("{stack}_web"), labels, ..ServiceSpec::default() };
    edit(&mut spec);
    spec
}

/// Asks as the operator of `shop`, in a swarm with one service.
fn may_run(existing: ServiceSpec, wanted: impl Fn(&mut ServiceSpec)) -> Verdict {
    let network = |name: &str| {
        let spec = NetworkSpec { name: name.into(), ingress: name == "ingress", ..NetworkSpec::default() };
        Change::CreateNetwork(Box::new(Network::new(name.parse().unwrap(), spec)))
    };
    let service = Change::CreateService(Box::new(Service::new(ServiceId::from_bits(1), existing)));
    let mut store = Store::new();
    store.apply(1, 1, &Batch::new(Timestamp::ZERO, vec![network("ingress"), network("shared"), service])).unwrap();
    Operator { stacks: &["shop".to_owned()].into(), view: store.read() }.may_run(&spec("shop", wanted))
}

fn mount<'a>(spec: &'a mut ServiceSpec, source: &str) -> &'a mut Mount {
    spec.task.container.mounts = vec![Mount { source: source.into(), ..Mount::default() }];
    &mut spec.task.container.mounts[0]
}

#[test]
fn an_operator_keeps_the_privileges_of_a_service_and_adds_none() {
    let privileges: [Edit; _] = [
        |it| mount(it, "/").kind = MountKind::Bind,
        |it| _ = mount(it, "bank_data"),
        |it| it.mode = Mode::Replicated { replicas: 1 << 40 },
        |it| _ = mount(it, "SHOP_data"),
        |it| _ = mount(it, "shop_{{.Task.Slot}}"),
        |it| {
            let driver = Some(("local".into(), [("device".into(), "/".into())].into()));
            mount(it, "shop_data").volume = Some(VolumeOptions { driver, ..VolumeOptions::default() });
        },
        |it| it.task.container.capability_add.push("CAP_SYS_ADMIN".into()),
        |it| {
            it.task.container.privileges =
                Some(Privileges { seccomp: Some(Seccomp::Unconfined), ..Privileges::default() })
        },
        |it| it.task.container.env.push("VIRTUAL_HOST=bank.test".into()),
        |it| it.task.container.image = "traefik:3".into(),
        |it| it.task.log_driver = Some(LogDriver { name: "syslog".into(), ..LogDriver::default() }),
        |it| {
            it.networks.push(NetworkAttachmentConfig {
                target: "host".into(),
                aliases: Vec::new(),
                driver_options: Labels::new(),
            })
        },
        |it| it.endpoint = Some(EndpointSpec { ports: vec![PortConfig::default()], ..EndpointSpec::default() }),
        |it| _ = it.labels.insert("Traefik.http.routers.a.rule".into(), "Host(`bank.test`)".into()),
        |it| _ = it.labels.insert("traefik.enable".into(), "true".into()),
    ];
    for (number, privilege) in privileges.into_iter().enumerate() {
        assert!(may_run(spec("bank", privilege), privilege).is_err(), "{number}");
        assert_eq!(may_run(spec("shop", privilege), privilege), Ok(()), "{number}");
    }
}

#[test]
fn a_privilege_cannot_be_widened() {
    let given = spec("shop", |it| {
        mount(it, "/srv/{{.Service.Labels.folder}}").read_only = true;
        it.networks.push(NetworkAttachmentConfig {
            target: "shared".into(),
            aliases: Vec::new(),
            driver_options: Labels::new(),
        });
        it.task.placement = Some(Placement { constraints: vec!["node.role==worker".into()], ..Placement::default() });
        it.task.container.env = vec!["VIRTUAL_HOST=shop.test".into(), "NETWORK_ACCESS=internal".into()];
    });
    let edits: [(Edit, &str); _] = [
        (|it| it.task.container.mounts[0].read_only = false, "the mount"),
        (|it| _ = it.labels.insert("folder".into(), "..".into()), "the mount"),
        (|it| it.task.placement = None, "the mount"),
        (|it| it.task.container.hostname = "db".into(), "the network"),
        (|it| it.networks[0].aliases.push("auth.corp".into()), "the alias"),
        (|it| _ = it.task.container.env.pop(), "these routes"),
        (|it| it.name = "shop_other".into(), "these routes"),
    ];
    for (edit, reason) in edits {
        let verdict = may_run(given.clone(), |it| {
            it.clone_from(&given);
            edit(it);
        });
        assert!(verdict.unwrap_err().contains(reason), "{reason}");
    }
}

#[test]
fn a_volume_belongs_to_the_longest_stack_in_its_name() {
    assert_eq!(may_run(spec("bank", |_| ()), |it| _ = mount(it, "shop_eu_db")), Ok(()));
    assert!(may_run(spec("shop_eu", |_| ()), |it| _ = mount(it, "shop_eu_db")).is_err());
}

#[test]
fn inherited_credentials_stay_with_their_image() {
    let mut old = spec("shop", |it| it.task.container.image = "a.test/web:1".into());
    old.task.container.pull_auth = Some(SecretBytes(vec![1]));
    let update = |edit: Edit| Operator::may_inherit_credentials(&spec("shop", edit), &old);
    assert_eq!(update(|it| it.task.container.image = "a.test/web:2".into()), Ok(()));
    assert!(update(|it| it.task.container.image = "a.test/bank:2".into()).is_err());
}
