//! Signs the certificates that users request. A certificate is either self-signed, or signed by a certificate authority
//! that belongs to the user.

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, DnValue, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyUsagePurpose, SanType,
};
use skep_model::Timestamp;
use skep_model::routing::certificate_request::{KeyUsage, RequestedCertificate, SignedKey, SubjectPart};
use x509_parser::certificate::X509Certificate;
use x509_parser::error::X509Error;

use super::{keys, pem};
use crate::Error;

/// Fails unless the key and the certificate can sign others.
pub fn check_authority(authority: &SignedKey) -> Result<(), Error> {
    pem::check(&format!("{}\n{}", authority.key, authority.chain))?;
    let chain = pem::chain(&authority.chain);
    let certificate = parse(chain.first().ok_or(Error::NoCertificate)?)?;
    if !certificate.is_ca() {
        return Err(Error::NoAuthority("it was made without isCA"));
    }
    if pem::describe(&authority.chain)?.not_after < skep_os::clock::now() {
        return Err(Error::NoAuthority("it has expired"));
    }
    // The library that signs keeps one value for each part of a name, and panics at an empty part.
    let subject = certificate.subject();
    let is_repeated = subject.iter_attributes().any(|part| subject.iter_by_oid(part.attr_type()).count() > 1);
    if is_repeated || subject.iter().any(|parts| parts.iter().count() != 1) {
        return Err(Error::NoAuthority("skep needs a subject that has each part once"));
    }
    Ok(())
}

/// Makes the certificate for a key in PEM. Without an authority, that key signs.
pub fn sign(requested: &RequestedCertificate, key: String, authority: Option<&SignedKey>) -> Result<SignedKey, Error> {
    let (mut parameters, own_key) = (parameters(requested)?, keys::read(&key)?);
    let Some(authority) = authority else {
        let chain = parameters.self_signed(&own_key)?.pem();
        return Ok(SignedKey { key, authority: chain.clone(), chain });
    };
    check_authority(authority)?;
    let mut above = pem::chain(&format!("{}\n{}", authority.chain, authority.authority));
    above.dedup();
    let issuer = Issuer::from_ca_cert_der(above.first().ok_or(Error::NoCertificate)?, keys::read(&authority.key)?)?;
    parameters.use_authority_key_identifier_extension = true;
    let mut signed = SignedKey { key, chain: parameters.signed_by(&own_key, &issuer)?.pem(), authority: String::new() };
    // The chain has the intermediate authorities, and no root.
    for der in &above {
        signed.authority = pem::encode("CERTIFICATE", der);
        let certificate = parse(der)?;
        if certificate.subject() == certificate.issuer() {
            break;
        }
        signed.chain += &signed.authority;
    }
    Ok(signed)
}

fn parse(der: &[u8]) -> Result<X509Certificate<'_>, X509Error> {
    Ok(x509_parser::parse_x509_certificate(der)?.1)
}

fn parameters(requested: &RequestedCertificate) -> Result<CertificateParams, rcgen::Error> {
    let mut parameters = CertificateParams::new(requested.hosts.clone())?;
    let names = &mut parameters.subject_alt_names;
    names.extend(requested.addresses.iter().copied().map(SanType::IpAddress));
    for uri in &requested.uris {
        names.push(SanType::URI(uri.as_str().try_into()?));
    }
    for email in &requested.emails {
        names.push(SanType::Rfc822Name(email.as_str().try_into()?));
    }
    parameters.distinguished_name = DistinguishedName::new();
    for (part, text) in &requested.subject {
        let value = match part {
            SubjectPart::Country | SubjectPart::SerialNumber => DnValue::PrintableString(text.as_str().try_into()?),
            _ => DnValue::Utf8String(text.clone()),
        };
        parameters.distinguished_name.push(DnType::from_oid(&[2, 5, 4, *part as u64]), value);
    }
    // The library's own number follows from the key, which a renewal may keep.
    parameters.serial_number = Some(rand::random::<[u8; 16]>().to_vec().into());
    parameters.not_before = rcgen::date_time_ymd(1970, 1, 1) + skep_os::clock::now().since(Timestamp::ZERO);
    parameters.not_after = parameters.not_before + Duration::from_secs(requested.lifetime_seconds);
    parameters.is_ca =
        if requested.is_authority { IsCa::Ca(BasicConstraints::Unconstrained) } else { IsCa::ExplicitNoCa };
    let (basic, extended) = (&mut parameters.key_usages, &mut parameters.extended_key_usages);
    for usage in &requested.usages {
        match usage {
            KeyUsage::DigitalSignature => basic.push(KeyUsagePurpose::DigitalSignature),
            KeyUsage::ContentCommitment => basic.push(KeyUsagePurpose::ContentCommitment),
            KeyUsage::KeyEncipherment => basic.push(KeyUsagePurpose::KeyEncipherment),
            KeyUsage::DataEncipherment => basic.push(KeyUsagePurpose::DataEncipherment),
            KeyUsage::KeyAgreement => basic.push(KeyUsagePurpose::KeyAgreement),
            KeyUsage::CertSign => basic.push(KeyUsagePurpose::KeyCertSign),
            KeyUsage::CrlSign => basic.push(KeyUsagePurpose::CrlSign),
            KeyUsage::Any => extended.push(ExtendedKeyUsagePurpose::Any),
            KeyUsage::ServerAuth => extended.push(ExtendedKeyUsagePurpose::ServerAuth),
            KeyUsage::ClientAuth => extended.push(ExtendedKeyUsagePurpose::ClientAuth),
            KeyUsage::CodeSigning => extended.push(ExtendedKeyUsagePurpose::CodeSigning),
            KeyUsage::EmailProtection => extended.push(ExtendedKeyUsagePurpose::EmailProtection),
            KeyUsage::Timestamping => extended.push(ExtendedKeyUsagePurpose::TimeStamping),
            KeyUsage::OcspSigning => extended.push(ExtendedKeyUsagePurpose::OcspSigning),
        }
    }
    Ok(parameters)
}
