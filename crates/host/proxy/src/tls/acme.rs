//! Orders certificates by ACME (RFC 8555).

mod action;
mod cloudflare;
mod dns;
mod lookup;
mod renewal;
mod rfc2136;
#[cfg(test)]
mod tests;
mod transport;

use std::time::Duration;

use aws_lc_rs::encoding::AsDer;
use aws_lc_rs::rsa::KeySize;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use futures_util::future::BoxFuture;
use instant_acme::{
    Account, AuthorizationStatus, ChallengeType, ExternalAccountKey, Identifier, NewAccount, NewOrder, Order,
    OrderStatus, RetryPolicy,
};
use rcgen::{CertificateParams, CustomExtension, DistinguishedName, KeyPair};
use skep_routes::resolver::{Challenge, KeyType, Resolver};

use self::action::Action;
use self::dns::DnsRecord;
use self::lookup::Lookup;
pub use self::renewal::{RenewalInformation, renewal_information};
use self::transport::Http;
use super::{authority, pem};
pub use crate::error::Throttled;
use crate::{Error, boxed};

pub(crate) const CHALLENGE_PATH: &str = "/.well-known/acme-challenge/";
const MAX_ALTERNATE_CHAINS: usize = 8;
const POLLING: RetryPolicy = RetryPolicy::new().backoff(1.5).timeout(Duration::from_secs(120));

/// Callback that sends the answer to a challenge to all proxies. It takes the path or name that the ACME server will
/// ask for, and the answer.
pub type Publish<'a> = dyn Fn(String, String) -> BoxFuture<'a, Result<(), Error>> + Sync + 'a;

/// Creates an account, and returns its credentials.
#[boxed]
pub async fn register(resolver: &Resolver) -> Result<String, Error> {
    let contact = resolver.email.as_ref().map(|email| format!("mailto:{email}"));
    let contact = contact.as_deref();
    let wanted = NewAccount { contact: contact.as_slice(), terms_of_service_agreed: true, only_return_existing: false };
    let binding = match &resolver.binding {
        Some((id, key)) => {
            Some(ExternalAccountKey::new(id.clone(), &BASE64_URL_SAFE_NO_PAD.decode(key.trim_end_matches('='))?))
        }
        None => None,
    };
    let builder = Account::builder_with_http(Box::new(Http::new(&resolver.roots)?));
    let (_, credentials) = builder.create(&wanted, resolver.directory.clone(), binding.as_ref()).await?;
    Ok(serde_json::to_string(&credentials)?)
}

/// Whether the server has forgotten the account, so that a new one is needed.
pub fn is_account_unknown(error: &Error) -> bool {
    let Error::Acme(error) = error else { return false };
    let instant_acme::Error::Api(problem) = &**error else { return false };
    problem.r#type.as_deref() == Some("urn:ietf:params:acme:error:accountDoesNotExist")
}

/// Orders a certificate for `name`, and returns its key and chain as PEM. `replaced` is the chain that it renews.
#[boxed]
pub async fn order<'a>(
    resolver: &Resolver,
    credentials: &str,
    name: &str,
    replaced: Option<&str>,
    publish: &Publish<'a>,
) -> Result<String, Error> {
    let http = Http::new(&resolver.roots)?;
    let builder = Account::builder_with_http(Box::new(http.clone()));
    let account = builder.from_credentials(serde_json::from_str(credentials)?).await?;
    let mut order = place(&account, name, resolver.profile.as_deref(), replaced).await?;
    let mut record = None;
    let proved = prove(&mut order, &resolver.challenge, name, publish, &mut record).await;
    if let Some(record) = record
        && let Err(error) = record.apply(Action::Cleanup).await
    {
        tracing::warn!(name, %error, "cannot remove the DNS record of a challenge");
    }
    proved?;
    let key_type = resolver.key_type;
    let key = skep_os::blocking(move || generate_key(key_type)).await?;
    let mut parameters = CertificateParams::new([name.to_owned()])?;
    parameters.distinguished_name = DistinguishedName::new();
    order.finalize_csr(parameters.serialize_request(&key)?.der()).await?;
    let mut chain = order.poll_certificate(&POLLING).await?;
    if let Some(root) = resolver.preferred_chain.as_ref().filter(|root| root_name(&chain).as_ref() != Some(root)) {
        match alternate_chain(&account, &http, root).await {
            Some(preferred) => chain = preferred,
            None => tracing::warn!(name, root, "the ACME server offers no chain to the root of preferredChain"),
        }
    }
    Ok(key.serialize_pem() + &chain)
}

/// Places an order. One that names the certificate that it replaces is exempt from rate limits.
async fn place(account: &Account, name: &str, profile: Option<&str>, replaced: Option<&str>) -> Result<Order, Error> {
    let identifiers = [name.parse().map_or_else(|_| Identifier::Dns(name.to_owned()), Identifier::Ip)];
    let wanted = || profile.into_iter().fold(NewOrder::new(&identifiers), NewOrder::profile);
    if let Some(id) = replaced.and_then(renewal::identifier) {
        match account.new_order(&wanted().replaces(id)).await.map_err(Error::from) {
            // The server has no ARI, or the certificate is another account's, or it was replaced already.
            Err(Error::Acme(error)) => tracing::debug!(name, %error, "ordering without naming the old certificate"),
            placed => return placed,
        }
    }
    Ok(account.new_order(&wanted()).await?)
}

/// Blocks, for RSA up to many seconds.
fn generate_key(key_type: KeyType) -> Result<KeyPair, rcgen::Error> {
    let size = match key_type {
        KeyType::Ec256 => return KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256),
        KeyType::Ec384 => return KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384),
        KeyType::Rsa2048 => KeySize::Rsa2048,
        KeyType::Rsa3072 => KeySize::Rsa3072,
        KeyType::Rsa4096 => KeySize::Rsa4096,
        KeyType::Rsa8192 => KeySize::Rsa8192,
    };
    let der = aws_lc_rs::rsa::KeyPair::generate(size).and_then(|key| key.as_der());
    KeyPair::try_from(der.map_err(|_| rcgen::Error::KeyGenerationUnavailable)?.as_ref())
}

/// Returns the common name of the issuer of a chain's last certificate.
fn root_name(chain: &str) -> Option<String> {
    let chain = pem::chain(chain);
    let (_, last) = x509_parser::parse_x509_certificate(chain.last()?).ok()?;
    last.issuer().iter_common_name().next()?.as_str().ok().map(str::to_owned)
}

/// Returns the alternative to the chain that `http` has just fetched which leads to this root.
async fn alternate_chain(account: &Account, http: &Http, root: &str) -> Option<String> {
    for url in http.take_chain()?.alternates.into_iter().take(MAX_ALTERNATE_CHAINS) {
        // The library has no other signed request for a given URL. It fails to read the chain as an order, but `http`
        // keeps the chain.
        let _ = account.order(url).await;
        if let Some(chain) = http.take_chain().filter(|chain| root_name(&chain.pem).as_deref() == Some(root)) {
            return Some(chain.pem);
        }
    }
    None
}

/// Answers the order's challenge and waits for the verdict. A DNS challenge stores its record in `record`, which the
/// caller must remove from DNS, also after an error.
async fn prove<'a>(
    order: &mut Order,
    how: &'a Challenge,
    name: &str,
    publish: &Publish<'_>,
    record: &mut Option<DnsRecord<'a>>,
) -> Result<(), Error> {
    let mut authorizations = order.authorizations();
    let mut authorization = authorizations.next().await.ok_or(Error::NoAuthorization)??;
    if authorization.status == AuthorizationStatus::Pending {
        let kind = match how {
            Challenge::Http => ChallengeType::Http01,
            Challenge::TlsAlpn => ChallengeType::TlsAlpn01,
            Challenge::Dns(_) => ChallengeType::Dns01,
        };
        let mut challenge = authorization.challenge(kind).ok_or(Error::ChallengeNotOffered)?;
        let answer = challenge.key_authorization();
        match how {
            Challenge::Http => {
                publish(format!("{CHALLENGE_PATH}{}", challenge.token), answer.as_str().to_owned()).await?
            }
            Challenge::TlsAlpn => {
                let mut parameters = CertificateParams::new([name.to_owned()])?;
                parameters.custom_extensions.push(CustomExtension::new_acme_identifier(answer.digest().as_ref()));
                publish(name.to_owned(), authority::self_signed(&parameters)?).await?;
            }
            Challenge::Dns(dns) => {
                let located = DnsRecord::locate(dns, Lookup::new(&dns.resolvers), name, answer.dns_value()).await;
                let record = record.insert(located);
                record.apply(Action::Present).await?;
                if !record.spread().await {
                    tracing::warn!(
                        name,
                        "the zone's name servers did not show the record of a challenge; trying anyway"
                    );
                }
            }
        }
        challenge.set_ready().await?;
    }
    if order.poll_ready(&POLLING).await? == OrderStatus::Ready {
        return Ok(());
    }
    let mut authorizations = order.authorizations();
    let mut failed = authorizations.next().await.ok_or(Error::NoAuthorization)??;
    let problem = failed.refresh().await?.challenges.iter().find_map(|challenge| challenge.error.clone());
    Err(problem.map_or(Error::OrderRefused, |problem| Error::ChallengeFailed(Box::new(problem))))
}
