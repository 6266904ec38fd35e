//! The signals, file modes and paths that differ between Linux, macOS and Windows.
//!
//! skep's Compose parser knows only paths with slashes, so on Windows this module converts `C:\shop` to `/c/shop` and
//! back.

#[cfg(any(test, not(target_os = "linux")))]
pub(crate) mod plain_folder;

use std::fs::{File, Metadata};
use std::io;
use std::path::PathBuf;

#[cfg(not(target_os = "linux"))]
pub(crate) use plain_folder as folder;
#[cfg(target_os = "linux")]
pub(crate) use skep_tarball::folder;

pub(crate) use self::own::{Interrupts, hangups, inode, interrupts, mode, owner, terminations, unbuffered};

#[cfg(unix)]
mod own {
    use std::os::unix::fs::MetadataExt;

    pub(crate) use tokio::signal::unix::Signal as Interrupts;
    use tokio::signal::unix::{SignalKind, signal};

    use super::{File, Metadata, io};

    pub(crate) fn interrupts() -> io::Result<Interrupts> {
        signal(SignalKind::interrupt())
    }

    pub(crate) fn hangups() -> io::Result<Interrupts> {
        signal(SignalKind::hangup())
    }

    pub(crate) fn terminations() -> io::Result<Interrupts> {
        signal(SignalKind::terminate())
    }

    pub(crate) fn unbuffered(stream: impl std::os::fd::AsFd) -> io::Result<File> {
        stream.as_fd().try_clone_to_owned().map(File::from)
    }

    pub(crate) fn mode(file: &Metadata) -> u32 {
        file.mode() & 0o7777
    }

    pub(crate) fn inode(file: &Metadata) -> u64 {
        file.ino()
    }

    /// The user and the group to whom a file was given. Those of the caller count as root.
    pub(crate) fn owner(file: &Metadata) -> (u32, u32) {
        let unless_own = |id: u32, own: u32, of_sudo: &str| {
            if id == own || std::env::var(of_sudo) == Ok(id.to_string()) { 0 } else { id }
        };
        let uid = unless_own(file.uid(), rustix::process::geteuid().as_raw(), "SUDO_UID");
        (uid, unless_own(file.gid(), rustix::process::getegid().as_raw(), "SUDO_GID"))
    }
}

#[cfg(windows)]
mod own {
    pub(crate) use tokio::signal::windows::{
        CtrlC as Interrupts, ctrl_c as interrupts, ctrl_close as hangups, ctrl_close as terminations,
    };

    use super::{File, Metadata, io};

    pub(crate) fn unbuffered(stream: impl std::os::windows::io::AsHandle) -> io::Result<File> {
        stream.as_handle().try_clone_to_owned().map(File::from)
    }

    /// Windows does not know which files are scripts, so all can be run, as with docker.
    pub(crate) fn mode(_file: &Metadata) -> u32 {
        0o755
    }

    pub(crate) fn inode(_file: &Metadata) -> u64 {
        0
    }

    pub(crate) fn owner(_file: &Metadata) -> (u32, u32) {
        (0, 0)
    }
}

/// Converts a path of this system for the loader.
pub(crate) fn to_slashes(path: &str) -> String {
    if cfg!(windows) { from_windows(path) } else { path.to_owned() }
}

/// Converts a path of the loader for this system.
pub(crate) fn to_native(path: &str) -> PathBuf {
    if cfg!(windows) { to_windows(path).into() } else { path.into() }
}

fn from_windows(path: &str) -> String {
    let path = path.trim_start_matches(r"\\?\").replace('\\', "/");
    match path.as_bytes() {
        [drive, b':', ..] => format!("/{}{}", char::from(drive.to_ascii_lowercase()), &path[2..]),
        // A share's root has two names, and the loader looks at each folder on the way.
        [b'/', b'/', ..] => format!("/unc:{}", path[2..].replacen('/', ":", 1)),
        _ => path,
    }
}

fn to_windows(path: &str) -> String {
    match (path.as_bytes(), path.strip_prefix("/unc:")) {
        (_, Some(share)) => format!("//{}", share.replacen(':', "/", 1)),
        ([b'/', drive] | [b'/', drive, b'/', ..], _) => {
            format!("{}:/{}", char::from(*drive), path.get(3..).unwrap_or_default())
        }
        _ => path.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_of_windows_pass_the_loader() {
        for (given, loaded, opened) in [
            (r"C:\my shop\a", "/c/my shop/a", "c:/my shop/a"),
            ("D:", "/d", "d:/"),
            (r"\\nas\code\shop", "/unc:nas:code/shop", "//nas/code/shop"),
            (r".\prod.yaml", "./prod.yaml", "./prod.yaml"),
        ] {
            assert_eq!([from_windows(given), to_windows(loaded)], [loaded, opened]);
        }
    }
}
