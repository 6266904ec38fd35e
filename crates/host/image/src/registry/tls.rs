//! Trusted certificates for registries: the host's, those in `certs.d`, and the built-in public ones if the host has
//! none.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use sha2::{Digest as _, Sha256};

use crate::{ImageError, Result};

/// Trusted certificates, with their hashes.
#[derive(Clone, Debug)]
pub(super) struct Roots {
    store: RootCertStore,
    hashes: BTreeSet<[u8; 32]>,
}

impl Roots {
    pub(super) fn of_host() -> Self {
        let mut roots = Self { store: RootCertStore::empty(), hashes: BTreeSet::new() };
        roots.add(skep_os::roots::load());
        roots
    }

    /// Ignores invalid certificates, as Go does.
    fn add(&mut self, certificates: impl IntoIterator<Item = CertificateDer<'static>>) {
        for certificate in certificates {
            self.hashes.insert(Sha256::digest(&certificate).into());
            if let Err(error) = self.store.add(certificate) {
                tracing::debug!(%error, "ignoring an invalid root certificate");
            }
        }
    }
}

/// Files in `/etc/docker/certs.d/<host>`: `*.crt` are trusted, `*.cert` and `*.key` are the client's certificate and
/// key.
#[derive(Debug)]
pub(super) struct HostCertificates {
    trusted: Vec<CertificateDer<'static>>,
    client: Option<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)>,
}

impl HostCertificates {
    /// Returns `None` if the directory does not exist or has no certificates.
    pub(super) fn read(folder: &Path) -> Result<Option<Self>> {
        let entries = match std::fs::read_dir(folder) {
            Ok(entries) => entries,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(ImageError::io("read", folder)(error)),
        };
        let names: BTreeSet<String> =
            entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()).collect();
        let read = |name: &str| {
            let path = folder.join(name);
            std::fs::read(&path).map_err(ImageError::io("read", path))
        };
        let mut found = Self { trusted: Vec::new(), client: None };
        for name in &names {
            if name.ends_with(".crt") {
                found.trusted.extend(CertificateDer::pem_slice_iter(&read(name)?).flatten());
            } else if let Some(stem) = name.strip_suffix(".cert") {
                let key = format!("{stem}.key");
                if !names.contains(&key) {
                    return Err(ImageError::Invalid(format!(
                        "missing key {key} for client certificate {name}. CA certificates must use the extension .crt"
                    )));
                }
                let broken = |file: &str| ImageError::Invalid(format!("cannot read {}", folder.join(file).display()));
                let chain: Vec<_> = CertificateDer::pem_slice_iter(&read(name)?).flatten().collect();
                let private = PrivateKeyDer::from_pem_slice(&read(&key)?).map_err(|_| broken(&key))?;
                if chain.is_empty() {
                    return Err(broken(name));
                }
                found.client.get_or_insert((chain, private));
            } else if let Some(stem) = name.strip_suffix(".key")
                && !names.contains(&format!("{stem}.cert"))
            {
                return Err(ImageError::Invalid(format!("missing client certificate {stem}.cert for key {name}")));
            }
        }
        Ok(Some(found).filter(|found| !found.trusted.is_empty() || found.client.is_some()))
    }
}

/// Creates the TLS configuration for connections to a registry.
pub(super) fn client_config(roots: &Roots, host: Option<HostCertificates>) -> Result<ClientConfig> {
    let failed = |error: &dyn std::fmt::Display| ImageError::Registry(format!("cannot set up TLS: {error}"));
    let (trusted, client) = host.map_or((Vec::new(), None), |host| (host.trusted, host.client));
    let mut roots = roots.clone();
    roots.add(trusted);
    let provider = Arc::new(aws_lc_rs::default_provider());
    let chain = WebPkiServerVerifier::builder_with_provider(Arc::new(roots.store), Arc::clone(&provider)).build();
    let chain = chain.map_err(|error| failed(&error))?;
    let verifier = Verifier { chain, trusted: roots.hashes, provider: Arc::clone(&provider) };
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| failed(&error))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    match client {
        Some((chain, key)) => config.with_client_auth_cert(chain, key).map_err(|error| failed(&error)),
        None => Ok(config.with_no_client_auth()),
    }
}

/// Creates a TLS configuration that trusts the host's roots and `trusted`, by Go's rules. Blocks.
pub fn tls_client_config(
    trusted: Vec<CertificateDer<'static>>,
    client: Option<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)>,
) -> Result<ClientConfig> {
    client_config(&Roots::of_host(), Some(HostCertificates { trusted, client }))
}

/// Accepts a chain to a trusted root, and also a trusted certificate itself.
///
/// The usual instructions for registries create a self-signed certificate with `openssl req -x509`. That is a CA
/// certificate, which Go accepts for a server, but webpki does not.
#[derive(Debug)]
struct Verifier {
    chain: Arc<WebPkiServerVerifier>,
    trusted: BTreeSet<[u8; 32]>,
    provider: Arc<CryptoProvider>,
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
        self.provider.signature_verification_algorithms.supported_schemes()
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
