//! Tests of compatibility with version 1 of the stored state's format. The test data is spelt out exactly as skep's
//! published releases write it.

use proptest::prelude::*;
use skep_model::admin::access::{Account, EndedSession, Role, SessionKey, Token};
use skep_model::admin::settings::ALERTS_DELAY;
use skep_model::containers::secret::{Secret, SecretBytes};
use skep_model::monitoring::alerts::SentAlerts;
use skep_model::nodes::cluster::{Cluster, ClusterSpec};
use skep_model::resource::{Body, ONLY, Resource};
use skep_model::routing::certificate::{Certificate, Challenge, FailedOrder, Issuance, Issued, Signer};
use skep_model::routing::proxy::ProxySettings;
use skep_model::{ClusterId, Labels, Meta, Timestamp};

use crate::{Batch, Change, Event, Format, Refused, Store};

const AT: Timestamp = Timestamp::from_secs(1000);

fn labels(pairs: &[(&str, &str)]) -> Labels {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn secret(id: &str, name: &str, pairs: &[(&str, &str)], text: &str) -> Change {
    Change::CreateSecret(Box::new(Secret {
        id: id.parse().unwrap(),
        meta: Meta::default(),
        name: name.into(),
        labels: labels(pairs),
        data: SecretBytes(text.into()),
        templating: None,
        version: None,
    }))
}

fn for_proxy(id: &str, purpose: &str, subject: &str, detail: &str, text: &str) -> Change {
    let pairs = [("skep.proxy", purpose), ("skep.proxy.subject", subject), ("skep.proxy.detail", detail)];
    secret(id, &format!("skep-proxy-{purpose}-{id}"), &pairs, text)
}

fn with_labels(pairs: &[(&str, &str)]) -> Change {
    Change::SetClusterSpec(Box::new(ClusterSpec { labels: labels(pairs), ..ClusterSpec::default() }))
}

/// Applies a batch as it comes out of the log.
fn apply(store: &mut Store, batch: &Batch) -> Result<Vec<Event>, Refused> {
    store.apply(store.read().index() + 1, 1, &Batch::decode(&batch.encode().unwrap()).unwrap())
}

fn stored_form(store: &Store, changes: Vec<Change>) -> Batch {
    store.read().in_stored_form(Batch::new(AT, changes)).unwrap()
}

fn write(store: &mut Store, changes: Vec<Change>) -> Vec<Event> {
    apply(store, &stored_form(store, changes)).unwrap()
}

fn new_swarm() -> Store {
    let mut store = Store::new();
    write(&mut store, vec![Change::CreateCluster(Box::new(Cluster::new(ClusterId::from_bits(1))))]);
    store
}

fn released_swarm() -> Store {
    let mut store = new_swarm();
    let changes = vec![
        with_labels(&[("env", "prod"), ("skep.proxy.enabled", "true")]),
        secret("a", "skep:account:ada", &[], r#"{"role":"operator:shop","password_hash":"hash","created_at":5}"#),
        secret("b", "skep:token:ci", &[], r#"{"role":"admin","digest":"abc","created_at":5,"expires_at":null}"#),
        secret("c", "skep:session-key:", &[], r#""key""#),
        secret("d", "skep:ended-session:s1", &[], "7"),
        secret("e", "skep:settings:", &[], r#"{"alerts.delay":"5s"}"#),
        secret("f", "skep:alerts:", &[], r#"{"alerts.ntfy":{"node-down/n2":"It is down."}}"#),
        for_proxy("g", "issued", "a.test", "local", "bundle"),
        for_proxy("h", "failure", "a.test", "3", "refused"),
        for_proxy("i", "identity", "*.api.skep", "east-west", "identity"),
        for_proxy("j", "challenge", "token", "", "answer"),
        for_proxy("k", "signer", "local", "", "authority"),
        secret("l", "password", &[], "a user's"),
        secret("m", "own", &[("skep.proxy", "certificate")], "a user's"),
    ];
    let events = apply(&mut store, &Batch::new(AT, changes)).unwrap();
    let public: Vec<_> = events.iter().filter(|event| event.is_public()).map(Event::name).collect();
    assert_eq!(public, ["password", "own"]);
    store
}

fn assert_all_is_there(store: &Store) {
    let view = store.read();
    assert_eq!(view.get::<Account>("ada").unwrap().spec.role, "operator:shop".parse().unwrap());
    assert_eq!(view.get::<Token>("ci").unwrap().spec.digest, "abc");
    assert_eq!(view.get::<SessionKey>(ONLY).unwrap().spec.0, "key");
    assert_eq!(view.get::<EndedSession>("s1").unwrap().spec.0, Timestamp(7));
    assert_eq!(view.settings().text(ALERTS_DELAY), "5s");
    assert_eq!(view.only::<SentAlerts>().0["alerts.ntfy"]["node-down/n2"], "It is down.");
    assert_eq!(view.only::<ProxySettings>().0, labels(&[("enabled", "true")]));
    let status = view.get::<Certificate>("a.test").unwrap().status;
    assert!(status.issued == Some(Issued { issuer: "local".into(), bundle: "bundle".into() }));
    assert_eq!(status.failure, Some(FailedOrder { count: 3, error: "refused".into(), at: AT, retry_after: None }));
    assert!(view.get::<Certificate>("*.api.skep").unwrap().status.issued.as_ref().unwrap().is_identity());
    assert_eq!(view.get::<Challenge>("token").unwrap().spec.answer, "answer");
    assert_eq!(view.get::<Signer>("local").unwrap().spec.key, "authority");
    assert_eq!(Vec::from_iter(view.secrets().map(|secret| &secret.name)), ["password", "own"]);
    assert!(view.find_secret("k").is_err() && view.secret(&"a".parse().unwrap()).is_none());
}

#[test]
fn what_a_released_swarm_stored_is_read_before_and_after_the_conversion() {
    let mut store = released_swarm();
    assert_all_is_there(&store);
    let snapshot = store.encode().unwrap();
    assert_eq!(Store::decode_up_to(&snapshot, Format::FIRST).unwrap(), store);

    write(&mut store, vec![Change::Migrate]);
    assert_all_is_there(&store);
    assert_eq!(store.read().secrets.by_id.len(), 2, "no hidden secret is left");
    assert_eq!(store.read().cluster().unwrap().spec.labels, labels(&[("env", "prod")]));
    assert_eq!(store.read().needs(), crate::Needs::of_managers(Format::RESOURCES));
    assert_eq!(Store::decode(&store.encode().unwrap()).unwrap(), store);
}

#[test]
fn the_conversion_keeps_a_record_that_it_cannot_read() {
    let mut store = new_swarm();
    write(&mut store, vec![secret("a", "skep:account:ada", &[], "{"), Change::Migrate]);
    assert!(store.read().get::<Account>("ada").is_none());
    assert_eq!((store.read().secrets.by_id.len(), store.read().secrets().count()), (1, 0));
}

#[test]
fn older_managers_get_records_as_they_write_them() {
    let store = new_swarm();
    let account = Account {
        role: Role::Admin,
        password_hash: "hash".into(),
        created_at: Timestamp(5),
        second_factor: None,
        signed_out_at: None,
    };
    let batch = stored_form(&store, vec![store.read().put(Resource::new("ada", account))]);
    let [Change::CreateSecret(secret)] = &batch.changes[..] else { panic!("{batch:?}") };
    assert_eq!(secret.name, "skep:account:ada");
    assert_eq!(secret.text(), r#"{"role":"admin","password_hash":"hash","created_at":5}"#);
}

#[test]
fn updating_the_swarms_labels_keeps_the_proxys_settings() {
    for is_converted in [false, true] {
        let mut store = released_swarm();
        write(&mut store, Vec::from_iter(is_converted.then_some(Change::Migrate)));
        write(&mut store, vec![with_labels(&[("env", "test")])]);
        assert_eq!(store.read().only::<ProxySettings>().0, labels(&[("enabled", "true")]));
        let events = write(&mut store, vec![with_labels(&[("skep.proxy.a", "b")])]);
        assert_eq!(store.read().only::<ProxySettings>().0, labels(&[("a", "b"), ("enabled", "true")]));
        assert!(events.iter().any(Event::is_about::<ProxySettings>));
    }
}

#[test]
fn a_write_in_the_old_form_that_the_conversion_overtook_is_refused() {
    let mut store = released_swarm();
    let late =
        ["s1", "s2"].map(|name| stored_form(&store, vec![store.read().put(Resource::new(name, EndedSession(AT)))]));
    write(&mut store, vec![Change::Migrate]);
    for batch in late {
        assert!(apply(&mut store, &batch).is_err());
    }
    assert_all_is_there(&store);
}

/// Returns a change of one of a few resources. The value 0 removes it.
fn change(store: &Store, kind: u8, name: &str, value: u8) -> Option<Change> {
    let (view, text) = (store.read(), value.to_string());
    let resource = match (kind, value) {
        (0, 0) => return view.delete::<EndedSession>(name),
        (0, _) => Resource::new(name, EndedSession(Timestamp(value.into()))),
        (1, 0) => return view.delete::<Signer>(name),
        (1, _) => Resource::new(name, Signer { key: text }),
        (2, 0) => return view.delete::<ProxySettings>(ONLY),
        (2, _) => Resource::new(ONLY, ProxySettings(labels(&[(name, &text)]))),
        (_, 0) => return view.delete::<Certificate>(name),
        (_, _) => {
            let issued = (value & 1 == 1).then(|| Issued { issuer: "local".into(), bundle: "bundle".into() });
            let retry_after = (value > 2).then_some(AT);
            let failure = (value > 1).then(|| FailedOrder { count: value.into(), error: text, at: AT, retry_after });
            Resource::with_status(name, Certificate { issuer: "local".into() }, Issuance { issued, failure })
        }
    };
    Some(view.put(resource))
}

fn bodies(store: &Store) -> Vec<(String, Body)> {
    store.read().resources.values().map(|resource| (resource.name.clone(), resource.body.clone())).collect()
}

proptest! {
    #[test]
    fn resources_behave_alike_in_both_forms_whenever_the_conversion_comes(
        steps in prop::collection::vec((0..4_u8, "[ab]", 0..5_u8), 1..30),
        conversion in 0..40_usize,
    ) {
        let (mut upgraded, mut new) = (new_swarm(), new_swarm());
        write(&mut new, vec![Change::Migrate]);
        for (number, (kind, name, value)) in steps.iter().enumerate() {
            if number == conversion {
                write(&mut upgraded, vec![Change::Migrate]);
            }
            for store in [&mut upgraded, &mut new] {
                let changes = Vec::from_iter(change(store, *kind, name, *value));
                write(store, changes);
            }
            prop_assert!(bodies(&upgraded) == bodies(&new));
            prop_assert_eq!(upgraded.read().format() == Format::FIRST, number < conversion);
            prop_assert_eq!(&Store::decode(&upgraded.encode().unwrap()).unwrap(), &upgraded);
        }
    }
}

#[test]
fn of_two_writes_from_the_same_view_the_second_is_refused() {
    for (is_converted, kind, exists) in (0..16).map(|bits: u8| (bits & 1 == 1, bits >> 2, bits & 2 == 2)) {
        let mut store = new_swarm();
        write(&mut store, Vec::from_iter(is_converted.then_some(Change::Migrate)));
        let first = Vec::from_iter(change(&store, kind, "a", exists.into()));
        write(&mut store, first);
        let [winner, loser] = [3, 4].map(|value| stored_form(&store, Vec::from_iter(change(&store, kind, "a", value))));
        apply(&mut store, &winner).unwrap();
        assert!(apply(&mut store, &loser).is_err(), "converted {is_converted}, kind {kind}, exists {exists}");
    }
}
