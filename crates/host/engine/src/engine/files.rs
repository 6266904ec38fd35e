//! Implements `docker cp`, `export` and `diff`, which access the files of a running or stopped container.
//!
//! Paths are resolved inside the container's root, and include its volumes.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use rustix::fs::AtFlags;
use skep_image::{BodyReader, BodyWriter, ByteStream, FileChange, Placement, Subtree};
use skep_model::Timestamp;
use skep_model::path::clean;
use skep_os::{locked, try_blocking};
use tokio::sync::oneshot;

use super::Engine;
use crate::boxed;
use crate::container::*;
use crate::error::{EngineError, Result};
use crate::handle::Container;
use crate::rootfs::overlay::Overlay;
use crate::rootfs::{self, RootDir};
use crate::volume::open_files::{OpenFor, programs_by_file};
use crate::volume::{Access, Populate};

/// Mount points of the kernel's file systems in a running container. A copy of its root leaves out their content.
const KERNEL_MOUNTS: &[&str] = &["dev", "proc", "sys"];

/// A file or directory in a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileStat {
    pub name: String,
    pub size: i64,
    /// File type and permissions, as in `stat(2)`.
    pub mode: u32,
    pub modified: Timestamp,
    /// Path to which a link leads; empty for other files.
    pub link_target: String,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct ExtractOptions {
    /// Refuse to replace a directory by a file, and the other way round.
    pub keeps_directories: bool,
    /// Give the files to the container's user, instead of the owners in the archive.
    pub owned_by_user: bool,
}

/// Which files of a container are needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scope {
    WithVolumes,
    /// The same files, to write to them.
    WithWritableVolumes,
    /// Also with the generated `/etc/hostname`, `/etc/hosts` and `/etc/resolv.conf`.
    WithNetworkFiles,
    RootOnly,
}

impl Scope {
    /// Mounting the generated files leaves their mount points in the container, so that is done only if they are
    /// wanted.
    fn to_read(path: &str) -> Self {
        if Path::new(&clean(path)).starts_with("/etc") { Self::WithNetworkFiles } else { Self::WithVolumes }
    }
}

impl Engine {
    #[boxed]
    pub async fn file_stat(&self, key: &str, path: &str) -> Result<FileStat> {
        let container = self.find(key)?;
        let (name, path) = (key.to_owned(), path.to_owned());
        let scope = Scope::to_read(&path);
        let look =
            move |root: &RootDir| Place::find(root, &path).map(|place| place.stat).map_err(missing(&path, &name));
        self.with_files(&container, scope, look).await
    }

    /// Returns a file or directory as a tar.
    #[boxed]
    pub async fn archive(&self, key: &str, path: &str) -> Result<(FileStat, ByteStream)> {
        let container = self.find(key)?;
        let (name, path) = (key.to_owned(), path.to_owned());
        let is_running_root = clean(&path) == "/" && has_processes(&container.record());
        let emptied = if is_running_root { KERNEL_MOUNTS } else { &[] };
        let stream = self.packed(&container, Scope::to_read(&path), move |root| {
            let place = Place::find(root, &path).map_err(missing(&path, &name))?;
            let name = PathBuf::from(&place.stat.name);
            Ok((Subtree { top: place.parent, start: place.file, name, emptied, first_id: 0 }, place.stat))
        });
        let answer = stream.await?;
        self.emit(&container.record(), "archive-path", &[]);
        Ok(answer)
    }

    /// Returns the container's root file system as a tar, without its volumes.
    #[boxed]
    pub async fn export(&self, key: &str) -> Result<ByteStream> {
        let container = self.find(key)?;
        let ((), stream) = self
            .packed(&container, Scope::RootOnly, |root| {
                let top = root.try_clone().map_err(EngineError::file("failed to open", "/"))?;
                Ok((Subtree::content_of(top), ()))
            })
            .await?;
        self.emit(&container.record(), "export", &[]);
        Ok(stream)
    }

    /// Unpacks a tar, which may be compressed, into a directory of the container.
    #[boxed]
    pub async fn extract(&self, key: &str, path: &str, input: ByteStream, options: ExtractOptions) -> Result<()> {
        let container = self.find(key)?;
        let record = container.record();
        let (name, path) = (key.to_owned(), path.to_owned());
        let input = BodyReader::new(input);
        let engine = self.clone();
        let unpack = move |root: &RootDir| {
            let directory = resolved(root, &clean(&path));
            root.directory(&directory).map_err(|error| match error.kind() {
                std::io::ErrorKind::NotADirectory => {
                    EngineError::Invalid("extraction point is not a directory".to_owned())
                }
                _ => missing(&path, &name)(error),
            })?;
            if let Some(refusal) = read_only(&record, &directory) {
                return Err(EngineError::Invalid(refusal.to_owned()));
            }
            let owner = match options.owned_by_user && !record.config.user.is_empty() {
                true => {
                    let user = super::start::resolve_user(root, &record.config.user, &[])?;
                    Some((user.uid, user.gid))
                }
                false => None,
            };
            let placement = Placement {
                directory,
                keeps_directories: options.keeps_directories,
                owner,
                first_id: engine.confinement(&record)?.first_id,
                find_open_files: Some(|| programs_by_file(OpenFor::Writing)),
            };
            let root = root.try_clone().map_err(EngineError::file("failed to open", "/"))?;
            skep_image::unpack_files(input, root, placement).map_err(EngineError::from)
        };
        self.with_files(&container, Scope::WithWritableVolumes, unpack).await?;
        self.check_devices_open(&container.record())?;
        self.emit(&container.record(), "extract-to-dir", &[]);
        Ok(())
    }

    /// Returns the files that the container changed.
    #[boxed]
    pub async fn changes(&self, key: &str) -> Result<Vec<FileChange>> {
        let graph = self.graph(&*self.find(key)?);
        try_blocking(move || match graph.upper.exists() {
            true => skep_image::changes(&graph.upper, &graph.lower).map_err(EngineError::from),
            false => Ok(Vec::new()),
        })
        .await
    }

    /// Writes a tar in the background. `choose` returns its files, and anything that the caller needs at once.
    async fn packed<T: Send + 'static>(
        &self,
        container: &Arc<Container>,
        scope: Scope,
        choose: impl FnOnce(&RootDir) -> Result<(Subtree, T)> + Send + 'static,
    ) -> Result<(T, ByteStream)> {
        let (mut writer, stream) = BodyWriter::channel();
        let (chosen, answer) = oneshot::channel();
        let engine = self.clone();
        let container = Arc::clone(container);
        self.inner.tasks.spawn(async move {
            let chosen = Arc::new(std::sync::Mutex::new(Some(chosen)));
            let told = chosen.clone();
            let (own, record) = (engine.clone(), container.record());
            let pack = move |root: &RootDir| {
                let (files, answer) = choose(root)?;
                let files = Subtree { first_id: own.confinement(&record)?.first_id, ..files };
                if let Some(chosen) = locked(&told).take() {
                    let _ = chosen.send(Ok(answer));
                }
                match files.pack(&mut writer) {
                    // If the reader disconnects, nobody needs the rest.
                    Ok(()) => drop(std::io::Write::flush(&mut writer)),
                    Err(error) => writer.fail(&error),
                }
                Ok(())
            };
            if let Err(error) = engine.with_files(&container, scope, pack).await
                && let Some(chosen) = locked(&chosen).take()
            {
                let _ = chosen.send(Err(error));
            }
        });
        let answer = answer.await.map_err(|_| EngineError::Internal("the daemon ends".to_owned()))??;
        Ok((answer, stream))
    }

    /// Calls `work` with the files of a container. If it does not run, they are mounted for that time.
    async fn with_files<T: Send + 'static>(
        &self,
        container: &Arc<Container>,
        scope: Scope,
        work: impl FnOnce(&RootDir) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        if scope != Scope::RootOnly {
            for name in self.devices_of(&container.record()) {
                self.inner.volumes.await_usable(&name).await?;
            }
        }
        let operation = container.operation.lock().await;
        let record = container.record();
        let graph = self.graph(container);
        // A stop of a running container must not wait for the copy.
        let _operation = (!has_processes(&record)).then_some(operation);
        let _pass = if scope == Scope::WithWritableVolumes { Some(self.wait_for_thaw(container).await) } else { None };
        if has_processes(&record) {
            let root = match scope {
                Scope::WithVolumes | Scope::WithWritableVolumes | Scope::WithNetworkFiles => {
                    Path::new("/proc").join(record.state.pid.to_string()).join("root")
                }
                Scope::RootOnly => graph.merged,
            };
            let gone = move |_| EngineError::NotRunning(record.id.to_string());
            return try_blocking(move || work(&RootDir::open(&root).map_err(gone)?)).await;
        }
        let unmounting = locked(&container.unmounting).take();
        if let Some(unmounting) = unmounting {
            let _ = unmounting.await;
        }
        let mounts = record
            .mounts
            .iter()
            .filter(|mount| matches!(mount.kind.as_str(), "bind" | "volume") && scope != Scope::RootOnly);
        let mounts: Vec<&MountRecord> = mounts.collect();
        // Its subpaths are known only during a run.
        if record.setup().is_some() && !mounts.is_empty() {
            return Err(EngineError::Unavailable("a pod's volumes can only be reached while it runs".to_owned()));
        }
        if let Some(part) = mounts.iter().find(|mount| !mount.subpath.is_empty()) {
            let text =
                format!("{} is a part of a volume, and can only be reached while the container runs", part.destination);
            return Err(EngineError::Unavailable(text));
        }
        let done = match self.sources(&record, &graph, &mounts, scope).await {
            Ok(mut binds) => {
                for name in
                    ["hostname", "hosts", "resolv.conf"].into_iter().filter(|_| scope == Scope::WithNetworkFiles)
                {
                    // They are empty until the first start, as in Docker.
                    let _ = std::fs::File::create_new(container.dir.join(name));
                    binds.insert(0, (container.dir.join(name), Path::new("/etc").join(name)));
                }
                let protected = mounts.iter().filter(|mount| !mount.rw && scope == Scope::WithWritableVolumes);
                let protected = Vec::from_iter(protected.map(|mount| PathBuf::from(&mount.destination)));
                let bind_and_work = move |root: &RootDir| {
                    for (source, destination) in binds.iter().filter(|(source, _)| source.exists()) {
                        let mut bound = root.bind(source, destination);
                        if protected.contains(destination) {
                            bound = bound.and_then(|()| root.make_read_only(destination));
                        }
                        bound.map_err(EngineError::file("failed to mount", destination))?;
                    }
                    work(root)
                };
                with_stopped_root(self.inner.overlay, &record, &graph, bind_and_work).await
            }
            Err(error) => Err(error),
        };
        for mount in mounts.iter().filter(|mount| mount.kind == "volume") {
            if let Err(error) = self.inner.volumes.unmount(&mount.name, record.id.as_str()).await {
                tracing::debug!(%error, volume = mount.name, "could not unmount a volume");
            }
        }
        done
    }

    /// Mounts the volumes of a container, and returns its mounts as paths of the host and of the container.
    ///
    /// Before the first start, empty volumes get the image's files here. Otherwise a copy out of them would find
    /// nothing, and after a copy into them the start would not fill them.
    async fn sources(
        &self,
        record: &ContainerRecord,
        graph: &GraphDirs,
        mounts: &[&MountRecord],
        scope: Scope,
    ) -> Result<Vec<(PathBuf, PathBuf)>> {
        let is_filled = |mount: &MountRecord| mount.kind == "volume" && !mount.mode.split(',').any(|o| o == "nocopy");
        let mut image_root = None;
        if record.state.status == Status::Created && mounts.iter().any(|mount| is_filled(mount)) {
            // The descriptor keeps the files reachable after the unmount.
            let open = |root: &RootDir| root.try_clone().map_err(EngineError::file("failed to open", "/"));
            image_root = Some(with_stopped_root(self.inner.overlay, record, graph, open).await?);
        }
        let mut binds = Vec::new();
        for mount in mounts {
            let target = PathBuf::from(&mount.destination);
            let populate = image_root.as_ref().filter(|_| is_filled(mount)).map(|root| Populate {
                rootfs: format!("/proc/self/fd/{}", root.as_raw_fd()).into(),
                target: target.clone(),
            });
            let access = Access::of(mount.rw && scope == Scope::WithWritableVolumes);
            let source = match mount.kind.as_str() {
                "volume" => self.inner.volumes.mount(&mount.name, record.id.as_str(), access, populate).await?,
                _ => PathBuf::from(&mount.source),
            };
            binds.push((source, target));
        }
        if let Some(root) = image_root {
            // Closing the last reference to an overlay syncs the file system below it.
            skep_os::blocking(move || drop(root)).await;
        }
        Ok(binds)
    }
}

fn has_processes(record: &ContainerRecord) -> bool {
    matches!(record.state.status, Status::Running | Status::Paused)
}

/// Mounts the root of a container that does not run, visible only to `work`.
async fn with_stopped_root<T: Send + 'static>(
    overlay: Overlay,
    record: &ContainerRecord,
    graph: &GraphDirs,
    work: impl FnOnce(&RootDir) -> Result<T> + Send + 'static,
) -> Result<T> {
    let graph = graph.clone();
    let durability = super::durability(record);
    // dockerd creates the working directory with the container, and clients copy files into it before the start.
    let new_directory = (record.state.status == Status::Created).then(|| PathBuf::from(&record.config.working_dir));
    let mount_and_work = move || {
        overlay.mount(&graph, durability).map_err(EngineError::file("failed to mount", &graph.merged))?;
        let root = RootDir::open(&graph.merged).map_err(EngineError::file("failed to open", &graph.merged));
        let result = root.and_then(|root| {
            if let Some(directory) = new_directory {
                // The start reports a failure. Other files can be copied without the directory.
                let _ = root.create_dir_all(&directory);
            }
            work(&root)
        });
        rootfs::unmount(&graph.merged);
        result
    };
    try_blocking(|| {
        rootfs::in_own_mounts(mount_and_work)
            .map_err(|error| EngineError::Internal(format!("failed to leave the host's mounts: {error}")))?
    })
    .await
}

/// Error for a path that cannot be found, in moby's words.
fn missing(path: &str, container: &str) -> impl FnOnce(std::io::Error) -> EngineError + use<> {
    let text = format!("Could not find the file {path} in container {container}");
    move |_| EngineError::NotFound(text)
}

/// A file as `docker cp` finds it: links are followed up to the last element, and that one only if the path ends in a
/// slash or a dot.
struct Place {
    parent: OwnedFd,
    /// Name in `parent`; empty for `parent` itself.
    file: PathBuf,
    stat: FileStat,
}

impl Place {
    fn find(root: &RootDir, path: &str) -> std::io::Result<Self> {
        let whole = clean(path);
        let last = path.rsplit('/').next().unwrap_or_default();
        let (directory, file) = match whole.rsplit_once('/') {
            Some((parent, name)) if !matches!(last, "" | "." | "..") => (format!("{parent}/"), name),
            _ => (whole.clone(), ""),
        };
        let parent = root.directory(Path::new(&directory))?;
        let stat = rustix::fs::statat(&parent, if file.is_empty() { "." } else { file }, AtFlags::SYMLINK_NOFOLLOW)?;
        let is_link = rustix::fs::FileType::from_raw_mode(stat.st_mode) == rustix::fs::FileType::Symlink;
        let target = if is_link { resolved(root, &whole) } else { PathBuf::new() };
        let name = match (last, whole.rsplit('/').next().unwrap_or_default()) {
            (".", _) => ".",
            (_, "") => "/",
            (_, name) => name,
        };
        let modified = stat.st_mtime.saturating_mul(1_000_000_000).saturating_add(stat.st_mtime_nsec.cast_signed());
        let stat = FileStat {
            name: name.to_owned(),
            size: stat.st_size,
            mode: stat.st_mode,
            modified: Timestamp(modified),
            link_target: target.to_string_lossy().into_owned(),
        };
        Ok(Self { parent, file: file.into(), stat })
    }
}

/// Follows all links of an absolute path, as far as they lead.
fn resolved(root: &RootDir, path: &str) -> PathBuf {
    const MAX_LINKS: usize = 255;
    let parts = |path: &Path| {
        path.components()
            .filter(|part| matches!(part, Component::Normal(_) | Component::ParentDir))
            .map(|part| part.as_os_str().to_owned())
            .collect::<VecDeque<OsString>>()
    };
    let mut done = PathBuf::from("/");
    let mut rest = parts(Path::new(path));
    let mut links = 0;
    while let Some(part) = rest.pop_front() {
        if part == ".." {
            done.pop();
            continue;
        }
        let next = done.join(&part);
        match root.link(&next).filter(|_| links < MAX_LINKS) {
            Some(target) => {
                links += 1;
                if target.is_absolute() {
                    done = PathBuf::from("/");
                }
                let mut target = parts(&target);
                target.append(&mut rest);
                rest = target;
            }
            None => done = next,
        }
    }
    done
}

/// Returns why nothing may be written to a directory, in moby's words.
fn read_only(record: &ContainerRecord, directory: &Path) -> Option<&'static str> {
    let above = record.mounts.iter().filter(|mount| directory.starts_with(&mount.destination));
    match above.max_by_key(|mount| mount.destination.len()) {
        Some(mount) => (!mount.rw).then_some("mounted volume is marked read-only"),
        None => record.host_config.readonly_rootfs.then_some("container rootfs is marked read-only"),
    }
}
