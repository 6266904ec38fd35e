//! Orders certificates by ACME (RFC 8555).

use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body_util::BodyExt;
use instant_acme::{
    Account, AuthorizationStatus, BodyWrapper, BytesResponse, ChallengeType, ExternalAccountKey, HttpClient,
    Identifier, NewAccount, NewOrder, Order, OrderStatus, RetryPolicy,
};
use rcgen::{CertificateParams, CustomExtension};
use skep_routes::settings::{Challenge, Resolver};

use super::{authority, client};
use crate::{Error, boxed};

pub(crate) const CHALLENGE_PATH: &str = "/.well-known/acme-challenge/";
/// Time limit of one request, or one run of a DNS hook.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
const POLLING: RetryPolicy = RetryPolicy::new().backoff(1.5).timeout(Duration::from_secs(120));

/// Callback that sends the answer to a challenge to all proxies. It takes the path or name that the ACME server will
/// ask for, and the answer.
pub type Publish<'a> = dyn Fn(String, String) -> BoxFuture<'a, Result<(), Error>> + Sync + 'a;

/// HTTP client for the ACME library. Unlike the library's own, it follows the daemon's `HTTPS_PROXY`.
struct Http(reqwest::Client);

impl Http {
    fn new(roots: &str) -> Result<Box<Self>, Error> {
        let builder = reqwest::Client::builder().user_agent(concat!("skep/", env!("CARGO_PKG_VERSION")));
        let client = builder.timeout(STEP_TIMEOUT).tls_backend_preconfigured(client::verifying(roots)).build()?;
        Ok(Box::new(Self(client)))
    }
}

impl HttpClient for Http {
    fn request(
        &self,
        request: http::Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, instant_acme::Error>> {
        let client = self.0.clone();
        let (head, body) = request.into_parts();
        Box::pin(async move {
            let Ok(body) = body.collect().await;
            let request = client.request(head.method, head.uri.to_string()).headers(head.headers).body(body.to_bytes());
            let response = request.send().await.map_err(|error| instant_acme::Error::Other(error.into()))?;
            Ok(http::Response::from(response).into())
        })
    }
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
    let builder = Account::builder_with_http(Http::new(&resolver.roots)?);
    let (_, credentials) = builder.create(&wanted, resolver.directory.clone(), binding.as_ref()).await?;
    Ok(serde_json::to_string(&credentials)?)
}

/// Whether the server has forgotten the account, so that a new one is needed.
pub fn is_account_unknown(error: &Error) -> bool {
    let Error::Acme(error) = error else { return false };
    let instant_acme::Error::Api(problem) = &**error else { return false };
    problem.r#type.as_deref() == Some("urn:ietf:params:acme:error:accountDoesNotExist")
}

/// Orders a certificate for `name`, and returns its key and chain as PEM.
#[boxed]
pub async fn order<'a>(
    resolver: &Resolver,
    credentials: &str,
    name: &str,
    publish: &Publish<'a>,
) -> Result<String, Error> {
    let builder = Account::builder_with_http(Http::new(&resolver.roots)?);
    let account = builder.from_credentials(serde_json::from_str(credentials)?).await?;
    let identifiers = [name.parse().map_or_else(|_| Identifier::Dns(name.to_owned()), Identifier::Ip)];
    let mut order = account.new_order(&NewOrder::new(&identifiers)).await?;
    let mut record = None;
    let proved = prove(&mut order, &resolver.challenge, name, publish, &mut record).await;
    if let Some(record) = record
        && let Err(error) = record.call_hook("cleanup").await
    {
        tracing::warn!(name, %error, "cannot remove the DNS record of a challenge");
    }
    proved?;
    Ok(order.finalize().await? + &order.poll_certificate(&POLLING).await?)
}

/// Answers the order's challenge and waits for the verdict. A DNS challenge stores its record in `record`, which the
/// caller must remove from DNS, also after an error.
async fn prove(
    order: &mut Order,
    how: &Challenge,
    name: &str,
    publish: &Publish<'_>,
    record: &mut Option<DnsRecord>,
) -> Result<(), Error> {
    let mut authorizations = order.authorizations();
    let mut authorization = authorizations.next().await.ok_or(Error::NoAuthorization)??;
    if authorization.status == AuthorizationStatus::Pending {
        let kind = match how {
            Challenge::Http => ChallengeType::Http01,
            Challenge::TlsAlpn => ChallengeType::TlsAlpn01,
            Challenge::Dns { .. } => ChallengeType::Dns01,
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
            Challenge::Dns { hook, delay } => {
                let name = format!("_acme-challenge.{}.", name.trim_start_matches("*."));
                let record = record.insert(DnsRecord { hook: hook.clone(), name, value: answer.dns_value() });
                record.call_hook("present").await?;
                tokio::time::sleep(*delay).await;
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

struct DnsRecord {
    hook: String,
    name: String,
    value: String,
}

impl DnsRecord {
    /// Calls the user's hook to set or remove the record. A URL is called as by Traefik's DNS provider `httpreq`, and a
    /// program as by its provider `exec`.
    async fn call_hook(&self, action: &str) -> Result<(), Error> {
        let Self { hook, name, value } = self;
        if hook.contains("://") {
            let request = Http::new("")?.0.post(format!("{}/{action}", hook.trim_end_matches('/')));
            request.json(&serde_json::json!({ "fqdn": name, "value": value })).send().await?.error_for_status()?;
            return Ok(());
        }
        let run = tokio::process::Command::new(hook).args([action, name, value]).kill_on_drop(true).output();
        match tokio::time::timeout(STEP_TIMEOUT, run).await.unwrap_or_else(|late| Err(late.into())) {
            Ok(output) if output.status.success() => Ok(()),
            Ok(output) => {
                let stderr = String::from_utf8_lossy(&output.stderr).trim().to_owned();
                Err(Error::HookFailed { hook: hook.clone(), status: output.status, stderr })
            }
            Err(error) => Err(Error::HookNotRun { hook: hook.clone(), error }),
        }
    }
}
