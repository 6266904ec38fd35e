//! Lists, reads and writes the files of a volume for the API. Containers have made these files, so they are not
//! trusted: no link may lead out of the volume, and no device or pipe is opened.

use std::fs::{self, File, Permissions};
use std::io::{self, Read};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;
use skep_model::Timestamp;
use skep_model::data::seed::{Survey, SurveyQuery};
use skep_os::file::{Durability, put_in_place};

use super::Result;
use super::error::VolumeError;
use super::store::VolumeStore;
use super::types::Access;
use crate::boxed;
use crate::rootfs::RootDir;

const MAX_LISTED: usize = 10_000;

pub struct VolumeFile {
    pub name: String,
    /// `directory`, `file`, `link` or `special`.
    pub r#type: &'static str,
    pub size: u64,
    pub modified_at: String,
}

/// Keeps a volume mounted and in use. Its methods block.
pub struct VolumeFiles {
    store: VolumeStore,
    name: String,
    /// Stands for a container's id.
    user: String,
    root: PathBuf,
    runtime: tokio::runtime::Handle,
}

impl Drop for VolumeFiles {
    fn drop(&mut self) {
        let (store, name, user) = (self.store.clone(), self.name.clone(), self.user.clone());
        self.runtime.spawn(async move {
            if let Err(error) = store.unmount(&name, &user).await {
                tracing::warn!(%error, volume = name, "cannot unmount a volume");
            }
            store.dereference(&user);
        });
    }
}

impl VolumeFiles {
    #[boxed]
    pub async fn open(store: &VolumeStore, name: &str) -> Result<Self> {
        let (user, runtime) = (format!("files-{:016x}", rand::random::<u64>()), tokio::runtime::Handle::current());
        store.reference(name, &user)?;
        let mut files = Self { store: store.clone(), name: name.to_owned(), user, root: PathBuf::new(), runtime };
        files.root = store.mount(name, &files.user, Access::Read, None).await?;
        Ok(files)
    }

    pub fn list(&self, path: &Path) -> Result<Vec<VolumeFile>> {
        let describe = |entry: fs::DirEntry| {
            let facts = entry.metadata().ok()?;
            let types = [(facts.is_dir(), "directory"), (facts.is_file(), "file"), (facts.is_symlink(), "link")];
            Some(VolumeFile {
                name: entry.file_name().to_string_lossy().into_owned(),
                r#type: types.iter().find(|(is, _)| *is).map_or("special", |(_, name)| name),
                size: facts.len(),
                modified_at: Timestamp::from_secs(facts.mtime()).to_string(),
            })
        };
        self.inside("list", path, |root| {
            Ok(fs::read_dir(path_of(&root.directory(path)?))?.flatten().filter_map(describe).take(MAX_LISTED).collect())
        })
    }

    /// Compares the volume with the record of its shipped files.
    pub fn survey(&self, query: &SurveyQuery) -> Result<Survey> {
        self.inside("compare the files", Path::new("/"), |_| crate::shipped::survey(&self.root, query))
    }

    pub fn read(&self, path: &Path) -> Result<File> {
        self.inside("read", path, |root| {
            let found = root.open_inside(path, OFlags::PATH)?;
            if fs::metadata(path_of(&found))?.is_file() { File::open(path_of(&found)) } else { Err(not_regular()) }
        })
    }

    /// Replaces a file when all of `input` is on disk. It keeps its owner and mode; a new file gets the directory's
    /// owner. Waits for the thaw if the volume is frozen.
    pub fn write(&self, path: &Path, input: &mut dyn Read, length: Option<u64>) -> Result<()> {
        let (gate, volumes) = (self.store.gate(), [self.name.clone()].into());
        let _pass = gate.try_enter(&volumes).unwrap_or_else(|| self.runtime.block_on(gate.enter(&volumes)));
        self.store.begin_writing(&self.name, &self.user)?;
        self.inside("write", path, |root| {
            let (parent, name) = path.parent().zip(path.file_name()).ok_or_else(not_regular)?;
            let open = root.directory(parent)?;
            let directory = path_of(&open);
            let (mode, owner) = match fs::symlink_metadata(directory.join(name)) {
                Ok(old) if old.is_file() => (old.mode() & 0o777, old),
                Ok(_) => return Err(not_regular()),
                Err(_) => (0o644, fs::metadata(&directory)?),
            };
            let mut draft = tempfile::Builder::new().prefix(".upload-").tempfile_in(&directory)?;
            let copied = io::copy(input, draft.as_file_mut())?;
            if length.is_some_and(|length| length != copied) {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            draft.as_file().set_permissions(Permissions::from_mode(mode))?;
            fchown(&draft, Some(owner.uid()), Some(owner.gid()))?;
            put_in_place(draft.as_file(), draft.path(), &directory.join(name), Durability::Synced)
        })?;
        self.store.check_open(&self.name)
    }

    fn inside<T>(&self, action: &str, path: &Path, work: impl FnOnce(RootDir) -> io::Result<T>) -> Result<T> {
        RootDir::open(&self.root).and_then(work).map_err(|error| {
            let text = format!("cannot {action} {} in volume {}: {error}", path.display(), self.name);
            match error.kind() {
                io::ErrorKind::NotFound => VolumeError::NotFound(text),
                io::ErrorKind::InvalidInput | io::ErrorKind::NotADirectory => VolumeError::Invalid(text),
                _ => VolumeError::Internal(text),
            }
        })
    }
}

/// A path that leads to an open file, wherever that is moved.
fn path_of(file: &OwnedFd) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

fn not_regular() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, "it is not a regular file")
}
