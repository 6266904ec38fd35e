//! Compiles the spec of a cert-manager Certificate to a `CertificateRequest`, which tells the swarm's leader what
//! certificate to issue.

use std::collections::BTreeSet;
use std::time::Duration;

use skep_kubeapi::Status;
use skep_model::routing::certificate_request::{
    CertificateRequest, KeyType, KeyUsage, RenewBefore, RequestedCertificate, SubjectPart,
};
use skep_model::time::duration_within;

use crate::json::Json;
use crate::routes::values::Field;

const USUAL_LIFETIME: Duration = Duration::from_hours(90 * 24);
const MIN_LIFETIME: Duration = Duration::from_hours(1);
const MAX_LIFETIME: Duration = Duration::from_hours(1_000_000);
const MIN_RENEW_BEFORE: Duration = Duration::from_mins(5);
const MAX_HOSTS: usize = 100;
const MAX_NAME_BYTES: usize = 255;
const LISTS: &str = "dnsNames ipAddresses uris emailAddresses usages additionalOutputFormats countries provinces \
    localities streetAddresses postalCodes organizations organizationalUnits";
const SUBJECT_LISTS: [(&str, SubjectPart); 7] = [
    ("countries", SubjectPart::Country),
    ("provinces", SubjectPart::Province),
    ("localities", SubjectPart::Locality),
    ("streetAddresses", SubjectPart::Street),
    ("postalCodes", SubjectPart::PostalCode),
    ("organizations", SubjectPart::Organization),
    ("organizationalUnits", SubjectPart::Unit),
];
const USAGES: [(&str, KeyUsage); 16] = [
    ("digital signature", KeyUsage::DigitalSignature),
    ("content commitment", KeyUsage::ContentCommitment),
    ("key encipherment", KeyUsage::KeyEncipherment),
    ("data encipherment", KeyUsage::DataEncipherment),
    ("key agreement", KeyUsage::KeyAgreement),
    ("cert sign", KeyUsage::CertSign),
    ("crl sign", KeyUsage::CrlSign),
    ("any", KeyUsage::Any),
    ("server auth", KeyUsage::ServerAuth),
    ("client auth", KeyUsage::ClientAuth),
    ("code signing", KeyUsage::CodeSigning),
    ("email protection", KeyUsage::EmailProtection),
    ("timestamping", KeyUsage::Timestamping),
    ("ocsp signing", KeyUsage::OcspSigning),
    ("signing", KeyUsage::DigitalSignature),
    ("s/mime", KeyUsage::EmailProtection),
];

/// The request is not approved yet.
pub(super) fn compile(spec: &Field<'_>, namespace: &str) -> Result<CertificateRequest, Status> {
    spec.check_lists(LISTS)?;
    let (issuer, key) = (spec.get("issuerRef"), spec.get("privateKey"));
    let issuer_name = issuer.get("name").name()?;
    let lifetime = spec.get("duration").given(|field| {
        duration_within(field.value.text(), MIN_LIFETIME..=MAX_LIFETIME)
            .ok_or_else(|| field.invalid("must be a duration from 1h to 1000000h"))
    })?;
    let lifetime = lifetime.unwrap_or(USUAL_LIFETIME);
    let is_authority = spec.get("isCA").flag()?;
    let hosts = spec.get("dnsNames").at_most(MAX_HOSTS)?;
    let requested = RequestedCertificate {
        issuer: match issuer.value["kind"].text() {
            "ClusterIssuer" => format!("clusterissuers//{issuer_name}"),
            _ => format!("issuers/{namespace}/{issuer_name}"),
        },
        secret: format!("secrets/{namespace}/{}", spec.get("secretName").name()?),
        subject: subject(spec)?,
        hosts: hosts.iter().map(|host| Ok(ascii(host)?.to_lowercase())).collect::<Result<_, Status>>()?,
        addresses: spec
            .get("ipAddresses")
            .each(|field| field.value.text().parse().map_err(|_| field.invalid("must be an IP address")))?,
        uris: spec.get("uris").each(ascii)?,
        emails: spec.get("emailAddresses").each(ascii)?,
        usages: usages(&spec.get("usages"), is_authority)?,
        is_authority,
        lifetime_seconds: lifetime.as_secs(),
        key_type: key_type(&key)?,
        is_pkcs8: key.value["encoding"] == "PKCS8",
    };
    if requested.common_name().is_none()
        && requested.hosts.len() + requested.addresses.len() + requested.uris.len() + requested.emails.len() == 0
    {
        return Err(spec.invalid("must have commonName, dnsNames, ipAddresses, uris or emailAddresses"));
    }
    let keeps_key = key.value["rotationPolicy"] == "Never";
    Ok(CertificateRequest { requested, renew_before: renew_before(spec, lifetime)?, keeps_key, is_approved: false })
}

fn short_text(field: &Field<'_>) -> Result<String, Status> {
    if field.value.text().len() > MAX_NAME_BYTES {
        return Err(field.invalid(format!("must have at most {MAX_NAME_BYTES} bytes")));
    }
    field.text()
}

fn ascii(field: &Field<'_>) -> Result<String, Status> {
    if !field.value.text().bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(field.invalid("must be ASCII, without spaces"));
    }
    short_text(field)
}

fn subject(spec: &Field<'_>) -> Result<Vec<(SubjectPart, String)>, Status> {
    let subject = spec.get("subject");
    let mut fields = Vec::new();
    for (name, part) in SUBJECT_LISTS {
        fields.extend(subject.get(name).at_most(1)?.pop().map(|field| (part, field)));
    }
    fields.extend([
        (SubjectPart::CommonName, spec.get("commonName")),
        (SubjectPart::SerialNumber, subject.get("serialNumber")),
    ]);
    let mut parts = Vec::new();
    for (part, field) in fields {
        parts.extend(field.given(short_text)?.map(|text| (part, text)));
    }
    Ok(parts)
}

fn usages(list: &Field<'_>, is_authority: bool) -> Result<BTreeSet<KeyUsage>, Status> {
    let mut usages = BTreeSet::from_iter(list.each(|field| {
        let unknown = || field.invalid(format!("must be one of: {}", USAGES.map(|(name, _)| name).join(", ")));
        USAGES.iter().find(|(name, _)| field.value == name).map(|(_, usage)| *usage).ok_or_else(unknown)
    })?);
    if usages.is_empty() {
        usages.extend([KeyUsage::DigitalSignature, KeyUsage::KeyEncipherment]);
    }
    if is_authority {
        usages.insert(KeyUsage::CertSign);
    }
    Ok(usages)
}

fn key_type(key: &Field<'_>) -> Result<KeyType, Status> {
    let algorithm = key.get("algorithm").given(Field::text)?;
    Ok(match (algorithm.as_deref().unwrap_or("RSA"), key.get("size").number_or(0, 8192)?) {
        ("RSA", 0 | 2048) => KeyType::Rsa2048,
        ("RSA", 3072) => KeyType::Rsa3072,
        ("RSA", 4096) => KeyType::Rsa4096,
        ("RSA", 8192) => KeyType::Rsa8192,
        ("ECDSA", 0 | 256) => KeyType::Ec256,
        ("ECDSA", 384) => KeyType::Ec384,
        ("ECDSA", 521) => KeyType::Ec521,
        ("Ed25519", _) => KeyType::Ed25519,
        _ => return Err(key.invalid("must be RSA (2048, 3072, 4096, 8192), ECDSA (256, 384, 521) or Ed25519")),
    })
}

fn renew_before(spec: &Field<'_>, lifetime: Duration) -> Result<Option<RenewBefore>, Status> {
    let time = spec.get("renewBefore").given(|field| {
        let time = duration_within(field.value.text(), MIN_RENEW_BEFORE..=lifetime).filter(|time| *time < lifetime);
        time.ok_or_else(|| field.invalid("must be a duration of at least 5m, and less than spec.duration"))
    })?;
    match (time, spec.get("renewBeforePercentage").number_or(0, 99)?) {
        (time, 0) => Ok(time.map(|time| RenewBefore::Seconds(time.as_secs()))),
        (None, percent) => Ok(Some(RenewBefore::Percent(percent))),
        _ => Err(spec.get("renewBeforePercentage").invalid("must not be set beside renewBefore")),
    }
}
