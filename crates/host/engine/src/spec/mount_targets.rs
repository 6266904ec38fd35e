//! Resolves the target path of each mount in a container, and decides which mounts must be made after the container has
//! switched to its own root file system.
//!
//! libcontainer, the runtime library, fills the container's `/dev` before that switch, while paths can still lead to
//! the host's files. If a symbolic link redirected a mount onto `/`, `/dev` or `/proc`, libcontainer could follow paths
//! out of the container. To prevent this, this module resolves the links in the image itself, and checks each target.
//!
//! Links inside a volume can change at any time, so they cannot be checked in advance. A mount whose target is inside a
//! volume is therefore first made in the folder [`STAGE`]. After the switch, when no path can lead out of the
//! container, the mount is moved to its target. A mount onto `/dev` waits in the same way.

use std::path::{Path, PathBuf};

use super::mounts::SpecMount;
use crate::error::{EngineError, Result};
use crate::rootfs::{RootDir, SYSTEM_FOLDERS, follow_links};

/// A folder in the container's own new `/dev`.
pub(crate) const STAGE: &str = "/dev/.mounts";
/// The files in `/proc` that runc lets a mount replace, for lxcfs and the like.
const REPLACEABLE: [&str; 11] = [
    "/proc/cpuinfo",
    "/proc/diskstats",
    "/proc/loadavg",
    "/proc/meminfo",
    "/proc/net/dev",
    "/proc/slabinfo",
    "/proc/stat",
    "/proc/swaps",
    "/proc/sys/crypto/fips_enabled",
    "/proc/sys/kernel/ns_last_pid",
    "/proc/uptime",
];
/// The devices that the runtime makes after the mounts. It hides paths behind the first, and fails if one exists.
const DEVICES: [&str; 7] =
    ["/dev/null", "/dev/zero", "/dev/full", "/dev/tty", "/dev/random", "/dev/urandom", "/dev/ptmx"];

/// The files that decide about the targets.
pub(crate) trait Files {
    /// Returns the target of a link in the image, and `None` for everything else.
    fn link(&self, path: &Path) -> Option<PathBuf>;
    /// Whether a path of the host is in a procfs.
    fn is_in_procfs(&self, source: &Path) -> bool;
}

/// Replaces each destination by the path that the image's links lead to, and sorts the mounts, outer ones first.
pub(crate) fn resolve(mounts: &mut [SpecMount], files: &dyn Files) -> Result<()> {
    let depth = |mount: &SpecMount| mount.destination.components().count();
    mounts.sort_by_key(depth);
    let mut covered = Vec::from(SYSTEM_FOLDERS.map(PathBuf::from));
    for mount in mounts.iter_mut() {
        let refusal = |why: &str| EngineError::Invalid(format!("cannot mount {}: {why}", mount.destination.display()));
        // A link that a mount will cover leads nowhere.
        let is_covered = |path: &Path| covered.iter().any(|outer| path != outer && path.starts_with(outer));
        let target = follow_links(&mount.destination, |path| files.link(path).filter(|_| !is_covered(path)))
            .ok_or_else(|| refusal("too many levels of links"))?;
        let may_be_in_proc =
            || mount.is_bind() && (REPLACEABLE.map(Path::new).contains(&&*target) || files.is_in_procfs(&mount.source));
        if target == Path::new("/") || target.starts_with(STAGE) || (target.starts_with("/proc") && !may_be_in_proc()) {
            return Err(refusal(&format!("nothing may cover {} in a container", target.display())));
        }
        covered.push(target.clone());
        mount.destination = target;
    }
    mounts.sort_by_key(depth);
    Ok(())
}

impl Files for RootDir {
    fn link(&self, path: &Path) -> Option<PathBuf> {
        Self::link(self, path)
    }

    fn is_in_procfs(&self, source: &Path) -> bool {
        rustix::fs::statfs(source).is_ok_and(|system| system.f_type == rustix::fs::PROC_SUPER_MAGIC)
    }
}

/// Returns the positions of the mounts that must wait in [`STAGE`]: those on `/dev` or one of its [`DEVICES`], and
/// all below such a `/dev` or below a bind.
pub(crate) fn staged(mounts: &[SpecMount]) -> Vec<usize> {
    let dev = Path::new("/dev");
    let is_outer = |mount: &&SpecMount| mount.is_bind() || mount.destination == dev;
    let is_staged = |position: &usize| {
        let target = &mounts[*position].destination;
        target == dev
            || DEVICES.map(Path::new).contains(&&**target)
            || mounts[..*position].iter().filter(is_outer).any(|outer| target.starts_with(&outer.destination))
    };
    (0..mounts.len()).filter(is_staged).collect()
}

/// Redirects the last mounts of a runtime spec, which are `mounts`. Returns where each must be moved from and to.
pub(crate) fn stage(spec: &mut serde_json::Value, mounts: &[SpecMount]) -> Vec<(String, String)> {
    let Some(all) = spec["mounts"].as_array_mut() else { return Vec::new() };
    let first = all.len() - mounts.len();
    let moves = staged(mounts).into_iter().map(|position| {
        let place = format!("{STAGE}/{position}");
        all[first + position]["destination"] = place.as_str().into();
        (place, mounts[position].destination.to_string_lossy().into_owned())
    });
    moves.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Image;

    impl Files for Image {
        fn link(&self, path: &Path) -> Option<PathBuf> {
            let links = [
                ("/var/run", "../run"),
                ("/top", "../../.."),
                ("/devices", "/dev"),
                ("/settings", "/proc/sys"),
                ("/data/covered", "/proc"),
                ("/circle", "circle"),
            ];
            links.into_iter().find(|(own, _)| Path::new(own) == path).map(|(_, target)| target.into())
        }

        fn is_in_procfs(&self, source: &Path) -> bool {
            source.starts_with("/proc")
        }
    }

    /// Returns the targets in their order, with `*` for a staged one.
    fn targets(source: &str, destinations: &[&str]) -> Result<String> {
        let mut mounts = Vec::from_iter(destinations.iter().map(|path| SpecMount::bind(path, source, "", false)));
        resolve(&mut mounts, &Image)?;
        let mark = |position| if staged(&mounts).contains(&position) { "*" } else { "" };
        let shown = mounts.iter().enumerate().map(|(at, mount)| format!("{}{}", mount.destination.display(), mark(at)));
        Ok(Vec::from_iter(shown).join(" "))
    }

    #[test]
    fn a_mount_follows_the_images_links_and_waits_if_it_is_on_dev_or_in_a_volume() {
        let cases: [(&[&str], &str); 6] = [
            (&["/var/run/app"], "/run/app"),
            (&["/top/new"], "/new"),
            (&["/data/covered", "/data"], "/data /data/covered*"),
            (&["/run/app", "/top/var/run"], "/run /run/app*"),
            (&["/devices", "/dev/shm"], "/dev* /dev/shm*"),
            (&["/dev/shm", "/proc/meminfo"], "/dev/shm /proc/meminfo"),
        ];
        for (destinations, expected) in cases {
            assert_eq!(targets("/volume", destinations).unwrap(), expected);
        }
    }

    #[test]
    fn no_mount_covers_the_root_or_proc() {
        for destination in ["/top", "/proc", "/proc/sys", "/settings/kernel", "/data/covered", "/circle", STAGE] {
            let error = targets("/volume", &[destination]).unwrap_err().to_string();
            assert!(error.starts_with(&format!("cannot mount {destination}: ")), "{error}");
        }
        assert_eq!(targets("/proc", &["/proc"]).unwrap(), "/proc");
    }
}
