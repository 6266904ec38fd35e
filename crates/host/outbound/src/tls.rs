//! TLS to servers outside the swarm: which authorities are trusted, and how a server's certificate is checked.

use std::collections::BTreeSet;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use sha2::{Digest as _, Sha256};

/// A client's certificates and its key.
pub type ClientIdentity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// Returns the certificates in a PEM text.
pub fn certificates(pem: &str) -> impl Iterator<Item = CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(pem.as_bytes()).flatten()
}

/// Returns the authorities in the PEM text `private`, and the host's. Blocks.
pub fn authorities(private: &str) -> impl Iterator<Item = CertificateDer<'static>> {
    certificates(private).chain(skep_os::roots::load())
}

/// Adds the remedy to the text of an error of rustls or git, if it is about an unknown authority.
pub fn with_advice(error: String) -> String {
    const SIGNS: [&str; 4] =
        ["UnknownIssuer", "certificate verification failed", "server verification failed", "certificate problem"];
    if SIGNS.iter().any(|sign| error.contains(sign)) && !error.contains("expired") {
        return error + "; add a private authority to the setting trusted-ca";
    }
    error
}

/// Trusted certificates, with their hashes.
#[derive(Clone, Debug)]
pub struct Roots {
    store: RootCertStore,
    hashes: BTreeSet<[u8; 32]>,
}

impl Roots {
    /// The host's authorities, and those of the swarm's setting `trusted-ca`. Blocks.
    pub fn usual() -> Self {
        Self::only(authorities(&crate::trusted_ca()))
    }

    pub fn only(certificates: impl IntoIterator<Item = CertificateDer<'static>>) -> Self {
        Self { store: RootCertStore::empty(), hashes: BTreeSet::new() }.and(certificates)
    }

    /// Ignores invalid certificates, as Go does.
    #[must_use]
    pub fn and(mut self, certificates: impl IntoIterator<Item = CertificateDer<'static>>) -> Self {
        for certificate in certificates {
            self.hashes.insert(Sha256::digest(&certificate).into());
            if let Err(error) = self.store.add(certificate) {
                tracing::debug!(%error, "ignoring an invalid root certificate");
            }
        }
        self
    }

    /// Returns a configuration that checks servers against these roots, by Go's rules.
    pub fn client_config(self, identity: Option<ClientIdentity>) -> Result<ClientConfig, Error> {
        let chain = WebPkiServerVerifier::builder(Arc::new(self.store)).build();
        let chain = chain.map_err(|error| Error::General(error.to_string()))?;
        let verifier = Arc::new(Verifier { chain, trusted: self.hashes });
        let config = ClientConfig::builder().dangerous().with_custom_certificate_verifier(verifier);
        match identity {
            Some((chain, key)) => config.with_client_auth_cert(chain, key),
            None => Ok(config.with_no_client_auth()),
        }
    }
}

/// Accepts a chain to a trusted root, and also a trusted certificate itself.
///
/// The usual instructions for registries create a self-signed certificate with `openssl req -x509`. That is a CA
/// certificate, which Go accepts for a server, but webpki does not.
#[derive(Debug)]
struct Verifier {
    chain: Arc<WebPkiServerVerifier>,
    trusted: BTreeSet<[u8; 32]>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.chain.verify_server_cert(certificate, intermediates, name, ocsp, now) {
            Err(Error::InvalidCertificate(_))
                if self.trusted.contains(&<[u8; 32]>::from(Sha256::digest(certificate))) =>
            {
                verify_itself(certificate, name, now)
            }
            // Returned for a CA that is not trusted.
            Err(Error::InvalidCertificate(CertificateError::Other(_))) => Err(CertificateError::UnknownIssuer.into()),
            verdict => verdict,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chain.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chain.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chain.supported_verify_schemes()
    }
}

/// Checks name and validity of a trusted certificate.
fn verify_itself(
    certificate: &CertificateDer<'_>,
    name: &ServerName<'_>,
    now: UnixTime,
) -> Result<ServerCertVerified, Error> {
    verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).map_err(|_| CertificateError::BadEncoding)?;
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if now < parsed.validity().not_before.timestamp() {
        return Err(CertificateError::NotValidYet.into());
    }
    if now > parsed.validity().not_after.timestamp() {
        return Err(CertificateError::Expired.into());
    }
    Ok(ServerCertVerified::assertion())
}

/// Accepts any certificate, where a user has switched the check off or the caller checks it in another way.
#[derive(Debug)]
pub struct AnyServer {
    algorithms: WebPkiSupportedAlgorithms,
    checks_signature: bool,
}

impl AnyServer {
    /// The server must prove that it has the certificate's key.
    pub fn with_its_key() -> Arc<Self> {
        Self::new(true)
    }

    /// Returns a configuration that checks nothing, so that even a certificate that cannot be parsed will do.
    pub fn unchecked_config() -> ClientConfig {
        ClientConfig::builder().dangerous().with_custom_certificate_verifier(Self::new(false)).with_no_client_auth()
    }

    fn new(checks_signature: bool) -> Arc<Self> {
        Arc::new(Self { algorithms: aws_lc_rs::default_provider().signature_verification_algorithms, checks_signature })
    }
}

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _certificate: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if !self.checks_signature {
            return Ok(HandshakeSignatureValid::assertion());
        }
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if !self.checks_signature {
            return Ok(HandshakeSignatureValid::assertion());
        }
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
