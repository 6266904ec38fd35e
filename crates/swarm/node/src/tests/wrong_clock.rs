//! Tests that hosts renew certificates that were issued while a clock was wrong.

use std::time::Duration;

use rcgen::{CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair};
use skep_cluster::ca::CertificateFiles;
use skep_cluster::transport::Connection;
use skep_model::Timestamp;
use skep_model::nodes::cluster::RootCa;
use skep_model::nodes::node::{NodeState, Role};
use tonic::Code;

use super::cluster::{Host, cluster, eventually, managers};
use super::identity::{call, manager};
use crate::clock::now;

const DAY: Duration = Duration::from_hours(24);

fn root(host: &Host) -> RootCa {
    manager(host).view().cluster().unwrap().root_ca.clone()
}

/// Stops the host, and gives it the certificate that a clock half a year ahead would have issued.
async fn misdate(host: &Host, root: &RootCa) {
    host.node.shutdown().await;
    let identity = host.tls().current().identity.clone();
    let unit = if identity.role == Role::Manager { "swarm-manager" } else { "swarm-worker" };
    let names = [unit, identity.node_id.as_str(), "swarm-ca"].map(str::to_owned);
    let mut params = CertificateParams::new(names).unwrap();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, identity.cluster_id.as_str());
    params.distinguished_name.push(DnType::OrganizationalUnitName, unit);
    params.distinguished_name.push(DnType::CommonName, identity.node_id.as_str());
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    params.not_before = rcgen::date_time_ymd(1970, 1, 1) + now().plus(DAY * 182).since(Timestamp::ZERO);
    params.not_after = params.not_before + DAY * 90;
    let issuer = Issuer::from_ca_cert_pem(&root.cert_pem, KeyPair::from_pem(&root.key_pem).unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let certificate = params.signed_by(&key, &issuer).unwrap().pem();
    let files = CertificateFiles::new(&host.swarm_dir());
    files.save(&root.cert_pem, &certificate, &key.serialize_pem(), identity.role).unwrap();
    assert!(!host.tls().current().identity.is_valid(now()));
}

async fn comes_back(hosts: &mut [Host], which: usize) {
    hosts[which].start().await;
    let host = &hosts[which];
    eventually("it has a valid certificate and a session", 60, || {
        host.tls().current().identity.is_valid(now())
            && host.node.inner.member().is_some_and(|member| member.is_connected())
            && hosts[0].node.node_list().is_ok_and(|all| all.iter().all(|node| node.status.state == NodeState::Ready))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lone_manager_renews_a_certificate_that_has_not_begun() {
    let mut hosts = cluster(0).await;
    misdate(&hosts[0], &root(&hosts[0])).await;
    comes_back(&mut hosts, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_of_three_managers_renews_a_certificate_that_has_not_begun() {
    let mut hosts = managers(3).await;
    misdate(&hosts[2], &root(&hosts[0])).await;
    comes_back(&mut hosts, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_renews_a_certificate_that_has_not_begun_and_can_do_nothing_else_with_it() {
    let mut hosts = cluster(1).await;
    misdate(&hosts[1], &root(&hosts[0])).await;
    let early = Connection::lazy(&hosts[0].address, &hosts[1].tls()).unwrap();
    assert_eq!(call(&early, "Dispatcher.Session").await.unwrap_err().code(), Code::Unauthenticated);
    comes_back(&mut hosts, 1).await;
}
