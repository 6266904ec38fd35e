//! The port's certificate. Its key is only in this daemon's memory.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::BoxError;
use rustls::ServerConfig;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use skep_model::Timestamp;
use skep_node::Node;
use skep_os::clock::now;
use skep_store::View;
use tokio_rustls::TlsAcceptor;

const FIXED_NAMES: [&str; 7] = [
    "kubernetes",
    "kubernetes.default",
    "kubernetes.default.svc",
    "kubernetes.default.svc.cluster.local",
    "localhost",
    "127.0.0.1",
    "::1",
];
const LIFE: Duration = Duration::from_hours(30 * 24);
/// A renewal also takes in the addresses that the host has got meanwhile.
const RENEWAL_PERIOD: Duration = Duration::from_hours(1);

/// All that a certificate depends on. A new one is issued when this changes.
#[derive(PartialEq)]
pub(super) struct Basis {
    signing_root: Option<String>,
    addresses: BTreeSet<String>,
    period: u64,
}

impl Basis {
    pub(super) fn of(view: &View, advertised: String) -> Self {
        let of_service = view.api_address().map(|address| address.to_string());
        Self {
            signing_root: view.cluster().map(|cluster| cluster.root_ca.signing().0.to_owned()),
            addresses: of_service.into_iter().chain([advertised]).filter(|address| !address.is_empty()).collect(),
            period: now().since(Timestamp::ZERO).as_secs() / RENEWAL_PERIOD.as_secs(),
        }
    }

    pub(super) fn issue(&self, node: &Node) -> Result<TlsAcceptor, BoxError> {
        let names = self.addresses.iter().cloned().chain(FIXED_NAMES.map(str::to_owned)).collect();
        let pem = node.kubernetes_certificate(names, LIFE)?;
        let chain = CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<_, _>>()?;
        let key = PrivateKeyDer::from_pem_slice(pem.as_bytes())?;
        let mut config = ServerConfig::builder().with_no_client_auth().with_single_cert(chain, key)?;
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(Arc::new(config).into())
    }
}
