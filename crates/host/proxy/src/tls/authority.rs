//! The swarm's own certificate authorities: one for private names, one for the identities of services.

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use skep_model::Timestamp;

use super::pem::public_part;
use crate::Error;

const ROOT_DAYS: u64 = 20 * 365;
const LEAF_DAYS: u64 = 30;
/// Certificates are valid from this long before they were made, because clients' clocks may be behind.
const BACKDATE: Duration = Duration::from_hours(1);

fn parameters(common_name: &str, names: Vec<String>, days: u64) -> Result<CertificateParams, Error> {
    let mut parameters = CertificateParams::new(names)?;
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::CommonName, common_name);
    let now = rcgen::date_time_ymd(1970, 1, 1) + skep_os::clock::now().since(Timestamp(0));
    parameters.not_before = now - BACKDATE;
    parameters.not_after = now + Duration::from_hours(24 * days);
    Ok(parameters)
}

pub(super) fn self_signed(parameters: &CertificateParams) -> Result<String, Error> {
    let key = KeyPair::generate()?;
    Ok(key.serialize_pem() + &parameters.self_signed(&key)?.pem())
}

/// Returns the PEM text of a self-signed certificate, which is served for names that have no certificate.
pub(super) fn placeholder() -> Result<String, Error> {
    self_signed(&parameters("skep default certificate", vec!["skep.invalid".to_owned()], 365)?)
}

/// Creates an authority, and returns its key and certificate as PEM.
pub fn create(name: &str) -> Result<String, Error> {
    let common_name = format!("skep {name} authority {:08x}", rand::random::<u32>());
    let mut parameters = parameters(&common_name, Vec::new(), ROOT_DAYS)?;
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    self_signed(&parameters)
}

/// Issues a certificate for `name`. Returns its key, the certificate and the authority's certificate as PEM.
pub fn issue(authority: &str, name: &str) -> Result<String, Error> {
    let issuer = Issuer::from_ca_cert_pem(public_part(authority), KeyPair::from_pem(authority)?)?;
    let key = KeyPair::generate()?;
    let mut parameters = parameters(&format!("{name:.64}"), vec![name.to_owned()], LEAF_DAYS)?;
    parameters.use_authority_key_identifier_extension = true;
    parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    Ok(key.serialize_pem() + &parameters.signed_by(&key, &issuer)?.pem() + public_part(authority))
}
