//! Tests that a stack outlives its deploys: it keeps its history after `down`, and knows the commit that runs.

use skep_access::{Chore, Consent};
use skep_model::data::backup::{BackupTarget, RecoveryKey, Retention, Target};
use skep_model::data::volume::Volume;
use skep_model::deploys::stack::commit::{SourceCommit, beginning_of};
use skep_model::deploys::stack::{Outcome, Stack};
use skep_model::monitoring::overview::{HealthState, StackRow};
use skep_model::resource::{ONLY, Resource};

use crate::owner::{Flags, Owner};
use crate::swarm::STACK;

const APP: &str = "services:
  app: {image: '${IMAGE}', volumes: ['data:/data'], labels: {skep.backup: '@daily'}, secrets: [key]}
  migrate: {image: one-shot, restart: 'no', deploy: {mode: replicated-job}}
volumes: {data: {}}
secrets: {key: {file: key.txt}}";

fn deployed(compose: &str) -> Owner {
    let mut owner = Owner::with(&[("compose.yaml", compose), (".env", "IMAGE=app:1"), ("key.txt", "honey")]);
    owner.deploy();
    owner
}

fn row(owner: &Owner) -> StackRow {
    skep_monitor::stacks::rows(owner.swarm.view(), owner.swarm.now).pop().expect("the stack is listed")
}

#[test]
fn after_down_and_pull_a_deploy_is_an_update_with_its_rollback() {
    let mut owner = deployed(APP);
    owner.down();
    assert_eq!((row(&owner).health.state, owner.swarm.view().services().count()), (HealthState::TakenDown, 0));
    owner.chore(Chore::Pull, &[]);
    owner.set("MODE", "stored");
    assert_eq!(row(&owner).health.state, HealthState::TakenDown);

    owner.save(".env", "IMAGE=app:2");
    owner.deploy();
    assert_eq!(row(&owner).revision, 2);
    owner.roll_back(None, Consent::default()).unwrap();
    assert_eq!([&owner.container("app").image, &owner.value("app", "key")], ["app:1", "honey"]);
    assert_eq!(owner.swarm.outcome(), Some(Outcome::Deployed));
}

#[test]
fn after_down_a_new_image_waits_for_a_backup_and_a_failure_returns_to_the_last_release() {
    let mut owner = deployed(APP);
    let (target, key) = (Target::Folder("/backups".to_owned()), RecoveryKey::new([7; 32]));
    let target = BackupTarget {
        target,
        key,
        schedule: None,
        retention: Retention::USUAL,
        was_empty: false,
        is_schedule_off: false,
    };
    owner.swarm.commit(vec![owner.swarm.view().put(Resource::new(ONLY, target))]);
    owner.swarm.rest();
    owner.down();
    owner.save(".env", "IMAGE=app:2");
    owner.deploy();
    // No host of this swarm makes a backup.
    let outcome = owner.swarm.outcome();
    assert!(
        matches!(&outcome, Some(Outcome::TakenBack { failure, .. }) if failure.reason.contains("backup")),
        "{outcome:?}"
    );
    assert_eq!(owner.container("app").image, "app:1");
}

#[test]
fn the_history_takes_the_new_networks_after_down_for_no_change() {
    let mut owner = deployed(&APP.replace("services:\n", "services:\n  cache: {image: cache}\n"));
    for tag in [2, 3] {
        owner.save(".env", &format!("IMAGE=app:{tag}"));
        owner.deploy();
        owner.down();
    }
    let history = skep_monitor::stacks::history(owner.swarm.view(), STACK);
    assert!(history[1..].iter().all(|row| !row.changed.contains(&"shop_cache".to_owned())), "{history:?}");
}

#[test]
fn after_down_the_guards_of_data_still_hold() {
    let mut owner = deployed(APP);
    owner.down();
    owner.save("compose.yaml", &APP.replace("data:", "other:"));
    assert!(owner.try_deploy(Flags::default()).unwrap_err().contains("shop_data"));
}

#[test]
fn a_stack_that_is_down_ends_with_its_last_volume() {
    let mut without_volumes = deployed("services: {app: {image: '${IMAGE}'}}");
    without_volumes.down();
    assert!(without_volumes.swarm.view().get::<Stack>(STACK).is_none());

    let mut owner = deployed(APP);
    owner.set("MODE", "stored");
    owner.down();
    let view = owner.swarm.view().clone();
    let volume = view.get::<Volume>("shop_data").unwrap();
    let mut status = volume.status.clone();
    status.forget();
    owner.swarm.commit(vec![view.put(volume.with_status(status))]);
    owner.swarm.settle();
    let view = owner.swarm.view();
    assert!(view.get::<Stack>(STACK).is_none() && view.secrets().next().is_none());
    assert_eq!(view.stack_variables(STACK)["MODE"].value, "stored");
}

#[test]
fn setting_the_missing_variable_tries_a_failed_first_deploy_again() {
    let mut owner = deployed(
        "services:
  migrate: {image: '${MIGRATION:-broken}'}
  web: {image: app, depends_on: {migrate: {condition: service_completed_successfully}}}",
    );
    assert!(owner.swarm.outcome().is_some_and(|outcome| outcome.failure().is_some()));
    owner.set("UNRELATED", "1");
    assert!(owner.swarm.outcome().is_some_and(|outcome| outcome.failure().is_some()));
    owner.set("MIGRATION", "one-shot");
    assert_eq!((owner.swarm.outcome(), row(&owner).running), (Some(Outcome::Deployed), 1));
}

fn commit(number: u8) -> Option<SourceCommit> {
    let hash = |number: u8| number.to_string().repeat(40);
    let ancestors = (1..number).map(|number| beginning_of(&hash(number))).collect();
    Some(SourceCommit { hash: hash(number), branch: "main".to_owned(), ancestors, ..SourceCommit::default() })
}

#[test]
fn a_stack_shows_the_commit_that_runs_and_an_ancestor_needs_a_confirmation() {
    let mut owner = Owner::with(&[("compose.yaml", "services: {app: {image: '${IMAGE}'}}")]);
    let deploy = |owner: &mut Owner, number, image: &str, is_confirmed| {
        owner.save(".env", &format!("IMAGE={image}"));
        owner.commit = commit(number);
        owner.try_deploy(Flags { consent: Consent { is_confirmed, ..Consent::default() }, ..Flags::default() })
    };
    let running = |owner: &Owner| row(owner).commit.expect("it knows a commit").describe();
    for (number, image) in [(1, "app:1"), (2, "app:2"), (3, "broken")] {
        deploy(&mut owner, number, image, false).unwrap();
    }
    owner.set("MODE", "stored");
    assert_eq!(running(&owner), "2222222 on main");
    assert!(deploy(&mut owner, 1, "app:1", false).unwrap_err().contains("older than commit 2222222"));
    deploy(&mut owner, 1, "app:1", true).unwrap();
    owner.roll_back(Some(2), Consent::default()).unwrap();
    assert_eq!(running(&owner), "2222222 on main");
}
