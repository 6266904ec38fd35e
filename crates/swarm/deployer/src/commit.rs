//! The files of a fetched commit, read from git's objects. They appear below [`ROOT`] in a file system that has nothing
//! else, so no path or link can lead to a file of the host.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::process::{Child, Stdio};
use std::sync::Mutex;

use skep_compose::{Entry, FileError, Files, Kind, Tracking, follow_links, path};
use skep_model::data::seed::Fingerprint;
use skep_model::deploys::stack::git::CommitFiles;
use skep_node::NodeError;
use skep_os::locked;

use crate::git::{Fetched, GitError, Head, Remote};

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
}

pub(crate) struct Commit {
    pub(crate) hash: String,
    pub(crate) subject: String,
    /// By absolute path.
    objects: BTreeMap<String, Object>,
    /// The hash of the listing of all objects.
    all_files: Fingerprint,
    /// A line for each file and each list of a folder that the stack depends on.
    used: Mutex<BTreeSet<String>>,
    /// `git cat-file --batch`, which answers an object's id with its content.
    reader: Mutex<Child>,
    _remote: Remote,
}

impl Drop for Commit {
    fn drop(&mut self) {
        let mut reader = locked(&self.reader);
        let _ = reader.kill().and_then(|()| reader.wait());
    }
}

impl Commit {
    pub(crate) async fn fetch(remote: Remote, head: &Head) -> Result<Self, GitError> {
        let Fetched { hash, subject, listing } = remote.fetch(head).await?;
        let objects = parse(&String::from_utf8_lossy(&listing)).map_err(NodeError::BadRequest)?;
        let mut command = remote.command(&["cat-file", "--batch"]);
        let reader = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn();
        let reader = Mutex::new(reader.map_err(NodeError::file("run", "git"))?);
        let all_files = Fingerprint::of(b'f', &listing);
        Ok(Self { hash, subject, objects, all_files, used: Mutex::default(), reader, _remote: remote })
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
        let mut reader = locked(&self.reader);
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

    /// Whether the file only stands for one in Git LFS.
    pub(crate) fn is_lfs_pointer(&self, object: &Object) -> bool {
        const POINTER_BYTES: std::ops::Range<u64> = 120..400;
        let is_pointer = |content: Vec<u8>| content.starts_with(b"version https://git-lfs.github.com/spec/");
        POINTER_BYTES.contains(&object.size) && self.content(object, POINTER_BYTES.end).is_ok_and(is_pointer)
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

fn parse(listing: &str) -> Result<BTreeMap<String, Object>, String> {
    let folder = || Object { kind: ObjectKind::Folder, size: 0, id: String::new() };
    let mut objects = BTreeMap::from([("/".to_owned(), folder()), (ROOT.to_owned(), folder())]);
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
        let object = Object { kind, size: size.parse().unwrap_or(0), id: id.to_owned() };
        bytes = bytes.saturating_add(object.size);
        let whole = format!("{ROOT}/{name}");
        if path::clean(&whole) != whole || objects.insert(whole, object).is_some() {
            return Err(invalid());
        }
        if objects.len() > MAX_ENTRIES || bytes > MAX_BYTES {
            return Err(format!("the commit has more than {MAX_ENTRIES} files or {} GiB", MAX_BYTES >> 30));
        }
    }
    Ok(objects)
}

pub(crate) const LFS_POINTER: &str =
    "it is in Git LFS, whose files are not fetched: commit the file itself, or deploy from a clone";
pub(crate) const SUBMODULE: &str = "it is a git submodule, and those are not fetched";

impl Files for Commit {
    fn read(&self, path: &str, limit: u64) -> Result<Vec<u8>, FileError> {
        match follow_links(self, path)? {
            (real, _) if self.is_lfs_pointer(self.object(&real)?) => Err(FileError::Other(LFS_POINTER.to_owned())),
            (real, Entry { kind: Kind::File, .. }) => self.content(self.object(&real)?, limit),
            _ => Err(FileError::Other("is a directory".to_owned())),
        }
    }

    fn entry(&self, path: &str) -> Result<Entry, FileError> {
        let object = self.object(path)?;
        self.note_use(path, object);
        let (kind, mode) = match object.kind {
            ObjectKind::File { is_executable } => (Kind::File, if is_executable { 0o755 } else { 0o644 }),
            ObjectKind::Folder => (Kind::Folder, 0o755),
            ObjectKind::Link => (Kind::Link(self.link_target(object)?), 0o777),
            ObjectKind::Submodule => return Err(FileError::Other(SUBMODULE.to_owned())),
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
        assert!(parse(&(file("a", 1) + &file("b c", MAX_BYTES - 1))).is_ok());
        for listing in [file("../a", 1), file("a", 1).repeat(2), file("a", MAX_BYTES + 1)] {
            assert!(parse(&listing).is_err(), "{listing}");
        }
    }

    #[tokio::test]
    async fn a_pointer_of_git_lfs_is_not_taken_for_its_file() {
        let repository =
            repository("printf 'version https://git-lfs.github.com/spec/v1\noid sha256:%064d\nsize 9\n' 0 >logo");
        let commit = fetch(repository.path(), "").await.unwrap();
        assert_eq!(commit.read("/repository/logo", 999), Err(FileError::Other(LFS_POINTER.into())));
    }
}
