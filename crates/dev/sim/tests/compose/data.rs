//! Tests that a deploy is refused if it would start a second database server on the same data, or hide the data at a
//! mount path. The refusal must tell the user how to proceed.
//!
//! The end-to-end tests in `deploy::data`, `deploy::databases` and `volume_homes::undo` try that advice with real
//! files.

use serde_json::{Value, json};
use skep_access::{Consent, Denied, Intent, RegistryAuthFrom, Reply, StackRollback};
use skep_model::deploys::stack::Outcome;
use skep_model::services::service::{ServiceSpec, UpdateConfig, UpdateOrder};

use crate::swarm::{DATABASE_FOLDER, STACK, Swarm};

/// A Compose file with the volumes `one` and `two`.
fn compose(name: &str, service: &Value) -> String {
    json!({"services": {name: service}, "volumes": {"one": {}, "two": {}}}).to_string()
}

fn app(mount: &str) -> Value {
    json!({"image": "app", "volumes": [mount]})
}

fn database(volume: &str) -> Value {
    json!({"image": "postgres:1", "volumes": [format!("{volume}:{DATABASE_FOLDER}")]})
}

fn with_db(service: &Value) -> Swarm {
    let mut swarm = Swarm::new(1);
    assert_eq!(swarm.deploy(&compose("db", service)), Outcome::Deployed);
    swarm
}

fn leaving(volume: &str) -> Consent {
    Consent { leave_data: vec![volume.to_owned()], ..Consent::default() }
}

/// Deploys as `skep deploy` does, and returns the lines of the plan about data.
fn deploy(swarm: &mut Swarm, service: &Value, consent: Consent) -> Result<String, Denied> {
    let reply = swarm.submit(&compose("db", service), consent, false)?;
    assert_eq!(swarm.finish_deploy(), Outcome::Deployed);
    Ok(reply.data.changes.join("\n"))
}

/// Changes the service as `docker service update` does.
pub(crate) fn update(swarm: &mut Swarm, edit: impl FnOnce(&mut ServiceSpec)) -> Result<Reply, Denied> {
    let service = swarm.view().service_named("shop_db").expect("the service exists");
    let (version, mut spec) = (service.meta.version, Box::new(service.spec.clone()));
    edit(&mut spec);
    let credentials = RegistryAuthFrom::Spec;
    let reference = spec.name.clone();
    swarm.try_write(&Intent::UpdateService { reference, version, spec, credentials, pin_image: false }, false)
}

#[track_caller]
fn assert_refused<T>(result: Result<T, Denied>, words: &[&str]) {
    let refusal = result.err();
    let Some(Denied::BadRequest(text)) = refusal else { panic!("expected a refusal with {words:?}: {refusal:?}") };
    assert!(words.iter().all(|word| text.contains(word)), "expected {words:?} in: {text}");
}

#[test]
fn no_order_or_replica_starts_a_second_database_server_on_a_volume() {
    let mut swarm = with_db(&database("one"));
    for (settings, refusal) in [
        (json!({"update_config": {"order": "start-first"}}), "Use stop-first"),
        (json!({"replicas": 2}), "several database servers"),
    ] {
        let mut db = database("one");
        db["deploy"] = settings;
        assert_refused(deploy(&mut swarm, &db, Consent::default()), &[refusal, "shop_one"]);
    }
    let starts_first = UpdateConfig { order: UpdateOrder::StartFirst, ..UpdateConfig::default() };
    assert_refused(update(&mut swarm, |spec| spec.update = Some(starts_first)), &["Use stop-first"]);
}

#[test]
fn an_update_takes_a_databases_volume_away_only_if_a_label_names_it() {
    let mut swarm = with_db(&database("one"));
    let unmount = |left: &'static str| {
        move |spec: &mut ServiceSpec| {
            spec.task.container.mounts.clear();
            spec.labels.insert("skep.volume.leave".to_owned(), left.to_owned());
        }
    };
    assert_refused(update(&mut swarm, |spec| spec.task.container.mounts.clear()), &["skep.volume.leave=shop_one"]);
    assert_refused(update(&mut swarm, unmount("shop_on")), &["skep.volume.leave=shop_one"]);
    let warnings = update(&mut swarm, unmount("other,shop_one")).unwrap().warnings.concat();
    assert!(warnings.contains("Its data stays in the volume shop_one"), "{warnings}");
}

#[test]
fn neither_a_volume_at_another_path_nor_a_tmpfs_hides_data_without_consent() {
    let mut swarm = with_db(&app("/data"));
    let mut hidden = app("/data");
    hidden["tmpfs"] = json!(["/data/17"]);
    for (changed, gets) in [(app("/data/18"), "the new, empty volume"), (hidden, "in memory")] {
        assert_refused(deploy(&mut swarm, &changed, Consent::default()), &[gets, "--give-up shop_db_data.1"]);
    }
}

#[test]
fn a_named_volume_in_the_place_of_an_anonymous_one_needs_consent_and_so_does_the_way_back() {
    let mut swarm = with_db(&app("/data"));
    let named = app("one:/data");
    let refusal = ["the new, empty volume shop_one", "--give-up shop_db_data.1"];
    assert_refused(deploy(&mut swarm, &named, Consent::default()), &refusal);
    assert_refused(deploy(&mut swarm, &named, leaving("shop_two")), &refusal);
    let plan = deploy(&mut swarm, &named, leaving("shop_db_data.1")).unwrap();
    assert!(plan.contains("stays in the volume shop_db_data.1"), "{plan}");

    let rollback =
        |consent| Intent::RollBackStack(StackRollback { stack: STACK.into(), consent, ..Default::default() });
    assert_refused(swarm.try_write(&rollback(Consent::default()), false), &["--give-up shop_one"]);
    swarm.write(&rollback(leaving("shop_one")), false);
    assert_eq!(swarm.finish_deploy(), Outcome::Deployed);
}
