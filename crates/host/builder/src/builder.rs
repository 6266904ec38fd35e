//! The builder's public API.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use futures_util::stream::BoxStream;
use hyper::body::Incoming;
use hyper::upgrade::Upgraded;
use skep_boxed::boxed;
use skep_engine::Engine;

use crate::cache::{Cache, CacheLimit, CachePeers, Prune, Record, Usage};
use crate::classic::{Builds, ClassicRequest};
use crate::contents::Contents;
use crate::error::Result;
use crate::grpc::Service;
use crate::job::{BuilderConfig, Host};
use crate::tenant::{ImageRules, Tenant};

/// Delay between the end of a build and the trimming of the cache. Trimming reads the whole cache, and would slow down
/// the next build, which often follows at once.
const TRIM_DELAY: Duration = Duration::from_secs(5);

/// The builder of one host. Cheap to clone.
#[derive(Clone)]
pub struct Builder {
    host: Arc<Host>,
    grpc: Arc<Service>,
    classic: Arc<Builds>,
    /// The builders of tenants, by name.
    tenants: Arc<Mutex<BTreeMap<String, Builder>>>,
}

impl Builder {
    #[boxed]
    pub async fn open(engine: Engine, config: BuilderConfig) -> Self {
        let root = engine.config().data_root.join("build");
        let images = engine.images().clone();
        let cache = Arc::new(skep_os::blocking(move || Cache::open(root, images)).await);
        let host = Arc::new(Host {
            config,
            engine,
            cache,
            sessions: Default::default(),
            peers: OnceLock::new(),
            build_ended: Default::default(),
            trimming: Default::default(),
            tenant: None,
        });
        tokio::spawn(keep_trimmed(host.clone()));
        Self::of(host)
    }

    fn of(host: Arc<Host>) -> Self {
        Self { grpc: Arc::new(Service::new(host.clone())), classic: Arc::default(), tenants: Arc::default(), host }
    }

    /// Returns the builder for a caller who is not trusted with the host. Calls with one `name` share sessions and
    /// cache entries, and must bring the same rules.
    #[must_use]
    pub fn for_tenant(&self, name: &str, rules: Box<dyn ImageRules>) -> Self {
        let mut tenants = skep_os::locked(&self.tenants);
        // An idle builder's host is held only by the builder and its service.
        tenants.retain(|_, builder| Arc::strong_count(&builder.host) > 2 || Arc::strong_count(&builder.grpc) > 1);
        let new = || {
            Self::of(Arc::new(Host {
                config: self.host.config.clone(),
                engine: self.host.engine.clone(),
                cache: self.host.cache.clone(),
                sessions: Default::default(),
                peers: OnceLock::new(),
                build_ended: self.host.build_ended.clone(),
                trimming: self.host.trimming.clone(),
                tenant: Some(Tenant { name: name.to_owned(), rules }),
            }))
        };
        tenants.entry(name.to_owned()).or_insert_with(new).clone()
    }

    /// Starts the build of a `POST /build`. Returns the stream of response lines once the Dockerfile has been read.
    /// Dropping the stream cancels the build.
    #[boxed]
    pub async fn build(&self, request: ClassicRequest) -> Result<BoxStream<'static, serde_json::Value>> {
        self.classic.start(self.host.clone(), request).await
    }

    /// Opens the caller's store with this name. Blocks.
    pub fn contents(&self, name: &str) -> Result<Contents> {
        // The cache must be trimmed after an upload that no build follows.
        self.host.build_ended.notify_one();
        Contents::open(&self.host.cache, self.host.tenant.as_ref(), name)
    }

    pub fn cancel(&self, build_id: &str) {
        self.classic.cancel(build_id);
    }

    /// Serves the connection of `POST /grpc`.
    #[boxed]
    pub async fn serve_grpc(self, connection: Upgraded) -> hyper::Result<()> {
        self.grpc.serve(connection).await
    }

    /// Answers one call of gRPC that came in HTTP/2, without `POST /grpc`.
    #[boxed]
    pub async fn answer_grpc(self, request: http::Request<Incoming>) -> http::Response<tonic::body::Body> {
        self.grpc.answer(request).await
    }

    /// Uses the connection of `POST /session` until the client closes it.
    #[boxed]
    pub async fn serve_session(self, id: String, shared_key: String, connection: Upgraded) -> hyper::Result<()> {
        self.host.sessions.serve(id, shared_key, Box::new(connection)).await
    }

    pub fn has_session(&self, id: &str) -> bool {
        self.host.sessions.find(id).is_some()
    }

    #[boxed]
    pub async fn usage(&self) -> Vec<Usage> {
        let cache = self.host.cache.clone();
        skep_os::blocking(move || cache.usage()).await
    }

    /// Removes the selected entries from the cache, and returns them, each with the bytes that it freed.
    #[boxed]
    pub async fn prune(&self, prune: Prune) -> Result<Vec<Usage>> {
        self.host.cache.clone().prune(prune).await
    }

    /// Removes the least recently used entries until about `bytes` are freed, and returns them. Removes nothing if the
    /// daemon's options turn the cache's garbage collection off.
    #[boxed]
    pub async fn free_space(&self, bytes: u64) -> Result<Vec<Usage>> {
        if bytes == 0 || self.host.config.cache_limit == CacheLimit::Unlimited {
            return Ok(Vec::new());
        }
        let _alone = self.host.trimming.lock().await;
        self.host.cache.clone().free_space(bytes).await
    }

    /// Lets builds search the caches of other hosts. Only the first call counts.
    pub fn use_peers(&self, peers: Arc<dyn CachePeers>) {
        let _ = self.host.peers.set(peers);
    }

    /// Looks up a step's result for a build on another host. Results of steps that had secrets are not returned.
    pub fn shared_record(&self, key: &str) -> Option<Record> {
        self.host.cache.record(key).filter(|record| !record.is_private)
    }
}

async fn keep_trimmed(host: Arc<Host>) {
    loop {
        host.trim_cache().await;
        host.cache.clone().sync_mounts().await;
        host.build_ended.notified().await;
        tokio::time::sleep(TRIM_DELAY).await;
    }
}
