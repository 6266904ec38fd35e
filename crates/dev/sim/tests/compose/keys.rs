//! Tests that a key, a stored variable or a stop changes only when a person changes it (ADR 0051).

use skep_access::{BlobKind, Chore, Consent, Intent};
use skep_model::containers::secret::SecretBytes;
use skep_model::deploys::stack::Outcome;
use skep_model::deploys::stack::variables::VariableChange;

use crate::owner::{Flags, Owner, giving_up};
use crate::swarm::STACK;

const OLD: &str = "leaked-key-1111";
const NEW: &str = "rotated-key-2222";
const WEB: &str = "services: {web: {image: 'app:${TAG}', environment: {API_KEY: '${API_KEY}', MODE: '${MODE}'}}}";
const WITH_SECRET: &str = "services: {web: {image: 'app:${TAG}', secrets: [key]}, worker: {image: 'app:${TAG}'}}
secrets: {key: {file: key.txt}}";

fn env_file(tag: u32, key: &str) -> String {
    format!("TAG={tag}\nAPI_KEY={key}\nMODE=of-{tag}\n")
}

/// Has deployed the releases 1 and 2, as revisions with those numbers.
fn after_two_releases(compose: &str) -> Owner {
    let mut owner = Owner::with(&[("compose.yaml", compose), ("key.txt", OLD)]);
    for tag in [1, 2] {
        owner.save(".env", &env_file(tag, OLD));
        owner.deploy();
    }
    owner
}

fn state(owner: &Owner) -> [String; 3] {
    [owner.container("web").image.clone(), owner.value("web", "API_KEY"), owner.value("web", "MODE")]
}

fn rotate_secret(owner: &mut Owner) {
    let (name, data) = (format!("{STACK}_key"), SecretBytes(NEW.into()));
    owner.write(&Intent::SetBlob { kind: BlobKind::Secret, name, data, author: "root".to_owned() }).expect("it is set");
}

#[test]
fn a_rollback_takes_the_old_release_with_the_present_key_however_that_was_changed() {
    let ways: [fn(&mut Owner); 3] = [
        |owner| owner.set("API_KEY", NEW),
        |owner| owner.change_variable("API_KEY", NEW, VariableChange { secret: true, ..VariableChange::default() }),
        |owner| {
            owner.save(".env", &env_file(2, NEW));
            owner.deploy();
        },
    ];
    for rotate in ways {
        let mut owner = after_two_releases(WEB);
        rotate(&mut owner);
        let question = owner.roll_back(None, Consent::default()).unwrap_err();
        assert!(question.contains("rollback shop 1") && question.contains("shop 2 --give-up API_KEY"), "{question}");

        let plan = owner.roll_back(Some(1), Consent::default()).unwrap();
        assert!(plan.remarks.concat().contains("stay as they are now: API_KEY"), "{plan:?}");
        assert_eq!(state(&owner), ["app:1", NEW, "of-1"]);
        owner.set("MODE", "later");
        assert_eq!(state(&owner), ["app:1", NEW, "later"]);

        owner.roll_back(Some(2), giving_up("API_KEY")).unwrap();
        assert_eq!(state(&owner), ["app:2", OLD, "later"]);
    }
}

#[test]
fn a_rollback_takes_the_old_image_also_where_a_stored_variable_names_the_tag() {
    let mut owner = after_two_releases(WEB);
    owner.set("TAG", "3");
    owner.roll_back(None, Consent::default()).unwrap();
    assert_eq!(owner.container("web").image, "app:2");
    owner.set("API_KEY", NEW);
    assert_eq!(state(&owner), ["app:2", NEW, "of-2"]);
}

#[test]
fn a_rollback_takes_a_key_that_waits_for_a_deploy() {
    let mut owner = after_two_releases(WEB);
    owner.change_variable("API_KEY", NEW, VariableChange { no_deploy: true, ..VariableChange::default() });
    owner.roll_back(Some(1), Consent::default()).unwrap();
    assert_eq!(state(&owner), ["app:1", NEW, "of-1"]);
}

#[test]
fn a_key_that_was_removed_from_the_env_file_returns_only_on_request() {
    let mut owner = after_two_releases("services: {web: {image: 'app:${TAG}', env_file: .env}}");
    owner.save(".env", "TAG=3\n");
    owner.deploy();
    owner.roll_back(Some(1), Consent::default()).unwrap();
    assert_eq!(state(&owner), ["app:1", "", "of-1"]);
    owner.roll_back(Some(2), giving_up("API_KEY")).unwrap();
    assert_eq!(state(&owner), ["app:2", OLD, "of-2"]);
}

#[test]
fn a_value_that_fails_is_taken_back_by_itself() {
    let mut owner = Owner::with(&[("compose.yaml", "services: {web: {image: '${IMAGE:-app}'}}")]);
    owner.deploy();
    owner.set("IMAGE", "broken");
    assert!(matches!(owner.swarm.outcome(), Some(Outcome::TakenBack { .. })));
    assert!(owner.swarm.view().stack_variables(STACK).is_empty());
}

#[test]
fn a_replaced_secret_returns_by_no_deploy_commit_or_rollback_but_by_an_edit() {
    let mut owner = after_two_releases(WITH_SECRET);
    rotate_secret(&mut owner);
    for (tag, is_followed) in [(3, true), (4, false)] {
        owner.save(".env", &env_file(tag, OLD));
        owner.try_deploy(Flags { is_followed, ..Flags::default() }).unwrap();
        assert_eq!(owner.value("web", "key"), NEW);
    }
    owner.roll_back(Some(1), Consent::default()).unwrap();
    assert_eq!([&owner.container("web").image, &owner.value("web", "key")], ["app:1", NEW]);
    owner.save("key.txt", "third-key-3333");
    owner.deploy();
    assert_eq!(owner.value("web", "key"), "third-key-3333");
}

#[test]
fn a_colleagues_old_env_file_brings_no_replaced_key_back_even_after_its_revisions_are_gone() {
    let mut owner = after_two_releases(WEB);
    for tag in 3..16 {
        owner.save(".env", &env_file(tag, NEW));
        owner.deploy();
    }
    owner.memory = None;
    owner.save(".env", &env_file(16, OLD));
    assert!(owner.try_deploy(Flags::default()).unwrap_err().contains("--give-up API_KEY"));
    owner.try_deploy(Flags { consent: giving_up("API_KEY"), ..Flags::default() }).unwrap();
    assert_eq!(owner.value("web", "API_KEY"), OLD);
}

#[test]
fn replaced_keys_outlive_a_stack_without_volumes() {
    let mut with_password = after_two_releases(WEB);
    with_password.save(".env", &env_file(2, NEW));
    with_password.deploy();
    with_password.memory = None;
    with_password.save(".env", &env_file(2, OLD));
    let mut with_secret = after_two_releases(WITH_SECRET);
    rotate_secret(&mut with_secret);
    for (mut owner, name) in [(with_password, "API_KEY"), (with_secret, "shop_key")] {
        owner.down();
        assert!(owner.try_deploy(Flags::default()).unwrap_err().contains(&format!("--give-up {name}")));
        owner.try_deploy(Flags { consent: giving_up(name), ..Flags::default() }).unwrap();
        owner.down();
        owner.deploy();
    }
}

#[test]
fn a_secret_that_is_set_while_its_stack_is_down_outlasts_the_next_deploys() {
    let with_volume = WITH_SECRET.replace("secrets: [key]", "secrets: [key], volumes: ['data:/data']");
    let mut owner = after_two_releases(&format!("{with_volume}\nvolumes: {{data: }}"));
    owner.down();
    rotate_secret(&mut owner);
    for _ in 0..2 {
        owner.deploy();
        assert_eq!(owner.value("web", "key"), NEW);
    }
}

#[test]
fn a_secret_of_no_stack_does_not_stand_in_for_a_replaced_one() {
    let mut owner = after_two_releases(WITH_SECRET);
    rotate_secret(&mut owner);
    owner.down();
    rotate_secret(&mut owner);
    assert!(owner.try_deploy(Flags::default()).unwrap_err().contains("belongs to no stack"));
}

#[test]
fn unsetting_a_variable_brings_no_replaced_key_back() {
    for secret in [false, true] {
        let mut owner = after_two_releases(WEB);
        owner.change_variable("API_KEY", NEW, VariableChange { secret, ..VariableChange::default() });
        let unset = || VariableChange { unset: vec!["API_KEY".to_owned()], ..VariableChange::default() };
        assert!(owner.submit(unset()).unwrap_err().contains("its old value from .env"));
        owner.save(".env", &env_file(2, NEW));
        owner.deploy();
        owner.submit(unset()).unwrap();
        assert_eq!(owner.value("web", "API_KEY"), NEW);
    }
}

#[test]
fn a_rollback_keeps_a_key_that_only_its_looks_give_away() {
    let hook = |token: &str| format!("https://chat.test/hooks/{token}4f9c2a7d1e8b36a0");
    let mut owner = Owner::with(&[("compose.yaml", "services: {web: {image: 'app:${TAG}', env_file: .env}}")]);
    for (tag, token) in [(1, "a"), (2, "b")] {
        owner.save(".env", &format!("TAG={tag}\nALERTS={}\n", hook(token)));
        owner.deploy();
    }
    owner.roll_back(None, Consent::default()).unwrap();
    assert_eq!([owner.container("web").image.clone(), owner.value("web", "ALERTS")], ["app:1".to_owned(), hook("b")]);
}

#[test]
fn a_removed_service_returns_with_a_replaced_password_only_on_request() {
    let with_worker =
        |key: &str| format!("services: {{web: {{image: app}}, worker: {{image: app, environment: [API_KEY={key}]}}}}");
    let mut owner = Owner::with(&[]);
    for compose in [with_worker(OLD), with_worker(NEW), "services: {web: {image: app}}".to_owned()] {
        owner.save("compose.yaml", &compose);
        owner.deploy();
    }
    assert!(owner.roll_back(Some(1), Consent::default()).unwrap_err().contains("--give-up API_KEY"));
    owner.roll_back(Some(2), Consent::default()).unwrap();
    assert_eq!(owner.value("worker", "API_KEY"), NEW);
}

#[test]
fn only_an_edited_value_that_a_stored_variable_overrides_refuses_a_deploy() {
    let mut owner = after_two_releases(WEB);
    owner.set("API_KEY", NEW);
    owner.deploy();
    owner.save(".env", &env_file(2, "third-key-3333"));
    assert!(owner.try_deploy(Flags::default()).unwrap_err().contains("skep env set -p shop API_KEY"));
    owner.set("API_KEY", "third-key-3333");
    owner.deploy();
}

#[test]
fn a_commit_starts_nothing_that_was_stopped() {
    let mut owner = after_two_releases(WITH_SECRET);
    let is_stopped = |owner: &Owner| {
        let view = owner.swarm.view();
        view.is_stopped(&view.find_service("shop_worker").unwrap().id)
    };
    let followed = || Flags { is_followed: true, ..Flags::default() };
    owner.chore(Chore::Stop, &["worker"]);
    owner.save(".env", &env_file(3, OLD));
    owner.try_deploy(followed()).unwrap();
    assert!(is_stopped(&owner) && owner.container("web").image == "app:3");

    owner.chore(Chore::Stop, &[]);
    owner.save(".env", &env_file(4, OLD));
    assert!(owner.try_deploy(followed()).unwrap_err().contains("skep start"));
    owner.deploy();
    assert!(!is_stopped(&owner));
}

#[test]
fn neither_a_commit_nor_ci_deploys_a_new_password_empty() {
    let mut owner = after_two_releases(WEB);
    owner.save("compose.yaml", &WEB.replace("MODE: '${MODE}'", "SMTP_PASSWORD: '${SMTP}'"));
    let followed = || Flags { is_followed: true, ..Flags::default() };
    assert!(owner.try_deploy(followed()).unwrap_err().contains("not set: SMTP"));
    assert!(owner.try_deploy(Flags::default()).unwrap_err().contains("not set: SMTP"));
    owner.set("SMTP", NEW);
    owner.try_deploy(followed()).unwrap();
    assert_eq!(owner.value("web", "SMTP_PASSWORD"), NEW);
}

#[test]
fn a_variable_that_waits_for_a_deploy_holds_up_no_other_change() {
    let mut owner = after_two_releases(WEB);
    owner.change_variable("MODE", "next", VariableChange { no_deploy: true, ..VariableChange::default() });
    owner.set("API_KEY", NEW);
    assert_eq!(state(&owner), ["app:2", NEW, "of-2"]);
    owner.deploy();
    assert_eq!(state(&owner), ["app:2", NEW, "next"]);
}

#[test]
fn an_env_file_stands_for_dot_env_everywhere_and_never_falls_back_to_it() {
    let compose = "services: {web: {image: app, env_file: .env, secrets: [all]}}\nsecrets: {all: {file: .env}}";
    let files =
        [("compose.yaml", compose), (".env", "API_KEY=live-key\nONLY_LIVE=1\n"), ("staging.env", "API_KEY=test-key\n")];
    let mut owner = Owner::with(&files);
    let staging = |lacks_env_file| Flags { env_file: Some("staging.env"), lacks_env_file, ..Flags::default() };
    owner.try_deploy(staging(false)).unwrap();
    owner.set("MODE", "stored");
    assert_eq!(owner.container("web").env, ["API_KEY=test-key", "MODE=stored"]);
    assert_eq!(owner.value("web", "all"), "API_KEY=test-key\n");

    owner.save("compose.yaml", "services: {web: {image: app, env_file: .env}}");
    assert!(owner.try_deploy(staging(true)).unwrap_err().contains("API_KEY"));
    owner.set("API_KEY", "stored-key");
    owner.try_deploy(staging(true)).unwrap();
    assert_eq!(owner.container("web").env, ["API_KEY=stored-key", "MODE=stored"]);
}

#[test]
fn dockers_rollback_does_not_show_a_variable_that_has_become_secret() {
    let mut owner = after_two_releases(WEB);
    owner.change_variable("API_KEY", NEW, VariableChange { secret: true, ..VariableChange::default() });
    let service = owner.swarm.view().find_service(&format!("{STACK}_web")).unwrap();
    let rollback = Intent::RollBackService { reference: service.id.to_string(), version: service.meta.version };
    let refusal = format!("{:?}", owner.write(&rollback).map(drop));
    assert!(refusal.contains("API_KEY has become secret"), "{refusal}");
}

#[test]
fn a_variable_that_has_become_secret_stays_so_through_a_rollback() {
    for (consent, expected) in [(Consent::default(), NEW), (giving_up("API_KEY"), OLD)] {
        let mut owner = after_two_releases(WEB);
        owner.change_variable("API_KEY", NEW, VariableChange { secret: true, ..VariableChange::default() });
        owner.roll_back(Some(1), consent).unwrap();
        assert_eq!(owner.value("web", "API_KEY"), expected);
        assert_eq!(owner.container("web").env, ["MODE=of-1"]);
    }
}
