//! Tests that the settings which only Compose files have reach a task's container.

use std::sync::Arc;

use skep_model::containers::container::{DeviceMapping, HealthConfig};
use skep_model::deploys::validate::UPDATE_DEADLINE_LABEL;
use skep_model::services::extras::Extras;
use skep_model::services::service::{NetworkAttachmentConfig, PortConfig};

use super::tests::{node, task};
use super::*;

const SECOND: i64 = 1_000_000_000;

fn task_with(extras: Extras) -> Task {
    let mut task = task();
    Arc::make_mut(&mut task.spec).container.extras = extras.into_field();
    task
}

fn plan(task: &Task) -> Result<ContainerPlan, String> {
    let wire = NetworkSpec { name: "wire".into(), driver: "macvlan".into(), ..NetworkSpec::default() };
    container(task, &node(), &BTreeMap::new(), &BTreeMap::new(), &[("wire1".parse().unwrap(), wire)].into())
}

fn join_overlay(task: &mut Task) {
    let aliases = vec!["front".to_owned()];
    let asked = NetworkAttachmentConfig { target: "net1".into(), aliases: aliases.clone(), ..Default::default() };
    Arc::make_mut(&mut task.spec).networks.push(asked);
    let address = "10.0.1.5/24".parse().unwrap();
    task.networks.push(NetworkAttachment { network_id: "net1".parse().unwrap(), address, aliases });
}

#[test]
fn composes_settings_reach_the_container() {
    let devices = vec![DeviceMapping { path_on_host: "/dev/fuse".into(), ..DeviceMapping::default() }];
    let mut task = task_with(Extras {
        privileged: true,
        devices: devices.clone(),
        shm_size: 1 << 30,
        unmasked_paths: true,
        no_network: true,
        no_entrypoint: true,
        container_name: "site".into(),
        expose: vec!["81/tcp".into()],
        ..Extras::default()
    });
    Arc::make_mut(&mut task.spec).container.read_only = true;
    let ContainerPlan { config, host_config: host, alias, .. } = plan(&task).unwrap();
    assert!(host.privileged && host.readonly_rootfs && config.exposed_ports.contains_key("81/tcp"));
    assert_eq!((host.devices, host.shm_size, host.masked_paths), (devices, 1 << 30, Some(Vec::new())));
    assert_eq!((host.network_mode.as_str(), alias.as_str()), ("none", "site"));
    assert_eq!((config.entrypoint, config.healthcheck), (Some(StringOrList(Vec::new())), None));
}

#[test]
fn a_slow_first_start_is_checked_every_second_until_the_updates_deadline() {
    let times = |own: Option<HealthConfig>, deadline: Option<&str>| {
        let mut task = task_with(Extras { patient_start: true, ..Extras::default() });
        Arc::make_mut(&mut task.spec).container.healthcheck = own;
        task.service_labels.extend(deadline.map(|text| (UPDATE_DEADLINE_LABEL.into(), text.into())));
        let health = plan(&task).unwrap().config.healthcheck.unwrap();
        (health.start_period, health.start_interval)
    };
    assert_eq!(times(None, None), (600 * SECOND, SECOND));
    assert_eq!(times(None, Some("1h")), (3600 * SECOND, SECOND));
    let quick = HealthConfig { interval: SECOND / 10, start_period: SECOND, ..HealthConfig::default() };
    assert_eq!(times(Some(quick), None), (600 * SECOND, SECOND / 10));
    let own = HealthConfig { start_period: 900 * SECOND, start_interval: 7 * SECOND, ..HealthConfig::default() };
    assert_eq!(times(Some(own), None), (900 * SECOND, 7 * SECOND));
}

#[test]
fn only_a_compose_task_resolves_its_services_names_to_itself() {
    let links = |resolves_own_names| {
        let mut task = task_with(Extras { resolves_own_names, ..Extras::default() });
        join_overlay(&mut task);
        plan(&task).unwrap().endpoints.remove(0).links
    };
    assert_eq!(links(true), ["web.3.task1:front", "web.3.task1:web"]);
    assert_eq!(links(false), [""; 0]);
}

#[test]
fn fixed_addresses_go_to_a_network_of_the_host_and_a_mac_is_refused_on_an_overlay() {
    let mut task = task_with(Extras { mac_address: "02:00:00:00:0a:0B".into(), ..Extras::default() });
    let mac = Some([2, 0, 0, 0, 10, 11]);
    assert_eq!(plan(&task).unwrap().endpoints[0].mac, mac);
    join_overlay(&mut task);
    assert!(plan(&task).unwrap_err().starts_with("mac_address needs"));
    let address = Some([192, 0, 2, 9].into());
    let wire = NetworkAttachmentConfig { target: "wire1".into(), address, ..Default::default() };
    Arc::make_mut(&mut task.spec).networks.push(wire);
    let endpoint = plan(&task).unwrap().endpoints.remove(1);
    assert_eq!((endpoint.mac, endpoint.address), (mac, address));
}

#[test]
fn a_host_port_is_bound_to_its_address() {
    let mut task = task();
    let host_ip = Some([192, 0, 2, 1].into());
    task.ports = vec![PortConfig { target_port: 80, mode: PublishMode::Host, host_ip, ..PortConfig::default() }];
    let bindings = plan(&task).unwrap().host_config.port_bindings.remove("80/tcp").flatten().unwrap();
    assert_eq!(bindings[0].host_ip, "192.0.2.1");
}
