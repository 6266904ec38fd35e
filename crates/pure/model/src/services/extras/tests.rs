//! Tests of the Compose settings that Docker's services lack: they survive updates through Docker's API, and invalid
//! values are refused.

use std::net::{IpAddr, Ipv4Addr};

use super::*;
use crate::ServiceId;
use crate::containers::shipped::{Archive, Shipped};
use crate::deploys::validate;
use crate::services::service::{
    EndpointSpec, Mode, NetworkAttachmentConfig, PortConfig, PublishMode, Service, ServiceSpec, UpdateConfig,
    UpdateOrder,
};
use crate::services::task::Mount;

const LOOPBACK: Option<IpAddr> = Some(IpAddr::V4(Ipv4Addr::LOCALHOST));

fn db(edit: impl FnOnce(&mut ServiceSpec)) -> ServiceSpec {
    let mut spec = ServiceSpec { name: "shop_db".into(), ..ServiceSpec::default() };
    spec.task.container.image = "postgres".into();
    edit(&mut spec);
    spec
}

fn extras(spec: &mut ServiceSpec) -> &mut Extras {
    spec.task.container.extras.get_or_insert_default()
}

fn publish(spec: &mut ServiceSpec, ports: &[(Option<IpAddr>, u16, u16)]) {
    let ports = ports.iter().map(|(host_ip, published_port, target_port)| PortConfig {
        host_ip: *host_ip,
        published_port: *published_port,
        target_port: *target_port,
        ..PortConfig::default()
    });
    spec.endpoint = Some(EndpointSpec { ports: ports.collect(), ..EndpointSpec::default() });
}

fn attach(spec: &mut ServiceSpec, network: &str, address: Option<[u8; 4]>) {
    let address = address.map(Ipv4Addr::from);
    spec.task.networks.push(NetworkAttachmentConfig { target: network.into(), address, ..Default::default() });
}

fn mount(spec: &mut ServiceSpec, target: &str) {
    spec.task.container.mounts.push(Mount { source: "data".into(), target: target.into(), ..Mount::default() });
}

fn ship(spec: &mut ServiceSpec, target: &str, is_seed: bool) {
    let archive = Archive::Image("sha256:0".into());
    spec.task.container.shipped.push(Shipped { archive, target: target.into(), is_seed, rules: None });
}

fn start_first(spec: &mut ServiceSpec) {
    spec.update = Some(UpdateConfig { order: UpdateOrder::StartFirst, ..UpdateConfig::default() });
}

fn updated(present: &ServiceSpec, mut sent: ServiceSpec) -> ServiceSpec {
    carry_over(&mut sent, present, &|name| (name == "shop_net").then(|| "id".to_owned()));
    sent
}

#[test]
fn an_update_by_dockers_api_keeps_the_fields_that_it_lacks() {
    let present = db(|spec| {
        extras(spec).privileged = true;
        publish(spec, &[(LOOPBACK, 5432, 5432), (None, 80, 80)]);
        attach(spec, "id", Some([10, 1, 0, 9]));
        mount(spec, "/data");
        ship(spec, "/data", true);
        ship(spec, "/etc/db.conf", false);
    });
    let sent = db(|spec| {
        publish(spec, &[(None, 5432, 5432), (None, 80, 80)]);
        attach(spec, "id", None);
        mount(spec, "/data");
    });
    assert_eq!(updated(&present, sent), present);
    let by_name = updated(&present, db(|spec| attach(spec, "shop_net", None)));
    assert_eq!(by_name.task.networks[0].address, Some([10, 1, 0, 9].into()));
    let elsewhere = updated(&present, db(|spec| attach(spec, "other", None)));
    assert_eq!(elsewhere.task.networks[0].address, None);
    let remounted = updated(&present, db(|spec| mount(spec, "/etc/db.conf")));
    assert_eq!(remounted.task.container.shipped, []);
}

#[test]
fn a_loopback_port_that_gets_another_number_stays_on_loopback_and_an_added_port_does_not() {
    let present = db(|spec| publish(spec, &[(LOOPBACK, 5432, 5432)]));
    let addresses = |ports: &[(Option<IpAddr>, u16, u16)]| {
        let spec = updated(&present, db(|spec| publish(spec, ports)));
        Vec::from_iter(spec.endpoint.unwrap().ports.iter().map(|port| port.host_ip))
    };
    assert_eq!(addresses(&[(None, 5433, 5432)]), [LOOPBACK]);
    assert_eq!(addresses(&[(None, 5432, 6000)]), [LOOPBACK]);
    assert_eq!(addresses(&[(None, 1000, 5432), (None, 5432, 5432)]), [None, LOOPBACK]);
}

#[test]
fn an_images_volumes_get_a_name_and_a_home_where_the_file_mounts_nothing() {
    let mut spec = db(|spec| {
        mount(spec, "/own/");
        extras(spec).tmpfs.insert("/run".into(), String::new());
    });
    let paths = ["/var/lib/db/", "/own", "/run"].map(String::from);
    volumes::add_of_image(&mut spec, "shop", &paths);
    assert_eq!(volumes::of_image(&spec), ["/own", "/run", "/var/lib/db"]);
    let homed = crate::data::volume::mounts::of_slot(&Service::new(ServiceId::from_bits(1), spec), 1);
    assert_eq!(Vec::from_iter(homed.iter().map(|mount| mount.name.as_str())), ["data", "shop_db_var-lib-db.1"]);
}

#[test]
fn different_paths_get_different_valid_names() {
    let long = "x".repeat(300);
    let paths = ["/a/b", "/a-b", "/a_b", "/a b", "/aäb", &format!("/{long}/1"), &format!("/{long}/2")];
    let name = |path| volumes::anonymous("shop", "shop_db", path).source.replace(volumes::SLOT_SUFFIX, ".1");
    let names = std::collections::BTreeSet::from(paths.map(name));
    assert_eq!(names.len(), paths.len());
    assert!(names.iter().all(|name| crate::names::is_volume_name(name)), "{names:?}");
}

#[test]
fn a_service_of_the_stock_cli_keeps_its_template_until_the_file_changes_it() {
    let live = db(|_| ());
    let deployed = |edit: fn(&mut ServiceSpec)| {
        let mut spec = db(edit);
        extras(&mut spec).patient_start = true;
        extras(&mut spec).resolves_own_names = true;
        volumes::add_of_image(&mut spec, "shop", &["/data".into()]);
        keep_equivalent_template(&mut spec, &live);
        spec.task
    };
    assert_eq!(deployed(|_| ()), live.task);
    assert_eq!(deployed(|spec| spec.task.container.user = "1".into()).container.mounts.len(), 1);
    assert!(deployed(|spec| extras(spec).shm_size = 1).container.extras.unwrap().patient_start);
}

#[test]
fn settings_that_cannot_work_are_refused() {
    type Edit = fn(&mut ServiceSpec);
    fn scale(spec: &mut ServiceSpec) {
        spec.mode = Mode::Replicated { replicas: 2 };
    }
    let fixed: Edit = |spec| attach(spec, "net", Some([10, 0, 0, 9]));
    let named: Edit = |spec| extras(spec).container_name = "db".into();
    let cases: [(Edit, Edit, &str); _] = [
        (fixed, scale, "has ipv4_address, so it can run only one task"),
        (fixed, start_first, "use the order stop-first"),
        (fixed, |spec| spec.task.networks[0].target = "bridge".into(), "needs a network with its own subnet"),
        (named, scale, "has container_name, so it can run only one task"),
        (named, |spec| extras(spec).container_name = "a/b".into(), "invalid container_name"),
        (named, |spec| extras(spec).container_name = "0123456789ab".into(), "could be the id"),
        (named, |spec| extras(spec).pid_mode = "container:other".into(), "pid: container:other is not supported"),
        (named, |spec| extras(spec).runtime = "nvidia".into(), "runtime: nvidia is not supported"),
        (|spec| extras(spec).mac_address = "02:42:ac:11:00:02".into(), scale, "has mac_address"),
        (named, |spec| extras(spec).mac_address = "02:42:ac:11:00".into(), "invalid mac_address"),
        (|spec| extras(spec).no_network = true, |spec| publish(spec, &[(None, 80, 80)]), "network_mode: none"),
        (
            |spec| publish(spec, &[(LOOPBACK, 80, 80)]),
            |spec| publish(spec, &[(Some([192, 0, 2, 1].into()), 80, 80)]),
            "must be published in host mode",
        ),
    ];
    for (valid, change, text) in cases {
        let mut spec = db(valid);
        assert_eq!(validate::service(&spec), Ok(()), "{text}");
        change(&mut spec);
        let error = validate::service(&spec).unwrap_err().0;
        assert!(error.contains(text), "{error}");
    }
}

#[test]
fn a_host_port_can_be_published_once_on_each_address() {
    let on = |addresses: [Option<IpAddr>; 2]| {
        let mut spec = db(|spec| publish(spec, &addresses.map(|address| (address, 53, 53))));
        spec.endpoint
            .iter_mut()
            .flat_map(|endpoint| &mut endpoint.ports)
            .for_each(|port| port.mode = PublishMode::Host);
        validate::service(&spec).is_ok()
    };
    assert!(on([LOOPBACK, Some([192, 0, 2, 1].into())]));
    assert!(!on([LOOPBACK, LOOPBACK]) && !on([LOOPBACK, None]));
}
