//! Tests that a service keeps its host name, its database passwords and its data across restarts and deploys, and still
//! starts after its dependencies.
//!
//! `scripts/gallery` tests the same with real programs.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use skep_access::{Consent, Denied, Intent};
use skep_control::dispatch::Assigner;
use skep_model::data::backup::{BackupTarget, Recovery, RecoveryKey, Retention, Target};
use skep_model::data::volume::{Volume, VolumeStatus};
use skep_model::deploys::stack::{Outcome, Phase, Stack};
use skep_model::resource::{ONLY, Resource};
use skep_model::services::task::{NEEDS_LABEL, SEALED_LABEL, START_SCRIPT_LABEL, Task, TaskState, TaskStatus};
use skep_model::services::task_error::UNHEALTHY;
use skep_model::worker::assignment::TaskReport;
use skep_store::Change;

use crate::swarm::{DATABASE_FOLDER, STACK, Swarm, node_id};

fn compose(services: Value) -> String {
    json!({"services": services, "volumes": {"data": {}}}).to_string()
}

fn deployed(services: Value) -> Swarm {
    let mut swarm = Swarm::new(1);
    assert_eq!(swarm.deploy(&compose(services)), Outcome::Deployed);
    swarm
}

/// The live task of a service, as its host gets it.
fn on_host(swarm: &Swarm, service: &str) -> Arc<Task> {
    let tasks = Assigner::new(swarm.view()).assignments(&node_id(1)).tasks.into_values();
    let mut own = tasks.filter(|task| task.service_name == format!("{STACK}_{service}"));
    own.find(|task| task.is_live()).expect("the service has a task")
}

fn mariadb(password: &str) -> Value {
    let environment = json!({"MARIADB_PASSWORD": password, "MARIADB_ROOT_PASSWORD": "constant"});
    json!({"db": {"image": "mariadb", "environment": environment, "volumes": ["data:/var/lib/mysql"]}})
}

fn postgres(major: u32) -> Value {
    json!({"db": {"image": format!("postgres:{major}"), "volumes": [format!("data:{DATABASE_FOLDER}")]}})
}

#[test]
fn only_a_replica_with_data_keeps_its_first_host_name() {
    let with = |volumes: Value| json!({"image": "site", "restart": "always", "volumes": volumes});
    let of_socket = json!(["/srv/tool:/data", "/var/run/docker.sock:/var/run/docker.sock"]);
    let mut swarm =
        deployed(json!({"broker": with(json!(["data:/data"])), "web": with(json!([])), "tool": with(of_socket)}));
    let first = on_host(&swarm, "broker").status.container.clone().expect("it runs").container_id;
    for _ in 0..2 {
        for (service, expected) in [("broker", &first[..12]), ("web", ""), ("tool", "")] {
            swarm.crash(service);
            assert_eq!(on_host(&swarm, service).spec.container.hostname, expected, "{service}");
        }
    }
}

#[test]
fn a_database_gets_only_the_passwords_that_a_deploy_has_changed_and_then_at_every_start() {
    let script = |swarm: &Swarm| on_host(swarm, "db").spec.container.labels.get(START_SCRIPT_LABEL).cloned();
    let mut swarm = deployed(mariadb("old"));
    assert_eq!(script(&swarm), None);
    // The return to the first password is a change, too.
    for password in ["new", "old"] {
        assert_eq!(swarm.deploy(&compose(mariadb(password))), Outcome::Deployed);
        assert!(script(&swarm).is_some_and(|script| script.contains("due='MARIADB_PASSWORD'\n")));
    }
}

#[test]
fn a_database_that_began_with_an_empty_password_gets_its_first_real_one() {
    let script = |swarm: &Swarm| on_host(swarm, "db").spec.container.labels.get(START_SCRIPT_LABEL).cloned();
    let mut swarm = deployed(mariadb(""));
    assert_eq!(script(&swarm), None);
    assert_eq!(swarm.deploy(&compose(mariadb("first"))), Outcome::Deployed);
    assert!(script(&swarm).is_some_and(|script| script.contains("due='MARIADB_PASSWORD'\n")));
}

#[test]
fn a_password_that_comes_with_the_first_deploy_as_a_known_database_is_set() {
    let with = |image: &str, password: &str| {
        let volumes = [format!("data:{DATABASE_FOLDER}")];
        json!({"db": {"image": image, "volumes": volumes, "environment": {"POSTGRES_PASSWORD": password}}})
    };
    for (password, is_set) in [("old", false), ("new", true)] {
        let mut swarm = deployed(with("unknown", "old"));
        assert_eq!(swarm.deploy(&compose(with("own-db:17", password))), Outcome::Deployed);
        assert_eq!(on_host(&swarm, "db").spec.container.labels.contains_key(START_SCRIPT_LABEL), is_set);
    }
}

#[test]
fn a_database_gets_its_own_password_in_data_that_had_another() {
    let script =
        |swarm: &Swarm, service| on_host(swarm, service).spec.container.labels.get(START_SCRIPT_LABEL).cloned();
    let mut copied = deployed(mariadb("old"));
    let view = copied.view().clone();
    let volume = view.get::<Volume>("shop_data").expect("it has a home");
    copied.commit(vec![view.put(volume.with_status(VolumeStatus { has_foreign_data: true, ..volume.status.clone() }))]);
    assert!(script(&copied, "db").is_some());

    let mut renamed = deployed(mariadb("old"));
    assert_eq!(renamed.deploy(&compose(json!({"maria": mariadb("new")["db"]}))), Outcome::Deployed);
    assert!(script(&renamed, "maria").is_some_and(|script| script.contains("due='MARIADB_PASSWORD'\n")));
}

#[test]
fn the_tasks_of_a_rehearsal_are_sealed_until_it_is_ended() {
    let is_sealed = |swarm: &Swarm| on_host(swarm, "web").spec.container.labels.contains_key(SEALED_LABEL);
    let mut swarm = deployed(json!({"web": {"image": "app", "restart": "on-failure"}}));
    assert!(!is_sealed(&swarm));
    swarm.commit(vec![swarm.view().put(Resource::new(ONLY, Recovery { is_rehearsal: true, ..Recovery::default() }))]);
    assert!(is_sealed(&swarm));
    let sealed = on_host(&swarm, "web").id.clone();
    swarm.write(&Intent::EndRehearsal, false);
    swarm.rest();
    assert!(!is_sealed(&swarm) && on_host(&swarm, "web").id != sealed);
}

#[test]
fn after_a_reboot_a_task_waits_for_its_dependency() {
    let db = json!({"image": "app", "deploy": {"restart_policy": {"delay": "60s"}}});
    let web = json!({"image": "app", "restart": "on-failure:3", "depends_on": ["db"]});
    let mut swarm = deployed(json!({"db": db, "web": web}));
    assert_eq!(on_host(&swarm, "web").spec.container.labels[NEEDS_LABEL], "shop_db");

    let status = TaskStatus { state: TaskState::Failed, at: swarm.now, ..TaskStatus::default() };
    let ended = |name| TaskReport { task_id: on_host(&swarm, name).id.clone(), status: status.clone() };
    swarm.commit(vec![Change::SetTaskStatus(vec![ended("db"), ended("web")])]);
    swarm.settle();
    for (seconds, expected) in [(30, TaskState::Ready), (31, TaskState::Running)] {
        (0..seconds).for_each(|_| swarm.pass(Duration::from_secs(1)));
        assert_eq!(on_host(&swarm, "web").status.state, expected);
    }
}

#[test]
fn the_successor_of_an_unhealthy_only_task_gets_visitors_before_it_is_healthy() {
    for (error, gets_visitors) in [(UNHEALTHY, true), ("task: non-zero exit (1)", false)] {
        let mut swarm =
            deployed(json!({"web": {"image": "app", "restart": "always", "healthcheck": {"test": "true"}}}));
        let task_id = on_host(&swarm, "web").id.clone();
        let status =
            TaskStatus { state: TaskState::Failed, error: error.to_owned(), at: swarm.now, ..TaskStatus::default() };
        swarm.commit(vec![Change::SetTaskStatus(vec![TaskReport { task_id, status }])]);
        swarm.stays_starting = true;
        swarm.rest();

        assert_eq!(on_host(&swarm, "web").status.state, TaskState::Starting);
        let endpoints = Assigner::new(swarm.view()).assignments(&node_id(1)).endpoints;
        assert_eq!(endpoints.values().any(|endpoint| endpoint.serving), gets_visitors, "after {error}");
    }
}

#[test]
fn a_new_major_version_stops_nothing_without_a_target_and_a_confirmation() {
    let mut swarm = deployed(postgres(17));
    let upgrade = |swarm: &mut Swarm, is_confirmed| {
        swarm.submit(&compose(postgres(18)), Consent { is_confirmed, ..Consent::default() }, false).map(drop)
    };
    let says = |result: Result<(), Denied>, text: &str| format!("{result:?}").contains(text);
    assert!(says(upgrade(&mut swarm, true), "skep backup target set"));

    let (target, key) = (Target::Folder("/backups".to_owned()), RecoveryKey::new([7; 32]));
    let target = BackupTarget {
        target,
        key,
        schedule: None,
        retention: Retention::USUAL,
        was_empty: false,
        is_schedule_off: false,
    };
    swarm.commit(vec![swarm.view().put(Resource::new(ONLY, target))]);
    assert!(says(upgrade(&mut swarm, false), "cannot read the files of PostgreSQL 17"));
    assert!(swarm.plan(&compose(postgres(18))).data.needs_confirmation);

    upgrade(&mut swarm, true).expect("it is confirmed");
    swarm.settle();
    let rollout = swarm.view().get::<Stack>(STACK).and_then(|stack| stack.status.rollout.clone());
    assert!(matches!(rollout.map(|rollout| rollout.phase), Some(Phase::BackingUp(_))));
    let dumper = on_host(&swarm, "db");
    assert!(dumper.networks.is_empty() && dumper.spec.container.image.starts_with("postgres:17"));

    // No host of this swarm makes a backup, so the old version must return to its clients.
    assert!(matches!(swarm.finish_deploy(), Outcome::TakenBack { .. }));
    assert!(!on_host(&swarm, "db").networks.is_empty());
}

#[test]
fn postgresql_18_keeps_using_the_mount_of_earlier_versions_also_while_its_pin_is_kept() {
    let mut swarm = deployed(postgres(18));
    let first = on_host(&swarm, "db");
    assert_eq!(first.spec.container.env, [format!("PGDATA={DATABASE_FOLDER}")]);
    swarm.deploy(&compose(postgres(18)));
    assert_eq!(on_host(&swarm, "db").id, first.id);
}

#[test]
fn a_database_in_an_image_of_another_name_gets_its_new_password_and_no_unplanned_major_version() {
    let own = |major: u32, password: &str| {
        let (image, volumes) = (format!("own-db:{major}"), [format!("data:{DATABASE_FOLDER}")]);
        json!({"db": {"image": image, "volumes": volumes, "environment": {"POSTGRES_PASSWORD": password}}})
    };
    let mut swarm = deployed(own(17, "old"));
    let first = on_host(&swarm, "db").id.clone();
    swarm.deploy(&compose(own(17, "old")));
    assert_eq!(on_host(&swarm, "db").id, first);

    assert_eq!(swarm.deploy(&compose(own(17, "new"))), Outcome::Deployed);
    assert!(on_host(&swarm, "db").spec.container.labels.contains_key(START_SCRIPT_LABEL));
    let refusal = swarm.submit(&compose(own(18, "new")), Consent::default(), false).map(drop);
    assert!(format!("{refusal:?}").contains("cannot read the files of PostgreSQL 17"), "{refusal:?}");
}

#[test]
fn a_database_in_an_image_of_another_name_gets_a_second_replica_only_by_its_owners_label() {
    let own = |deploy: serde_json::Value| {
        let (volumes, environment) = ([format!("data:{DATABASE_FOLDER}")], ["POSTGRES_PASSWORD=old"]);
        compose(json!({"db": {"image": "own-db:17", "volumes": volumes, "environment": environment, "deploy": deploy}}))
    };
    let mut running = Swarm::new(1);
    assert_eq!(running.deploy(&own(json!({"replicas": 1}))), Outcome::Deployed);
    for mut swarm in [Swarm::new(1), running] {
        let refusal = swarm.submit(&own(json!({"replicas": 2})), Consent::default(), false).map(drop);
        assert!(format!("{refusal:?}").contains("would be several database servers"), "{refusal:?}");
        let labelled = own(json!({"replicas": 2, "labels": ["skep.volume.replicas=together"]}));
        assert!(swarm.submit(&labelled, Consent::default(), false).is_ok());
    }
}

#[test]
fn a_dump_that_could_not_log_in_is_refused() {
    let mut services = mariadb("old");
    services["db"]["labels"] = json!({"skep.backup.consistency": "dump"});
    let mut spec = deployed(services).view().service_named("shop_db").expect("it is deployed").spec.clone();
    spec.task.container.env.push("MARIADB_RANDOM_ROOT_PASSWORD=1".to_owned());
    let refusal = skep_model::deploys::validate::service(&spec).unwrap_err();
    assert!(refusal.0.contains("a dump needs root's password"), "{refusal:?}");
}

#[test]
fn a_version_that_is_not_made_for_the_files_of_a_database_needs_a_confirmation() {
    let mongo = |major: u32| json!({"db": {"image": format!("mongo:{major}"), "volumes": ["data:/data/db"]}});
    let mut swarm = deployed(mongo(6));
    for (major, advice) in [(8, "Upgrade it to version 7.0 first"), (5, "--with-data")] {
        let refusal = swarm.submit(&compose(mongo(major)), Consent::default(), false).map(drop);
        assert!(format!("{refusal:?}").contains(advice), "{refusal:?}");
        assert!(swarm.plan(&compose(mongo(major))).data.needs_confirmation);
    }
    assert_eq!(swarm.deploy(&compose(mongo(7))), Outcome::Deployed);
    let confirmed = Consent { is_confirmed: true, ..Consent::default() };
    swarm.submit(&compose(mongo(6)), confirmed, false).expect("the user has the last word");
}
