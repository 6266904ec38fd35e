//! Overlay mounts: a container's root consists of its image's layers below a writable directory.
//!
//! mount(2) limits all options together to one page. Layers are therefore named by open descriptors
//! (`/proc/self/fd/12`), which are short and have no special characters, whatever the path of the data root. The newer
//! `lowerdir+` has no such limit, but needs Linux 6.7.

use std::ffi::CString;
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::Path;

use rustix::fs::{Mode, OFlags};
use rustix::mount::MountFlags;
use skep_image::is_incomplete;
use skep_model::nodes::kernel::{DisabledFeatures, KernelFeature};
use skep_os::file::text_or_empty;

use crate::container::GraphDirs;
use crate::error::{EngineError, Result};

/// The kernel reads one page of options, including a final zero, and ignores the rest.
const MAX_OPTIONS: usize = 4095;

/// Whether the writable layer must survive a crash of the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Durability {
    /// Data that the container syncs is on disk, and the rest is synced at its end.
    Kept,
    /// Nothing is ever synced (overlayfs `volatile`). For swarm tasks and `--rm`, which nobody starts again. A sync at
    /// the end covers the whole file system below, and takes seconds on a busy host.
    Discarded,
}

/// Overlay features of this host.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Overlay {
    volatile: bool,
    /// True if the kernel turns `metacopy` or `redirect_dir` on by default. The first release kept these defaults, so
    /// its containers may need them.
    incomplete_by_default: bool,
}

impl Overlay {
    /// Mounts and changes an overlay below `data_root`. A file system that cannot hold containers is then reported at
    /// the daemon's start, and not by every `docker run`.
    pub(crate) fn probe(data_root: &Path, without: &DisabledFeatures) -> Result<Self> {
        let by_default = |name| {
            let value = std::fs::read_to_string(format!("/sys/module/overlay/parameters/{name}"));
            value.is_ok_and(|value| value.trim() == "Y")
        };
        let overlay = Self {
            volatile: !without.contains(KernelFeature::OverlayVolatile),
            incomplete_by_default: by_default("metacopy") || by_default("redirect_dir"),
        };
        let folder = data_root.join("overlay-probe");
        let tried = overlay.try_in(&folder);
        clear(&folder);
        match tried {
            Ok(()) => Ok(overlay),
            // Running containers go on, and there may be room again later.
            Err(error) if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => {
                tracing::warn!(%error, path = %data_root.display(), "could not test overlay mounts: the disk is full");
                Ok(overlay)
            }
            Err(error) => {
                let mounts = text_or_empty("/proc/self/mountinfo");
                Err(EngineError::Unavailable(refusal(data_root, file_system(&mounts, data_root), &error)))
            }
        }
    }

    /// Whether roots of containers that are never started again are mounted without syncing.
    pub(crate) fn is_volatile(&self) -> bool {
        self.volatile
    }

    fn try_in(&self, folder: &Path) -> io::Result<()> {
        clear(folder);
        let lower = folder.join("lower");
        std::fs::create_dir_all(lower.join("replaced"))?;
        std::fs::write(lower.join("removed"), "")?;
        let dirs = super::graph(folder, vec![lower]);
        self.mount(&dirs, Durability::Discarded)?;
        // Removing a file needs a whiteout, and replacing a directory an extended attribute.
        std::fs::remove_file(dirs.merged.join("removed"))?;
        std::fs::remove_dir(dirs.merged.join("replaced"))?;
        std::fs::create_dir(dirs.merged.join("replaced"))?;
        let upper = rustix::fs::Dir::new(rustix::fs::open(&dirs.upper, OFlags::DIRECTORY, Mode::empty())?)?;
        if upper.flatten().any(|entry| entry.file_type() == rustix::fs::FileType::Unknown) {
            return Err(io::Error::other("formatted without d_type support (XFS: `mkfs.xfs -n ftype=1`)"));
        }
        Ok(())
    }

    /// Mounts the root, unless it is mounted.
    pub(crate) fn mount(&self, dirs: &GraphDirs, durability: Durability) -> io::Result<()> {
        if super::is_mounted(&dirs.merged) {
            return Ok(());
        }
        if durability == Durability::Discarded {
            // A volatile mount marks the work directory, and the kernel refuses to use it again. Here it is only used
            // again while the host is up, when nothing can be lost.
            let _ = std::fs::remove_dir_all(dirs.work.join("work"));
        }
        for directory in [&dirs.upper, &dirs.work, &dirs.merged] {
            std::fs::create_dir_all(directory)?;
        }
        set_mode(&dirs.upper)?;
        let layers = dirs.lower.iter().map(|layer| open(layer)).collect::<io::Result<Vec<_>>>()?;
        let (upper, work) = (open(&dirs.upper)?, open(&dirs.work)?);
        let mut options = options(
            &layers.iter().map(descriptor_path).collect::<Vec<_>>(),
            &readable(&dirs.upper, &upper),
            &readable(&dirs.work, &work),
            self.incomplete_by_default && has_incomplete(&dirs.upper),
        );
        if self.volatile && durability == Durability::Discarded {
            options.push_str(",volatile");
        }
        if options.len() > MAX_OPTIONS {
            let text = format!("{} layers are more than the kernel can mount", dirs.lower.len());
            return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
        }
        let options = CString::new(options)?;
        rustix::mount::mount(c"overlay", &dirs.merged, c"overlay", MountFlags::empty(), &*options)?;
        Ok(())
    }
}

/// `index=off` lets a root be mounted again while something still holds the old mount. The other two keep files and
/// directories in the upper directory complete, on which `docker commit` relies.
fn options(layers: &[String], upper: &str, work: &str, incomplete: bool) -> String {
    let complete = if skep_os::machine::is_in_user_namespace() {
        // It implies that the two are off.
        "userxattr"
    } else if incomplete {
        "redirect_dir=on,metacopy=on"
    } else {
        "redirect_dir=off,metacopy=off"
    };
    format!("lowerdir={},upperdir={upper},workdir={work},index=off,{complete}", layers.join(":"))
}

fn open(directory: &Path) -> io::Result<OwnedFd> {
    rustix::fs::open(directory, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())
        .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", directory.display())))
}

fn descriptor_path(directory: &OwnedFd) -> String {
    format!("/proc/self/fd/{}", directory.as_raw_fd())
}

/// The path itself if the options can have it, because people and tools look for it in the mount table.
fn readable(path: &Path, opened: &OwnedFd) -> String {
    const LONG: usize = 512;
    match path.to_str() {
        Some(text) if text.len() < LONG && !text.contains([',', ':', '\\']) => text.to_owned(),
        _ => descriptor_path(opened),
    }
}

/// The mode of the upper layer's directory is that of the container's root.
fn set_mode(upper: &Path) -> io::Result<()> {
    use std::os::unix::fs::PermissionsExt;
    std::fs::set_permissions(upper, std::fs::Permissions::from_mode(0o755))
}

/// Returns whether something in an upper directory can only be read with `metacopy` and `redirect_dir` on.
fn has_incomplete(directory: &Path) -> bool {
    std::fs::read_dir(directory).into_iter().flatten().flatten().any(|entry| {
        let Ok(kind) = entry.file_type() else { return false };
        let path = entry.path();
        (kind.is_file() || kind.is_dir()) && is_incomplete(&path) || kind.is_dir() && has_incomplete(&path)
    })
}

fn clear(folder: &Path) {
    super::unmount(&folder.join("merged"));
    let _ = std::fs::remove_dir_all(folder);
}

fn refusal(data_root: &Path, file_system: &str, error: &io::Error) -> String {
    let path = data_root.display();
    match error.raw_os_error() {
        Some(libc::ENODEV) => {
            "this kernel has no overlay file system: load its module with `modprobe overlay`".to_owned()
        }
        Some(libc::EPERM) => {
            format!("mounting an overlay in {path} is not permitted: the daemon needs root's capabilities")
        }
        _ => format!(
            "the data root {path} is on a file system ({file_system}) that cannot hold containers: overlay: {error}. Move it \
             to ext4, XFS or Btrfs with --data-root"
        ),
    }
}

/// Type of the file system at `path`: that of the longest mount point above it, or the last one of equal length.
pub fn file_system<'a>(mountinfo: &'a str, path: &Path) -> &'a str {
    let mounts = mountinfo.lines().filter_map(|line| {
        let (left, right) = line.split_once(" - ")?;
        let point = unescape(left.split(' ').nth(4)?);
        path.starts_with(&point).then_some((point.len(), right.split(' ').next()?))
    });
    mounts.max_by_key(|(length, _)| *length).map_or("unknown", |(_, kind)| kind)
}

/// The kernel writes white space and backslashes in a path as three octal digits.
fn unescape(path: &str) -> String {
    let escapes = [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")];
    escapes.iter().fold(path.to_owned(), |path, (written, meant)| path.replace(written, meant))
}

#[cfg(test)]
mod tests;
