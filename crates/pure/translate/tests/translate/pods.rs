//! Tests of the Compose keys that put several containers into one task, and of `volumes_from`.

use skep_model::deploys::stack::Condition;
use skep_model::services::lifecycle::{ContainerRole, Lifecycle, WaitUntil};

use super::*;

#[track_caller]
fn admitted(compose: &str) -> Translation {
    let translation = stack(compose);
    admission::plan(translation.requested.clone()).unwrap();
    translation
}

fn lifecycle<'a>(translation: &'a Translation, key: &str) -> &'a Lifecycle {
    &spec(translation, key).task.pod.as_ref().unwrap().main
}

#[test]
fn the_owner_of_a_network_takes_over_the_routes_and_dependencies_of_its_guests() {
    let translation = admitted(
        "services:
  db: { image: db }
  vpn: { image: vpn, ports: ['8080:80'] }
  a:
    image: a
    network_mode: service:vpn
    depends_on: { vpn: { condition: service_healthy }, db: { condition: service_started } }
    labels: ['traefik.http.routers.a.rule=Host(`a.test`)', traefik.http.services.a.loadbalancer.server.port=81]
  b: { image: b, network_mode: 'service:a', labels: ['skep.probe.liveness=tcp://:82'] }
  front: { image: front, depends_on: [b] }
",
    );
    assert_eq!(service(&translation, "b").member_of.as_deref(), Some("shop_vpn"));
    assert_eq!(Vec::from_iter(lifecycle(&translation, "a").dependencies()), [("vpn", WaitUntil::Started)]);
    assert_eq!(Vec::from_iter(lifecycle(&translation, "b").dependencies()), [("a", WaitUntil::Running)]);
    let vpn = service(&translation, "vpn");
    assert_eq!(vpn.spec.labels["traefik.http.routers.a.service"], "a");
    assert!(!vpn.spec.labels.contains_key("skep.probe.liveness"));
    assert_eq!(vpn.gates[0].service, "shop_db");
    let gate = &service(&translation, "front").gates[0];
    assert_eq!((gate.service.as_str(), gate.condition), ("shop_vpn", Condition::Healthy));
    assert_warns(&translation, "a runs in the tasks of vpn");
}

#[test]
fn a_service_that_shares_only_processes_keeps_its_name_and_ports() {
    let translation =
        admitted("services:\n  db: { image: db }\n  spy: { image: spy, pid: 'service:db', ports: ['90:90'] }");
    let db = spec(&translation, "db");
    assert_eq!(db.networks()[0].aliases, ["db", "spy"]);
    assert_eq!(db.ingress_ports().count(), 1);
    assert_eq!(lifecycle(&translation, "spy").pid_of.as_deref(), Some("db"));
}

#[test]
fn a_step_for_each_replica_is_an_init_container_and_so_are_later_steps() {
    let translation =
        admitted(&web_file("scale: 2, pre_start: [{ command: a }, { command: b, per_replica: true }, { command: c }]"));
    assert!(spec(&translation, "web-pre-start-1").mode.is_job());
    let last = lifecycle(&translation, "web-pre-start-3");
    assert_eq!((last.role, last.after[0].container.as_str()), (ContainerRole::Init, "web-pre-start-2"));
    assert_eq!((service(&translation, "web").gates.len(), lifecycle(&translation, "web").after.len()), (1, 2));
}

#[test]
fn volumes_from_passes_mounts_along_a_chain() {
    let translation = admitted(
        "services:
  a: { image: a, volumes_from: ['b:ro'], volumes: [/own] }
  b: { image: b, volumes_from: [c] }
  c: { image: c, volumes: ['data:/data', /cache, /own] }
volumes: { data: {} }
",
    );
    let mounts =
        Vec::from_iter(spec(&translation, "a").task.mounts().map(|mount| (mount.source.as_str(), mount.read_only)));
    assert_eq!(mounts, [("shop_a_own.{{.Task.Slot}}", false), ("shop_data", true), ("shop_c_cache.1", true)]);
}

#[test]
fn what_one_task_cannot_have_is_refused_with_a_way_out() {
    for (keys, words) in [
        ("ipc: 'container:db'", "use service:NAME"),
        ("volumes_from: ['container:db']", "must name a service of this project"),
        ("volumes_from: [db], deploy: { mode: global }", "would not see the same files"),
        ("network_mode: 'service:db', scale: 2", "give only that one a mode and replicas"),
        ("network_mode: 'service:db', pid: 'service:other'", "two separate services"),
        ("network_mode: host, pid: 'service:db'", "one network_mode"),
        ("ipc: 'service:db', deploy: { update_config: { delay: 1s } }", "move this key"),
        ("ipc: 'service:db', labels: [skep.http=b.test]", "another label skep.http"),
        ("ipc: 'service:db', labels: ['skep.image.update=@daily']", "cannot have the label"),
    ] {
        let others = "  db: { image: db, labels: [skep.http=a.test] }\n  other: { image: other }";
        assert_refused(&folder(&(web_file(keys) + others), &[]), words);
    }
}
