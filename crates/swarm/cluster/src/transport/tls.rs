//! Builds the TLS client and server configurations from a node's certificate. The certificate can be replaced while
//! connections are open, and new connections then use the new certificate.

use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::CryptoProvider;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, RootCertStore, ServerConfig,
    SignatureScheme,
};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use tokio::sync::watch;

use crate::ca::{Identity, Issuer, issuer_of};
use crate::error::{NodeError, Result};

const BEGIN: &str = "-----BEGIN CERTIFICATE-----";

pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

fn tls_error(error: impl std::fmt::Display) -> NodeError {
    NodeError::Certificate(error.to_string())
}

fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>> {
    CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<std::result::Result<_, _>>().map_err(tls_error)
}

fn roots(pem: &str) -> Result<RootCertStore> {
    let mut store = RootCertStore::empty();
    for certificate in certificates(pem)? {
        store.add(certificate).map_err(tls_error)?;
    }
    Ok(store)
}

/// One generation of a member's certificate, for both sides of a connection.
pub struct TlsMaterial {
    pub identity: Identity,
    pub root_pem: String,
    pub issuer: Issuer,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    pub(super) server: Arc<ServerConfig>,
    pub(super) client: Arc<ClientConfig>,
}

impl TlsMaterial {
    pub fn new(root_pem: &str, cert_pem: &str, key_pem: &str) -> Result<Self> {
        let chain = certificates(cert_pem)?;
        let leaf = chain.first().ok_or_else(|| NodeError::Certificate("the certificate file is empty".into()))?;
        let identity = Identity::from_der(leaf)?;
        let key = PrivateKeyDer::from_pem_slice(key_pem.as_bytes()).map_err(tls_error)?;
        let trusted = Arc::new(roots(root_pem)?);
        // A client without a certificate may connect, but only to request one: every other call requires a `Peer` with
        // an identity.
        let verifier = WebPkiClientVerifier::builder_with_provider(trusted.clone(), provider())
            .allow_unauthenticated()
            .build()
            .map_err(tls_error)?;
        let verifier = Arc::new(LateMembers(verifier));
        let mut server = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(tls_error)?
            .with_client_cert_verifier(verifier)
            .with_single_cert(chain.clone(), key.clone_key())
            .map_err(tls_error)?;
        server.alpn_protocols = vec![b"h2".to_vec()];
        let mut client = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(tls_error)?
            .with_root_certificates(trusted)
            .with_client_auth_cert(chain.clone(), key.clone_key())
            .map_err(tls_error)?;
        client.alpn_protocols = vec![b"h2".to_vec()];
        // The second certificate, if any, is the issuer, signed by an older root. A lone certificate was issued by the
        // root itself.
        let issuer = match cert_pem.match_indices(BEGIN).nth(1) {
            Some((at, _)) => issuer_of(&cert_pem[at..])?,
            None => issuer_of(root_pem)?,
        };
        let (server, client) = (Arc::new(server), Arc::new(client));
        Ok(Self { identity, root_pem: root_pem.to_owned(), issuer, chain, key, server, client })
    }

    /// Returns a client configuration for an HTTPS server with a certificate of one of these roots. The client
    /// authenticates as this member.
    pub fn https_client(&self, roots_pem: &str) -> Result<Arc<ClientConfig>> {
        let config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(tls_error)?
            .with_root_certificates(roots(roots_pem)?)
            .with_client_auth_cert(self.chain.clone(), self.key.clone_key())
            .map_err(tls_error)?;
        Ok(Arc::new(config))
    }
}

/// The certificate in use. After a renewal, new connections use the new one.
#[derive(Clone)]
pub struct LiveTls {
    material: Arc<watch::Sender<Arc<TlsMaterial>>>,
    /// Here because every connection of a member is made with its certificate.
    pub own_ports: super::OwnPorts,
    pub hosts_network: super::HostsNetwork,
}

impl LiveTls {
    pub fn new(material: TlsMaterial) -> Self {
        Self {
            material: Arc::new(watch::channel(Arc::new(material)).0),
            own_ports: super::OwnPorts::default(),
            hosts_network: super::HostsNetwork::default(),
        }
    }

    pub fn current(&self) -> Arc<TlsMaterial> {
        self.material.borrow().clone()
    }

    pub fn replace(&self, material: TlsMaterial) {
        self.material.send_replace(Arc::new(material));
    }

    /// Reports replacements: existing connections still use the old certificate.
    pub fn subscribe(&self) -> watch::Receiver<Arc<TlsMaterial>> {
        self.material.subscribe()
    }
}

/// Returns the client configuration of a host that knows the root and has no certificate yet.
pub(super) fn joiner_config(root_pem: &str) -> Result<Arc<ClientConfig>> {
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(tls_error)?
        .with_root_certificates(roots(root_pem)?)
        .with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Arc::new(config))
}

/// Returns a client configuration that trusts any server. Only for fetching the root, which is compared with the
/// token's digest before use.
pub(super) fn stranger_config() -> Result<Arc<ClientConfig>> {
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(tls_error)?
        .dangerous()
        .with_custom_certificate_verifier(skep_outbound::tls::AnyServer::with_its_key())
        .with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Arc::new(config))
}

/// Accepts members whose certificate has expired or has not begun, so that they can request a new one. Every other call
/// checks the dates.
#[derive(Debug)]
struct LateMembers(Arc<dyn ClientCertVerifier>);

impl ClientCertVerifier for LateMembers {
    fn client_auth_mandatory(&self) -> bool {
        self.0.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let verified = self.0.verify_client_cert(end_entity, intermediates, now);
        let Err(rustls::Error::InvalidCertificate(
            CertificateError::Expired
            | CertificateError::ExpiredContext { .. }
            | CertificateError::NotValidYet
            | CertificateError::NotValidYetContext { .. },
        )) = &verified
        else {
            return verified;
        };
        // Verify it as of the last second of its validity: chain and usage must have been right.
        let last = Identity::from_der(end_entity).ok().and_then(|i| u64::try_from(i.not_after).ok());
        match last {
            Some(last) => {
                let last = UnixTime::since_unix_epoch(Duration::from_secs(last));
                self.0.verify_client_cert(end_entity, intermediates, last)
            }
            None => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}
