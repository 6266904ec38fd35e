//! Orders certificates by ACME (RFC 8555).

mod action;
mod challenges;
mod cloudflare;
mod dns;
mod lookup;
mod polling;
mod renewal;
mod rfc2136;
#[cfg(test)]
mod tests;
mod transport;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use futures_util::future::BoxFuture;
use instant_acme::{Account, ExternalAccountKey, Identifier, NewAccount, NewOrder, Order, OrderStatus};
use rcgen::{CertificateParams, DistinguishedName, DnType};
use skep_routes::resolver::{Challenge, Resolver};

use self::challenges::Proof;
use self::polling::{ISSUANCE_PATIENCE, poll};
pub use self::renewal::{RenewalInformation, renewal_information};
use self::transport::Http;
use super::{keys, pem};
pub use crate::error::Throttled;
use crate::{Error, boxed};

pub(crate) const CHALLENGE_PATH: &str = "/.well-known/acme-challenge/";
const MAX_ALTERNATE_CHAINS: usize = 8;

/// Callback that sends the answer to a challenge to all proxies. It takes the path or name that the ACME server will
/// ask for, and the answer.
pub type Publish<'a> = dyn Fn(String, String) -> BoxFuture<'a, Result<(), Error>> + Sync + 'a;

/// The content of an order.
pub struct Wanted<'a> {
    /// Host names and addresses, each with the challenge that proves it.
    pub names: &'a [(String, Challenge)],
    pub common_name: Option<&'a str>,
    /// The private key as PEM.
    pub key: &'a str,
    /// The chain that the order renews.
    pub replaced: Option<&'a str>,
    /// Number of attempts that have failed in a row, which decides what [`Challenge::Either`] tries.
    pub failures: u32,
}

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

/// Fails unless the account's server answers, with a certificate that the resolver trusts.
#[boxed]
pub async fn reach(resolver: &Resolver, credentials: &str) -> Result<(), Error> {
    let builder = Account::builder_with_http(Box::new(Http::new(&resolver.roots)?));
    builder.from_credentials(serde_json::from_str(credentials)?).await?;
    Ok(())
}

/// Whether the server has forgotten the account, so that a new one is needed.
pub fn is_account_unknown(error: &Error) -> bool {
    let Error::Acme(error) = error else { return false };
    let instant_acme::Error::Api(problem) = &**error else { return false };
    problem.r#type.as_deref() == Some("urn:ietf:params:acme:error:accountDoesNotExist")
}

/// Orders a certificate, and returns its chain as PEM.
#[boxed]
pub async fn order<'a>(
    resolver: &Resolver,
    credentials: &str,
    wanted: &Wanted<'_>,
    publish: &Publish<'a>,
) -> Result<String, Error> {
    let http = Http::new(&resolver.roots)?;
    let builder = Account::builder_with_http(Box::new(http.clone()));
    let account = builder.from_credentials(serde_json::from_str(credentials)?).await?;
    let names = Vec::from_iter(wanted.names.iter().map(|(name, _)| name.clone()));
    let key = keys::read(wanted.key)?;
    let mut order = proved_order(&account, resolver, wanted, publish).await?;

    let mut parameters = CertificateParams::new(names.clone())?;
    parameters.distinguished_name = DistinguishedName::new();
    if let Some(name) = wanted.common_name {
        parameters.distinguished_name.push(DnType::CommonName, name);
    }
    order.finalize_csr(parameters.serialize_request(&key)?.der()).await?;
    poll(&mut order, OrderStatus::Valid, ISSUANCE_PATIENCE).await?;
    let mut chain = order.certificate().await?.ok_or(Error::NoCertificate)?;
    if let Some(root) = resolver.preferred_chain.as_ref().filter(|root| root_name(&chain).as_ref() != Some(root)) {
        match alternate_chain(&account, &http, root).await {
            Some(preferred) => chain = preferred,
            None => tracing::warn!(?names, root, "the ACME server offers no chain to the root of preferredChain"),
        }
    }
    Ok(chain)
}

/// Returns an order whose names are proved. A failed challenge ends its order, so the other one needs a second.
async fn proved_order(
    account: &Account,
    resolver: &Resolver,
    wanted: &Wanted<'_>,
    publish: &Publish<'_>,
) -> Result<Order, Error> {
    let names = Vec::from_iter(wanted.names.iter().map(|(name, _)| name.clone()));
    let mut tried = Vec::new();
    for preferred in Challenge::turns(wanted.failures) {
        let mut order = place(account, &names, resolver.profile.as_deref(), wanted.replaced).await?;
        match (Proof { names: wanted.names, preferred }).give(&mut order, publish).await {
            Ok(()) => return Ok(order),
            Err(Error::ChallengesFailed(failed)) => tried.extend(failed),
            Err(error) => return Err(error),
        }
        let Some(failed) = tried.last().filter(|failed| failed.has_alternative) else { break };
        tracing::info!(?names, reason = %failed, "a challenge has failed, and the other may pass");
    }
    Err(Error::ChallengesFailed(tried))
}

/// Places an order. One that names the certificate that it replaces is exempt from rate limits.
async fn place(
    account: &Account,
    names: &[String],
    profile: Option<&str>,
    replaced: Option<&str>,
) -> Result<Order, Error> {
    let identifier = |name: &String| name.parse().map_or_else(|_| Identifier::Dns(name.clone()), Identifier::Ip);
    let identifiers = Vec::from_iter(names.iter().map(identifier));
    let wanted = || profile.into_iter().fold(NewOrder::new(&identifiers), NewOrder::profile);
    if let Some(id) = replaced.and_then(renewal::identifier) {
        match account.new_order(&wanted().replaces(id)).await.map_err(Error::from) {
            // The server has no ARI, or the certificate is another account's, or it was replaced already.
            Err(Error::Acme(error)) => tracing::debug!(?names, %error, "ordering without naming the old certificate"),
            placed => return placed,
        }
    }
    Ok(account.new_order(&wanted()).await?)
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
