//! Tests of cert-manager's kinds: when a Certificate is signed and ready, and who may use an issuer.

use std::time::Duration;

use serde_json::{Value, json};
use skep_control::certificates::issuers::{self, ResolvedIssuer};
use skep_control::certificates::{Facts, Keeper, Lane, Refusal, requests};
use skep_control::routing::Routing;
use skep_kubeapi::Status;
use skep_model::Timestamp;
use skep_model::routing::certificate_request::SignedKey;
use skep_routes::certificates::Validity;
use skep_routes::settings::Challenge;

use crate::json::Json;
use crate::routes::tests::ingress;
use crate::testing::Cluster;

const DAY: Duration = Duration::from_hours(24);
const WEB: &str = "secretName: web, dnsNames: [a.test], issuerRef: {name: main}";
const ACME: &str = "acme: {server: 'https://acme.test', solvers: [{http01: {ingress: {class: nginx}}}, \
    {selector: {dnsZones: [b.test]}, dns01: {cloudflare: {apiTokenSecretRef: {name: dns, key: token}}}}]}";

fn put(cluster: &mut Cluster, kind: &str, spec: &str) -> Result<Value, Status> {
    cluster
        .apply(&format!("{{apiVersion: cert-manager.io/v1, kind: {kind}, metadata: {{name: main}}, spec: {{{spec}}}}}"))
}

/// A certificate is the time at which it was made.
fn describe(chain: &str) -> Option<Validity> {
    let not_before = Timestamp(chain.parse().ok()?);
    Some(Validity { names: vec!["a.test".to_owned()], issuer: None, not_before, not_after: not_before.plus(DAY * 90) })
}

/// Does the leader's work, which fails with the `error`. Returns how many certificates it has tried to make.
fn lead(cluster: &mut Cluster, error: Option<&str>) -> usize {
    let mut tries = 0;
    for _ in 0..3 {
        let facts = Facts { now: cluster.now, describe: &describe, lacks_port: &|_| false };
        let decision = Keeper::default().decide(cluster.view(), facts);
        decision.cleanup.into_iter().for_each(|change| cluster.commit(vec![change]));
        for job in decision.orders.into_iter().flat_map(|(_, orders)| orders).filter_map(|order| order.job) {
            tries += usize::from(job.requested.is_some());
            let signed = SignedKey { key: "key".into(), chain: cluster.now.0.to_string(), authority: "root".into() };
            let result = error.map_or(Ok(Some(signed)), |error| Err(Refusal::from(error.to_owned())));
            cluster.commit(vec![requests::outcome(cluster.view(), &job, result, facts).unwrap().0]);
        }
        cluster.settle();
    }
    tries
}

fn readiness(cluster: &Cluster, plural: &str) -> String {
    let ready = &cluster.list(plural, "default")[0]["status"]["conditions"][0];
    format!("{} {}", ready["reason"].text(), ready["message"].text()).trim().to_owned()
}

#[test]
fn a_certificate_is_ready_only_while_its_secret_has_a_valid_one() {
    let mut cluster = Cluster::new();
    put(&mut cluster, "Certificate", WEB).unwrap();
    assert_eq!(readiness(&cluster, "certificates"), "DoesNotExist issuers/default/main does not exist");
    put(&mut cluster, "Issuer", "selfSigned: {}").unwrap();
    assert!(readiness(&cluster, "issuers").starts_with("Pending"));
    assert_eq!(lead(&mut cluster, None), 1);
    assert_eq!([readiness(&cluster, "issuers"), readiness(&cluster, "certificates")], ["Ready"; 2]);
    assert_eq!(cluster.get("secrets", "default", "web").unwrap()["data"]["tls.key"], "a2V5");

    cluster.delete("secrets", "default", "web").unwrap();
    assert!(readiness(&cluster, "certificates").starts_with("SecretMismatch"));
    assert_eq!(lead(&mut cluster, None), 1);
    for (days, error, tries, wanted) in
        [(59, None, 0, "Ready"), (2, Some("no"), 1, "Ready"), (30, Some("no"), 1, "Expired no"), (1, None, 1, "Ready")]
    {
        cluster.now = cluster.now.plus(DAY * days);
        assert_eq!((lead(&mut cluster, error), &*readiness(&cluster, "certificates")), (tries, wanted));
    }
}

#[test]
fn a_certificate_that_has_not_begun_is_signed_again() {
    let mut cluster = Cluster::new();
    let right = cluster.now;
    put(&mut cluster, "Issuer", "selfSigned: {}").unwrap();
    put(&mut cluster, "Certificate", WEB).unwrap();
    for (shown, tries) in [(right.plus(DAY * 182), 1), (right, 1), (right, 0)] {
        cluster.now = shown;
        assert_eq!((lead(&mut cluster, None), &*readiness(&cluster, "certificates")), (tries, "Ready"));
    }
}

#[test]
fn a_new_certificate_keeps_a_secret_that_was_made_for_the_same_spec() {
    let mut cluster = Cluster::new();
    put(&mut cluster, "Issuer", "selfSigned: {}").unwrap();
    for (more, tries) in [("", 1), ("", 0), (", isCA: true", 1)] {
        put(&mut cluster, "Certificate", &format!("{WEB}{more}")).unwrap();
        assert_eq!((lead(&mut cluster, None), &*readiness(&cluster, "certificates")), (tries, "Ready"));
        cluster.delete("certificates", "default", "main").unwrap();
    }
}

#[test]
fn an_operator_reaches_no_authority_that_others_trust_in_any_order() {
    let mut cluster = Cluster::new();
    cluster.act_as("operator:default");
    assert_eq!(put(&mut cluster, "Issuer", ACME).unwrap_err().code(), 403);
    put(&mut cluster, "Certificate", WEB).unwrap();
    cluster.act_as("admin");
    put(&mut cluster, "Issuer", ACME).unwrap();
    cluster.patch("certificates", "default", "main", json!({"metadata": {"labels": {"a": "b"}}})).unwrap();
    assert!(readiness(&cluster, "certificates").contains("only an admin"));
    cluster.act_as("operator:default");
    assert_eq!(put(&mut cluster, "Certificate", &WEB.replace("a.test", "b.test")).unwrap_err().code(), 403);
}

#[test]
fn each_name_is_proved_by_the_solver_that_selects_it() {
    let mut cluster = Cluster::new();
    put(&mut cluster, "Issuer", ACME).unwrap();
    put(&mut cluster, "Certificate", &WEB.replace("a.test", "'*.b.test', ab.test")).unwrap();
    assert!(readiness(&cluster, "certificates").contains("secrets/default/dns does not exist"));
    cluster.apply("{apiVersion: v1, kind: Secret, metadata: {name: dns}, stringData: {token: x}}").unwrap();
    let resolved_issuer =
        issuers::of_request(cluster.view(), &cluster.view().get("certificates/default/main").unwrap());
    let Ok(ResolvedIssuer::Acme { names, .. }) = resolved_issuer else { panic!("{resolved_issuer:?}") };
    assert!(matches!(names[..], [(_, Challenge::Dns(_)), (_, Challenge::Http)]), "{names:?}");
}

#[test]
fn an_annotated_ingress_has_a_certificate_once_its_issuer_exists() {
    let mut cluster = Cluster::new();
    let counts = |cluster: &Cluster| {
        let orders = Routing::of(cluster.view()).compile(cluster.view()).certificates.len();
        (orders, cluster.list("certificates", "default").len())
    };
    cluster.apply(&ingress("a", json!({"cert-manager.io/issuer": "main"}), &["a.test Prefix /"])).unwrap();
    let tls = json!({"spec": {"tls": [{"secretName": "web", "hosts": ["a.test"]}]}});
    cluster.patch("ingresses", "default", "a", tls).unwrap();
    assert_eq!(counts(&cluster), (0, 0), "no public authority learns of the name");
    put(&mut cluster, "Issuer", "selfSigned: {}").unwrap();
    cluster.delete("certificates", "default", "web").unwrap();
    assert_eq!((lead(&mut cluster, None), counts(&cluster)), (1, (0, 1)));
    cluster.delete("issuers", "default", "main").unwrap();
    cluster.patch("ingresses", "default", "a", json!({"metadata": {"labels": {"a": "b"}}})).unwrap();
    assert_eq!(counts(&cluster), (0, 1));
    cluster.delete("ingresses", "default", "a").unwrap();
    cluster.settle();
    assert_eq!(counts(&cluster), (0, 0));
}

#[test]
fn a_bad_spec_is_refused_with_its_field() {
    let mut cluster = Cluster::new();
    for bad in [
        "duration: 90d",
        "renewBefore: 9999h",
        "isCA: maybe",
        "uris: a",
        "usages: [all]",
        "privateKey: {size: 512}",
        "keystores: {jks: {create: true}}",
        "secretTemplate: {labels: 1}",
        "dnsName: a",
    ] {
        let refusal = put(&mut cluster, "Certificate", &format!("{WEB}, {bad}")).unwrap_err();
        assert!(refusal.message().contains(bad.split(':').next().unwrap()), "{bad}: {refusal}");
    }
}

#[test]
fn a_deleted_secret_gets_a_young_acme_certificate_again() {
    let mut cluster = Cluster::new();
    put(&mut cluster, "Issuer", "selfSigned: {}").unwrap();
    put(&mut cluster, "Certificate", WEB).unwrap();
    lead(&mut cluster, None);
    cluster.delete("issuers", "default", "main").unwrap();
    put(&mut cluster, "Issuer", ACME).unwrap();
    for is_restored in [true, false] {
        cluster.delete("secrets", "default", "web").unwrap();
        lead(&mut cluster, Some("no"));
        assert_eq!(cluster.get("secrets", "default", "web").is_ok(), is_restored);
        cluster.now = cluster.now.plus(DAY * 3);
    }
}

#[test]
fn an_eager_renewal_waits_and_leaves_the_lane_of_identities_free() {
    let mut cluster = Cluster::new();
    put(&mut cluster, "Issuer", "selfSigned: {}").unwrap();
    put(&mut cluster, "Certificate", &format!("{WEB}, renewBefore: 129599m")).unwrap();
    lead(&mut cluster, None);
    for (minutes, wanted) in [(5, vec![]), (11, vec![Lane::Requests])] {
        let now = cluster.now.plus(Duration::from_mins(minutes));
        let facts = Facts { now, describe: &describe, lacks_port: &|_| false };
        let orders = Keeper::default().decide(cluster.view(), facts).orders;
        assert_eq!(Vec::from_iter(orders.into_iter().map(|(lane, _)| lane)), wanted);
    }
}
