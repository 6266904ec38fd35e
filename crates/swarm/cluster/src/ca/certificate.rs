//! Parses and verifies certificates that come from outside: root certificates that users supply, and the chains that
//! nodes receive.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::{CertificateParams, DistinguishedName, DnType, DnValue, SubjectPublicKeyInfo};
use rustls::RootCertStore;
use rustls::server::WebPkiClientVerifier;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, UnixTime};
use x509_parser::der_parser::asn1_rs::Tag;
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::error::{NodeError, Result};

/// swarmkit's `CertBackdate`: clocks of joining hosts may be behind.
pub(super) const BACKDATE: Duration = Duration::from_secs(3_600);

pub(super) fn hex_of(bytes: &[u8]) -> String {
    bytes.iter().map(|b| format!("{b:02x}")).collect()
}

fn malformed(error: impl std::fmt::Display) -> NodeError {
    NodeError::Certificate(error.to_string())
}

pub(super) fn ders(pem: &str) -> Result<Vec<CertificateDer<'static>>> {
    CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<std::result::Result<_, _>>().map_err(malformed)
}

/// Returns the PEM of a certificate in one canonical form, because users' files differ in white space and comments.
pub(super) fn normal_pem(der: &[u8]) -> String {
    use base64::Engine as _;
    let text = base64::engine::general_purpose::STANDARD.encode(der);
    let lines: Vec<&str> = (0..text.len()).step_by(64).filter_map(|at| text.get(at..text.len().min(at + 64))).collect();
    format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n"))
}

/// Issuer of a certificate: its name and its public key, in DER.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Issuer {
    pub subject: Vec<u8>,
    pub key: Vec<u8>,
}

/// Reads name and key from the issuer's own certificate.
pub fn issuer_of(ca_pem: &str) -> Result<Issuer> {
    let der = ders(ca_pem)?.into_iter().next().ok_or_else(|| malformed("no certificate in the PEM"))?;
    let (_, certificate) = X509Certificate::from_der(&der).map_err(malformed)?;
    Ok(Issuer { subject: certificate.subject().as_raw().to_vec(), key: certificate.public_key().raw.to_vec() })
}

/// The parts of a root certificate that cross-signing needs.
pub(super) struct CaCertificate {
    pub(super) pem: String,
    /// Only the name and the validity of the original.
    pub(super) params: CertificateParams,
    pub(super) key: SubjectPublicKeyInfo,
    pub(super) raw_key: Vec<u8>,
    /// Seconds since 1970.
    pub(super) not_after: i64,
}

impl CaCertificate {
    pub(super) fn parse(pem: &str) -> Result<Self> {
        let mut all = ders(pem).map_err(|_| malformed("could not parse the desired CA certificate"))?;
        let der = match (all.pop(), all.is_empty()) {
            (Some(der), true) => der,
            (Some(_), false) => {
                return Err(malformed("the desired CA certificate cannot contain multiple certificates"));
            }
            (None, _) => return Err(malformed("no valid root CA certificates found")),
        };
        let (_, certificate) = X509Certificate::from_der(&der).map_err(malformed)?;
        let mut name = DistinguishedName::new();
        for part in certificate.subject().iter_attributes() {
            let oid: Vec<u64> = part.attr_type().iter().map(Iterator::collect).unwrap_or_default();
            let text = std::str::from_utf8(part.attr_value().data).map_err(malformed)?;
            let value = match part.attr_value().header.tag() {
                Tag::Utf8String => DnValue::Utf8String(text.to_owned()),
                Tag::PrintableString => DnValue::PrintableString(text.try_into()?),
                Tag::Ia5String => DnValue::Ia5String(text.try_into()?),
                other => {
                    return Err(malformed(format!("a name of kind {other} in the CA certificate is not supported")));
                }
            };
            name.push(DnType::from_oid(&oid), value);
        }
        let validity = certificate.validity();
        let mut params = CertificateParams::default();
        params.distinguished_name = name;
        params.not_before = validity.not_before.to_datetime();
        params.not_after = validity.not_after.to_datetime();
        let raw_key = certificate.public_key().raw.to_vec();
        Ok(Self {
            pem: normal_pem(&der),
            params,
            key: SubjectPublicKeyInfo::from_der(&raw_key)?,
            raw_key,
            not_after: validity.not_after.timestamp(),
        })
    }
}

/// Checks that a client that trusts this root accepts the chain as a node's now. The chain has the certificate first,
/// then the intermediates.
pub fn check_chain(root_pem: &str, chain_pem: &str) -> Result<()> {
    let mut roots = RootCertStore::empty();
    for root in ders(root_pem)? {
        roots.add(root).map_err(malformed)?;
    }
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build().map_err(malformed)?;
    let chain = ders(chain_pem)?;
    let (leaf, intermediates) = chain.split_first().ok_or_else(|| malformed("no certificate in the PEM"))?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
    verifier.verify_client_cert(leaf, intermediates, UnixTime::since_unix_epoch(now)).map(drop).map_err(malformed)
}
