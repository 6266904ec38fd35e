//! Makes a volume writable for the users of a Kubernetes pod, as `fsGroup` asks.
//!
//! Other containers may change the volume meanwhile, so every file is reached through a descriptor, and no symbolic
//! link can lead outside.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, ResolveFlags};
use skep_model::kubernetes::pod_setup::FsGroup;

/// Limit of nested folders. Each level keeps two descriptors open.
const MAX_DEPTH: usize = 256;
/// The bits that are added to modes. A folder passes its group on to new files.
const FILE_BITS: u32 = 0o660;
const FOLDER_BITS: u32 = 0o2770;

/// Gives all files to the group. Without one, a new volume is opened to all users, as local volumes in Kubernetes are.
pub(crate) fn share(volume: &Path, group: Option<FsGroup>) -> io::Result<()> {
    let top = fs::metadata(volume)?;
    match group {
        Some(FsGroup { id, trusts_top: true }) if top.gid() == id && top.mode() & FOLDER_BITS == FOLDER_BITS => Ok(()),
        Some(group) => give(&volume.join("."), group.id, 0),
        None if top.uid() == 0 && top.mode() & 0o7777 == 0o755 && fs::read_dir(volume)?.next().is_none() => {
            fs::set_permissions(volume, Permissions::from_mode(0o777))
        }
        None => Ok(()),
    }
}

/// A folder comes after its entries, so the top has the group only when all is done.
fn give(path: &Path, group: u32, depth: usize) -> io::Result<()> {
    if depth > MAX_DEPTH {
        return Err(io::Error::other(format!("it has more than {MAX_DEPTH} levels of folders")));
    }
    let file = File::from(rustix::fs::open(path, OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?);
    let metadata = file.metadata()?;
    if metadata.is_dir() {
        for entry in fs::read_dir(path_of(&file))? {
            match give(&entry?.path(), group, depth + 1) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                Ok(()) | Err(_) => {}
            }
        }
    }
    let mode = metadata.mode() | if metadata.is_dir() { FOLDER_BITS } else { FILE_BITS };
    if metadata.is_symlink() || (metadata.gid() == group && metadata.mode() == mode) {
        return Ok(());
    }
    chown(path_of(&file), None, Some(group))?;
    fs::set_permissions(path_of(&file), Permissions::from_mode(mode))
}

/// Creates the missing folders of a subpath, with the mode of the volume's top.
pub(crate) fn create_subpath(volume: &Path, subpath: &str) -> io::Result<()> {
    let top = File::from(rustix::fs::open(volume, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?);
    let open = |path: &Path| {
        let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS;
        rustix::fs::openat2(&top, path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), resolve).map(File::from)
    };
    let mut reached = PathBuf::from(".");
    for name in Path::new(subpath) {
        let parent = open(&reached)?;
        reached.push(name);
        match rustix::fs::mkdirat(&parent, name, Mode::RWXU) {
            Ok(()) => fs::set_permissions(path_of(&open(&reached)?), top.metadata()?.permissions())?,
            Err(rustix::io::Errno::EXIST) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

fn path_of(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}
