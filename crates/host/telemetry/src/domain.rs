//! Checks that a domain leads to the swarm: resolves the domain as a visitor would, and sends an HTTP request to each
//! address to see whether one of the swarm's proxies answers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use futures_util::future::join_all;
use reqwest::Url;
use skep_model::monitoring::signals::{DomainAnswer, MARK_PATH};

use crate::{Error, boxed, http};

const MAX_ADDRESSES: usize = 8;
const MAX_TEXT_BYTES: usize = 64;
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
/// The C library's words for EAI_NONAME and EAI_NODATA. Rust drops the codes.
const NO_SUCH_NAME: [&str; 2] = ["not known", "No address associated"];
/// Headers by which Cloudflare, CloudFront, Fastly, Bunny, Azure and most other caches name themselves.
const CDN_HEADERS: [&str; 6] = ["cf-ray", "via", "x-cache", "x-served-by", "cdn-pullzone", "x-azure-ref"];

/// `site` is a URL without a path. The error says that its domain has no address. Without a working name server, there
/// is neither an answer nor an error.
#[boxed]
pub async fn check(site: &str) -> Result<BTreeMap<IpAddr, DomainAnswer>, String> {
    let url = Url::parse(&format!("{site}{MARK_PATH}")).map_err(|error| error.to_string())?;
    let Some(domain) = url.domain() else { return Ok(BTreeMap::new()) };
    let found = tokio::time::timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host((domain, 0))).await;
    let found = match found {
        Ok(Ok(found)) => found,
        Ok(Err(error)) if NO_SUCH_NAME.iter().any(|words| error.to_string().contains(words)) => {
            return Err("it has no DNS record".to_owned());
        }
        Ok(Err(_)) | Err(_) => return Ok(BTreeMap::new()),
    };
    let addresses = BTreeSet::from_iter(found.map(|address| address.ip()).filter(|address| may_ask(*address)));
    let answers = addresses.into_iter().take(MAX_ADDRESSES).map(async |address| {
        let answer = ask(&url, domain, address).await;
        (address, answer.unwrap_or_else(|error| DomainAnswer::NoAnswer(deepest_cause(&error))))
    });
    Ok(join_all(answers).await.into_iter().collect())
}

/// A cloud's metadata service has a link-local address, or a local one of IPv6. A host without IPv6 can say nothing
/// about an AAAA record.
fn may_ask(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(address) => !address.is_link_local(),
        // Connecting a UDP socket finds the route, and sends nothing.
        IpAddr::V6(address) => {
            let route = || UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0))?.connect((address, 1));
            !address.is_unicast_link_local() && !address.is_unique_local() && route().is_ok()
        }
    }
}

/// Certificates have alerts of their own, so any is accepted. The request has no secret.
async fn ask(url: &Url, domain: &str, address: IpAddr) -> Result<DomainAnswer, Error> {
    let client = skep_outbound::client_builder(skep_outbound::tls::AnyServer::unchecked_config())
        .no_proxy()
        .resolve(domain, SocketAddr::new(address, 0))
        .redirect(reqwest::redirect::Policy::none())
        .timeout(http::TIMEOUT)
        .build()?;
    let mut response = client.get(url.clone()).header("user-agent", "skep-check").send().await?;
    let is_of_cdn = CDN_HEADERS.iter().any(|name| response.headers().contains_key(*name));
    let mut start = response.chunk().await?.unwrap_or_default();
    start.truncate(MAX_TEXT_BYTES);
    Ok(DomainAnswer::Page {
        status: response.status().as_u16(),
        text: String::from_utf8_lossy(&start).into(),
        is_of_cdn,
    })
}

fn deepest_cause(error: &Error) -> String {
    let Error::Http(error) = error else { return error.to_string() };
    let causes = std::iter::successors(Some::<&dyn std::error::Error>(error), |cause| cause.source());
    causes.last().map(ToString::to_string).unwrap_or_default()
}
