//! Root file systems of containers: their mounts ([`overlay`]), and safe access to their files.
//!
//! The files come from the image's author, so the kernel resolves every path in them as if the root were `/` (`openat2`
//! with `RESOLVE_IN_ROOT`). No link leads out.

pub(crate) mod overlay;

use std::ffi::CStr;
use std::io::Read;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{Mode, OFlags, ResolveFlags};
use rustix::mount::{MountPropagationFlags, UnmountFlags};

use crate::container::GraphDirs;

/// Size limit for files in a container that are read whole, such as `/etc/passwd`.
const MAX_FILE: u64 = 4 << 20;

pub(crate) fn graph(container_dir: &Path, lower: Vec<PathBuf>) -> GraphDirs {
    GraphDirs {
        lower,
        upper: container_dir.join("upper"),
        work: container_dir.join("work"),
        merged: container_dir.join("merged"),
    }
}

/// Runs `work` with a mount table of its own. Its mounts end with it, also if the daemon is killed. The host's own
/// mounts are safe from it: unmounting a bind of a directory that is shared, as all are under systemd, would otherwise
/// unmount what is mounted in the directory itself.
pub(crate) fn in_own_mounts<T: Send>(work: impl FnOnce() -> T + Send) -> std::io::Result<T> {
    skep_os::on_own_thread("own-mounts", || {
        nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNS)?;
        rustix::mount::mount_change("/", MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC)?;
        Ok(work())
    })?
}

/// Unmounts the root, if it is mounted. Lazily, because another process may still use it.
pub(crate) fn unmount(merged: &Path) {
    while rustix::mount::unmount(merged, UnmountFlags::DETACH).is_ok() {}
}

/// Unmounts the root at once, but keeps the file system until the returned descriptor is dropped. That may take long,
/// because the last reference to an overlay syncs the whole file system below it.
pub(crate) fn detach(merged: &Path) -> Option<OwnedFd> {
    let last = is_mounted(merged)
        .then(|| rustix::fs::open(merged, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty()).ok())
        .flatten();
    unmount(merged);
    last
}

/// Returns whether `path` is a mount point, which is on another device than its parent.
pub(crate) fn is_mounted(path: &Path) -> bool {
    use std::os::unix::fs::MetadataExt;
    let device = |p: &Path| std::fs::symlink_metadata(p).map(|m| m.dev());
    match (device(path), path.parent().map(device)) {
        (Ok(own), Some(Ok(parent))) => own != parent,
        _ => false,
    }
}

#[derive(Debug)]
pub(crate) struct RootDir(OwnedFd);

impl RootDir {
    pub(crate) fn open(path: &Path) -> std::io::Result<Self> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        Ok(Self(rustix::fs::open(path, flags, Mode::empty())?))
    }

    pub(crate) fn open_inside(&self, path: &Path, flags: OFlags) -> rustix::io::Result<OwnedFd> {
        let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
        rustix::fs::openat2(&self.0, path, flags | OFlags::CLOEXEC, Mode::empty(), resolve)
    }

    /// Opens a directory. Links are followed inside the root, also the last one.
    pub(crate) fn directory(&self, path: &Path) -> std::io::Result<OwnedFd> {
        Ok(self.open_inside(path, OFlags::PATH | OFlags::DIRECTORY)?)
    }

    /// Target of a link as it was written; `None` if the file is no link.
    pub(crate) fn link(&self, path: &Path) -> Option<PathBuf> {
        let link = self.open_inside(path, OFlags::PATH | OFlags::NOFOLLOW).ok()?;
        let target = rustix::fs::readlinkat(link, c"", Vec::new()).ok()?;
        Some(std::ffi::OsStr::from_bytes(target.as_bytes()).into())
    }

    /// Creates a directory or an empty file, if it is missing.
    pub(crate) fn create_mount_point(&self, path: &Path, is_directory: bool) -> std::io::Result<()> {
        if is_directory {
            self.create_dir_all(path)?;
        } else if let Some((parent, name)) = path.parent().zip(path.file_name()) {
            self.create_dir_all(parent)?;
            let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
            drop(rustix::fs::openat(self.directory(parent)?, name, flags, Mode::from_raw_mode(0o644)));
        }
        Ok(())
    }

    /// Binds a file or directory of the host to a path inside the root, which is created if it is missing.
    pub(crate) fn bind(&self, source: &Path, path: &Path) -> std::io::Result<()> {
        self.create_mount_point(path, source.is_dir())?;
        let target = self.open_inside(path, OFlags::PATH)?;
        Ok(rustix::mount::mount_bind_recursive(source, format!("/proc/self/fd/{}", target.as_raw_fd()))?)
    }

    /// Creates `/.dockerenv`, by which programs detect a container, and `/etc/mtab`. Neither replaces the image's own,
    /// and a container starts without them, for example on a full disk.
    pub(crate) fn add_docker_files(&self) {
        let _ = rustix::fs::mknodat(
            &self.0,
            ".dockerenv",
            rustix::fs::FileType::RegularFile,
            Mode::from_raw_mode(0o755),
            0,
        );
        let etc = self.create_dir_all(Path::new("/etc")).and_then(|()| self.directory(Path::new("/etc")));
        let _ = etc.map(|etc| rustix::fs::symlinkat("/proc/mounts", etc, "mtab"));
    }

    pub(crate) fn try_clone(&self) -> std::io::Result<OwnedFd> {
        self.0.try_clone()
    }

    /// Text of a file; empty if there is none.
    pub(crate) fn read(&self, path: &str) -> String {
        let Ok(fd) = self.open_inside(Path::new(path), OFlags::RDONLY | OFlags::NONBLOCK) else { return String::new() };
        let mut text = Vec::new();
        match std::fs::File::from(fd).take(MAX_FILE).read_to_end(&mut text) {
            Ok(_) => String::from_utf8_lossy(&text).into_owned(),
            Err(_) => String::new(),
        }
    }

    /// Returns whether `path` does not exist or is an empty directory.
    pub(crate) fn is_vacant(&self, path: &Path) -> bool {
        match self.open_inside(path, OFlags::RDONLY | OFlags::DIRECTORY).and_then(rustix::fs::Dir::new) {
            Ok(entries) => entries.flatten().all(|e| matches!(e.file_name().to_bytes(), b"." | b"..")),
            Err(error) => error == rustix::io::Errno::NOENT,
        }
    }

    /// Path at which a file for `path` must be mounted. If `path` is a dangling link, that is the link's target: the
    /// runtime library, which creates the missing file, follows no links.
    pub(crate) fn mount_point(&self, path: &Path) -> PathBuf {
        const MAX_LINKS: usize = 40;
        let mut path = path.to_owned();
        for _ in 0..MAX_LINKS {
            if self.open_inside(&path, OFlags::PATH).is_ok() {
                break;
            }
            let link = self.open_inside(&path, OFlags::PATH | OFlags::NOFOLLOW);
            let Ok(target) = link.and_then(|link| rustix::fs::readlinkat(link, c"", Vec::new())) else { break };
            let target = path.with_file_name(std::ffi::OsStr::from_bytes(target.as_bytes()));
            path = skep_model::path::clean(&target.to_string_lossy()).into();
        }
        path
    }

    /// Creates a directory with its parents. Links are followed inside the root.
    pub(crate) fn create_dir_all(&self, path: &Path) -> std::io::Result<()> {
        let mut done = PathBuf::from("/");
        for component in path.components() {
            let Component::Normal(name) = component else { continue };
            let parent = self.open_inside(&done, OFlags::PATH | OFlags::DIRECTORY)?;
            match rustix::fs::mkdirat(&parent, name, Mode::from_raw_mode(0o755)) {
                Ok(()) | Err(rustix::io::Errno::EXIST) => {}
                Err(error) => return Err(error.into()),
            }
            done.push(name);
        }
        self.open_inside(&done, OFlags::PATH | OFlags::DIRECTORY).map(drop).map_err(Into::into)
    }
}

/// Total size of the regular files below a directory, in bytes.
pub fn size_of(directory: &Path) -> u64 {
    let mut total = 0;
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        let Ok(metadata) = entry.metadata() else { continue };
        if metadata.is_dir() {
            total += size_of(&entry.path());
        } else if metadata.is_file() {
            total += metadata.len();
        }
    }
    total
}

/// Treatment of links in a subpath that are absolute or lead above the top.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Links {
    /// They start at the top, which is the root of an image.
    InRoot,
    /// They are refused. Otherwise a writer of one part of a volume could widen another mount to all of it.
    Beneath,
}

/// Binds the part `subpath` of a volume to `folder/name`, and returns that path. Links are followed only within the
/// volume. The mount stays on what was found, so a container that has the volume cannot replace it.
pub(crate) fn mount_subpath(
    volume: &Path,
    subpath: &str,
    links: Links,
    folder: &Path,
    name: &str,
) -> std::io::Result<PathBuf> {
    let top = RootDir::open(volume)?;
    let found = match links {
        Links::InRoot => top.open_inside(Path::new(subpath), OFlags::PATH),
        Links::Beneath => {
            let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS;
            rustix::fs::openat2(&top.0, subpath, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), resolve)
        }
    };
    let found = found.map_err(|errno| match errno {
        rustix::io::Errno::XDEV => std::io::Error::other("path concatenation escapes the base directory"),
        other => other.into(),
    })?;
    std::fs::create_dir_all(folder)?;
    if !is_mounted(folder) {
        let flags = rustix::mount::MountFlags::NOSUID | rustix::mount::MountFlags::NODEV;
        rustix::mount::mount(c"tmpfs", folder, c"tmpfs", flags, c"mode=0700,size=64k")?;
    }
    let target = folder.join(name);
    let source = format!("/proc/self/fd/{}", found.as_raw_fd());
    if std::fs::metadata(&source)?.is_dir() {
        std::fs::create_dir_all(&target)?;
    } else {
        std::fs::write(&target, "")?;
    }
    rustix::mount::mount_bind_recursive(source, &target)?;
    Ok(target)
}

/// Mounts a tmpfs for secrets, which must never be on disk.
pub(crate) fn mount_secrets_tmpfs(path: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(path)?;
    if is_mounted(path) {
        return Ok(());
    }
    // Without `noexec`, as in Docker: a config may be a container's entry point.
    let flags = rustix::mount::MountFlags::NOSUID | rustix::mount::MountFlags::NODEV;
    let options: &CStr = c"mode=0700,size=64m";
    rustix::mount::mount(c"tmpfs", path, c"tmpfs", flags, options)?;
    Ok(())
}
