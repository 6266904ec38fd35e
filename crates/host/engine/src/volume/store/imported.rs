//! Gives imported files to the user of the first task that writes to them. They arrive with the owner that they had on
//! a laptop, who is nobody in the container.
//!
//! An import leaves a note beside the files. The first writer records its decision there, so that the next start
//! completes the work after a crash, and removes the note at the end.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::{AtFlags, FileType, Gid, Mode, OFlags, Uid};
use serde::{Deserialize, Serialize};
use skep_os::try_blocking;

use super::markers::sync;
use super::{ScratchFolder, VolumeStore, write_json};
use crate::volume::{Result, VolumeError};

pub(super) const IMPORT_NOTE: &str = "imported.json";

/// The files of the users `from` go to another user and group. The note has `null` until that is decided.
#[derive(Serialize, Deserialize)]
struct Handover {
    from: BTreeSet<u32>,
    uid: u32,
    gid: u32,
}

impl ScratchFolder {
    /// Marks the folder's files as imported. Blocks.
    pub fn note_import(&self) -> Result<()> {
        write_json(&self.path().join(IMPORT_NOTE), &None::<Handover>)
    }
}

impl VolumeStore {
    /// Whether the volume was imported, and no task has written to it since.
    pub(crate) fn awaits_owner(&self, name: &str) -> bool {
        self.folder(name).is_ok_and(|folder| folder.join(IMPORT_NOTE).exists())
    }

    /// `data` is the folder at which the caller has mounted the volume for writing.
    pub(crate) async fn give_imported(&self, name: &str, data: &Path, uid: u32, gid: u32) -> Result<()> {
        let (folder, data, entry) = (self.folder(name)?, data.to_owned(), self.entry(name)?);
        let _alone = entry.busy.lock().await;
        try_blocking(move || give(&folder, &data, uid, gid)).await
    }
}

fn give(folder: &Path, data: &Path, uid: u32, gid: u32) -> Result<()> {
    let note = folder.join(IMPORT_NOTE);
    let mut handover: Option<Handover> = match fs::read(&note) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        read => serde_json::from_slice(&read.map_err(VolumeError::io("read", &note))?).unwrap_or_default(),
    };
    if handover.is_none() {
        handover = decide(data, uid, gid).map_err(VolumeError::io("read", data))?;
        write_json(&note, &handover)?;
    }
    if let Some(handover) = handover {
        let given = File::open(data).and_then(|top| hand_over(&OwnedFd::from(top), &handover));
        given.and_then(|()| skep_os::sync::file_system(data)).map_err(VolumeError::io("change the owner of", data))?;
    }
    fs::remove_file(&note).map_err(VolumeError::io("remove", &note))?;
    sync(folder)
}

/// Root can write anyway. If the user has the top folder or anything in it, the owners are those of a server.
fn decide(data: &Path, uid: u32, gid: u32) -> io::Result<Option<Handover>> {
    // An archive need not have an entry for its top folder, which is then root's.
    let mut from = BTreeSet::from([fs::metadata(data)?.uid()]);
    for entry in fs::read_dir(data)? {
        from.insert(entry?.metadata()?.uid());
    }
    let can_write = uid == 0 || from.contains(&uid);
    Ok((!can_write).then_some(Handover { from, uid, gid }))
}

/// `pinned` is a file, a folder, or a link itself. An import limits the depth of its folders.
fn hand_over(pinned: &OwnedFd, handover: &Handover) -> io::Result<()> {
    let status = rustix::fs::fstat(pinned)?;
    if FileType::from_raw_mode(status.st_mode) == FileType::Directory {
        for entry in fs::read_dir(format!("/proc/self/fd/{}", pinned.as_raw_fd()))? {
            let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            match rustix::fs::openat(pinned, entry?.file_name(), flags, Mode::empty()) {
                Err(rustix::io::Errno::NOENT) => {}
                opened => hand_over(&opened?, handover)?,
            }
        }
    }
    if handover.from.contains(&status.st_uid) {
        let (uid, gid) = (Uid::from_raw(handover.uid), Gid::from_raw(handover.gid));
        rustix::fs::chownat(pinned, "", Some(uid), Some(gid), AtFlags::EMPTY_PATH | AtFlags::SYMLINK_NOFOLLOW)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{lchown, symlink};

    use super::*;

    const PATHS: [&str; 6] = ["data", "data/inner", "data/inner/own", "data/inner/other", "data/link", "outside"];

    /// Makes [`PATHS`] with these owners, and returns their owners after the start of a task of `user`.
    fn after_start(owners: [u32; 6], note: Option<&Handover>, user: u32) -> [u32; 6] {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        fs::create_dir_all(path("data/inner")).unwrap();
        for file in ["data/inner/own", "data/inner/other", "outside"] {
            fs::write(path(file), "").unwrap();
        }
        symlink("../outside", path("data/link")).unwrap();
        for (name, owner) in PATHS.iter().zip(owners) {
            lchown(path(name), Some(owner), None).unwrap();
        }
        write_json(&path(IMPORT_NOTE), &note).unwrap();
        // Only the first writer counts.
        for user in [user, 77] {
            give(folder.path(), &path("data"), user, user).unwrap();
        }
        PATHS.map(|name| fs::symlink_metadata(path(name)).unwrap().uid())
    }

    #[test]
    fn imported_files_go_to_their_first_writer_unless_it_has_some_already() {
        let of_laptop = [501, 501, 501, 7, 501, 501];
        assert_eq!(after_start(of_laptop, None, 33), [33, 33, 33, 7, 33, 501]);
        assert_eq!(after_start(of_laptop, None, 0), of_laptop);
        let without_top_folder = [0, 501, 501, 7, 501, 501];
        assert_eq!(after_start(without_top_folder, None, 33), [33, 33, 33, 7, 33, 501]);
        let of_server = [0, 33, 33, 0, 0, 0];
        assert_eq!(after_start(of_server, None, 33), of_server);
    }

    #[test]
    fn a_change_of_owners_that_a_crash_has_interrupted_is_completed() {
        let begun = Some(Handover { from: [501].into(), uid: 33, gid: 33 });
        assert_eq!(after_start([501, 33, 33, 7, 501, 501], begun.as_ref(), 33), [33, 33, 33, 7, 33, 501]);
    }
}
