//! The wrapper through which the translation of a Compose project reads all files. The wrapper resolves symbolic links
//! itself, to record each link and to keep links from leading out of the project.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use skep_compose::{Entry, FileError, Files, Kind, Tracking, follow_links, path};
use skep_model::containers::shipped::FileOwner;
use skep_model::deploys::stack::forge::COMMIT_VARIABLE;

use crate::bundle::{BundleFile, MAX_BUNDLE_BYTES, MAX_BUNDLE_ENTRIES, STANDARD_INPUT};

/// The folder of a checkout that has its history, and perhaps credentials.
const GIT_FOLDER: &str = ".git";

/// Limits of a project that is read on a manager.
#[derive(Clone, Debug, Default)]
pub struct Confinement {
    /// Absolute path of a folder. No path, link or build context may lead out of it, or into `.git`.
    pub root: String,
    /// The only variables. [`Files::variable`] is never called.
    pub variables: BTreeMap<String, String>,
    /// The value of `SKEP_COMMIT`. Unlike `variables`, it reaches only the services that name it.
    pub commit: Option<String>,
}

pub(crate) struct Reader<'a> {
    files: &'a dyn Files,
    confinement: Option<&'a Confinement>,
    /// The entries that were read, by real path. `None` on a manager, which has them in a bundle already.
    entries: Option<RefCell<BTreeMap<String, BundleFile>>>,
    /// The entries that have their content.
    read_files: RefCell<BTreeSet<String>>,
    /// Real paths of the files that read as empty.
    hidden: RefCell<BTreeSet<String>>,
    recorded_bytes: Cell<usize>,
    variables: RefCell<BTreeMap<String, String>>,
    /// Names of the variables that were asked for, set or not.
    asked: RefCell<BTreeSet<String>>,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(files: &'a dyn Files) -> Self {
        Self {
            files,
            confinement: None,
            entries: None,
            read_files: RefCell::default(),
            hidden: RefCell::default(),
            recorded_bytes: Cell::new(0),
            variables: RefCell::default(),
            asked: RefCell::default(),
        }
    }

    pub(crate) fn recording(files: &'a dyn Files, confinement: Option<&'a Confinement>) -> Self {
        Self { confinement, entries: Some(RefCell::default()), ..Self::new(files) }
    }

    /// Returns a reader of the same files for those that must not get into the bundle. `None` on a manager.
    pub(crate) fn off_the_record(&self) -> Option<Self> {
        self.entries.as_ref().map(|_| Self { confinement: self.confinement, ..Self::new(self.files) })
    }

    /// Returns the variables that were asked for and are set.
    pub(crate) fn variables(&self) -> BTreeMap<String, String> {
        self.variables.borrow().clone()
    }

    pub(crate) fn hide(&self, path: &str) {
        self.hidden.borrow_mut().extend(follow_links(&Way(self), path).map(|(real, _)| real));
    }

    pub(crate) fn was_asked(&self, name: &str) -> bool {
        self.asked.borrow().contains(name)
    }

    pub(crate) fn into_entries(self) -> BTreeMap<String, BundleFile> {
        self.entries.unwrap_or_default().into_inner()
    }

    /// Follows all links. Returns the real path and its entry.
    pub(crate) fn resolve(&self, path: &str) -> Result<(String, Entry), FileError> {
        if is_stream(path) {
            self.check(path)?;
            return Ok((path.to_owned(), Entry { kind: Kind::File, mode: 0o644, size: 0 }));
        }
        let (real, _) = follow_links(&Way(self), path)?;
        let entry = self.real_entry(&real)?;
        Ok((real, entry))
    }

    /// Describes a path whose folder is a real path.
    pub(crate) fn real_entry(&self, real: &str) -> Result<Entry, FileError> {
        self.check(real)?;
        let entry = self.files.entry(real)?;
        let file = BundleFile { mode: Some(entry.mode & 0o777), ..BundleFile::default() };
        match &entry.kind {
            Kind::File => self.record(real, file, false)?,
            Kind::Folder => self.record(real, BundleFile { is_folder: true, ..file }, false)?,
            Kind::Link(link) => self.record(real, BundleFile { link: link.clone(), ..BundleFile::default() }, false)?,
            Kind::Other => {}
        }
        Ok(entry)
    }

    /// Reads a file that [`Reader::real_entry`] has described. A second read gives the same, also of a pipe.
    pub(crate) fn real_read(&self, real: &str, mode: u32, limit: u64) -> Result<Vec<u8>, FileError> {
        if let Some(entries) = self.entries.as_ref().filter(|_| self.read_files.borrow().contains(real)) {
            let bytes = entries.borrow().get(real).ok_or(FileError::Missing)?.bytes().map_err(FileError::Other)?;
            return if bytes.len() as u64 > limit { Err(FileError::TooLarge) } else { Ok(bytes) };
        }
        let bytes = if self.hidden.borrow().contains(real) { Vec::new() } else { self.files.read(real, limit)? };
        if self.entries.is_some() {
            self.read_files.borrow_mut().insert(real.to_owned());
            self.record(real, BundleFile { mode: Some(mode & 0o777), ..BundleFile::of_bytes(&bytes) }, true)?;
        }
        Ok(bytes)
    }

    /// Lists a folder that [`Reader::real_entry`] has described.
    pub(crate) fn real_list(&self, real: &str) -> Result<Vec<String>, FileError> {
        let mut names = self.files.list(real)?;
        names.retain(|name| self.confinement.is_none() || name != GIT_FOLDER);
        Ok(names)
    }

    /// Returns the owner of an entry that has been read.
    pub(crate) fn real_owner(&self, real: &str) -> FileOwner {
        let (uid, gid) = self.files.owner(real);
        self.amend(real, &|file| [file.uid, file.gid] = [uid, gid].map(|id| (id != 0).then_some(id)));
        FileOwner { uid, gid }
    }

    /// Returns the state in git of a file that has been read.
    pub(crate) fn real_tracking(&self, project: &str, real: &str) -> Option<Tracking> {
        let tracking = self.files.tracking(project, real)?;
        self.amend(real, &|file| {
            file.is_tracked = Some(tracking == Tracking::Tracked);
            file.is_ignored = tracking == Tracking::Ignored;
        });
        Some(tracking)
    }

    fn amend(&self, real: &str, change: &dyn Fn(&mut BundleFile)) {
        if let Some(entries) = &self.entries
            && let Some(file) = entries.borrow_mut().get_mut(real)
        {
            change(file);
        }
    }

    pub(crate) fn is_confined(&self) -> bool {
        self.confinement.is_some()
    }

    fn root(&self) -> Option<String> {
        self.confinement.map(|confinement| path::clean(&confinement.root))
    }

    fn check(&self, real: &str) -> Result<(), FileError> {
        let Some(root) = self.root() else { return Ok(()) };
        match path::inside(&root, real) {
            Some(relative) if relative.split('/').all(|name| name != GIT_FOLDER) => Ok(()),
            Some(_) | None => Err(FileError::Other("it is outside the project's files".to_owned())),
        }
    }

    /// A description never replaces an entry, which may have its content by then.
    fn record(&self, real: &str, file: BundleFile, has_content: bool) -> Result<(), FileError> {
        let Some(entries) = &self.entries else { return Ok(()) };
        let mut entries = entries.borrow_mut();
        if has_content || !entries.contains_key(real) {
            let added = file.size();
            let replaced = entries.insert(real.to_owned(), file).map_or(0, |old| old.size());
            self.recorded_bytes.set(self.recorded_bytes.get() + added - replaced);
        }
        check_size(entries.len(), self.recorded_bytes.get()).map_err(FileError::Other)
    }
}

/// Whether a path is standard input, or the pipe of a shell's `<(…)`. Their links lead to no path.
fn is_stream(path: &str) -> bool {
    path == STANDARD_INPUT || path == "/dev/stdin" || path::parent(path) == "/dev/fd"
}

/// Checks the limits of a bundle.
pub(crate) fn check_size(entries: usize, bytes: usize) -> Result<(), String> {
    if entries > MAX_BUNDLE_ENTRIES || bytes > MAX_BUNDLE_BYTES {
        return Err(format!("a deploy may send {MAX_BUNDLE_ENTRIES} files with {} MiB", MAX_BUNDLE_BYTES >> 20));
    }
    Ok(())
}

impl Files for Reader<'_> {
    fn read(&self, path: &str, limit: u64) -> Result<Vec<u8>, FileError> {
        let (real, entry) = self.resolve(path)?;
        self.real_read(&real, entry.mode, limit)
    }

    fn entry(&self, path: &str) -> Result<Entry, FileError> {
        if is_stream(path) {
            return Ok(self.resolve(path)?.1);
        }
        // The loader's own `follow_links` asks about every folder on the way.
        if self.root().is_some_and(|root| path::inside(path, &root).is_some()) {
            return Way(self).entry(path);
        }
        let (folder, _) = follow_links(&Way(self), path::parent(path))?;
        self.real_entry(&path::join(&folder, path::file_name(path)))
    }

    fn list(&self, path: &str) -> Result<Vec<String>, FileError> {
        self.real_list(&self.resolve(path)?.0)
    }

    fn variable(&self, name: &str) -> Option<String> {
        self.asked.borrow_mut().insert(name.to_owned());
        let value = match self.confinement {
            Some(Confinement { commit: Some(commit), .. }) if name == COMMIT_VARIABLE => Some(commit.clone()),
            Some(confinement) => confinement.variables.get(name).cloned(),
            None => self.files.variable(name),
        }?;
        self.variables.borrow_mut().insert(name.to_owned(), value.clone());
        Some(value)
    }
}

/// The folders and links on the way to a file. Only the links are recorded.
struct Way<'a, 'b>(&'b Reader<'a>);

impl Files for Way<'_, '_> {
    fn entry(&self, path: &str) -> Result<Entry, FileError> {
        let reader = self.0;
        // The root itself may be reached through links, which are the caller's own.
        if reader.root().is_some_and(|root| path::inside(path, &root).is_some()) {
            return Ok(Entry { kind: Kind::Folder, mode: 0o755, size: 0 });
        }
        reader.check(path)?;
        let entry = reader.files.entry(path)?;
        if matches!(entry.kind, Kind::Link(_)) { reader.real_entry(path) } else { Ok(entry) }
    }

    fn read(&self, path: &str, limit: u64) -> Result<Vec<u8>, FileError> {
        self.0.read(path, limit)
    }

    fn list(&self, path: &str) -> Result<Vec<String>, FileError> {
        self.0.list(path)
    }

    fn variable(&self, name: &str) -> Option<String> {
        self.0.variable(name)
    }
}
