//! The proxy's TLS server side: builds TLS configurations from its certificates and keys, and chooses the certificate
//! for a requested name.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use rustls::server::{ClientHello, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use skep_model::Timestamp;
use skep_model::containers::secret::Secret;
use skep_model::routing::proxy::Purpose;
use skep_routes::certificates::{Rank, served_names};
use skep_routes::settings::TlsOptions;

use super::{authority, pem};
use crate::Error;

pub(crate) const ACME_PROTOCOL: &[u8] = b"acme-tls/1";

static PLACEHOLDER: LazyLock<Option<Arc<CertifiedKey>>> =
    LazyLock::new(|| pem::key(&authority::placeholder().ok()?).ok());

#[derive(Default)]
pub(crate) struct Tls {
    /// Configurations for public entry points, by the name of their TLS options.
    pub(crate) public: HashMap<String, Arc<ServerConfig>>,
    /// Configuration for east-west connections from other proxies.
    pub(crate) peers: Option<Arc<ServerConfig>>,
    /// Configurations for east-west connections to other proxies, by the domain of the calling service.
    pub(crate) callers: HashMap<String, ClientConfig>,
    /// Answers to ACME challenges: a text by its path for HTTP-01, a PEM text by its host name for TLS-ALPN-01.
    pub(crate) challenges: HashMap<String, String>,
}

#[derive(Clone, Debug, Default)]
struct Certificates {
    exact: HashMap<String, Vec<Candidate>>,
    /// Wildcard certificates by their parent domain: `example.com` for `*.example.com`.
    wildcards: HashMap<String, Vec<Candidate>>,
    default: Option<Arc<CertifiedKey>>,
}

#[derive(Clone, Debug)]
struct Candidate {
    key: Arc<CertifiedKey>,
    is_brought: bool,
    not_after: Timestamp,
}

/// The rank is computed for each handshake, because the clock may have been wrong when the certificates came.
fn best(candidates: &[Candidate], now: Timestamp) -> Option<(Rank, &Arc<CertifiedKey>)> {
    let rank = |it: &Candidate| Rank::new(it.is_brought, it.not_after, now);
    // The first certificate is served if several have the same rank.
    candidates.iter().rev().map(|candidate| (rank(candidate), &candidate.key)).max_by_key(|(rank, _)| *rank)
}

impl Certificates {
    fn add(&mut self, secret: &Secret, purpose: Purpose) -> Result<Arc<CertifiedKey>, Error> {
        let key = pem::key(secret.text())?;
        let facts = pem::describe(secret.text())?;
        let candidate = Candidate { key: key.clone(), is_brought: !purpose.is_internal(), not_after: facts.not_after };
        for name in &served_names(secret, facts.names) {
            let (map, name) = match name.strip_prefix("*.") {
                Some(parent) => (&mut self.wildcards, parent),
                None => (&mut self.exact, name.as_str()),
            };
            map.entry(name.to_owned()).or_default().push(candidate.clone());
        }
        if purpose == Purpose::DefaultCertificate {
            self.default = Some(key.clone());
        }
        Ok(key)
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let name = hello.server_name().unwrap_or_default();
        let now = skep_os::clock::now();
        let tomorrow = now.plus(Duration::from_hours(24));
        let wildcard = name.split_once('.').and_then(|(_, parent)| best(self.wildcards.get(parent)?, now));
        // A wildcard wins if only it is a user's own, or on the last day of the exact certificate.
        let wildcard_rank = wildcard.map(|(rank, _)| Rank { not_after: rank.not_after.min(tomorrow), ..rank });
        let exact = self.exact.get(name).and_then(|candidates| best(candidates, now));
        let exact = exact.filter(|(rank, _)| rank.is_preferred || wildcard_rank <= Some(*rank));
        exact.or(wildcard).map(|(_, key)| key).or(self.default.as_ref()).cloned()
    }
}

impl Tls {
    pub(crate) fn new(secrets: &[Secret], options: &BTreeMap<String, TlsOptions>) -> Self {
        let mut tls = Self::default();
        let mut identities = Certificates::default();
        let mut peer_roots = None;
        let mut public = Certificates { default: PLACEHOLDER.clone(), ..Certificates::default() };
        for secret in secrets {
            let added = match secret.purpose() {
                Some(purpose @ (Purpose::Certificate | Purpose::DefaultCertificate | Purpose::Issued)) => {
                    public.add(secret, purpose).map(drop)
                }
                Some(Purpose::Identity) => identities.add(secret, Purpose::Identity).map(|key| {
                    let roots = peer_roots.insert(pem::roots(key.cert.last().cloned())).clone();
                    let client = ClientConfig::builder()
                        .with_root_certificates(roots)
                        .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
                    tls.callers.insert(secret.subject().trim_start_matches("*.").to_owned(), client);
                }),
                Some(Purpose::Challenge) => {
                    tls.challenges.insert(secret.subject().to_owned(), secret.text().to_owned());
                    Ok(())
                }
                _ => Ok(()),
            };
            if let Err(error) = added {
                tracing::warn!(secret.name, %error, "cannot use a certificate");
            }
        }
        for (name, options) in options {
            let roots = (!options.client_roots.is_empty()).then(|| pem::roots(pem::chain(&options.client_roots)));
            match server(public.clone(), options, roots) {
                Ok(config) => drop(tls.public.insert(name.clone(), config)),
                Err(error) => tracing::warn!(name, %error, "cannot use TLS options; their connections are refused"),
            }
        }
        let mutual = TlsOptions { only_tls13: true, requires_client_certificate: true, ..TlsOptions::default() };
        tls.peers = peer_roots.and_then(|roots| {
            let config = server(identities, &mutual, Some(roots));
            config.inspect_err(|error| tracing::warn!(%error, "cannot set up TLS for east-west calls")).ok()
        });
        tls
    }
}

fn server(
    mut certificates: Certificates,
    options: &TlsOptions,
    client_roots: Option<Arc<RootCertStore>>,
) -> Result<Arc<ServerConfig>, Error> {
    certificates.default.take_if(|_| options.strict_sni);
    let clients = match client_roots.map(WebPkiClientVerifier::builder) {
        None => WebPkiClientVerifier::no_client_auth(),
        Some(verifier) if options.requires_client_certificate => verifier.build()?,
        Some(verifier) => verifier.allow_unauthenticated().build()?,
    };
    let versions = [(&rustls::version::TLS13, options.only_tls12), (&rustls::version::TLS12, options.only_tls13)];
    let versions: Vec<_> = versions.into_iter().filter(|(_, is_off)| !is_off).map(|(version, _)| version).collect();
    let allows = |names: &[String], name: Option<&str>| {
        names.is_empty() || name.is_some_and(|name| names.iter().any(|allowed| allowed.eq_ignore_ascii_case(name)))
    };
    let mut provider = rustls::crypto::aws_lc_rs::default_provider();
    // The list does not restrict TLS 1.3, as in Go.
    provider
        .cipher_suites
        .retain(|suite| suite.tls13().is_some() || allows(&options.cipher_suites, suite.suite().as_str()));
    provider.kx_groups.retain(|group| allows(&options.curves, group.name().as_str()));
    let mut config = ServerConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(&versions)?
        .with_client_cert_verifier(clients)
        .with_cert_resolver(Arc::new(certificates));
    config.alpn_protocols = vec![b"h2".into(), b"http/1.1".into(), b"http/1.0".into()];
    // Each configuration has its own key, so that no session skips the client check of another.
    config.ticketer = rustls::crypto::aws_lc_rs::Ticketer::new()?;
    config.send_tls13_tickets = 1;
    Ok(Arc::new(config))
}

/// The configuration that answers a TLS-ALPN-01 challenge.
pub(crate) fn for_challenge(pem_text: &str) -> Result<Arc<ServerConfig>, Error> {
    let mut config = ServerConfig::builder()
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(pem::key(pem_text)?)));
    config.alpn_protocols = vec![ACME_PROTOCOL.into()];
    Ok(Arc::new(config))
}
