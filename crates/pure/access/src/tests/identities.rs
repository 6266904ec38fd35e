//! Tests of accounts, sessions and settings, and of the writes that need an admin.

use std::collections::BTreeMap;

use skep_model::admin::access::{Account, EndedSession, Role, SessionKey};
use skep_model::resource::{ONLY, Resource, ResourceKey};
use skep_model::routing::proxy::ProxySettings;
use skep_store::Refused;

use super::*;
use crate::{CallerSession, RotateTokens, SigningRoot};

fn new_account(name: &str) -> Intent {
    Intent::CreateAccount { name: name.into(), role: Role::ReadOnly, password_hash: "first".into() }
}

fn signed_in(id: &str, ends: i64) -> Caller {
    let session =
        CallerSession { id: id.into(), user: "ada".into(), has_account: true, ends: Timestamp::from_secs(ends) };
    Caller { role: Role::ReadOnly, session: Some(session) }
}

fn changes(pairs: &[(&str, Option<&str>)]) -> BTreeMap<String, Option<String>> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), value.map(str::to_owned))).collect()
}

#[test]
fn everything_outside_stacks_needs_an_admin() {
    let mut swarm = Swarm::new();
    swarm.deploy(SHOP, web("shop", |_| ())).unwrap();
    let name = || "ada".to_owned();
    let (rotate, root) = (RotateTokens::default(), SigningRoot::default());
    let intents = [
        swarm.failure("shop_web"),
        Intent::UpdateNode { reference: name(), version: 0, spec: Default::default() },
        Intent::RemoveNode { reference: name(), force: true },
        Intent::UpdateSwarm { version: 0, spec: Box::default(), rotate, root },
        Intent::CreateJoinToken { role: skep_model::nodes::node::Role::Manager, life: None, uses: None },
        Intent::RemoveJoinToken { reference: name() },
        new_account("ada"),
        Intent::UpdateAccount { name: name(), role: Some(Role::Admin), password_hash: None },
        Intent::RemoveResource(ResourceKey::of::<Account>(&name())),
        Intent::CreateToken {
            name: name(),
            role: Role::Admin,
            digest: String::new(),
            life: None,
            made_by: String::new(),
        },
        Intent::PutResource(Box::new(Resource::new("a", EndedSession(Timestamp::ZERO)))),
        Intent::UpdateSettings(BTreeMap::new()),
        Intent::UpdateProxySettings(BTreeMap::new()),
    ];
    for intent in &intents {
        for role in [SHOP, "read-only"] {
            assert_eq!(forbidden(swarm.ask(role, intent)), "it needs the role admin");
        }
    }
}

#[test]
fn the_first_account_brings_the_key_of_sessions_and_a_name_is_given_once() {
    let mut swarm = Swarm::new();
    let created = swarm.ask(ADMIN, &new_account("ada")).unwrap();
    assert_eq!((created.audit[0].action.as_str(), &*created.audit[0].name), ("account.create", "ada (read-only)"));
    assert_eq!(swarm.view().get::<SessionKey>(ONLY).unwrap().spec.0.len(), 64);
    assert_eq!(swarm.ask(ADMIN, &new_account("bob")).unwrap().batch.changes.len(), 1);
    let again = swarm.ask(ADMIN, &new_account("ada"));
    assert!(matches!(again, Err(Denied::Store(Refused::NameConflict(text))) if text == "account ada already exists"));
    assert!(matches!(swarm.ask(ADMIN, &new_account("Ada")), Err(Denied::BadRequest(_))));
}

#[test]
fn a_user_cannot_overwrite_a_password_that_an_admin_has_just_set() {
    let mut swarm = Swarm::new();
    swarm.ask(ADMIN, &new_account("ada")).unwrap();
    let change = |from: &str| Intent::ChangePassword { verified_hash: from.into(), new_hash: "own".into() };
    swarm
        .ask(ADMIN, &Intent::UpdateAccount { name: "ada".into(), role: None, password_hash: Some("reset".into()) })
        .unwrap();
    forbidden(swarm.ask_as(&signed_in("a", 100), &change("first")));
    assert!(matches!(swarm.ask(ADMIN, &change("reset")), Err(Denied::BadRequest(_))));
    swarm.ask_as(&signed_in("a", 100), &change("reset")).unwrap();
    assert_eq!(swarm.view().get::<Account>("ada").unwrap().spec.password_hash, "own");
}

#[test]
fn signing_out_records_the_session() {
    let mut swarm = Swarm::new();
    swarm.ask_as(&signed_in("first", 100), &Intent::EndSession).unwrap();
    assert_eq!(swarm.view().get::<EndedSession>("first").unwrap().spec.0, Timestamp::from_secs(100));
}

#[test]
fn any_kind_of_resource_is_written_and_audited_under_its_own_name() {
    let mut swarm = Swarm::new();
    let put = |name, ends| Intent::PutResource(Box::new(Resource::new(name, EndedSession(Timestamp(ends)))));
    let remove = || Intent::RemoveResource(ResourceKey::of::<EndedSession>("a"));
    let actions =
        [put("a", 1), put("a", 2), remove()].map(|intent| swarm.ask(ADMIN, &intent).unwrap().audit.remove(0).action);
    assert_eq!(actions, ["ended-session.create", "ended-session.update", "ended-session.remove"]);
    assert!(matches!(swarm.ask(ADMIN, &remove()), Err(Denied::Store(Refused::NotFound { .. }))));
    assert!(matches!(swarm.ask(ADMIN, &put("../a", 1)), Err(Denied::BadRequest(_))));
}

#[test]
fn settings_are_audited_without_their_values() {
    let intent =
        Intent::UpdateSettings(changes(&[("alerts.ntfy", Some("https://a.test/topic")), ("trusted-ca", None)]));
    assert_eq!(Swarm::new().ask(ADMIN, &intent).unwrap().audit[0].name, "alerts.ntfy trusted-ca");
}

#[test]
fn proxy_settings_are_removed_by_section_and_refused_if_they_add_a_problem() {
    let mut swarm = Swarm::new();
    let mut set = |pairs: &[(&str, Option<&str>)]| swarm.ask(ADMIN, &Intent::UpdateProxySettings(changes(pairs)));
    set(&[("entrypoints.a.address", Some(":1")), ("entrypoints.ab.address", Some(":2"))]).unwrap();
    set(&[("entrypoints.a", None)]).unwrap();
    assert!(matches!(set(&[("entrypoints.a", None)]), Err(Denied::Invalid(_))));
    assert!(matches!(set(&[("entrypoints.ab.address", Some("wrong"))]), Err(Denied::Invalid(_))));
    assert_eq!(Vec::from_iter(swarm.view().only::<ProxySettings>().0.into_values()), [":2"]);
}
