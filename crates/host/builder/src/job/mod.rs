//! Runs one build: reads the Dockerfile, has the crate `skep-build` turn it into a plan, and runs the plan's stages.
//! Dropping the future cancels the build.

mod download;
mod entitlements;
mod git;
mod images;
mod provenance;
mod run;
mod sources;
mod stages;
mod step;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use futures_util::future::try_join_all;
use serde_json::Value;
use skep_build::pattern::{Excludes, ignore_patterns};
use skep_build::plan::{Options, Plan};
use skep_build::source::Source;
use skep_build::text::{self, Dockerfile};
use skep_engine::{Engine, Workspace};
use skep_image::{ImageStore, Lease};
use skep_os::try_blocking;
use tokio::sync::{Notify, OnceCell};
use tokio_util::task::TaskTracker;

use crate::cache::{Cache, CacheLimit, CachePeers, CacheSearch, Record};
use crate::error::{BuildError, Result, SourceFile, invalid};
use crate::files::Files;
use crate::progress::{Change, Progress, Task};
use crate::request::Request;
use crate::session::{Session, Sessions};
use crate::tenant::{self, Tenant};

/// Longest time that a build's error is held back while its files are removed.
const REMOVAL_DEADLINE: Duration = Duration::from_secs(30);

#[derive(Clone, Debug, Default)]
pub struct BuilderConfig {
    pub cache_limit: CacheLimit,
    pub allows_insecure: bool,
    pub forbids_host_network: bool,
    /// Addresses that the word `host-gateway` in `--add-host` stands for.
    pub host_gateways: Vec<std::net::IpAddr>,
}

/// State that all builds share.
pub(crate) struct Host {
    pub(crate) config: BuilderConfig,
    pub(crate) engine: Engine,
    pub(crate) cache: Arc<Cache>,
    pub(crate) sessions: Sessions,
    pub(crate) peers: OnceLock<Arc<dyn CachePeers>>,
    /// Notified at the end of every build.
    pub(crate) build_ended: Arc<Notify>,
    /// Held while the cache is trimmed. A second trim at the same time would take the first one's entries for in use.
    pub(crate) trimming: Arc<tokio::sync::Mutex<()>>,
    /// `None` for the builds of the host's owner and of admins.
    pub(crate) tenant: Option<Tenant>,
}

impl Host {
    /// Returns the id of a cache entry, which no other tenant gets for the same key.
    pub(crate) fn scoped(&self, key: String) -> String {
        tenant::scoped(self.tenant.as_ref(), key)
    }

    /// Refuses `what` to a tenant.
    pub(crate) fn require_admin(&self, what: &str) -> Result<()> {
        if self.tenant.is_some() { Err(tenant::needs_admin(what)) } else { Ok(()) }
    }

    pub(crate) async fn trim_cache(&self) {
        let _alone = self.trimming.lock().await;
        if let Err(error) = self.cache.clone().trim(self.config.cache_limit).await {
            tracing::warn!(%error, "could not trim the build cache");
        }
    }

    /// Delays the error of a build until its space is free: it may have filled the disk, and the client's next command
    /// would fail too. Drop the job first, since it holds workspaces and cache entries.
    pub(crate) async fn free_on_error<T>(&self, workspaces: &TaskTracker, result: Result<T>) -> Result<T> {
        if result.is_err() {
            workspaces.close();
            let _ = tokio::time::timeout(REMOVAL_DEADLINE, workspaces.wait()).await;
            if self.cache.is_disk_nearly_full() {
                self.trim_cache().await;
            }
        }
        result
    }
}

/// A base image, or the result of a stage.
#[derive(Clone)]
pub(crate) struct Snapshot {
    pub(crate) layers: Lease,
    /// Hash of the layers and of the steps that made them.
    chain: String,
    /// The image config.
    pub(crate) image: Value,
}

#[derive(Clone)]
pub(crate) enum Content {
    Layers(Snapshot),
    Files(Arc<dyn Files>),
}

/// A Dockerfile that has been read.
pub(crate) struct Definition {
    pub(crate) file: Arc<SourceFile>,
    pub(crate) parsed: Dockerfile,
    /// Options for each platform.
    pub(crate) options: Vec<Options>,
    task: Task,
}

pub(crate) struct Job {
    pub(crate) host: Arc<Host>,
    pub(crate) request: Request,
    pub(crate) progress: Progress,
    /// Counts the workspaces of this build that are still on disk.
    workspaces: TaskTracker,
    /// Steps that this build has run or found, by key.
    pub(crate) records: Mutex<BTreeMap<String, (Record, Lease)>>,
    /// Steps from `--cache-from`, by key.
    imported: OnceLock<BTreeMap<String, (Record, Lease)>>,
    search: Option<Box<dyn CacheSearch>>,
    /// Sources that are fetched or being fetched, so that each is fetched once.
    sources: Mutex<BTreeMap<Source, Arc<OnceCell<Content>>>>,
    /// Patterns of the main context's `.dockerignore`.
    ignored: OnceLock<Vec<String>>,
    plans: OnceLock<Vec<Plan>>,
}

impl Drop for Job {
    fn drop(&mut self) {
        self.host.build_ended.notify_one();
    }
}

impl Job {
    pub(crate) fn new(host: Arc<Host>, request: Request, progress: Progress, workspaces: TaskTracker) -> Arc<Self> {
        let search = host.peers.get().and_then(|peers| peers.search());
        Arc::new(Self {
            host,
            request,
            progress,
            workspaces,
            records: Mutex::default(),
            imported: OnceLock::new(),
            search,
            sources: Mutex::default(),
            ignored: OnceLock::new(),
            plans: OnceLock::new(),
        })
    }

    pub(crate) fn images(&self) -> &ImageStore {
        self.host.engine.images()
    }

    pub(crate) async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let job = self.clone();
        try_blocking(move || work(&job)).await
    }

    /// Mounts a writable overlay on the directories `lower`. Blocks.
    fn workspace(&self, lower: Vec<PathBuf>) -> Result<Workspace> {
        Ok(self.host.engine.workspace(lower, self.workspaces.token())?)
    }

    /// Returns an empty directory.
    pub(crate) fn scratch(&self) -> Result<Workspace> {
        self.workspace(Vec::new())
    }

    /// Mounts a writable overlay on these layers. Blocks.
    pub(crate) fn mount(&self, layers: &Lease) -> Result<Workspace> {
        self.workspace(self.images().layer_dirs(layers.layers())?)
    }

    /// Returns the client's session, or `None` if it has opened none.
    async fn session(&self) -> Result<Option<Session>> {
        match self.request.session.as_str() {
            "" => Ok(None),
            id => self.host.sessions.get(id).await.map(Some),
        }
    }

    pub(crate) async fn read_definition(self: &Arc<Self>) -> Result<Definition> {
        /// A compiled pattern takes fifty times its text, for each platform.
        const MAX_IGNORE_KIB: usize = 256;
        let mut options = self.request.options()?;
        let name = self.request.get_or("filename", "Dockerfile");
        let task = self.progress.start(format!("[internal] load build definition from {name}"), None);
        let names = [name.to_owned(), name.replace("Dockerfile", "dockerfile"), format!("{name}.dockerignore")];
        let source = self.request.dockerfile()?;
        let context = self.request.context()?;
        let read = async { task.finish(self.read_texts(&source, &names, &task).await) };
        let (mut texts, common) = tokio::try_join!(read, self.read_ignored(&context))?;
        // An ignore file beside the Dockerfile replaces that of the context.
        let own_ignore_file = texts.pop().flatten();
        let ignored = self.ignored.get_or_init(|| own_ignore_file.map_or(common, |text| ignore_patterns(&text)));
        if ignored.iter().map(String::len).sum::<usize>() > MAX_IGNORE_KIB << 10 {
            return Err(invalid(format!("the patterns in .dockerignore take more than {MAX_IGNORE_KIB} KiB")));
        }
        options.iter_mut().for_each(|options| options.ignored = Excludes::new(ignored));
        let text = texts.into_iter().flatten().next().ok_or_else(|| match self.request.is_classic {
            true => invalid(format!("Cannot locate specified Dockerfile: {name}")),
            false => invalid(format!("failed to read dockerfile: open {name}: no such file or directory")),
        })?;
        let file = Arc::new(SourceFile { name: name.to_owned(), text });
        let parsed = text::parse(&file.text).map_err(|error| BuildError::in_file(error, &file))?;
        // Classic clients expect an error status for these, which is impossible once progress has been sent.
        if self.request.is_classic {
            skep_build::plan::check_stages(&parsed, self.request.get("target")).map_err(invalid)?;
        }
        Ok(Definition { file, parsed, options, task })
    }

    /// Plans for one platform, and fetches the base images.
    pub(crate) async fn plan(self: &Arc<Self>, definition: &Definition, options: &Options) -> Result<Plan> {
        let mut images = BTreeMap::new();
        loop {
            let parsed = definition.parsed.clone();
            let options = options.clone();
            let known = images.clone();
            let plan = skep_os::blocking(move || skep_build::plan::plan(&parsed, &options, &known)).await;
            let plan = plan.map_err(|error| BuildError::in_file(error, &definition.file))?;
            if plan.missing.is_empty() {
                return Ok(plan);
            }
            let fetched = plan.missing.into_iter().map(|(source, lines)| async move {
                match self.fetch(&source).await.map_err(|error| error.at(&definition.file, &lines))? {
                    Content::Layers(base) => Ok::<_, BuildError>((source, base.image)),
                    Content::Files(_) => Ok((source, Value::Null)),
                }
            });
            images.extend(try_join_all(fetched).await?);
        }
    }

    /// Runs the build, and returns an image for each platform.
    pub(crate) async fn build(self: &Arc<Self>, definition: &Definition) -> Result<Vec<Snapshot>> {
        self.images().make_room(0).await;
        let plans = try_join_all(definition.options.iter().map(|options| self.plan(definition, options))).await?;
        let plans = self.plans.get_or_init(|| plans);
        for plan in plans.iter().take(1) {
            plan.warnings.iter().for_each(|warning| definition.task.report(Change::Warning(warning.clone())));
            if let Some(first) = plan.warnings.first().filter(|_| plan.is_strict) {
                let rules = plan.warnings.iter().map(|warning| warning.rule).collect::<Vec<_>>().join(", ");
                return Err(
                    invalid(format!("lint violation found for rules: {rules}")).at(&definition.file, &first.lines)
                );
            }
        }
        let _ = self.imported.set(self.import_caches().await);
        self.blocking(Self::empty_cache_mounts).await?;
        let label = |options: &Options| if plans.len() > 1 { format!("{} ", options.platform) } else { String::new() };
        let platforms = plans.iter().zip(&definition.options);
        let builds = platforms.map(|(plan, options)| self.run_stages(plan, &definition.file, label(options)));
        let images = try_join_all(builds).await?;
        let unused: Vec<_> = plans.iter().take(1).flat_map(|plan| &plan.unused_arguments).map(String::as_str).collect();
        if self.request.is_classic && !unused.is_empty() {
            let warning = format!("[Warning] One or more build-args [{}] were not consumed\n", unused.join(" "));
            definition.task.output(warning.as_bytes(), false);
        }
        Ok(images)
    }
}
