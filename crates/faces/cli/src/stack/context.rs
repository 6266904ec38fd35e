//! Packs the folders of a build into one tar archive, without the files that `.dockerignore` excludes.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use skep_build::pattern::{Excludes, ignore_patterns};
use skep_build::text::decode;
use skep_model::containers::secret::SecretBytes;
use skep_translate::{SourceItem, Sources, UploadPart};
use tar::{Builder, EntryType, Header};

use super::contents::{Content, Contents, naming};
use crate::system;

/// Size limit of a Dockerfile or an ignore file, as the daemon has it.
const MAX_TEXT_BYTES: u64 = 16 << 20;

/// Returns the content of the first of these files that exists.
pub(super) fn first_text(paths: &[String]) -> io::Result<Option<Vec<u8>>> {
    let Some(path) = &paths.iter().map(|path| system::to_native(path)).find(|path| path.exists()) else {
        return Ok(None);
    };
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(MAX_TEXT_BYTES + 1).read_to_end(&mut bytes));
    match read.map_err(|error| naming(path, &error))? as u64 {
        0..=MAX_TEXT_BYTES => Ok(Some(bytes)),
        _ => Err(naming(path, &io::Error::other("it has more than 16 MiB"))),
    }
}

/// Writes each part as a top-level folder with its name. Blocks.
pub(super) fn pack(parts: &[(String, UploadPart)], output: &mut dyn Write) -> io::Result<()> {
    write(parts, output, &mut |archive, mut header, name, content| {
        header.set_size(content.size());
        content.read(|bytes| archive.append_data(&mut header, name, bytes))
    })
}

/// Returns the same archive with each file's digest in place of its content, and those contents. Blocks.
pub(super) fn list(parts: &[(String, UploadPart)]) -> io::Result<(Vec<u8>, Contents)> {
    let (mut listing, mut contents) = (Vec::new(), Contents::default());
    write(parts, &mut listing, &mut |archive, mut header, name, content| {
        let digest = contents.add(content)?;
        header.set_size(digest.len() as u64);
        archive.append_data(&mut header, name, &digest[..])
    })?;
    Ok((listing, contents))
}

/// Returns the entries of the same archive, as far as git would keep them. Blocks.
pub(super) fn sources(parts: &[(String, UploadPart)]) -> io::Result<Sources> {
    let (listing, _) = list(parts)?;
    let mut sources = Sources::new();
    for entry in tar::Archive::new(listing.as_slice()).entries()? {
        let mut entry = entry?;
        let item = match entry.header().entry_type() {
            EntryType::Directory => SourceItem::Folder,
            EntryType::Symlink => SourceItem::Link(entry.link_name_bytes().unwrap_or_default().into_owned()),
            _ => {
                let mut sha256 = [0; 32];
                entry.read_exact(&mut sha256)?;
                SourceItem::File { is_executable: entry.header().mode()? & 0o100 != 0, sha256 }
            }
        };
        sources.insert(entry.path_bytes().into_owned(), item);
    }
    Ok(sources)
}

type AddFile<'a> = dyn FnMut(&mut Builder<&mut dyn Write>, Header, &Path, Content) -> io::Result<()> + 'a;

fn write(parts: &[(String, UploadPart)], output: &mut dyn Write, add_file: &mut AddFile<'_>) -> io::Result<()> {
    let mut archive = Builder::new(output);
    for (folder, part) in parts {
        archive.append_data(&mut header(EntryType::Directory, 0o755, 0), folder, io::empty())?;
        match part {
            UploadPart::Folder { path, ignore_files, always_ignored, replaced } => {
                let text = first_text(ignore_files)?.unwrap_or_default();
                let ignored = ignore_patterns(&format!("{}\n{always_ignored}", decode(&text)));
                let exceptions = Vec::from_iter(ignored.iter().filter_map(|pattern| pattern.strip_prefix('!')));
                let excludes = Excludes::new(&ignored);
                Walk {
                    archive: &mut archive,
                    add_file,
                    root: &system::to_native(path),
                    folder,
                    excludes,
                    exceptions,
                    replaced,
                    pending: Vec::new(),
                }
                .add_children(Path::new(""))?;
            }
            UploadPart::File { name, content } => {
                add_file(
                    &mut archive,
                    header(EntryType::Regular, 0o644, 0),
                    &Path::new(folder).join(name),
                    Content::Bytes(content.clone()),
                )?;
            }
        }
    }
    archive.into_inner()?.flush()
}

fn header(kind: EntryType, mode: u32, size: u64) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(mode & 0o7777);
    header.set_size(size);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header
}

struct Walk<'a, 'b> {
    archive: &'a mut Builder<&'b mut dyn Write>,
    add_file: &'a mut AddFile<'a>,
    root: &'a Path,
    folder: &'a str,
    excludes: Excludes,
    /// The patterns that include a path again.
    exceptions: Vec<&'a str>,
    /// Other contents for some files, by relative path.
    replaced: &'a BTreeMap<String, SecretBytes>,
    /// Excluded folders above the present path. They are written only if something in them is.
    pending: Vec<(PathBuf, Header)>,
}

impl Walk<'_, '_> {
    fn add_children(&mut self, relative: &Path) -> io::Result<()> {
        let path = self.root.join(relative);
        let names = fs::read_dir(&path).and_then(|entries| entries.map(|entry| Ok(entry?.file_name())).collect());
        let mut names: Vec<_> = names.map_err(|error| naming(&path, &error))?;
        names.sort();
        names.iter().try_for_each(|name| self.add(&relative.join(name)))
    }

    fn add(&mut self, relative: &Path) -> io::Result<()> {
        let text = system::to_slashes(&relative.to_string_lossy());
        let is_excluded = self.excludes.covers(&text);
        if is_excluded && !self.exceptions.iter().any(|pattern| may_match_below(pattern, &text)) {
            return Ok(());
        }
        let path = self.root.join(relative);
        let failed = |error: io::Error| naming(&path, &error);
        let metadata = fs::symlink_metadata(&path).map_err(failed)?;
        let name = Path::new(self.folder).join(relative);
        let mut header = header(EntryType::Regular, system::mode(&metadata), 0);
        header.set_mtime(metadata.modified()?.duration_since(std::time::UNIX_EPOCH).unwrap_or_default().as_secs());
        if metadata.is_dir() {
            header.set_entry_type(EntryType::Directory);
            self.pending.push((name, header));
            if !is_excluded {
                self.add_pending()?;
            }
            self.add_children(relative)?;
            self.pending.pop();
        } else if let Some(content) = self.replaced.get(&text).filter(|_| !is_excluded) {
            self.add_pending()?;
            (self.add_file)(self.archive, header, &name, Content::Bytes(content.0.clone()))?;
        } else if !is_excluded && metadata.is_symlink() {
            self.add_pending()?;
            header.set_entry_type(EntryType::Symlink);
            self.archive.append_link(&mut header, name, fs::read_link(&path).map_err(failed)?)?;
        } else if !is_excluded && metadata.is_file() {
            self.add_pending()?;
            (self.add_file)(self.archive, header, &name, Content::File { path, size: metadata.len() })?;
        }
        Ok(())
    }

    fn add_pending(&mut self) -> io::Result<()> {
        self.pending
            .drain(..)
            .try_for_each(|(name, mut header)| self.archive.append_data(&mut header, name, io::empty()))
    }
}

/// Whether a pattern can match a path below this folder. Excluded folders are large, or not readable.
fn may_match_below(pattern: &str, folder: &str) -> bool {
    let mut patterns = pattern.split('/');
    for name in folder.split('/') {
        match patterns.next() {
            Some(part) if part.contains("**") => return true,
            Some(part) if Excludes::new(&[part.to_owned()]).covers(name) => {}
            _ => return false,
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packed(files: &[(&str, &str)], dockerfile: &str) -> Vec<String> {
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = folder.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        std::os::unix::fs::symlink("/etc", folder.path().join("link")).unwrap();
        let root = folder.path().to_str().unwrap();
        let ignore_files = vec![format!("{root}/{dockerfile}.dockerignore"), format!("{root}/.dockerignore")];
        let part = UploadPart::Folder {
            path: root.to_owned(),
            ignore_files,
            always_ignored: String::new(),
            replaced: [].into(),
        };
        let mut bytes = Vec::new();
        pack(&[("c".to_owned(), part)], &mut bytes).unwrap();
        let mut archive = tar::Archive::new(bytes.as_slice());
        archive.entries().unwrap().map(|entry| entry.unwrap().path().unwrap().display().to_string()).collect()
    }

    #[test]
    fn ignored_files_stay_on_this_machine_and_links_are_not_followed() {
        let files = [
            (".dockerignore", "\u{feff}.*\r\n*.dockerignore\r\ndata\r\nlogs\r\n!data/*/keep\r\n"),
            ("other.dockerignore", "*\n!.env"),
            (".env", ""),
            ("app", ""),
            ("data/a/keep", ""),
            ("data/a/rest", ""),
            ("data/b/rest", ""),
            ("logs/today", ""),
        ];
        assert_eq!(packed(&files, "Dockerfile"), ["c", "c/app", "c/data", "c/data/a", "c/data/a/keep", "c/link"]);
        assert_eq!(packed(&files, "other"), ["c", "c/.env"]);
    }

    #[test]
    fn a_context_has_the_env_file_of_its_stack_in_place_of_dot_env() {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join(".env"), "KEY=live").unwrap();
        let (path, replaced) =
            (folder.path().display().to_string(), [(".env".to_owned(), SecretBytes("KEY=test".into()))]);
        let part = UploadPart::Folder {
            path,
            ignore_files: Vec::new(),
            always_ignored: String::new(),
            replaced: replaced.into(),
        };
        let mut bytes = Vec::new();
        pack(&[("c".to_owned(), part)], &mut bytes).unwrap();
        let text = String::from_utf8_lossy(&bytes);
        assert!(text.contains("KEY=test") && !text.contains("KEY=live"));
    }

    #[test]
    fn an_excluded_folder_is_entered_only_for_an_exception_below_it() {
        assert!(may_match_below("data/*/keep", "data/a") && may_match_below("**/keep", "logs"));
        assert!(!may_match_below("data/*/keep", "logs") && !may_match_below("README.md", "data"));
    }
}
