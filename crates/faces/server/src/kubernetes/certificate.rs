//! Issues the TLS certificates for the Kubernetes API and for the nodes' kubelet ports. The private keys exist only in
//! this daemon's memory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::BoxError;
use rustls::ServerConfig;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use skep_model::{NodeId, Timestamp};
use skep_node::Node;
use skep_os::clock::now;
use skep_os::locked;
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
    names: BTreeSet<String>,
    period: u64,
}

impl Basis {
    pub(super) fn of(view: &View, advertised: String) -> Self {
        let of_service = view.api_address().map(|address| address.to_string());
        Self::with_names(view, of_service.into_iter().chain([advertised]).chain(FIXED_NAMES.map(str::to_owned)))
    }

    fn with_names(view: &View, names: impl Iterator<Item = String>) -> Self {
        Self {
            signing_root: view.cluster().map(|cluster| cluster.root_ca.signing().0.to_owned()),
            names: names.filter(|name| !name.is_empty() && name.is_ascii()).collect(),
            period: now().since(Timestamp::ZERO).as_secs() / RENEWAL_PERIOD.as_secs(),
        }
    }

    pub(super) fn issue(&self, node: &Node) -> Result<TlsAcceptor, BoxError> {
        let pem = node.kubernetes_certificate(self.names.clone(), LIFE)?;
        let chain = CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<_, _>>()?;
        let key = PrivateKeyDer::from_pem_slice(pem.as_bytes())?;
        let mut config = ServerConfig::builder().with_no_client_auth().with_single_cert(chain, key)?;
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(Arc::new(config).into())
    }
}

/// The certificates with which this manager answers for nodes. Each is made on first use.
#[derive(Default)]
pub(super) struct OfKubelets(Mutex<BTreeMap<NodeId, (Basis, TlsAcceptor)>>);

impl OfKubelets {
    pub(super) fn get(&self, manager: &Node, id: &NodeId) -> Result<TlsAcceptor, BoxError> {
        let view = manager.view()?;
        let node = view.node(id).ok_or("the connection names an unknown node")?;
        let address = node.status.address.map(|address| address.to_string());
        let basis = Basis::with_names(&view, address.into_iter().chain([node.kubernetes_name()]));
        let mut issued = locked(&self.0);
        if let Some((_, tls)) = issued.get(id).filter(|(known, _)| *known == basis) {
            return Ok(tls.clone());
        }
        let tls = basis.issue(manager)?;
        issued.retain(|_, (known, _)| known.period == basis.period);
        issued.insert(id.clone(), (basis, tls.clone()));
        Ok(tls)
    }
}
