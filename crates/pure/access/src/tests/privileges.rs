//! Tests of the settings that only an admin may give to a service.

use skep_model::containers::container::{DeviceMapping, DeviceRequest, Ulimit};
use skep_model::data::volume_owner::CONFINED_LABEL;
use skep_model::deploys::stack::git::{DEFAULT_INTERVAL, GitIdentity, GitSource};
use skep_model::resource::Resource;
use skep_model::services::extras::Extras;
use skep_model::services::service::{EndpointSpec, Mode, PortConfig};
use skep_model::services::task::{LogDriver, Placement, Privileges, Seccomp, VolumeOptions};

use super::*;

type Edit = fn(&mut ServiceSpec);

fn ulimit(spec: &mut ServiceSpec, name: &str) {
    spec.task.container.ulimits.push(Ulimit { name: name.into(), soft: 0, hard: 99 });
}

fn volume<'a>(spec: &'a mut ServiceSpec, name: &str) -> &'a mut VolumeOptions {
    add_mount(spec, name).volume.insert(VolumeOptions::default())
}

fn extras(spec: &mut ServiceSpec) -> &mut Extras {
    spec.task.container.extras.get_or_insert_default()
}

fn constrain(spec: &mut ServiceSpec) {
    spec.task.placement = Some(Placement { constraints: vec!["node.role==worker".into()], ..Placement::default() });
}

fn is_confined(swarm: &Swarm) -> bool {
    let volume = &swarm.service("shop_web").spec.task.container.mounts[0].volume;
    volume.as_ref().is_some_and(|volume| volume.labels.contains_key(CONFINED_LABEL))
}

#[test]
fn an_operator_keeps_the_privileges_of_a_service_and_adds_none() {
    let privileges: [(Edit, &str); _] = [
        (|spec| _ = add_mount(spec, "/"), "the mount /:/data"),
        (|spec| _ = add_mount(spec, "bank_data"), "the mount"),
        (|spec| _ = add_mount(spec, "SHOP_data"), "the mount"),
        (|spec| _ = add_mount(spec, "shop_{{.Task.Slot}}"), "the mount"),
        (|spec| volume(spec, "shop_data").driver = Some(("local".into(), of_stack("option"))), "the mount"),
        (|spec| volume(spec, "shop_data").labels = of_stack("bank"), "the mount"),
        (|spec| volume(spec, "").labels = of_stack("bank"), "the mount"),
        (|spec| spec.mode = Mode::Replicated { replicas: 1001 }, "1001 replicas"),
        (|spec| spec.task.container.capability_add.push("CAP_SYS_ADMIN".into()), "the capability CAP_SYS_ADMIN"),
        (|spec| spec.task.container.image = "skep.internal/bank/web:1".into(), "the image skep.internal/bank/web"),
        (|spec| spec.task.container.oom_score_adj = -1, "a negative OOM score"),
        (|spec| extras(spec).privileged = true, "privileged: true"),
        (|spec| extras(spec).unmasked_paths = true, "systempaths=unconfined"),
        (|spec| extras(spec).pid_mode = "host".into(), "pid: host"),
        (|spec| extras(spec).ipc_mode = "host".into(), "ipc: host"),
        (|spec| extras(spec).uts_mode = "host".into(), "uts: host"),
        (|spec| extras(spec).userns_mode = "host".into(), "userns_mode: host"),
        (|spec| extras(spec).cgroupns_mode = "host".into(), "cgroup: host"),
        (|spec| extras(spec).cgroup_parent = "/".into(), "cgroup_parent: /"),
        (|spec| extras(spec).oom_kill_disable = true, "oom_kill_disable"),
        (|spec| extras(spec).cpu_shares = 1025, "cpu_shares: 1025"),
        (|spec| extras(spec).blkio_weight = 1000, "blkio_config.weight"),
        (
            |spec| {
                extras(spec)
                    .blkio_device_weights
                    .push(skep_model::containers::container::WeightDevice { path: "/dev/sda".into(), weight: 1000 })
            },
            "blkio_config.weight_device",
        ),
        (|spec| extras(spec).mac_address = "02:00:00:00:00:01".into(), "mac_address"),
        (|spec| extras(spec).device_cgroup_rules.push("b 8:* rwm".into()), "device_cgroup_rules: b 8:* rwm"),
        (|spec| extras(spec).device_requests.push(DeviceRequest::default()), "these GPUs"),
        (
            |spec| extras(spec).devices.push(DeviceMapping { path_on_host: "/dev/sda".into(), ..Default::default() }),
            "the device /dev/sda",
        ),
        (|spec| _ = extras(spec).tmpfs.insert("/run".into(), "size=1m,dev".into()), "tmpfs: /run"),
        (|spec| extras(spec).annotations = of_stack("hook"), "these annotations"),
        (|spec| ulimit(spec, "RTPRIO"), "the ulimit"),
        (|spec| ulimit(spec, "nice"), "the ulimit nice"),
        (|spec| spec.task.container.labels = of_stack("bank"), "the container label"),
        (
            |spec| {
                let seccomp = Some(Seccomp::Unconfined);
                spec.task.container.privileges = Some(Privileges { seccomp, ..Privileges::default() });
            },
            "these security options",
        ),
        (|spec| spec.task.container.image = "traefik:3".into(), "a proxy of its own"),
        (
            |spec| spec.task.log_driver = Some(LogDriver { name: "syslog".into(), ..LogDriver::default() }),
            "log options",
        ),
        (|spec| _ = attach(spec, "host"), "the network host"),
        (|spec| _ = attach(spec, "bank_net"), "the network bank_net"),
        (|spec| attach(spec, "shop_net").driver_options = of_stack("sysctls"), "driver options on the network"),
        (
            |spec| {
                let ports = vec![PortConfig { target_port: 80, ..PortConfig::default() }];
                spec.endpoint = Some(EndpointSpec { ports, ..EndpointSpec::default() });
            },
            "the published port 0",
        ),
        (|spec| spec.task.container.env.push("VIRTUAL_HOST=bank.test".into()), "these routes"),
        (|spec| _ = spec.labels.insert("Traefik.http.routers.a.rule".into(), "Host(`a`)".into()), "these routes"),
        (|spec| _ = spec.labels.insert("traefik.enable".into(), "true".into()), "these routes"),
        (|spec| _ = spec.labels.insert("caddy".into(), "bank.test".into()), "these routes"),
        (|spec| _ = spec.task.container.labels.insert("caddy_1.import".into(), "a".into()), "these routes"),
    ];
    for (privilege, name) in privileges {
        let mut swarm = Swarm::new();
        swarm.deploy(ADMIN, web("bank", |spec| spec.task.container.args.push("other".into()))).unwrap();
        assert!(forbidden(swarm.deploy(SHOP, web("shop", privilege))).contains(name), "{name}");
        swarm.deploy(SHOP, web("shop", |_| ())).unwrap();
        assert!(forbidden(swarm.deploy(SHOP, web("shop", privilege))).contains(name), "{name}");
        swarm.deploy(ADMIN, web("shop", privilege)).unwrap();
        swarm.deploy(SHOP, web("shop", privilege)).unwrap();
    }
}

#[test]
fn an_ordinary_stack_needs_no_admin() {
    let spec = web("shop", |spec| {
        ulimit(spec, "nofile");
        ulimit(spec, "memlock");
        let tmpfs = [("/run".into(), "size=1m,mode=1777".into()), ("/tmp".into(), String::new())].into();
        *extras(spec) = Extras { tmpfs, shm_size: 1 << 30, container_name: "web".into(), ..Extras::default() };
        volume(spec, "shop_data").labels = of_stack("shop");
        attach(spec, "shop_net").aliases.push("web".into());
        spec.task.container.labels = of_stack("shop");
        spec.labels.insert("caddyfile-version".into(), "2".into());
    });
    Swarm::new().deploy(SHOP, spec).unwrap();
}

#[test]
fn a_privilege_cannot_be_widened_or_moved() {
    let given = web("shop", |spec| {
        add_mount(spec, "/srv/{{.Service.Labels.folder}}").read_only = true;
        attach(spec, "shared");
        constrain(spec);
        spec.labels.insert("folder".into(), "shop".into());
        spec.task.container.env = vec!["VIRTUAL_HOST=shop.test".into(), "NETWORK_ACCESS=internal".into()];
    });
    let edits: [(Edit, &str); _] = [
        (|spec| spec.task.container.mounts[0].read_only = false, "the mount"),
        (|spec| _ = spec.labels.insert("folder".into(), "..".into()), "the mount"),
        (|spec| spec.task.placement = None, "the mount"),
        (|spec| spec.task.container.hostname = "db".into(), "the network"),
        (|spec| spec.task.networks[0].aliases.push("auth.corp".into()), "the alias"),
        (|spec| _ = spec.task.container.env.pop(), "these routes"),
        (|spec| spec.name = "shop_other".into(), "these routes"),
        (|spec| spec.labels.extend(of_stack("blog")), "these routes"),
    ];
    let mut swarm = Swarm::new();
    swarm.deploy(ADMIN, given).unwrap();
    for (edit, reason) in edits {
        assert!(forbidden(swarm.update("operator:shop,blog", "shop_web", edit)).contains(reason), "{reason}");
    }
}

#[test]
fn a_volume_that_an_operator_adds_is_confined_and_deploying_again_replaces_no_task() {
    let mut swarm = Swarm::new();
    let spec = web("shop", |spec| _ = add_mount(spec, "shop_eu_db"));
    swarm.deploy(SHOP, spec.clone()).unwrap();
    assert!(is_confined(&swarm));
    let first = swarm.service("shop_web").spec_version;
    swarm.deploy(ADMIN, web("shop_eu", |_| ())).unwrap();
    swarm.deploy(SHOP, spec).unwrap();
    swarm.update(ADMIN, "shop_web", |_| ()).unwrap();
    assert_eq!(swarm.service("shop_web").spec_version, first);
    // The name of a new volume must not begin with that of another stack.
    forbidden(swarm.deploy(SHOP, web("shop", |spec| _ = add_mount(spec, "shop_eu_files"))));
}

#[test]
fn a_volume_that_an_admin_gave_is_confined_once_an_operator_changes_or_moves_it() {
    let given = web("shop", |spec| add_mount(spec, "shop_certs").read_only = true);
    let edits: [Edit; _] = [|spec| spec.task.container.mounts[0].read_only = false, constrain];
    for edit in edits {
        let mut swarm = Swarm::new();
        swarm.deploy(ADMIN, given.clone()).unwrap();
        swarm.deploy(SHOP, given.clone()).unwrap();
        assert_eq!(swarm.service("shop_web").spec, given);
        swarm.update(SHOP, "shop_web", edit).unwrap();
        assert!(is_confined(&swarm));
    }
}

#[test]
fn inherited_credentials_stay_with_their_image() {
    let mut swarm = Swarm::new();
    let credentials = Some(SecretBytes(vec![1]));
    swarm.deploy(ADMIN, web("shop", |spec| spec.task.container.pull_auth.clone_from(&credentials))).unwrap();
    swarm.update(SHOP, "shop_web", |spec| spec.task.container.image = "registry.test/web:2".into()).unwrap();
    assert_eq!(swarm.service("shop_web").spec.task.container.pull_auth, credentials);
    let other = swarm.update(SHOP, "shop_web", |spec| spec.task.container.image = "registry.test/bank:2".into());
    assert!(forbidden(other).contains("--with-registry-auth"));
}

#[test]
fn only_an_alias_that_an_operator_can_choose_is_kept_from_other_stacks() {
    let mut swarm = Swarm::new();
    let spec = web("shop", |spec| {
        attach(spec, "shop_net").aliases.push("own".into());
        attach(spec, "shared").aliases.push("given".into());
    });
    assert!(crate::private_aliases(swarm.view(), &spec).is_empty(), "the stack has no operator");
    let role = SHOP.parse().unwrap();
    swarm
        .ask(
            ADMIN,
            &Intent::CreateToken { name: "ci".into(), role, digest: String::new(), life: None, made_by: String::new() },
        )
        .unwrap();
    assert_eq!(Vec::from_iter(crate::private_aliases(swarm.view(), &spec)), ["own"]);
}

#[test]
fn an_alias_that_a_push_can_choose_is_kept_from_other_stacks() {
    let mut swarm = Swarm::new();
    let source = GitSource {
        requested: Default::default(),
        interval: DEFAULT_INTERVAL,
        identity: GitIdentity::Owner,
        webhook_secret: Default::default(),
        waits_for_ci: false,
    };
    swarm.change(swarm.view().put(Resource::new("shop", source)));
    let spec = web("shop", |spec| attach(spec, "shop_net").aliases.push("own".into()));
    assert_eq!(Vec::from_iter(crate::private_aliases(swarm.view(), &spec)), ["own"]);
}
