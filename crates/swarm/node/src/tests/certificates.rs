//! Tests of node certificates: renewal, rotation of the root CA, and signing by an external CA.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use skep_access::RotateTokens;
use skep_cluster::ca::Signer;
use skep_cluster::transport::Connection;
use skep_model::nodes::node::{NodeState, Role};
use skep_store::Change;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tonic::Code;

use super::cluster::{Host, cluster, eventually};
use super::identity::{HOUR, call, change, manager};
use crate::clock::now;
use crate::{LocalState, Node, RootRequest};

async fn rotate(node: &Node, root: RootRequest) -> Result<(), crate::NodeError> {
    let cluster = node.swarm_inspect().unwrap();
    let mut spec = cluster.spec.clone();
    spec.force_rotate += u64::from(root.cert_pem.is_empty());
    node.swarm_update(cluster.meta.version, spec, RotateTokens::default(), root).await
}

fn rotating(node: &Node) -> bool {
    node.swarm_inspect().unwrap().root_ca.rotation.is_some()
}

/// Returns the number of nodes that trust the swarm's current root and have a certificate of it.
fn converged(node: &Node) -> usize {
    let root = node.swarm_inspect().unwrap().root_ca;
    let issuer = skep_cluster::ca::issuer_of(root.signing().0).unwrap();
    let nodes = node.node_list().unwrap();
    let same = |n: &&skep_model::nodes::node::Node| {
        n.description.tls_issuer_key == issuer.key && n.description.tls_trust_root_pem == root.cert_pem
    };
    nodes.iter().filter(same).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_root_is_replaced_while_everything_goes_on() {
    let mut hosts = cluster(1).await;
    let second = Host::new("second").await;
    second.join_as_manager(&hosts[0]).await;
    hosts.push(second);
    let node = &hosts[0].node;
    let before = node.swarm_inspect().unwrap();
    rotate(node, RootRequest::default()).await.unwrap();
    eventually("all three have the new root", 15, || !rotating(node) && converged(node) == 3).await;
    let after = node.swarm_inspect().unwrap();
    assert_ne!(after.root_ca.digest, before.root_ca.digest);
    assert_ne!(after.join_tokens.worker, before.join_tokens.worker);
    eventually("every node is ready", 5, || {
        node.node_list().unwrap().iter().all(|n| n.status.state == NodeState::Ready)
    })
    .await;
    // On every disk and in every handshake, nothing trusts the old root any more.
    for host in &hosts {
        assert_eq!(host.tls().current().root_pem, after.root_ca.cert_pem);
    }
    let late = Host::new("late").await;
    let refused = late.node.swarm_join(late.join_request(&hosts[0], &before.join_tokens.worker)).await.unwrap_err();
    assert!(refused.to_string().contains("remote CA does not match fingerprint"), "{refused}");
    late.join_as_manager(&hosts[2]).await;
    // A second rotation starts where the first one ended.
    rotate(&late.node, RootRequest::default()).await.unwrap();
    eventually("all four have the third root", 15, || !rotating(node) && converged(node) == 4).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rotation_waits_for_who_is_down_and_survives_its_leader() {
    let mut hosts = cluster(2).await;
    for name in ["second", "third"] {
        let manager = Host::new(name).await;
        manager.join_as_manager(&hosts[0]).await;
        hosts.push(manager);
    }
    let id = hosts[2].node.info().node_id.unwrap();
    hosts[1].node.shutdown().await;
    hosts[2].node.shutdown().await;
    rotate(&hosts[0].node, RootRequest::default()).await.unwrap();
    let node = hosts[4].node.clone();
    eventually("three of five have certificates of the new root", 15, || converged(&node) == 3).await;
    assert!(rotating(&node));
    hosts.remove(0).node.shutdown().await;
    eventually("another one leads", 10, || {
        node.managers()
            .leader
            .is_some_and(|l| node.node_inspect(l.as_str()).is_ok_and(|n| n.description.hostname != "node1"))
    })
    .await;
    assert!(rotating(&node), "the leader's going neither ends nor undoes it");
    // The first host returns, and the other two never do.
    hosts[0].restart().await;
    eventually("who was down is back", 15, || converged(&node) == 4).await;
    assert!(rotating(&node));
    node.node_remove(id.as_str(), true).await.unwrap();
    eventually("the rotation is over", 15, || !rotating(&node)).await;
    eventually("who was down trusts the new root", 10, || {
        hosts[0].tls().current().root_pem == node.swarm_inspect().unwrap().root_ca.cert_pem
    })
    .await;
    assert_eq!(hosts[0].node.info().state, LocalState::Active);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_root_that_is_brought_must_fit() {
    let hosts = cluster(0).await;
    let node = &hosts[0].node;
    let ours = manager(&hosts[0]).view().cluster().unwrap().root_ca.clone();
    let (fresh, other) = (Signer::create_root().unwrap(), Signer::create_root().unwrap());
    let cases = [
        ("", fresh.key_pem.as_str(), "if a signing CA key is provided, the signing CA cert must also be provided"),
        ("nonsense", "", "no valid root CA certificates found"),
        (&format!("{}{}", fresh.cert_pem, other.cert_pem), &fresh.key_pem, "cannot contain multiple certificates"),
        (&fresh.cert_pem, &other.key_pem, "certificate key mismatch"),
        (&fresh.cert_pem, "nonsense", "could not parse the desired CA key"),
        (&fresh.cert_pem, "", "at least one valid, reachable external CA corresponding to the desired CA certificate"),
    ];
    for (cert, key, words) in cases {
        let root = RootRequest { cert_pem: cert.into(), key_pem: key.into() };
        let error = rotate(node, root).await.unwrap_err();
        assert!(error.to_string().starts_with("rpc error: code = InvalidArgument"), "{error}");
        assert!(error.to_string().contains(words), "{words}: {error}");
    }
    assert_eq!(node.swarm_inspect().unwrap().root_ca, ours, "nothing changed");
    rotate(node, RootRequest { cert_pem: fresh.cert_pem.clone(), key_pem: fresh.key_pem.clone() }).await.unwrap();
    eventually("the root that was brought is the root", 10, || {
        !rotating(node) && node.swarm_inspect().unwrap().root_ca.digest == fresh.digest
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_are_renewed_and_one_that_ran_out_still_comes_back() {
    let mut hosts = cluster(1).await;
    // Everyone gets a new certificate with a new root, and from then on every few seconds. Users cannot set such a
    // short lifetime.
    let old = manager(&hosts[0]).view().cluster().unwrap().clone();
    let mut spec = old.spec.clone();
    spec.node_cert_expiry = Duration::from_secs(4);
    spec.force_rotate += 1;
    let root_ca = skep_cluster::ca::next_root(&old, &spec, &RootRequest::default(), now()).unwrap();
    change(&hosts[0], vec![Change::SetClusterSpec(Box::new(spec)), Change::SetRootCa { root_ca, at: now() }]).await;
    let node = hosts[0].node.clone();
    eventually("both have the new root", 15, || !rotating(&node) && converged(&node) == 2).await;
    let certificate = |host: &Host| host.tls().current().identity.certificate.clone();
    let (first, old) = (certificate(&hosts[1]), hosts[1].tls());
    let id = hosts[1].node.info().node_id.unwrap();
    let seen = || node.node_inspect(id.as_str()).unwrap().description.tls_certificate;
    eventually("the worker renewed, and shows it", 10, || {
        certificate(&hosts[1]) != first && seen() == certificate(&hosts[1])
    })
    .await;
    // An expired certificate that was replaced is refused; only a node's last one is accepted.
    eventually("the first one ran out", 10, || old.current().identity.has_expired(now())).await;
    let stale = Connection::lazy(&hosts[0].address, &old).unwrap();
    assert_eq!(call(&stale, "Ca.Issue").await.unwrap_err().code(), Code::PermissionDenied);

    // All hosts sleep until no certificate is valid any more. The worker must not stop between a renewal and its next
    // session: the leader would not know that certificate as its last (ADR 0010).
    hosts[1].node.shutdown().await;
    while seen() != certificate(&hosts[1]) {
        hosts[1].restart().await;
        eventually("the worker shows its certificate", 20, || seen() == certificate(&hosts[1])).await;
        hosts[1].node.shutdown().await;
    }
    hosts[0].node.shutdown().await;
    eventually("every certificate ran out", 15, || {
        hosts.iter().all(|host| host.tls().current().identity.has_expired(now()))
    })
    .await;
    for host in &mut hosts {
        host.restart().await;
    }
    let node = hosts[0].node.clone();
    eventually("both are back", 20, || {
        hosts.iter().all(|h| !h.tls().current().identity.has_expired(now()))
            && node.node_list().unwrap().iter().all(|n| n.status.state == NodeState::Ready)
            && hosts[1].node.inner.member().is_some_and(|m| m.is_connected())
    })
    .await;
}

/// Starts a CFSSL server with one endpoint, which serves only members of the swarm. Returns its URL and the number of
/// certificates that it signed.
async fn cfssl(root: &skep_model::nodes::cluster::RootCa, clients_root: &str) -> (String, Arc<AtomicUsize>) {
    let key = rcgen::KeyPair::from_pem(&root.key_pem).unwrap();
    let issuer = rcgen::Issuer::from_ca_cert_pem(&root.cert_pem, key).unwrap();
    let own_key = rcgen::KeyPair::generate().unwrap();
    let own =
        rcgen::CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap().signed_by(&own_key, &issuer).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut clients = rustls::RootCertStore::empty();
    clients.add(CertificateDer::from_pem_slice(clients_root.as_bytes()).unwrap()).unwrap();
    let verifier = rustls::server::WebPkiClientVerifier::builder_with_provider(Arc::new(clients), provider.clone());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(verifier.build().unwrap())
        .with_single_cert(
            vec![own.der().clone()],
            PrivateKeyDer::from_pem_slice(own_key.serialize_pem().as_bytes()).unwrap(),
        )
        .unwrap();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}/api/v1/cfssl/sign", listener.local_addr().unwrap());
    let (acceptor, root, signed) = (tokio_rustls::TlsAcceptor::from(Arc::new(config)), root.clone(), Arc::default());
    let count: Arc<AtomicUsize> = Arc::clone(&signed);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let Ok(mut stream) = acceptor.accept(stream).await else { continue };
            let mut request = Vec::new();
            let asked: Option<serde_json::Value> = loop {
                let mut piece = [0; 4096];
                let Ok(read @ 1..) = stream.read(&mut piece).await else { break None };
                request.extend_from_slice(&piece[..read]);
                let text = String::from_utf8_lossy(&request);
                let body = text.split_once("\r\n\r\n").map(|(_, body)| body);
                if let Some(Ok(asked)) = body.map(serde_json::from_str) {
                    break Some(asked);
                }
            };
            let Some(asked) = asked else { continue };
            assert!(request.starts_with(b"POST /api/v1/cfssl/sign HTTP/1."));
            let text = |value: &serde_json::Value| value.as_str().unwrap().to_owned();
            let name = &asked["subject"]["names"][0];
            let role = if name["OU"] == "swarm-manager" { Role::Manager } else { Role::Worker };
            let (node, cluster) = (text(&asked["subject"]["CN"]), text(&name["O"]));
            let certificate = Signer::of(&root)
                .unwrap()
                .sign(
                    &text(&asked["certificate_request"]),
                    &node.parse().unwrap(),
                    role,
                    &cluster.parse().unwrap(),
                    HOUR,
                )
                .unwrap()
                .cert_pem;
            let body = serde_json::json!({ "success": true, "result": { "certificate": certificate }, "errors": [] })
                .to_string();
            let answer = format!("HTTP/1.0 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len());
            let _ = stream.write_all(answer.as_bytes()).await;
            let _ = stream.shutdown().await;
            signed.fetch_add(1, Ordering::Relaxed);
        }
    });
    (url, count)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ca_elsewhere_signs_for_the_swarm() {
    let hosts = cluster(1).await;
    let node = &hosts[0].node;
    let before = node.swarm_inspect().unwrap();
    let theirs = Signer::create_root().unwrap();
    let (url, signed) = cfssl(&theirs, &before.root_ca.cert_pem).await;
    let mut spec = before.spec.clone();
    spec.external_cas = vec![skep_model::nodes::cluster::ExternalCa {
        url,
        ca_cert_pem: theirs.cert_pem.clone(),
        ..Default::default()
    }];
    let root = RootRequest { cert_pem: theirs.cert_pem.clone(), key_pem: String::new() };
    node.swarm_update(before.meta.version, spec, RotateTokens::default(), root).await.unwrap();
    eventually("both have certificates of the other root", 15, || !rotating(node) && converged(node) == 2).await;
    let after = node.swarm_inspect().unwrap();
    assert_eq!((after.root_ca.digest, after.root_ca.key_pem.as_str()), (theirs.digest, ""));
    assert!(signed.load(Ordering::Relaxed) >= 2);

    // Without this CA nobody could sign any more, so it cannot be removed.
    let mut spec = after.spec.clone();
    spec.external_cas.clear();
    let update = node.swarm_update(after.meta.version, spec, RotateTokens::default(), RootRequest::default());
    let error = update.await.unwrap_err().to_string();
    assert!(error.contains("external CA corresponding to the current CA certificate"), "{error}");
    let late = Host::new("late").await;
    late.join_as_worker(&hosts[0]).await;
    assert!(signed.load(Ordering::Relaxed) >= 3);
}
