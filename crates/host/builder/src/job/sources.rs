//! Fetches the sources of a build, each once. The client's directories and archives are handled here; images, downloads
//! and git repositories have their own modules.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use skep_build::pattern::{Excludes, ignore_patterns, relative};
use skep_build::source::{Source, without_credentials};
use skep_build::text::decode;
use skep_build::tree::resolve;
use skep_image::{BodyReader, ByteStream};
use skep_os::locked;
use tokio::sync::OnceCell;

use super::{Content, Job};
use crate::cache::{self};
use crate::contents::Contents;
use crate::error::{Result, invalid};
use crate::files::{Disk, Files, is_archive, unpack};
use crate::progress::Task;
use crate::request::CONTEXT;
use crate::session::{Listing, Session, Wanted};

const IGNORE_FILE: &str = ".dockerignore";
/// Prefix of the URL at which a client offers its standard input.
const UPLOADS: &str = "http://buildkit-session";

impl Job {
    fn cell(&self, source: &Source) -> Arc<OnceCell<Content>> {
        locked(&self.sources).entry(source.clone()).or_default().clone()
    }

    pub(crate) fn fetch<'a>(self: &'a Arc<Self>, source: &'a Source) -> BoxFuture<'a, Result<Content>> {
        let title = match source {
            Source::Image { name, .. } => format!("[internal] load metadata for {name}"),
            Source::Local(name) if name == CONTEXT => "[internal] load build context".to_owned(),
            Source::Local(name) => format!("[context {name}] load from client"),
            Source::Git(git) => format!("[internal] load git source {}", git.remote),
            Source::Download { url, .. } => format!("[internal] download {url}"),
            Source::Archive(_) => "[internal] load remote build context".to_owned(),
            _ => String::new(),
        };
        let fetch = async move {
            let task = self.progress.start(without_credentials(&title), None);
            task.finish(Box::pin(self.fetch_anew(source, &task)).await)
        };
        async move { self.cell(source).get_or_try_init(|| fetch).await.cloned() }.boxed()
    }

    async fn fetch_anew(self: &Arc<Self>, source: &Source, task: &Task) -> Result<Content> {
        let files = match source {
            Source::Stage(_) => return Err(invalid("a stage cannot be fetched")),
            Source::Scratch => return self.snapshot(b"{}").map(Content::Layers),
            Source::Built(config) => {
                // The client sends the config, which could name any layers of this host.
                self.host.require_admin("another target as a context")?;
                return self.snapshot(config.as_bytes()).map(Content::Layers);
            }
            Source::Image { name, platform } => {
                return self.base_image(name, platform, task).await.map(Content::Layers);
            }
            Source::Local(name) => return Ok(Content::Files(Arc::new(self.receive(source, name, task).await?))),
            Source::Download { url, name, checksum } => self.download(url, name, checksum, task).await?,
            Source::Git(git) => self.clone_repository(git, task).await?,
            Source::Archive(url) => self.archive(url, task).await?,
            Source::Inline { name, content, mode } => {
                let files = Disk::from(self.scratch()?);
                fs::write(files.root.join(name), content)?;
                fs::set_permissions(files.root.join(name), PermissionsExt::from_mode(*mode))?;
                files
            }
        };
        Ok(Content::Files(Arc::new(files)))
    }

    async fn archive(self: &Arc<Self>, url: &str, task: &Task) -> Result<Disk> {
        if let Some(path) = url.strip_prefix(UPLOADS).filter(|path| path.starts_with('/')) {
            return self.unpack_stream(self.host.sessions.get(&self.request.session).await?.upload(path)).await;
        }
        let downloaded = self.download(url, "Dockerfile", "", task).await?;
        self.blocking(move |job| match downloaded.root.join("Dockerfile") {
            file if is_archive(&file)? => job.unpack(&mut fs::File::open(file)?),
            _ => Ok(downloaded),
        })
        .await
    }

    /// Unpacks an archive into a new directory, with root as the owner of all files. Blocks.
    fn unpack(&self, archive: &mut (dyn std::io::Read + Send)) -> Result<Disk> {
        let files = Disk::from(self.scratch()?);
        unpack(archive, &files.root, Path::new(""), Some((0, 0)))?;
        Ok(files)
    }

    async fn unpack_stream(self: &Arc<Self>, archive: ByteStream) -> Result<Disk> {
        let mut reader = BodyReader::new(archive);
        self.blocking(move |job| {
            let files = job.unpack(&mut reader)?;
            // Clients wait until the padding has been read, too.
            std::io::copy(&mut reader, &mut std::io::sink())?;
            Ok(files)
        })
        .await
    }

    /// Takes the context from the body of a request, and reads the Dockerfile in it.
    pub(crate) async fn read_upload(self: &Arc<Self>, archive: ByteStream) -> Result<super::Definition> {
        let files = Arc::new(self.unpack_stream(archive).await?);
        for source in [self.request.context()?, self.request.dockerfile()?] {
            let _ = self.cell(&source).set(Content::Files(files.clone()));
        }
        let definition = self.read_definition().await?;
        // The client has applied the patterns, but had to send these two files.
        let ignored = Excludes::new(&ignore_patterns(&decode(&files.read(IGNORE_FILE)?.unwrap_or_default())));
        for path in [IGNORE_FILE, &relative(&definition.file.name)].into_iter().filter(|path| ignored.covers(path)) {
            let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
            let _ = fs::remove_file(files.location(&resolve(&*files, Path::new(parent))?).join(name));
        }
        Ok(definition)
    }

    /// Takes each top-level folder in the body of a request as the client's directory of that name, and reads the
    /// Dockerfile.
    pub(crate) async fn read_parts(self: &Arc<Self>, archive: ByteStream) -> Result<super::Definition> {
        let whole = Arc::new(self.unpack_stream(archive).await?);
        for entry in fs::read_dir(&whole.root)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            // This refuses a link, too, which could lead out of the archive.
            if !entry.file_type()?.is_dir() {
                return Err(invalid(format!("the part {name} of the archive is not a folder")));
            }
            let _ = self.cell(&Source::Local(name)).set(Content::Files(Arc::new(Disk::at(&entry.path()))));
        }
        // The job keeps the workspace of the parts under a source that no Dockerfile can name.
        let _ = self.cell(&Source::Archive(String::new())).set(Content::Files(whole));
        self.read_definition().await
    }

    /// Like [`Self::read_parts`], for files that the client has sent to the store `name`.
    pub(crate) async fn read_stored(self: &Arc<Self>, name: &str, listing: &str) -> Result<super::Definition> {
        let (name, listing) = (name.to_owned(), listing.to_owned());
        let parts = self.blocking(move |job| {
            Listing::parts(&Arc::new(Contents::open(&job.host.cache, job.host.tenant.as_ref(), &name)?), &listing)
        });
        for (name, part) in parts.await? {
            let _ = self.cell(&Source::Local(name)).set(Content::Files(Arc::new(part)));
        }
        self.read_definition().await
    }

    /// Returns the session that serves a directory of the client. That is the build's own, unless `docker buildx bake`
    /// has opened another for a directory that several targets use.
    async fn session_of(&self, name: &str) -> Result<Session> {
        self.host.sessions.get(self.request.get_or(&format!("local-sessionid:{name}"), &self.request.session)).await
    }

    /// Reads small files of a source. If the source is a client's directory, only these files are transferred.
    pub(super) async fn read_texts(
        self: &Arc<Self>,
        source: &Source,
        paths: &[String],
        task: &Task,
    ) -> Result<Vec<Option<String>>> {
        let paths = paths.to_vec();
        let content = match source {
            Source::Local(name) if !self.cell(source).initialized() => {
                let session = self.session_of(name).await?;
                let task = task.clone();
                let store = self.scratch()?;
                let wanted = Wanted { name: name.clone(), paths: paths.clone(), excludes: Vec::new() };
                let mut listing = Listing::new(store.root().to_owned(), Box::new(store));
                let receive = move |_: &Self| session.receive(&wanted, &mut listing, &task).map(|()| listing);
                Content::Files(Arc::new(self.blocking(receive).await?))
            }
            other => self.fetch(other).await?,
        };
        self.blocking(move |job| {
            let files = job.files(&content)?;
            paths.iter().map(|path| Ok(files.read(path)?.map(|bytes| decode(&bytes)))).collect()
        })
        .await
    }

    /// Returns the files of a source, and mounts them if they are layers. Blocks.
    pub(crate) fn files(&self, content: &Content) -> Result<Arc<dyn Files>> {
        match content {
            Content::Files(files) => Ok(files.clone()),
            Content::Layers(snapshot) => Ok(Arc::new(Disk::from(self.mount(&snapshot.layers)?))),
        }
    }

    /// Returns the patterns of a source's `.dockerignore`. As in Docker, it counts only in a client's directory.
    pub(super) async fn read_ignored(self: &Arc<Self>, source: &Source) -> Result<Vec<String>> {
        let Source::Local(_) = source else { return Ok(Vec::new()) };
        let task = self.progress.start(format!("[internal] load {IGNORE_FILE}"), None);
        let texts = task.finish(self.read_texts(source, &[IGNORE_FILE.to_owned()], &task).await)?;
        Ok(texts.iter().flatten().flat_map(|text| ignore_patterns(text)).collect())
    }

    /// Receives the files that the plans read from a client's directory.
    async fn receive(self: &Arc<Self>, source: &Source, name: &str, task: &Task) -> Result<Listing> {
        let excludes = match self.ignored.get() {
            Some(patterns) if *source == self.request.context()? => patterns.clone(),
            _ => self.read_ignored(source).await?,
        };
        let mut paths: Vec<_> = self.plans.get().into_iter().flatten().flat_map(|plan| plan.paths_in(source)).collect();
        if paths.iter().any(String::is_empty) {
            paths.clear();
        }
        let session = self.session_of(name).await?;
        let task = task.clone();
        let key = skep_build::key::hash(&(cache::CONTEXT, &session.shared_key, name, &paths));
        let slot = self.host.cache.slot(&self.host.scoped(key));
        let alone = slot.lock.clone().write_owned().await;
        let wanted = Wanted { name: name.to_owned(), paths, excludes };
        self.blocking(move |job| {
            let _alone = alone;
            let is_only_user = !slot.has_other_users();
            let description = format!("local source for {}", wanted.name);
            job.host.cache.keep_directory(&slot, cache::CONTEXT, &description, &|| Ok(()))?;
            let mut listing = Listing::new(slot.data(), Box::new(slot));
            session.receive(&wanted, &mut listing, &task)?;
            if is_only_user {
                listing.remove_other_contents()?;
            }
            Ok(listing)
        })
        .await
    }
}
