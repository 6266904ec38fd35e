//! Turns the proxy's secrets into TLS configurations, and chooses the certificate for a name.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use rustls::server::{ClientHello, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use skep_model::Timestamp;
use skep_model::proxy::Purpose;
use skep_model::secret::Secret;
use skep_routes::settings::TlsOptions;

use super::{authority, pem};
use crate::Error;

pub(crate) const ACME_PROTOCOL: &[u8] = b"acme-tls/1";

static PLACEHOLDER: LazyLock<Option<Arc<CertifiedKey>>> =
    LazyLock::new(|| pem::key(&authority::placeholder().ok()?).ok());

#[derive(Default)]
pub(crate) struct Tls {
    /// By the name of their options.
    pub(crate) public: HashMap<String, Arc<ServerConfig>>,
    /// For east-west requests from other proxies.
    pub(crate) peers: Option<Arc<ServerConfig>>,
    /// For east-west requests to other proxies, by the caller's domain.
    pub(crate) callers: HashMap<String, ClientConfig>,
    /// HTTP-01: answers by path. TLS-ALPN-01: bundles by name.
    pub(crate) challenges: HashMap<String, String>,
}

#[derive(Clone, Debug, Default)]
struct Certificates {
    exact: HashMap<String, Candidate>,
    /// By what follows `*.`.
    wildcards: HashMap<String, Candidate>,
    default: Option<Arc<CertifiedKey>>,
}

#[derive(Clone, Debug)]
struct Candidate {
    key: Arc<CertifiedKey>,
    /// A user's own certificate wins until its last day, and otherwise the one that expires last.
    rank: (bool, Timestamp),
}

fn tomorrow() -> Timestamp {
    skep_os::clock::now().plus(Duration::from_hours(24))
}

impl Certificates {
    fn add(&mut self, secret: &Secret, purpose: Purpose) -> Result<Arc<CertifiedKey>, Error> {
        let (key, facts) = (pem::key(secret.text())?, pem::describe(secret.text())?);
        let lasts = facts.not_after > tomorrow();
        let rank = (!purpose.is_internal() && lasts, facts.not_after);
        for name in &facts.names {
            let (map, name) =
                name.strip_prefix("*.").map_or((&mut self.exact, &**name), |parent| (&mut self.wildcards, parent));
            if map.get(name).is_none_or(|known| known.rank < rank) {
                map.insert(name.to_owned(), Candidate { key: key.clone(), rank });
            }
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
        let wildcard = name.split_once('.').and_then(|(_, parent)| self.wildcards.get(parent));
        // A wildcard wins if only it is a user's own, or on the last day of the exact certificate.
        let exact = self.exact.get(name).filter(|exact| {
            exact.rank.0 || wildcard.is_none_or(|it| it.rank.min((it.rank.0, tomorrow())) <= exact.rank)
        });
        exact.or(wildcard).map(|found| &found.key).or(self.default.as_ref()).cloned()
    }
}

impl Tls {
    pub(crate) fn new(secrets: &[Secret], options: &BTreeMap<String, TlsOptions>) -> Self {
        let (mut tls, mut identities, mut peer_roots) = (Self::default(), Certificates::default(), None);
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
        tls.peers = peer_roots.and_then(|roots| server(identities, &mutual, Some(roots)).ok());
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
    let versions = if options.only_tls13 { &[&rustls::version::TLS13] } else { rustls::ALL_VERSIONS };
    let mut config = ServerConfig::builder_with_protocol_versions(versions)
        .with_client_cert_verifier(clients)
        .with_cert_resolver(Arc::new(certificates));
    config.alpn_protocols = vec![b"h2".into(), b"http/1.1".into(), b"http/1.0".into()];
    // Each configuration has its own key, so that no session skips the client check of another.
    (config.ticketer, config.send_tls13_tickets) = (rustls::crypto::aws_lc_rs::Ticketer::new()?, 1);
    Ok(Arc::new(config))
}

/// The configuration that answers a TLS-ALPN-01 challenge.
pub(crate) fn for_challenge(bundle: &str) -> Result<Arc<ServerConfig>, Error> {
    let mut config = ServerConfig::builder()
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(pem::key(bundle)?)));
    config.alpn_protocols = vec![ACME_PROTOCOL.into()];
    Ok(Arc::new(config))
}
