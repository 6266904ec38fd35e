//! Copies files into the file system of a build stage, by the rules of a Dockerfile's `COPY` and `ADD`.

use std::collections::{BTreeMap, HashMap};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{PermissionsExt, lchown, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{AtFlags, CWD, FileType, Mode, Timespec, Timestamps, XattrFlags};
use skep_build::step::Input;
use skep_build::tree::{Entry, Item, Kind, Match, Tree, is_directory, resolve, select};

use super::{Disk, Files, is_archive, unpack};

/// Mode of a parent directory that a copy has to create. `--chmod` can remove bits from it, but not add any.
const DIRECTORY_MODE: u32 = 0o755;
const THREADS: usize = 4;
/// Least number of files for which another thread is started.
const FILES_PER_THREAD: usize = 64;

/// The files that one source path of a `COPY`, an `ADD` or a mount selects.
#[derive(Clone)]
pub(crate) struct Selected {
    pub(crate) files: Arc<dyn Files>,
    pub(crate) matches: Vec<Match>,
    unpacks: bool,
}

impl Selected {
    pub(crate) fn new(files: Arc<dyn Files>, input: &Input) -> io::Result<Self> {
        Ok(Self { matches: select(&*files, &input.selection)?, files, unpacks: input.unpacks })
    }

    pub(crate) fn all(files: Arc<dyn Files>) -> io::Result<Self> {
        Self::new(files, &Input::path(Default::default(), "/"))
    }
}

/// The tree that a copy writes to. A copy never replaces a directory by a link, so a path that was resolved at its
/// start stays free of links.
pub(crate) struct Destination<'a> {
    tree: Disk,
    /// Owner of everything that is written, instead of that in the source.
    pub(crate) owner: Option<(u32, u32)>,
    pub(crate) chmod: &'a str,
}

impl Destination<'_> {
    pub(crate) fn new(root: &Path) -> Self {
        Self { tree: Disk::at(root), owner: None, chmod: "" }
    }

    /// Creates a directory with its missing parents, and returns its resolved path.
    pub(crate) fn make_directory(&self, path: &Path) -> io::Result<PathBuf> {
        let mut done = PathBuf::new();
        for name in &resolve(&self.tree, path)? {
            done.push(name);
            match self.tree.entry(&done)?.map(|entry| entry.kind) {
                Some(Kind::Directory) => {}
                Some(_) => {
                    let text = format!("/{} is not a directory", done.display());
                    return Err(io::Error::new(io::ErrorKind::NotADirectory, text));
                }
                None => {
                    let path = self.tree.location(&done);
                    let (uid, gid) = self.owner.unzip();
                    fs::create_dir(&path)?;
                    lchown(&path, uid, gid)?;
                    fs::set_permissions(&path, PermissionsExt::from_mode(self.new_directory_mode()))?;
                }
            }
        }
        Ok(done)
    }

    /// Returns the mode of a created parent directory. As in Docker, a symbolic `--chmod` does not affect it.
    fn new_directory_mode(&self) -> u32 {
        u32::from_str_radix(self.chmod, 8).map_or(DIRECTORY_MODE, |mode| mode & DIRECTORY_MODE)
    }

    /// Creates an empty file or directory, unless the path exists.
    pub(crate) fn make_mount_point(&self, path: &str, is_directory: bool) -> io::Result<()> {
        let path = resolve(&self.tree, Path::new(path))?;
        match (self.tree.entry(&path)?, path.parent()) {
            (None, Some(parent)) if !is_directory => {
                self.make_directory(parent)?;
                File::create_new(self.tree.location(&path)).map(drop)
            }
            (None, _) => self.make_directory(&path).map(drop),
            (Some(_), _) => Ok(()),
        }
    }

    pub(crate) fn copy(&self, inputs: &[Selected], destination: &str) -> io::Result<()> {
        let matches: Vec<_> =
            inputs.iter().flat_map(|input| input.matches.iter().map(move |found| (input, found))).collect();
        for (input, found) in &matches {
            let Some(top) = found.items.first() else { continue };
            let mut target = resolve(&self.tree, Path::new(destination))?;
            if input.unpacks && top.entry.kind == Kind::File && is_archive(&input.files.location(&top.path))? {
                let mut archive = File::open(input.files.location(&top.path))?;
                unpack(&mut archive, &self.tree.root, &self.make_directory(&target)?, self.owner)?;
                continue;
            }
            let is_file = top.entry.kind != Kind::Directory;
            if is_file && (destination.ends_with('/') || is_directory(&self.tree, &target)?) {
                target.push(&found.name);
            } else if is_file && matches.len() > 1 {
                return Err(io::Error::other(
                    "When using COPY with more than one source file, the destination must be a directory \
                     and end with a /",
                ));
            }
            self.make_directory(target.parent().unwrap_or(&target))?;
            self.copy_items(&*input.files, &found.items, &target)?;
        }
        Ok(())
    }

    /// Copies one file or directory to a new name in the root. Unlike with `COPY`, a directory keeps its attributes.
    pub(crate) fn replicate(&self, input: &Selected, name: &str) -> io::Result<()> {
        self.copy(std::slice::from_ref(input), name)?;
        match input.matches.first().and_then(|found| found.items.first()) {
            Some(top) => self.set_attributes(&self.tree.location(Path::new(name)), &top.entry),
            None => Ok(()),
        }
    }

    fn copy_items(&self, files: &dyn Files, items: &[Item], top: &Path) -> io::Result<()> {
        let mut directories: HashMap<&Path, PathBuf> = HashMap::new();
        let mut others = BTreeMap::new();
        let mut unfinished = Vec::new();
        for item in items {
            let parent = item.relative.parent().and_then(|parent| directories.get(parent));
            let target =
                parent.zip(item.relative.file_name()).map_or(top.to_owned(), |(parent, name)| parent.join(name));
            if item.entry.kind == Kind::Directory {
                // As in Docker, a directory's content is copied, but not its own owner and mode.
                let directory = self.make_directory(&target)?;
                unfinished.extend(parent.map(|_| (self.tree.location(&directory), &item.entry)));
                directories.insert(&item.relative, directory);
            } else {
                others.insert(target, item);
            }
        }
        let mut first_names = HashMap::new();
        let mut contents = Vec::new();
        let mut links = Vec::new();
        for (target, item) in &others {
            let first_name = item.entry.inode.map(|inode| *first_names.entry(inode).or_insert(target));
            match first_name.filter(|first| *first != target) {
                Some(first) => links.push((target, first)),
                None => contents.push((target, item)),
            }
        }
        let write = |(target, item): &(&PathBuf, &&Item)| {
            self.replace(target, &|path| {
                create(files, item, path).and_then(|()| self.set_attributes(path, &item.entry))
            })
        };
        // Each target is another name in a real directory, so the threads cannot redirect each other's writes.
        std::thread::scope(|scope| {
            let parts = contents.chunks(contents.len().div_ceil(THREADS).max(FILES_PER_THREAD));
            let threads: Vec<_> = parts.map(|part| scope.spawn(|| part.iter().try_for_each(write))).collect();
            threads
                .into_iter()
                .try_for_each(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
        })?;
        for (target, first) in links {
            self.replace(target, &|path| fs::hard_link(self.tree.location(first), path))?;
        }
        // Directories come last, because creating files in them changes their times.
        unfinished.iter().rev().try_for_each(|(path, entry)| self.set_attributes(path, entry))
    }

    /// Creates a file, and replaces whatever is at its path. Fails if that is a directory.
    fn replace(&self, target: &Path, create: &dyn Fn(&Path) -> io::Result<()>) -> io::Result<()> {
        let path = self.tree.location(target);
        let created = create(&path).or_else(|error| match error.kind() {
            io::ErrorKind::AlreadyExists => fs::remove_file(&path).and_then(|()| create(&path)),
            _ => Err(error),
        });
        created.map_err(|error| io::Error::other(format!("cannot write /{}: {error}", target.display())))
    }

    /// Sets the owner first, because changing it clears set-id bits and file capabilities. The mode follows the
    /// xattrs, because an ACL would undo `--chmod`.
    fn set_attributes(&self, path: &Path, entry: &Entry) -> io::Result<()> {
        let (uid, gid) = self.owner.unwrap_or((entry.uid, entry.gid));
        lchown(path, Some(uid), Some(gid))?;
        for (name, value) in &entry.xattrs {
            match rustix::fs::lsetxattr(path, name, value, XattrFlags::empty()) {
                // As in moby, attributes that this file cannot have are dropped.
                Err(rustix::io::Errno::NOTSUP | rustix::io::Errno::PERM) => {}
                result => result?,
            }
        }
        if !matches!(entry.kind, Kind::Symlink(_)) {
            let mode = skep_build::chmod::apply(self.chmod, entry.mode, entry.kind == Kind::Directory);
            fs::set_permissions(path, PermissionsExt::from_mode(mode.unwrap_or(entry.mode)))?;
        }
        // Whole seconds, as the layer's tar has them: the image is then the same on hosts that unpack it.
        let time = Timespec { tv_sec: entry.modified.0.div_euclid(1_000_000_000), tv_nsec: 0 };
        let times = Timestamps { last_access: time, last_modification: time };
        Ok(rustix::fs::utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW)?)
    }
}

/// Creates a copy of `item` at `path`. Fails if the path exists, even as a link.
fn create(files: &dyn Files, item: &Item, path: &Path) -> io::Result<()> {
    match &item.entry.kind {
        Kind::File => skep_image::copy_content(&File::open(files.location(&item.path))?, &File::create_new(path)?),
        Kind::Directory => fs::create_dir(path),
        Kind::Symlink(target) => symlink(target, path),
        Kind::Special { format, device } => {
            Ok(rustix::fs::mknodat(CWD, path, FileType::from_raw_mode(*format), Mode::empty(), *device)?)
        }
    }
}
