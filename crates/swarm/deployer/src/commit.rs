//! Presents a fetched git commit as a file system, by reading git's objects.
//!
//! This file system has only the commit's files, below [`ROOT`]. So no path or link can lead to a file of the host.
//!
//! Submodules and the files of Git LFS are added by `completion`. Until then, reading them is an error.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::sync::Mutex;

use skep_compose::{Entry, FileError, Files, Kind, Tracking, follow_links, path};
use skep_forge::lfs::{POINTER_BYTES, Pointer};
use skep_model::data::seed::Fingerprint;
use skep_model::deploys::stack::commit::SourceCommit;
use skep_model::deploys::stack::git::CommitFiles;
use skep_node::NodeError;
use skep_os::locked;

use crate::git::{Fetched, GitError, Head, MAX_FETCH_BYTES, Remote};

pub(crate) const ROOT: &str = "/repository";
/// Limit of the files and folders in a commit.
const MAX_ENTRIES: usize = 200_000;
/// Limit of the sizes of all files in a commit, since equal files compress to almost nothing.
const MAX_BYTES: u64 = 2 << 30;
const MAX_LINK_BYTES: u64 = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ObjectKind {
    File { is_executable: bool },
    Folder,
    Link,
    Submodule,
}

pub(crate) struct Object {
    pub(crate) kind: ObjectKind,
    pub(crate) size: u64,
    id: String,
    /// Index into [`Commit::repositories`].
    repository: usize,
    /// The downloaded file that has replaced a pointer of Git LFS.
    lfs_file: Option<PathBuf>,
}

/// The stack's repository, or a submodule.
pub(crate) struct Repository {
    /// Absolute path of its folder.
    pub(crate) root: String,
    /// `git cat-file --batch`, which answers an object's id with its content.
    reader: Mutex<Child>,
    pub(crate) remote: Remote,
}

/// The parts of a commit that were asked for, and have not been fetched.
#[derive(Default, PartialEq)]
pub(crate) struct Missing {
    pub(crate) submodules: BTreeSet<String>,
    /// True if a path inside one of the submodules was asked for, such as that of an optional env file.
    pub(crate) is_submodule_entered: bool,
    /// By the index of their repository, and their path.
    pub(crate) lfs_files: BTreeMap<usize, BTreeMap<String, Pointer>>,
}

pub(crate) struct Commit {
    pub(crate) hash: String,
    pub(crate) subject: String,
    pub(crate) source: SourceCommit,
    /// By absolute path.
    objects: BTreeMap<String, Object>,
    /// The hash of the listing of all objects.
    all_files: Fingerprint,
    /// A line for each file and each list of a folder that the stack depends on.
    used: Mutex<BTreeSet<String>>,
    repositories: Vec<Repository>,
    /// The sizes of all files together.
    bytes: u64,
    /// The compressed bytes that further submodules may have.
    pub(crate) allowance: u64,
    /// It is set only during [`Self::note_missing`].
    missing: Mutex<Option<Missing>>,
}

impl Drop for Repository {
    fn drop(&mut self) {
        let mut reader = locked(&self.reader);
        let _ = reader.kill().and_then(|()| reader.wait());
    }
}

impl Repository {
    /// Returns the place for a download from Git LFS.
    pub(crate) fn lfs_file(&self, pointer: &Pointer) -> PathBuf {
        self.remote.folder.path().join(format!("lfs-{}-{}", pointer.oid, pointer.size))
    }
}

impl Object {
    fn folder() -> Self {
        Self { kind: ObjectKind::Folder, size: 0, id: String::new(), repository: 0, lfs_file: None }
    }
}

impl Commit {
    pub(crate) async fn fetch(remote: Remote, head: &Head) -> Result<Self, GitError> {
        let fetched = remote.fetch(head, MAX_FETCH_BYTES).await?;
        let mut commit = Self {
            hash: fetched.hash.clone(),
            subject: fetched.subject.clone(),
            source: fetched.source.clone(),
            objects: BTreeMap::from([("/".to_owned(), Object::folder())]),
            all_files: Fingerprint::of(b'f', &fetched.listing),
            used: Mutex::default(),
            repositories: Vec::new(),
            bytes: 0,
            allowance: MAX_FETCH_BYTES,
            missing: Mutex::default(),
        };
        commit.add_repository(ROOT, remote, &fetched).map_err(NodeError::BadRequest)?;
        Ok(commit)
    }

    /// Puts the files of a fetched repository into the folder `root`.
    pub(crate) fn add_repository(&mut self, root: &str, remote: Remote, fetched: &Fetched) -> Result<(), String> {
        self.allowance = self.allowance.saturating_sub(fetched.compressed_bytes);
        let objects = parse(&String::from_utf8_lossy(&fetched.listing), root, self.repositories.len())?;
        let bytes = objects.values().map(|object| object.size).sum();
        self.objects.extend(objects);
        self.reserve(bytes)?;
        let mut command = remote.command(&["cat-file", "--batch"]);
        let reader = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn();
        let reader = Mutex::new(reader.map_err(|error| format!("cannot run git: {error}"))?);
        self.repositories.push(Repository { root: root.to_owned(), reader, remote });
        Ok(())
    }

    /// Counts further bytes towards the limits of a commit.
    pub(crate) fn reserve(&mut self, bytes: u64) -> Result<(), String> {
        self.bytes = self.bytes.saturating_add(bytes);
        check_size(self.objects.len(), self.bytes)
    }

    pub(crate) fn repository(&self, index: usize) -> &Repository {
        &self.repositories[index]
    }

    pub(crate) fn submodule_count(&self) -> usize {
        self.repositories.len() - 1
    }

    /// Returns the repository that has a submodule, and the submodule's commit.
    pub(crate) fn submodule(&self, path: &str) -> Option<(&Repository, &str)> {
        self.objects.get(path).map(|object| (self.repository(object.repository), object.id.as_str()))
    }

    /// Turns a submodule into an empty folder.
    pub(crate) fn leave_empty(&mut self, path: &str) {
        self.objects.insert(path.to_owned(), Object::folder());
    }

    /// The file has been downloaded to its [`Repository::lfs_file`].
    pub(crate) fn replace_pointer(&mut self, path: &str, pointer: &Pointer) {
        if let Some(object) = self.objects.get_mut(path) {
            object.lfs_file = Some(self.repositories[object.repository].lfs_file(pointer));
            object.size = pointer.size;
        }
    }

    /// Returns the settings in a file such as `.gitmodules`; none if the repository has no such file.
    pub(crate) async fn settings(&self, repository: &Repository, name: &str) -> Result<String, String> {
        let Some(file) = self.objects.get(&path::join(&repository.root, name)) else { return Ok(String::new()) };
        let listing = repository.remote.settings(&file.id).await.map_err(|_| format!("{name} is invalid"))?;
        Ok(String::from_utf8_lossy(&listing).into_owned())
    }

    /// Runs `load`, and returns the parts that it has missed. Those read as empty, so that one load finds many of them.
    /// The result of `load` is valid only if it has missed nothing.
    pub(crate) fn note_missing<T>(&self, load: &dyn Fn(&Self) -> T) -> (T, Missing) {
        self.forget_uses();
        *locked(&self.missing) = Some(Missing::default());
        let result = load(self);
        (result, locked(&self.missing).take().unwrap_or_default())
    }

    pub(crate) fn forget_uses(&self) {
        locked(&self.used).clear();
    }

    /// Returns false for a submodule or a pointer of Git LFS during [`Self::note_missing`], and an error otherwise.
    pub(crate) fn is_fetched(&self, path: &str, object: &Object) -> Result<bool, String> {
        let pointer = self.pointer(object)?;
        if pointer.is_none() && object.kind != ObjectKind::Submodule {
            return Ok(true);
        }
        let mut missing = locked(&self.missing);
        let missing = missing.as_mut().ok_or("it is a submodule or a file of Git LFS, and has not been fetched")?;
        match pointer {
            Some(pointer) => _ = missing.lfs_files.entry(object.repository).or_default().insert(path.into(), pointer),
            None => _ = missing.submodules.insert(path.to_owned()),
        }
        Ok(false)
    }

    /// Records that the stack depends on the commit's hash, so that every commit changes it.
    pub(crate) fn note_use_of_hash(&self) {
        locked(&self.used).insert(self.hash.clone());
    }

    /// Records that the stack depends on an object. A folder's id is left out, because it changes with any file below.
    pub(crate) fn note_use(&self, path: &str, object: &Object) {
        let id = if object.kind == ObjectKind::Folder { "" } else { &object.id };
        locked(&self.used).insert(format!("{path}\0{:?} {id}\0", object.kind));
    }

    /// Returns the hashes of all files, and of those that have been used so far.
    pub(crate) fn files(&self) -> CommitFiles {
        let used = String::from_iter(locked(&self.used).iter().map(String::as_str));
        CommitFiles { all: self.all_files, used: Fingerprint::of(b'f', used.as_bytes()) }
    }

    /// Returns the working directory and the `-f` arguments for a Compose file or its folder.
    pub(crate) fn project(&self, relative: &str) -> Result<(String, Vec<String>), String> {
        let whole = path::join(ROOT, relative);
        match follow_links(self, &whole) {
            Ok((folder, Entry { kind: Kind::Folder, .. })) => Ok((folder, Vec::new())),
            Ok(_) => Ok((path::parent(&whole).to_owned(), vec![whole])),
            Err(error) => Err(format!("cannot read {relative} in the repository: {error}")),
        }
    }

    /// Returns everything below a folder, with relative paths. A folder comes before its content.
    pub(crate) fn below(&self, folder: &str) -> impl Iterator<Item = (&str, &Object)> {
        let prefix = format!("{folder}/");
        let following = self.objects.range(prefix.clone()..);
        following.map_while(move |(path, object)| Some((path.strip_prefix(&prefix)?, object)))
    }

    /// Passes the content of a file or link to `consume`, which must read all of it. Blocks.
    pub(crate) fn open(
        &self,
        object: &Object,
        consume: &mut dyn FnMut(&mut dyn Read) -> io::Result<()>,
    ) -> io::Result<()> {
        if let Some(file) = &object.lfs_file {
            return consume(&mut std::fs::File::open(file)?);
        }
        let mut reader = locked(&self.repository(object.repository).reader);
        let Child { stdin: Some(requests), stdout: Some(answers), .. } = &mut *reader else {
            return Err(io::ErrorKind::BrokenPipe.into());
        };
        writeln!(requests, "{}", object.id)?;
        let mut answer = BufReader::new(answers);
        let mut head = String::new();
        answer.read_line(&mut head)?;
        if head != format!("{} blob {}\n", object.id, object.size) {
            return Err(io::Error::other("git cannot read it from the commit"));
        }
        consume(&mut answer.by_ref().take(object.size))?;
        // The content ends with a newline.
        answer.read_exact(&mut [0])
    }

    pub(crate) fn content(&self, object: &Object, limit: u64) -> Result<Vec<u8>, FileError> {
        if object.size > limit {
            return Err(FileError::TooLarge);
        }
        let mut bytes = Vec::new();
        let read = self.open(object, &mut |content| content.read_to_end(&mut bytes).map(drop));
        read.map(|()| bytes).map_err(|error| FileError::Other(error.to_string()))
    }

    /// Returns the pointer if the file only stands for one in Git LFS.
    fn pointer(&self, object: &Object) -> Result<Option<Pointer>, String> {
        let is_file_of_git = matches!(object.kind, ObjectKind::File { .. }) && object.lfs_file.is_none();
        if !is_file_of_git || !POINTER_BYTES.contains(&object.size) {
            return Ok(None);
        }
        Pointer::parse(&self.content(object, POINTER_BYTES.end).map_err(|error| error.to_string())?)
    }

    pub(crate) fn link_target(&self, link: &Object) -> Result<String, FileError> {
        Ok(String::from_utf8_lossy(&self.content(link, MAX_LINK_BYTES)?).into_owned())
    }

    fn object(&self, path: &str) -> Result<&Object, FileError> {
        match self.objects.get(path) {
            Some(object) => Ok(object),
            None if path::inside(ROOT, path).is_some() => Err(FileError::Missing),
            None => Err(FileError::Other("it is outside the repository".to_owned())),
        }
    }
}

fn check_size(entries: usize, bytes: u64) -> Result<(), String> {
    if entries > MAX_ENTRIES || bytes > MAX_BYTES {
        return Err(format!("the commit has more than {MAX_ENTRIES} files or {} GiB", MAX_BYTES >> 30));
    }
    Ok(())
}

fn parse(listing: &str, root: &str, repository: usize) -> Result<BTreeMap<String, Object>, String> {
    let mut objects = BTreeMap::from([(root.to_owned(), Object::folder())]);
    let mut bytes = 0_u64;
    for line in listing.split_terminator('\0') {
        let (facts, name) = line.split_once('\t').unwrap_or((line, ""));
        let invalid = || format!("the commit has an invalid entry {name:?}");
        let [mode, _, id, size] = Vec::from_iter(facts.split_whitespace())[..] else { return Err(invalid()) };
        let kind = match mode {
            "040000" => ObjectKind::Folder,
            "120000" => ObjectKind::Link,
            "160000" => ObjectKind::Submodule,
            _ => ObjectKind::File { is_executable: mode == "100755" },
        };
        // A folder has `-` for its size.
        let object = Object { kind, size: size.parse().unwrap_or(0), id: id.to_owned(), repository, lfs_file: None };
        bytes = bytes.saturating_add(object.size);
        let whole = format!("{root}/{name}");
        if path::clean(&whole) != whole || objects.insert(whole, object).is_some() {
            return Err(invalid());
        }
        check_size(objects.len(), bytes)?;
    }
    Ok(objects)
}

impl Files for Commit {
    fn read(&self, path: &str, limit: u64) -> Result<Vec<u8>, FileError> {
        let (real, Entry { kind: Kind::File, .. }) = follow_links(self, path)? else {
            return Err(FileError::Other("is a directory".to_owned()));
        };
        let object = self.object(&real)?;
        if self.is_fetched(&real, object).map_err(FileError::Other)? {
            self.content(object, limit)
        } else {
            Ok(Vec::new())
        }
    }

    fn entry(&self, path: &str) -> Result<Entry, FileError> {
        if let Some(missing) = locked(&self.missing).as_mut() {
            missing.is_submodule_entered |= missing.submodules.contains(path::parent(path));
        }
        let object = self.object(path)?;
        self.note_use(path, object);
        let (kind, mode) = match object.kind {
            ObjectKind::File { is_executable } => (Kind::File, if is_executable { 0o755 } else { 0o644 }),
            ObjectKind::Folder => (Kind::Folder, 0o755),
            ObjectKind::Link => (Kind::Link(self.link_target(object)?), 0o777),
            ObjectKind::Submodule => {
                self.is_fetched(path, object).map(|_| (Kind::Folder, 0o755)).map_err(FileError::Other)?
            }
        };
        Ok(Entry { kind, mode, size: object.size })
    }

    fn list(&self, path: &str) -> Result<Vec<String>, FileError> {
        let (folder, Entry { kind: Kind::Folder, .. }) = follow_links(self, path)? else {
            return Err(FileError::Other("not a directory".to_owned()));
        };
        let names = self.below(&folder).map(|(name, _)| name).filter(|name| !name.contains('/'));
        let names = Vec::from_iter(names.map(str::to_owned));
        locked(&self.used).insert(format!("{folder}\0{}\0", names.join("/")));
        Ok(names)
    }

    fn tracking(&self, _: &str, _: &str) -> Option<Tracking> {
        Some(Tracking::Tracked)
    }

    fn variable(&self, _: &str) -> Option<String> {
        None
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::path::Path;

    use super::*;
    use crate::git::tests::{open, repository};

    /// The commit is kept in the repository's own folder.
    pub(crate) async fn fetch(repository: &Path, branch: &str) -> Result<Commit, NodeError> {
        let remote = open(repository, &format!("{}#{branch}", repository.display()), "").await;
        let head = remote.head().await?;
        Ok(Commit::fetch(remote, &head).await?)
    }

    /// Makes a commit from a folder look as if it came from this address.
    pub(crate) fn set_url(commit: &mut Commit, url: &str) {
        url.clone_into(&mut commit.repositories[0].remote.address.url);
    }

    #[tokio::test]
    async fn a_branch_or_a_hash_is_fetched_and_nothing_is_left() {
        let repository = repository("touch a");
        let commit = fetch(repository.path(), "main").await.unwrap();
        assert_eq!((commit.hash.len(), commit.subject.as_str()), (40, "First"));
        for other in ["", &commit.hash] {
            assert_eq!(fetch(repository.path(), other).await.unwrap().hash, commit.hash);
        }
        drop(commit);
        let error = fetch(repository.path(), "ain").await.map(drop).unwrap_err();
        assert!(error.to_string().ends_with("the repository has no branch or tag ain"), "{error}");
        assert_eq!(std::fs::read_dir(&repository).unwrap().count(), 2, "only .git and a");
    }

    #[tokio::test]
    async fn a_commit_has_its_files_and_modes_and_no_link_leads_out_of_it() {
        let repository = repository(
            "mkdir -p d/e; echo 1 >d/run; chmod +x d/run; touch d/e/f d.txt; ln -s d/run in; ln -s $PWD/d.txt out",
        );
        let commit = fetch(repository.path(), "").await.unwrap();
        assert_eq!(commit.read("/repository/in", 2), Ok(b"1\n".into()));
        assert_eq!(commit.read("/repository/in", 1), Err(FileError::TooLarge));
        assert_eq!(commit.read("/repository/d.txt", 0), Ok(Vec::new()));
        assert_eq!(commit.entry("/repository/d/run").unwrap().mode, 0o755);
        assert_eq!(commit.list("/repository/d").unwrap(), ["e", "run"]);
        assert_eq!(commit.read("/repository/none", 9), Err(FileError::Missing));
        let outside = Err(FileError::Other("it is outside the repository".into()));
        assert_eq!([commit.read("/repository/out", 9), commit.read("/repository/../x", 9)], [outside.clone(), outside]);
    }

    #[test]
    fn a_listing_with_an_odd_name_or_too_many_bytes_is_refused() {
        let file = |name: &str, size: u64| format!("100644 blob 1 {size}\t{name}\0");
        assert!(parse(&(file("a", 1) + &file("b c", MAX_BYTES - 1)), ROOT, 0).is_ok());
        for listing in [file("../a", 1), file("a", 1).repeat(2), file("a", MAX_BYTES + 1)] {
            assert!(parse(&listing, ROOT, 0).is_err(), "{listing}");
        }
    }

    #[tokio::test]
    async fn a_pointer_of_git_lfs_is_not_taken_for_its_file() {
        let repository =
            repository("printf 'version https://git-lfs.github.com/spec/v1\noid sha256:%064d\nsize 9\n' 0 >logo");
        let commit = fetch(repository.path(), "").await.unwrap();
        assert!(commit.read("/repository/logo", 999).unwrap_err().to_string().ends_with("has not been fetched"));
    }
}
