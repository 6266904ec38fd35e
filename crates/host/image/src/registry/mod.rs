//! Registries: a client for the distribution API (`/v2/`).
//!
//! Decides which host to use for a reference (mirrors, plain HTTP), how to authenticate, which requests to repeat, and
//! how to report a failure. Written on top of reqwest, because tools depend on Docker's fallback from HTTPS to HTTP, on
//! its error texts and on resumed downloads, and no client crate has all of them.

mod auth;
mod body;
mod config;
mod endpoint;
pub(crate) mod manifest;
pub(crate) mod platforms;
mod proxy;
pub(crate) mod search;
pub(crate) mod session;
mod tls;
pub(crate) mod words;

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock, RwLock, Weak};
use std::time::Duration;

use tokio::sync::{Mutex as AsyncMutex, Semaphore};

pub use self::config::RegistryConfig;
use skep_os::{locked, read_locked, write_locked};

use self::endpoint::{Endpoint, Insecure};
pub use self::proxy::Proxies;
pub use self::tls::tls_client_config;
use self::tls::{HostCertificates, Roots};
use super::{ImageError, Result};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// An open connection without any data for this time counts as broken.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
const USER_AGENT: &str = concat!("skep/", env!("CARGO_PKG_VERSION"));

/// State that all pulls and pushes of this host share.
#[derive(Debug)]
pub(super) struct Registries {
    settings: RwLock<Arc<Settings>>,
    /// Allows one pull of a reference, and one download or upload of a layer, at a time.
    locks: Mutex<BTreeMap<String, Weak<AsyncMutex<()>>>>,
}

impl Registries {
    pub(super) fn new(config: RegistryConfig) -> Result<Self> {
        Ok(Self { settings: RwLock::new(Arc::new(Settings::new(config)?)), locks: Mutex::default() })
    }

    pub(super) fn configure(&self, config: RegistryConfig) -> Result<()> {
        *write_locked(&self.settings) = Arc::new(Settings::new(config)?);
        Ok(())
    }

    pub(super) fn settings(&self) -> Arc<Settings> {
        Arc::clone(&read_locked(&self.settings))
    }

    pub(super) fn lock(&self, key: &str) -> Arc<AsyncMutex<()>> {
        let mut locks = locked(&self.locks);
        locks.retain(|_, lock| lock.strong_count() > 0);
        if let Some(lock) = locks.get(key).and_then(Weak::upgrade) {
            return lock;
        }
        let lock = Arc::new(AsyncMutex::default());
        locks.insert(key.to_owned(), Arc::downgrade(&lock));
        lock
    }
}

/// The present configuration, and values derived from it.
#[derive(Debug)]
pub(super) struct Settings {
    pub(super) config: RegistryConfig,
    insecure: Vec<Insecure>,
    /// Created at the first use, because the host's root certificates need memory that an idle node can save.
    roots: OnceLock<Roots>,
    /// Client for registries without their own certificates.
    client: OnceLock<reqwest::Client>,
    pub(super) downloads: Semaphore,
    pub(super) uploads: Semaphore,
    /// Docker Hub or one of its mirrors has answered, whatever it said.
    pub(super) has_reached_hub: AtomicBool,
}

impl Settings {
    fn new(config: RegistryConfig) -> Result<Self> {
        let insecure = config.insecure.iter().map(|text| Insecure::parse(text)).collect::<Result<_>>()?;
        Ok(Self {
            insecure,
            has_reached_hub: AtomicBool::new(false),
            roots: OnceLock::new(),
            client: OnceLock::new(),
            downloads: Semaphore::new(config.max_concurrent_downloads.max(1)),
            uploads: Semaphore::new(config.max_concurrent_uploads.max(1)),
            config,
        })
    }

    /// Reads the registry's certificates each time, so that the next pull uses new ones.
    fn client(&self, endpoint: &Endpoint) -> Result<reqwest::Client> {
        if endpoint.insecure {
            return build(self.builder().tls_danger_accept_invalid_certs(true));
        }
        let certificates = HostCertificates::read(&self.config.certificates.join(endpoint.host()))?;
        self.client_with(certificates)
    }

    /// Returns a client that trusts the host's roots, and these certificates.
    fn client_with(&self, certificates: Option<HostCertificates>) -> Result<reqwest::Client> {
        match (certificates, self.client.get()) {
            (None, Some(client)) => Ok(client.clone()),
            (None, None) => {
                let client = self.checking_client(None)?;
                Ok(self.client.get_or_init(|| client).clone())
            }
            (certificates, _) => self.checking_client(certificates),
        }
    }

    pub(super) fn web_client(&self) -> Result<reqwest::Client> {
        self.client_with(None)
    }

    fn checking_client(&self, certificates: Option<HostCertificates>) -> Result<reqwest::Client> {
        let config = tls::client_config(self.roots.get_or_init(Roots::of_host), certificates)?;
        build(self.builder().tls_backend_preconfigured(config))
    }

    fn builder(&self) -> reqwest::ClientBuilder {
        let proxies = self.config.proxies.clone();
        reqwest::Client::builder()
            .user_agent(USER_AGENT)
            .connect_timeout(CONNECT_TIMEOUT)
            // reqwest's read timeout would also end long uploads. skep has its own for the time that it waits for the
            // registry.
            .tcp_user_timeout(READ_TIMEOUT)
            .tcp_keepalive(READ_TIMEOUT)
            .pool_idle_timeout(Duration::from_secs(20))
            .no_proxy()
            .proxy(reqwest::Proxy::custom(move |url| proxies.proxy_of(url).map(str::to_owned)))
    }
}

fn build(builder: reqwest::ClientBuilder) -> Result<reqwest::Client> {
    builder
        .build()
        .map_err(|error| ImageError::Registry(format!("cannot set up TLS: {}", skep_model::error::sentence(&error))))
}
