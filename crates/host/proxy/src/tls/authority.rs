//! The swarm's own certificate authorities. One issues certificates for non-public domain names such as `app.internal`.
//! The other issues the certificates with which services identify themselves.

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use skep_model::Timestamp;
use skep_model::clock::authority_dates;
use skep_os::clock::now;
use skep_routes::certificates::{Validity, dates};

use super::pem::public_part;
use crate::Error;

const ROOT_LIFE: Duration = Duration::from_hours(20 * 365 * 24);

fn parameters(
    common_name: &str,
    names: Vec<String>,
    (start, end): (Timestamp, Timestamp),
) -> Result<CertificateParams, Error> {
    let mut parameters = CertificateParams::new(names)?;
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::CommonName, common_name);
    [parameters.not_before, parameters.not_after] =
        [start, end].map(|time| rcgen::date_time_ymd(1970, 1, 1) + time.since(Timestamp::ZERO));
    Ok(parameters)
}

pub(super) fn self_signed(parameters: &CertificateParams) -> Result<String, Error> {
    let key = KeyPair::generate()?;
    Ok(key.serialize_pem() + &parameters.self_signed(&key)?.pem())
}

/// Returns the PEM text of a self-signed certificate, which is served for names that have no certificate.
pub(super) fn placeholder() -> Result<String, Error> {
    self_signed(&parameters(
        "skep default certificate",
        vec!["skep.invalid".to_owned()],
        authority_dates(now(), ROOT_LIFE),
    )?)
}

/// Creates an authority, and returns its key and certificate as PEM.
pub fn create(name: &str) -> Result<String, Error> {
    let common_name = format!("skep {name} authority {:08x}", rand::random::<u32>());
    let mut parameters = parameters(&common_name, Vec::new(), authority_dates(now(), ROOT_LIFE))?;
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    self_signed(&parameters)
}

/// Issues a certificate for `name`. Returns its key, the certificate and the authority's certificate as PEM.
pub fn issue(authority: &str, name: &str) -> Result<String, Error> {
    renew(authority, name, None)
}

/// Like [`issue`], for a name that may have a certificate already.
pub fn renew(authority: &str, name: &str, replaced: Option<&Validity>) -> Result<String, Error> {
    let issuer = Issuer::from_ca_cert_pem(public_part(authority), KeyPair::from_pem(authority)?)?;
    let key = KeyPair::generate()?;
    let mut parameters = parameters(&format!("{name:.64}"), vec![name.to_owned()], dates(now(), replaced))?;
    parameters.use_authority_key_identifier_extension = true;
    parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    Ok(key.serialize_pem() + &parameters.signed_by(&key, &issuer)?.pem() + public_part(authority))
}
