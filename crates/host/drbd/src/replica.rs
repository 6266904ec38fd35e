//! This host's copies of replicated volumes: lists them, and gives access to the files and the DRBD device of each
//! copy.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use rustix::fs::FallocateFlags;
use skep_model::data::volume::replication::{CopyContent, CopyNote, DrbdDevice};
use skep_os::locked;

use crate::error::{Context, Error, Result, if_found};
use crate::file_system::FileSystem;
use crate::folder::{DATA, Folder, META, NOTE, PARTIAL, make_private};
use crate::helper::RESOURCE_PREFIX;
use crate::programs::Queue;
use crate::resource::Resource;
use crate::{minors, note, status};

const MAX_KEY_BYTES: usize = 100;

#[derive(Clone)]
pub struct Replicas {
    /// The folder of the copies. It may be a disk of its own, which fails or is mounted late.
    area: PathBuf,
    /// The folder for facts that count until the host boots.
    run: PathBuf,
    helper: PathBuf,
}

/// A copy, which need not exist. The host has one such value for each key.
pub struct Replica {
    host: Replicas,
    key: String,
    folder: Folder,
    minor: Mutex<Option<u32>>,
    /// A file that repeats the last durable note, so that a new daemon can end a device whose disk has failed.
    spare_note: PathBuf,
    resource_queue: Queue,
    /// The programs in this queue may hang until one in the other ends a freeze.
    file_queue: Queue,
}

/// A key is a volume's id and an epoch.
fn is_key(text: &str) -> bool {
    let Some((id, epoch)) = text.split_once('-') else { return false };
    let consists_of =
        |part: &str, is_allowed: fn(&u8) -> bool| !part.is_empty() && part.as_bytes().iter().all(is_allowed);
    text.len() <= MAX_KEY_BYTES && consists_of(id, u8::is_ascii_alphanumeric) && consists_of(epoch, u8::is_ascii_digit)
}

impl Replicas {
    pub fn new(data_root: &Path, exec_root: &Path) -> Self {
        Self { area: data_root.join("replicated"), run: exec_root.join("drbd"), helper: data_root.join("drbd-helper") }
    }

    /// Lists the copies that the kernel may have, without reading their disk.
    pub fn attached_keys(&self) -> Result<Vec<String>> {
        Ok(minors::claims(&self.run)?.into_keys().collect())
    }

    /// Lists the copies on the disk, and those of which only a partial folder is left.
    pub fn stored_keys(&self) -> Result<Vec<String>> {
        let entries = if_found(fs::read_dir(&self.area)).context("read", &self.area)?;
        let names = entries.into_iter().flatten().flatten().filter_map(|entry| entry.file_name().into_string().ok());
        let keys = names.map(|name| name.trim_end_matches(&format!(".{PARTIAL}")).to_owned());
        Ok(keys.filter(|key| is_key(key)).collect())
    }

    /// Lists the copies that hold a volume's present data, each with the file of its ext4 file system.
    pub fn data_files(&self) -> Result<Vec<(CopyNote, PathBuf)>> {
        let folders = self.stored_keys()?.into_iter().map(|key| Folder::new(&self.area, &key).path);
        let copies = folders.filter_map(|folder| Some((note::read(&folder.join(NOTE)).ok()??, folder.join(DATA))));
        Ok(copies.filter(|(note, _)| note.content == CopyContent::Data && note.set_aside_at.is_none()).collect())
    }

    /// Takes all devices out of the kernel, on a host whose daemon and containers have ended. The files stay.
    pub fn tear_down(&self, unmount: impl FnOnce()) -> Result<()> {
        let replicas = self.attached_keys()?.iter().map(|key| self.open(key)).collect::<Result<Vec<_>>>()?;
        for replica in &replicas {
            if replica.device()?.is_some_and(|device| device.is_frozen) {
                replica.resource()?.disconnect()?;
                replica.resource()?.abort()?;
            }
        }
        unmount();
        for replica in &replicas {
            if replica.device()?.is_some() {
                let resource = replica.resource()?;
                resource.demote()?;
                resource.disconnect()?;
                resource.down()?;
            }
        }
        Ok(())
    }

    pub fn open(&self, key: &str) -> Result<Replica> {
        if !is_key(key) {
            return Err(Error::InvalidKey(key.to_owned()));
        }
        make_private(&self.run)?;
        let in_run = |extension| self.run.join(key).with_extension(extension);
        Ok(Replica {
            host: self.clone(),
            key: key.to_owned(),
            folder: Folder::new(&self.area, key),
            minor: Mutex::new(minors::claims(&self.run)?.remove(key)),
            spare_note: in_run("note"),
            resource_queue: Queue(in_run("resource-lock")),
            file_queue: Queue(in_run("file-lock")),
        })
    }
}

impl Replica {
    pub fn key(&self) -> &str {
        &self.key
    }

    fn minor(&self) -> Option<u32> {
        *locked(&self.minor)
    }

    /// Returns once no program of an earlier daemon can change the resource any more.
    pub fn await_programs(&self) -> Result<()> {
        self.resource_queue.await_turn().map(drop)
    }

    /// Returns the durable note. If there is no such copy, it removes the remains of one, and returns `None`.
    pub fn recover(&self) -> Result<Option<CopyNote>> {
        if self.device()?.is_some() {
            if let Ok(Some(note)) = note::read(&self.spare_note) {
                return Ok(Some(note));
            }
        } else if !self.folder.path.try_exists().context("examine", &self.folder.path)? {
            return self.folder.remove_partial().map(|()| None);
        }
        self.read_note().map(Some)
    }

    fn read_note(&self) -> Result<CopyNote> {
        let path = self.folder.path.join(NOTE);
        note::read(&path).context("read", &path)?.ok_or(Error::DamagedNote(path))
    }

    pub fn store_note(&self, note: &CopyNote) -> Result<()> {
        let path = self.folder.path.join(NOTE);
        note::write(&path, note).context("write", &path)?;
        note::write(&self.spare_note, note).context("write", &self.spare_note)
    }

    pub fn device(&self) -> Result<Option<DrbdDevice>> {
        self.minor().map_or(Ok(None), status::read)
    }

    pub fn resource(&self) -> Result<Resource<'_>> {
        let (name, minor) = (format!("{RESOURCE_PREFIX}{}", self.key), self.minor().ok_or(Error::NoDevice)?);
        Ok(Resource { name, minor, queue: &self.resource_queue, helper: &self.host.helper })
    }

    pub fn file_system(&self) -> Result<FileSystem<'_>> {
        Ok(FileSystem { minor: self.minor().ok_or(Error::NoDevice)?, queue: &self.file_queue })
    }

    /// Makes the copy with this note, or nothing. It never replaces a folder that has files.
    pub fn create(&self, note: &CopyNote) -> Result<()> {
        self.folder.create(note)
    }

    /// Gives the files to the kernel, as a disconnected secondary.
    pub fn attach(&self) -> Result<()> {
        note::write(&self.spare_note, &self.read_note()?).context("write", &self.spare_note)?;
        if self.minor().is_none() {
            *locked(&self.minor) = Some(minors::claim(&self.host.run, &self.key)?);
        }
        self.resource()?.attach(&self.folder.path.join(DATA), &self.folder.path.join(META))
    }

    /// Allocates room behind the data's end.
    pub fn reserve(&self, bytes: u64) -> Result<()> {
        self.folder.enlarge(bytes, FallocateFlags::KEEP_SIZE)
    }

    /// Lengthens the data's file and its loop device.
    pub fn extend(&self, bytes: u64) -> Result<()> {
        self.folder.enlarge(bytes, FallocateFlags::empty())?;
        self.resource()?.lengthen_disk()
    }

    /// Deletes a copy that the kernel does not have.
    pub fn delete(&self) -> Result<()> {
        self.folder.delete()?;
        for path in [&self.spare_note, &self.resource_queue.0, &self.file_queue.0] {
            if_found(fs::remove_file(path)).context("remove", path)?;
        }
        locked(&self.minor).take().map_or(Ok(()), |minor| minors::release(&self.host.run, minor))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_neither_a_path_nor_an_option() {
        assert!(is_key(&skep_model::data::volume::Marker { id: skep_model::VolumeId::from_bits(7), epoch: 3 }.key()));
        for text in ["", "-1", "a-", "../a-1", "a-1 --force", "lost+found"] {
            assert!(!is_key(text), "{text}");
        }
    }

    #[test]
    fn a_partial_folder_is_removed_and_one_without_a_note_is_kept() {
        let root = tempfile::tempdir().unwrap();
        let replicas = Replicas::new(root.path(), root.path());
        for name in ["a-1.partial", "a-2", "lost+found"] {
            make_private(&replicas.area.join(name)).unwrap();
        }
        assert_eq!(replicas.stored_keys().unwrap().len(), 2);
        assert_eq!(replicas.open("a-1").unwrap().recover().unwrap(), None);
        assert!(replicas.open("a-2").unwrap().recover().is_err());
        assert_eq!(replicas.stored_keys().unwrap(), ["a-2"]);
    }
}
