//! Creates, enlarges and deletes the files that back this host's copy of a replicated volume. Each copy has its own
//! folder.

use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Mutex;

use rustix::fs::{FallocateFlags, IFlags, fallocate, ioctl_getflags, ioctl_setflags, statvfs};
use skep_model::data::volume::replication::CopyNote;
use skep_model::data::volume::replication::labels::MAX_BYTES;
use skep_os::file::{create_new, sync_directory};
use skep_os::locked;

use crate::error::{Context, Error, Result, if_found};
use crate::note;
use crate::programs::DRBDMETA;

pub(crate) const DATA: &str = "data.img";
pub(crate) const META: &str = "meta.img";
pub(crate) const NOTE: &str = "note";
/// A folder has this extension while it is being made or deleted.
pub(crate) const PARTIAL: &str = "partial";

const MIB: u64 = 1 << 20;
/// DRBD needs a bit for each 4 KiB of the largest device, and 36 KiB more.
const META_BYTES: u64 = MAX_BYTES / 4096 / 8 + MIB;
/// An allocation leaves this much free for the rest of the host.
const MARGIN_BYTES: u64 = 512 * MIB;
/// Writes to a file wait during an allocation, so it is made in pieces.
const PIECE_BYTES: u64 = 256 * MIB;

/// Two allocations must not count on the same free room.
static ALLOCATING: Mutex<()> = Mutex::new(());

pub(crate) struct Folder {
    /// The folder of all copies.
    area: PathBuf,
    pub(crate) path: PathBuf,
}

pub(crate) fn make_private(folder: &Path) -> Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(folder).context("create", folder)
}

/// Allocates room from the file's end up to `bytes`.
fn allocate(path: &Path, bytes: u64, flags: FallocateFlags) -> Result<()> {
    let file = File::options().write(true).open(path).context("open", path)?;
    let length = file.metadata().context("examine", path)?.len();
    for start in (length..bytes).step_by(PIECE_BYTES as usize) {
        fallocate(&file, flags, start, PIECE_BYTES.min(bytes - start)).context("allocate", path)?;
    }
    file.sync_all().context("sync", path)
}

fn fill(draft: &Path, note: &CopyNote) -> Result<()> {
    make_private(draft)?;
    // Without this flag, which the files inherit, btrfs needs new room for each write. Other file systems lack it.
    let folder = File::open(draft).context("open", draft)?;
    let _ = ioctl_getflags(&folder).and_then(|flags| ioctl_setflags(&folder, flags | IFlags::NOCOW));
    let (data, meta) = (draft.join(DATA), draft.join(META));
    for (path, bytes) in [(&data, note.bytes), (&meta, META_BYTES)] {
        create_new(path, 0o600).context("create", path)?;
        allocate(path, bytes, FallocateFlags::empty())?;
    }
    let word = OsStr::new;
    let arguments =
        [word("--force"), word("-"), word("v08"), meta.as_os_str(), word("flex-external"), word("create-md")];
    DRBDMETA.run(arguments, Stdio::null())?;
    File::open(&meta).and_then(|file| file.sync_all()).context("sync", &meta)?;
    note::write(&draft.join(NOTE), note).context("write the note in", draft)?;
    folder.sync_all().context("sync", draft)
}

impl Folder {
    pub(crate) fn new(area: &Path, key: &str) -> Self {
        Self { area: area.to_owned(), path: area.join(key) }
    }

    pub(crate) fn create(&self, note: &CopyNote) -> Result<()> {
        let _alone = locked(&ALLOCATING);
        make_private(&self.area)?;
        self.remove_partial()?;
        self.check_room(note.bytes.saturating_add(META_BYTES))?;
        let draft = self.path.with_extension(PARTIAL);
        let made = fill(&draft, note).and_then(|()| fs::rename(&draft, &self.path).context("create", &self.path));
        made.inspect_err(|_| _ = self.remove_partial())?;
        self.area.ancestors().take(2).try_for_each(|folder| sync_directory(folder).context("sync", folder))
    }

    pub(crate) fn enlarge(&self, bytes: u64, flags: FallocateFlags) -> Result<()> {
        let _alone = locked(&ALLOCATING);
        let data = self.path.join(DATA);
        let allocated = data.metadata().context("examine", &data)?.blocks() * 512;
        if bytes > allocated {
            self.check_room((bytes - allocated).next_multiple_of(MIB))?;
        }
        allocate(&data, bytes, flags)
    }

    fn check_room(&self, bytes: u64) -> Result<()> {
        let disk = statvfs(&self.area).context("examine", &self.area)?;
        let needed = bytes.saturating_add(MARGIN_BYTES);
        if disk.f_bavail.saturating_mul(disk.f_frsize) < needed {
            return Err(Error::NoRoom { path: self.area.clone(), needed });
        }
        Ok(())
    }

    pub(crate) fn delete(&self) -> Result<()> {
        self.remove_partial()?;
        if_found(fs::rename(&self.path, self.path.with_extension(PARTIAL))).context("remove", &self.path)?;
        sync_directory(&self.area).context("sync", &self.area)?;
        self.remove_partial()
    }

    pub(crate) fn remove_partial(&self) -> Result<()> {
        let partial = self.path.with_extension(PARTIAL);
        if_found(fs::remove_dir_all(&partial)).context("remove", &partial).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn room_is_reserved_behind_the_end_and_only_if_the_disk_has_it() {
        let area = tempfile::tempdir().unwrap();
        let folder = Folder::new(area.path(), "a-1");
        make_private(&folder.path).unwrap();
        let data = File::create(folder.path.join(DATA)).unwrap();
        let sizes = || data.metadata().map(|found| (found.len() / MIB, found.blocks() * 512 / MIB)).unwrap();
        assert!(matches!(folder.enlarge(1 << 60, FallocateFlags::KEEP_SIZE), Err(Error::NoRoom { .. })));
        folder.enlarge(2 * MIB, FallocateFlags::KEEP_SIZE).unwrap();
        assert_eq!(sizes(), (0, 2));
        folder.enlarge(MIB, FallocateFlags::empty()).unwrap();
        assert_eq!(sizes(), (1, 2));
        folder.delete().unwrap();
        assert_eq!(area.path().read_dir().unwrap().count(), 0);
    }
}
