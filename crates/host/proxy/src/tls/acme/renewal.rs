//! Asks an ACME server when it wants a certificate renewed (ARI, RFC 9773).

use std::time::Duration;

use instant_acme::CertificateIdentifier;
use serde_json::Value;
use skep_model::Timestamp;
use skep_routes::resolver::Resolver;
use x509_parser::extensions::ParsedExtension;

use super::transport::{Http, ask};
use crate::tls::pem;
use crate::{Error, boxed};

#[derive(Debug, Default, PartialEq)]
pub struct RenewalInformation {
    /// Start and end of the time in which to renew; `None` if the server offers no such information.
    pub window: Option<(Timestamp, Timestamp)>,
    /// Pause before the next inquiry.
    pub retry_after: Option<Duration>,
}

/// Returns the server's suggestion for the first certificate of the PEM text `chain`.
#[boxed]
pub async fn renewal_information(resolver: &Resolver, chain: &str) -> Result<RenewalInformation, Error> {
    let http = Http::new(&resolver.roots)?;
    let directory = ask(http.client.get(&resolver.directory)).await?;
    let directory: Value = serde_json::from_slice(directory.body()).unwrap_or_default();
    let (Some(base), Some(id)) = (directory["renewalInfo"].as_str(), identifier(chain)) else {
        return Ok(RenewalInformation::default());
    };
    let url = format!("{}/{}.{}", base.trim_end_matches('/'), id.authority_key_identifier, id.serial);
    let response = ask(http.client.get(url)).await?;
    let answer: Value = serde_json::from_slice(response.body()).unwrap_or_default();
    let time = |name: &str| Timestamp::parse_rfc3339(answer["suggestedWindow"][name].as_str()?);
    Ok(RenewalInformation {
        window: time("start").zip(time("end")),
        retry_after: skep_outbound::retry::retry_after(response.headers()),
    })
}

/// Returns the name under which the server knows the first certificate of `chain`.
pub(super) fn identifier(chain: &str) -> Option<CertificateIdentifier<'static>> {
    let chain = pem::chain(chain);
    let (_, certificate) = x509_parser::parse_x509_certificate(chain.first()?).ok()?;
    let key_id = certificate.extensions().iter().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::AuthorityKeyIdentifier(authority) => Some(authority.key_identifier.as_ref()?.0),
        _ => None,
    })?;
    Some(CertificateIdentifier::new(key_id.into(), certificate.raw_serial().into()).into_owned())
}
