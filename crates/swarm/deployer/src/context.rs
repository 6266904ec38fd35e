//! Packs the context of an image build into one tar archive. The files come from a git commit, and those that
//! `.dockerignore` excludes are left out.

use std::collections::BTreeSet;
use std::io::{self, Write};

use sha2::{Digest, Sha256};
use skep_build::pattern::{Excludes, ignore_patterns};
use skep_build::text::decode;
use skep_compose::{FileError, Files, follow_links};
use skep_translate::{SourceItem, Sources, UploadPart};
use tar::{Builder, EntryType, Header};

use crate::commit::{Commit, Object, ObjectKind};

/// Size limit of a Dockerfile or an ignore file, as the builder has it.
const MAX_TEXT_BYTES: u64 = 16 << 20;

/// A top-level folder of the archive.
pub(crate) enum Part {
    Folder {
        path: String,
        ignored: Excludes,
    },
    /// A folder with one file.
    File {
        name: String,
        content: Vec<u8>,
    },
}

/// Returns the content of the first of these files that exists.
pub(crate) fn first_text(commit: &Commit, paths: &[String]) -> Result<Option<Vec<u8>>, String> {
    for path in paths {
        match commit.read(path, MAX_TEXT_BYTES) {
            Ok(content) => return Ok(Some(content)),
            Err(FileError::Missing) => {}
            Err(error) => return Err(format!("cannot read {path}: {error}")),
        }
    }
    Ok(None)
}

impl Part {
    pub(crate) fn of(commit: &Commit, part: UploadPart) -> Result<Self, String> {
        let (folder, ignore_files, always_ignored) = match part {
            // Only a client replaces files.
            UploadPart::Folder { path, ignore_files, always_ignored, replaced: _ } => {
                (path, ignore_files, always_ignored)
            }
            UploadPart::File { name, content } => return Ok(Self::File { name, content }),
        };
        let (path, _) = follow_links(commit, &folder).map_err(|error| format!("cannot read {folder}: {error}"))?;
        let text = first_text(commit, &ignore_files)?.unwrap_or_default();
        let patterns = ignore_patterns(&format!("{}\n{always_ignored}", decode(&text)));
        let ignored = Excludes::new(&patterns);
        // An excluded submodule is needed only for an exception that names it, not for one such as `!**/README.md`.
        let is_named = |name: &str| {
            let start = format!("!{name}/");
            patterns.iter().any(|pattern| pattern.starts_with(&start)) && ignored.may_include_below(name)
        };
        for (name, object) in commit.below(&path) {
            let is_submodule = object.kind == ObjectKind::Submodule;
            let is_needed = !ignored.covers(name) || (is_submodule && is_named(name));
            if !is_needed {
                continue;
            }
            if is_submodule {
                check_is_fetched(commit, &path, name, object)?;
            }
            commit.note_use(&format!("{path}/{name}"), object);
        }
        Ok(Self::Folder { path, ignored })
    }

    /// Checks that the files of Git LFS have been downloaded. [`Self::of`] needs only their pointers.
    pub(crate) fn check_lfs_files(&self, commit: &Commit) -> Result<(), String> {
        let Self::Folder { path, ignored } = self else { return Ok(()) };
        let mut included = commit.below(path).filter(|(name, _)| !ignored.covers(name));
        included.try_for_each(|(name, object)| check_is_fetched(commit, path, name, object))
    }
}

fn check_is_fetched(commit: &Commit, folder: &str, name: &str, object: &Object) -> Result<(), String> {
    let checked = commit.is_fetched(&format!("{folder}/{name}"), object);
    checked.map(drop).map_err(|reason| format!("the context has {name}, and {reason}"))
}

/// Blocks.
pub(crate) fn pack(commit: &Commit, parts: &[(String, Part)], output: &mut dyn Write) -> io::Result<()> {
    let mut archive = Builder::new(output);
    for (top, part) in parts {
        archive.append_data(&mut header(EntryType::Directory, 0o755, 0), top, io::empty())?;
        match part {
            Part::Folder { path, ignored } => pack_folder(&mut archive, commit, path, ignored, top)?,
            Part::File { name, content } => {
                let mut header = header(EntryType::Regular, 0o644, content.len() as u64);
                archive.append_data(&mut header, format!("{top}/{name}"), content.as_slice())?;
            }
        }
    }
    archive.into_inner()?.flush()
}

/// Returns the entries of the archive that [`pack`] writes. Blocks.
pub(crate) fn sources(commit: &Commit, parts: &[(String, Part)]) -> io::Result<Sources> {
    let mut sources = Sources::new();
    let mut add = |path: String, item| sources.insert(path.into_bytes(), item);
    for (top, part) in parts {
        add(top.clone(), SourceItem::Folder);
        let (folder, ignored) = match part {
            Part::Folder { path, ignored } => (path, ignored),
            Part::File { name, content } => {
                add(
                    format!("{top}/{name}"),
                    SourceItem::File { is_executable: false, sha256: Sha256::digest(content).into() },
                );
                continue;
            }
        };
        for (name, object) in needed(commit, folder, ignored) {
            let item = match object.kind {
                ObjectKind::Folder | ObjectKind::Submodule => SourceItem::Folder,
                ObjectKind::Link => SourceItem::Link(commit.link_target(object).map_err(io::Error::other)?.into()),
                ObjectKind::File { is_executable } => {
                    let mut hasher = Hasher::default();
                    commit.open(object, &mut |content| io::copy(content, &mut hasher).map(drop))?;
                    SourceItem::File { is_executable, sha256: hasher.0.finalize().into() }
                }
            };
            add(format!("{top}/{name}"), item);
        }
    }
    Ok(sources)
}

#[derive(Default)]
struct Hasher(Sha256);

impl Write for Hasher {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns the objects below a folder that a build gets, with their relative paths.
fn needed<'a>(commit: &'a Commit, folder: &'a str, ignored: &Excludes) -> Vec<(&'a str, &'a Object)> {
    // An excluded folder is needed if an exception includes something in it.
    let included = commit.below(folder).map(|(name, _)| name).filter(|name| !ignored.covers(name));
    let names = BTreeSet::from_iter(
        included.flat_map(|name| name.match_indices('/').map(|(end, _)| &name[..end]).chain([name])),
    );
    commit.below(folder).filter(|(name, _)| names.contains(name)).collect()
}

fn pack_folder(
    archive: &mut Builder<&mut dyn Write>,
    commit: &Commit,
    folder: &str,
    ignored: &Excludes,
    top: &str,
) -> io::Result<()> {
    for (name, object) in needed(commit, folder, ignored) {
        let name = format!("{top}/{name}");
        match object.kind {
            ObjectKind::Folder | ObjectKind::Submodule => {
                archive.append_data(&mut header(EntryType::Directory, 0o755, 0), name, io::empty())?;
            }
            ObjectKind::Link => {
                let target = commit.link_target(object).map_err(io::Error::other)?;
                archive.append_link(&mut header(EntryType::Symlink, 0o777, 0), name, target)?;
            }
            ObjectKind::File { is_executable } => {
                let mut header = header(EntryType::Regular, if is_executable { 0o755 } else { 0o644 }, object.size);
                commit.open(object, &mut |content| archive.append_data(&mut header, &name, content))?;
            }
        }
    }
    Ok(())
}

fn header(kind: EntryType, mode: u32, size: u64) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(mode);
    header.set_size(size);
    header.set_uid(0);
    header.set_gid(0);
    // git keeps no times of files. With a constant one, Python's caches and HTTP's `Last-Modified` would go stale.
    header.set_mtime(skep_os::clock::now().since(skep_model::Timestamp::ZERO).as_secs());
    header
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commit::tests::fetch;
    use crate::completion::tests::{pointer, submodule};
    use crate::git::tests::repository;

    fn whole_commit(commit: &Commit, always_ignored: &str) -> Result<Part, String> {
        let (path, always_ignored) = ("/repository".to_owned(), always_ignored.to_owned());
        Part::of(commit, UploadPart::Folder { path, ignore_files: Vec::new(), always_ignored, replaced: [].into() })
    }

    #[tokio::test]
    async fn an_excluded_submodule_is_needed_only_for_an_exception_that_names_it() {
        let repository = repository(&submodule("lib/theme", "../missing", &"1".repeat(40)));
        let commit = fetch(repository.path(), "").await.unwrap();
        for (ignored, is_needed) in
            [("", true), ("lib", false), ("lib\n!**/a.css", false), ("lib\n!lib/theme/*.css", true)]
        {
            assert_eq!(whole_commit(&commit, ignored).is_err(), is_needed, "{ignored}");
        }
    }

    #[tokio::test]
    async fn the_lfs_files_of_a_context_are_needed_only_for_its_build() {
        let repository = repository(&pointer("logo", 5));
        let commit = fetch(repository.path(), "").await.unwrap();
        assert!(whole_commit(&commit, "").unwrap().check_lfs_files(&commit).is_err());
        assert_eq!(whole_commit(&commit, "logo").unwrap().check_lfs_files(&commit), Ok(()));
    }

    #[tokio::test]
    async fn a_context_lacks_ignored_files_and_keeps_links() {
        let repository = repository(
            "mkdir -p app/data/a; cd app; touch main .env data/a/keep data/rest ../other; ln -s ../other link; \
             printf '.*\\ndata\\n!data/*/keep\\n' >.dockerignore; cd ..",
        );
        let commit = fetch(repository.path(), "").await.unwrap();
        let ignore_files = vec!["/repository/app/.dockerignore".to_owned()];
        let part = Part::of(
            &commit,
            UploadPart::Folder {
                path: "/repository/app".to_owned(),
                ignore_files,
                always_ignored: String::new(),
                replaced: [].into(),
            },
        )
        .unwrap();
        let mut bytes = Vec::new();
        pack(&commit, &[("c".to_owned(), part)], &mut bytes).unwrap();
        let mut archive = tar::Archive::new(bytes.as_slice());
        let names = archive.entries().unwrap().map(|entry| entry.unwrap().path().unwrap().display().to_string());
        assert_eq!(Vec::from_iter(names), ["c", "c/data", "c/data/a", "c/data/a/keep", "c/link", "c/main"]);
    }
}
