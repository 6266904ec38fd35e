//! Reads bundles: a certificate chain and its key in one PEM text.

use std::net::IpAddr;
use std::sync::Arc;

use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use skep_model::Timestamp;
use skep_routes::certificates::Certificate;
use x509_parser::extensions::GeneralName;

use crate::Error;

/// Removes what joining files with `cat` leaves between them: byte-order marks, and missing line ends.
fn tidy(pem: &str) -> Vec<u8> {
    pem.replace('\u{feff}', "").replace("-----BEGIN", "\n-----BEGIN").into_bytes()
}

pub(super) fn chain(pem: &str) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(&tidy(pem)).flatten().collect()
}

pub(super) fn roots(certificates: impl IntoIterator<Item = CertificateDer<'static>>) -> Arc<RootCertStore> {
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(certificates);
    Arc::new(store)
}

pub(crate) fn key(bundle: &str) -> Result<Arc<CertifiedKey>, Error> {
    let key = PrivateKeyDer::from_pem_slice(&tidy(bundle)).map_err(|_| "there is no unencrypted private key")?;
    Ok(Arc::new(CertifiedKey::new(chain(bundle), rustls::crypto::aws_lc_rs::sign::any_supported_type(&key)?)))
}

/// Fails unless the proxy can serve the bundle.
pub fn check(bundle: &str) -> Result<(), Error> {
    describe(bundle)?;
    key(bundle)?.keys_match().map_err(|error| format!("the key does not fit the first certificate: {error}").into())
}

/// Describes the first certificate, without its issuer.
pub fn describe(bundle: &str) -> Result<Certificate, Error> {
    describe_der(chain(bundle).first().ok_or("there is no certificate")?)
}

pub(crate) fn describe_der(der: &[u8]) -> Result<Certificate, Error> {
    let (_, certificate) = x509_parser::parse_x509_certificate(der)?;
    let names = certificate.subject_alternative_name()?.into_iter().flat_map(|names| &names.value.general_names);
    let names = names.filter_map(|name| match *name {
        GeneralName::DNSName(name) => Some(name.to_lowercase()),
        GeneralName::IPAddress(&[a, b, c, d]) => Some(IpAddr::from([a, b, c, d]).to_string()),
        GeneralName::IPAddress(bytes) => Some(IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?).to_string()),
        _ => None,
    });
    let [not_before, not_after] = [certificate.validity().not_before, certificate.validity().not_after]
        .map(|time| Timestamp(time.timestamp().max(0).saturating_mul(1_000_000_000)));
    Ok(Certificate { names: names.collect(), issuer: None, not_before, not_after })
}

/// The bundle without its key. Only for bundles that the swarm made, which start with the key.
pub fn public_part(bundle: &str) -> &str {
    bundle.find("-----BEGIN CERTIFICATE").map_or("", |start| &bundle[start..])
}
