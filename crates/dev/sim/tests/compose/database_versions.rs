//! Tests that the version of a database's files decides about a new image, and that a major upgrade of PostgreSQL stops
//! nothing until it is known to be possible.

use serde_json::json;
use skep_access::{Consent, Intent, StackRollback};
use skep_control::membership;
use skep_model::TaskId;
use skep_model::data::backup::{BackupTarget, RecoveryKey, ReleaseBackup, Retention, Target};
use skep_model::data::volume::database::Examination;
use skep_model::data::volume::mounts::LEAVE_LABEL;
use skep_model::deploys::stack::{Outcome, Revision};
use skep_model::resource::{ONLY, Resource};
use skep_monitor::maintenance::upgrade::service_problems;

use crate::data::update;
use crate::swarm::{DATABASE_FOLDER, STACK, Swarm, node_id};

fn compose(image: &str) -> String {
    let folder = match image.split(':').next() {
        Some("mongo") => "/data/db",
        Some("mariadb") => "/var/lib/mysql",
        Some(_) | None => DATABASE_FOLDER,
    };
    json!({"services": {"db": {"image": image, "volumes": [format!("data:{folder}")]}}, "volumes": {"data": {}}})
        .to_string()
}

fn deployed(image: &str, files: &str) -> Swarm {
    let mut swarm = Swarm::new(1);
    assert_eq!(swarm.deploy(&compose(image)), Outcome::Deployed);
    swarm.database_files = Some(files.split_whitespace().map(str::to_owned).collect());
    swarm
}

/// A PostgreSQL 17 that gives this report, in a swarm with a backup target.
fn before_upgrade(report: &str) -> Swarm {
    let mut swarm = deployed("postgres:17", "PG_MAJOR=17");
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
    swarm.examination = Ok(Examination { report: report.to_owned(), disk_bytes: 1000, free_bytes: 500 });
    swarm
}

/// Returns the refusal, or an empty text.
fn submit(swarm: &mut Swarm, image: &str, is_confirmed: bool) -> String {
    let answer = swarm.submit(&compose(image), Consent { is_confirmed, ..Consent::default() }, false);
    answer.err().map(|denied| format!("{denied:?}")).unwrap_or_default()
}

fn live_tasks(swarm: &Swarm) -> Vec<TaskId> {
    swarm.view().tasks().filter(|task| task.is_live()).map(|task| task.id.clone()).collect()
}

#[test]
fn the_version_of_the_files_decides_unless_they_lag_behind_their_server() {
    for (running, files, next, expected) in [
        ("mongo:8", "MONGO_VERSION=7.0", "mongo:7", ""),
        ("mongo:8", "MONGO_VERSION=8.0", "mongo:7", "from 8.0 to 7.0"),
        ("mongo:7", "MONGO_VERSION=6.0", "mongo:8", "setFeatureCompatibilityVersion"),
        ("mariadb:11.8", "MARIADB_VERSION=10.11.9", "mariadb:11.4", "from 11.8 to 11.4"),
        ("mariadb:10.6", "MARIADB_VERSION=11.8.2", "mariadb:11.4", "from 11.8 to 11.4"),
        ("mariadb:11.8", "", "mariadb:11.4", ""),
        ("postgres:17", "PG_MAJOR=18", "postgres:18", ""),
        ("unknown", "MYSQL_VERSION=8.4.2", "mariadb:11.4", "from MySQL 8.4 to MariaDB 11.4"),
    ] {
        let mut swarm = Swarm::new(1);
        let first = compose(next).replace(next, running);
        assert_eq!(swarm.deploy(&first), Outcome::Deployed);
        swarm.database_files = Some(files.split_whitespace().map(str::to_owned).collect());
        let refusal = submit(&mut swarm.clone(), next, false);
        assert!(
            refusal.contains(expected) && refusal.is_empty() == expected.is_empty(),
            "{running} {files}: {refusal}"
        );
        assert_eq!(submit(&mut swarm, next, true), "", "the user has the last word");
    }
}

#[test]
fn a_server_of_another_kind_is_refused_for_the_files_that_it_cannot_read() {
    for (running, files, next, expected) in [
        ("mariadb:11.4", "MARIADB_VERSION=11.4.2", "postgres:17", "from MariaDB or MySQL to PostgreSQL"),
        ("postgres:17", "PG_MAJOR=17", "mongo:8", "from PostgreSQL to MongoDB"),
    ] {
        let refusal = submit(&mut deployed(running, files), next, false);
        assert!(refusal.contains(expected) && refusal.contains("a new volume"), "{refusal}");
    }
}

#[test]
fn an_update_of_one_service_to_a_server_that_cannot_read_its_files_needs_the_label() {
    let mut swarm = deployed("mariadb:11.4", "MARIADB_VERSION=11.4.2");
    let mut update_to = |image: &str, labels: &[(&str, &str)]| {
        let answer = update(&mut swarm, |spec| {
            image.clone_into(&mut spec.task.container.image);
            spec.labels.extend(labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
        });
        answer.err().map(|denied| format!("{denied:?}")).unwrap_or_default()
    };
    assert_eq!(update_to("mariadb:11.8", &[]), "");
    let refusal = update_to("mariadb:10.6", &[]);
    assert!(refusal.contains("from 11.4 to 10.6") && refusal.contains(LEAVE_LABEL), "{refusal}");
    assert_eq!(update_to("mariadb:10.6", &[(LEAVE_LABEL, "shop_data")]), "");
}

#[test]
fn an_update_of_one_service_is_judged_also_if_it_names_a_tag_whose_image_has_a_digest() {
    let mut swarm = deployed("mariadb:11.4", "MARIADB_VERSION=11.4.2");
    let refusal = update(&mut swarm, |spec| spec.task.container.image = "built/mariadb:10.6".into()).map(drop);
    assert!(format!("{refusal:?}").contains("from 11.4 to 10.6"), "{refusal:?}");
}

#[test]
fn an_update_of_one_service_to_another_major_version_of_postgresql_is_refused() {
    let mut swarm = deployed("postgres:17", "PG_MAJOR=17");
    let refusal = update(&mut swarm, |spec| spec.task.container.image = "postgres:18".into()).map(drop);
    assert!(format!("{refusal:?}").contains("cannot read the files of PostgreSQL 17"), "{refusal:?}");
}

#[test]
fn a_deploy_warns_that_data_on_a_host_that_is_down_gets_no_snapshot() {
    let mut swarm = deployed("mariadb:11.4", "MARIADB_VERSION=11.4.2");
    let down = membership::down(swarm.view(), &node_id(1), "heartbeat failure", swarm.now);
    swarm.commit(Vec::from_iter(down));
    let warnings = swarm.submit(&compose("mariadb:11.8"), Consent::default(), true).unwrap().warnings.concat();
    assert!(warnings.contains("shop_data: skep cannot take a snapshot on a host that is down"), "{warnings}");
}

#[test]
fn a_rollback_onto_newer_files_needs_the_old_data() {
    let mut swarm = deployed("mongo:7", "MONGO_VERSION=7.0");
    assert_eq!(swarm.deploy(&compose("mongo:8")), Outcome::Deployed);
    let rollback = Intent::RollBackStack(StackRollback { stack: STACK.into(), ..StackRollback::default() });
    assert!(swarm.clone().try_write(&rollback, false).is_ok());
    swarm.database_files = Some(vec!["MONGO_VERSION=8.0".to_owned()]);
    let refusal = format!("{:?}", swarm.try_write(&rollback, false).map(drop));
    assert!(refusal.contains("Add --with-data"), "{refusal}");
}

#[test]
fn a_major_upgrade_is_refused_without_room_or_an_answer() {
    assert_eq!(submit(&mut before_upgrade("bytes 400\nbytes 50"), "postgres:18", true), "");
    let mut swarm = before_upgrade("bytes 400\nbytes 60");
    let refusal = submit(&mut swarm, "postgres:18", true);
    assert!(refusal.contains("a second copy of the data need about 460"), "{refusal}");
    swarm.examination = Err("it does not run".to_owned());
    assert!(submit(&mut swarm, "postgres:18", true).contains("does not answer: it does not run"));
}

#[test]
fn a_new_image_that_fails_its_check_stops_nothing_and_leaves_no_loader() {
    for (exit_code, expected) in [
        (Some(10), "shop_db would lock out the role app"),
        (Some(11), "shop_db has the extension vector, which the new image lacks"),
        (Some(1), "does not start on an empty volume"),
        (None, "did not start on an empty volume within"),
    ] {
        let mut swarm = before_upgrade("extension vector\nmd5 app");
        let before = live_tasks(&swarm);
        swarm.upgrade_check = exit_code;
        assert_eq!(submit(&mut swarm, "postgres:18", true), "");
        let Outcome::TakenBack { failure, .. } = swarm.finish_deploy() else { panic!("{:?}", swarm.outcome()) };
        assert!(failure.reason.contains(expected), "{}", failure.reason);
        swarm.rest();
        assert_eq!((live_tasks(&swarm), swarm.view().services().count()), (before, 1));
    }
}

#[test]
fn a_loader_holds_up_no_upgrade_of_the_hosts() {
    let mut swarm = before_upgrade("extension plpgsql");
    swarm.upgrade_check = None;
    assert_eq!(submit(&mut swarm, "postgres:18", true), "");
    swarm.settle();
    assert_eq!(swarm.view().services().count(), 2);
    let problems = service_problems(swarm.view(), swarm.now).concat();
    assert!(!problems.contains("skep-load"), "{problems}");
}

#[test]
fn a_conversion_that_is_taken_back_advises_no_return_to_older_data() {
    let mut swarm = before_upgrade("");
    assert_eq!(submit(&mut swarm, "postgres:18", true), "");
    assert!(matches!(swarm.finish_deploy(), Outcome::TakenBack { .. }));
    let dumped = ReleaseBackup::default();
    swarm.commit(vec![swarm.view().put(Resource::new(&Revision::key(STACK, 2), dumped))]);
    let end = skep_monitor::stacks::progress::of(swarm.view(), STACK, 2, swarm.now).end.expect("it has ended");
    assert_eq!(end.notes, [""; 0]);
}

#[test]
fn postgresql_18_gets_no_empty_volume_around_the_mount_of_its_data() {
    let mut swarm = deployed("postgres:18", "");
    let first = live_tasks(&swarm);
    swarm.deploy(&compose("postgres:18"));
    let mounts = &swarm.view().service_named("shop_db").expect("it is deployed").spec.task.container.mounts;
    assert_eq!((mounts.len(), live_tasks(&swarm)), (1, first));
}
