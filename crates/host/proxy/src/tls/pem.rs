//! Reads PEM texts that have a certificate chain and its key.

use std::net::IpAddr;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use skep_model::Timestamp;
use skep_routes::certificates::Validity;
use x509_parser::error::X509Error;
use x509_parser::extensions::GeneralName;

use crate::Error;

/// Repairs PEM files that were joined with `cat`: removes byte-order marks, and adds missing line ends.
fn tidy(pem: &str) -> Vec<u8> {
    pem.replace('\u{feff}', "").replace("-----BEGIN", "\n-----BEGIN").into_bytes()
}

pub(super) fn encode(label: &str, der: &[u8]) -> String {
    const BYTES_PER_LINE: usize = 48;
    let lines = Vec::from_iter(der.chunks(BYTES_PER_LINE).map(|line| BASE64_STANDARD.encode(line)));
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"))
}

pub(super) fn chain(pem: &str) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(&tidy(pem)).flatten().collect()
}

pub(super) fn roots(certificates: impl IntoIterator<Item = CertificateDer<'static>>) -> Arc<RootCertStore> {
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(certificates);
    Arc::new(store)
}

pub(crate) fn key(pem_text: &str) -> Result<Arc<CertifiedKey>, Error> {
    let key = PrivateKeyDer::from_pem_slice(&tidy(pem_text)).map_err(|_| Error::NoKey)?;
    Ok(Arc::new(CertifiedKey::new(chain(pem_text), rustls::crypto::aws_lc_rs::sign::any_supported_type(&key)?)))
}

/// Fails unless the proxy can serve the PEM text.
pub fn check(pem_text: &str) -> Result<(), Error> {
    describe(pem_text)?;
    key(pem_text)?.keys_match().map_err(Error::KeyMismatch)
}

/// Returns the names and the validity of a PEM text's first certificate. The field `issuer` stays `None`.
pub fn describe(pem_text: &str) -> Result<Validity, Error> {
    describe_der(chain(pem_text).first().ok_or(Error::NoCertificate)?)
}

pub(crate) fn describe_der(der: &[u8]) -> Result<Validity, Error> {
    let (_, certificate) = x509_parser::parse_x509_certificate(der).map_err(X509Error::from)?;
    let names = certificate.subject_alternative_name()?.into_iter().flat_map(|names| &names.value.general_names);
    let names = names.filter_map(|name| match *name {
        GeneralName::DNSName(name) => Some(name.to_lowercase()),
        GeneralName::IPAddress(&[a, b, c, d]) => Some(IpAddr::from([a, b, c, d]).to_string()),
        GeneralName::IPAddress(bytes) => Some(IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?).to_string()),
        _ => None,
    });
    let [not_before, not_after] = [certificate.validity().not_before, certificate.validity().not_after]
        .map(|time| Timestamp(time.timestamp().max(0).saturating_mul(1_000_000_000)));
    Ok(Validity { names: names.collect(), issuer: None, not_before, not_after })
}

/// Returns the PEM text without its key. Use it only for texts that the swarm made, in which the key comes first.
pub fn public_part(pem_text: &str) -> &str {
    pem_text.find("-----BEGIN CERTIFICATE").map_or("", |start| &pem_text[start..])
}
