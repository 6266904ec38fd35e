//! Packs the folders of a build into one tar archive, without the files that `.dockerignore` excludes.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use skep_build::pattern::{Excludes, ignore_patterns};
use skep_build::text::decode;
use tar::{Builder, EntryType, Header};

/// Size limit of a Dockerfile or an ignore file, as the daemon has it.
const MAX_TEXT_BYTES: u64 = 16 << 20;

/// A folder of the archive.
pub(super) enum Part {
    Folder {
        path: PathBuf,
        ignored: Vec<String>,
    },
    /// A folder with one file.
    File {
        name: String,
        content: Vec<u8>,
    },
}

fn naming(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("cannot read {}: {error}", path.display()))
}

pub(super) fn read_text(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(MAX_TEXT_BYTES + 1).read_to_end(&mut bytes));
    match read.map_err(|error| naming(path, &error))? as u64 {
        0..=MAX_TEXT_BYTES => Ok(bytes),
        _ => Err(naming(path, &io::Error::other("it has more than 16 MiB"))),
    }
}

impl Part {
    /// An ignore file beside the Dockerfile replaces that of the folder.
    pub(super) fn folder(path: &str, dockerfile: Option<&str>) -> io::Result<Self> {
        let own = dockerfile.map(|dockerfile| PathBuf::from(format!("{dockerfile}.dockerignore")));
        let file = own.into_iter().chain([Path::new(path).join(".dockerignore")]).find(|file| file.exists());
        let text = file.as_deref().map(read_text).transpose()?.unwrap_or_default();
        Ok(Self::Folder { path: path.into(), ignored: ignore_patterns(&decode(&text)) })
    }
}

/// Writes each part as a top-level folder with its name. Blocks.
pub(super) fn pack(parts: &[(String, Part)], output: &mut dyn Write) -> io::Result<()> {
    let mut archive = Builder::new(output);
    for (folder, part) in parts {
        archive.append_data(&mut header(EntryType::Directory, 0o755, 0), folder, io::empty())?;
        match part {
            Part::Folder { path, ignored } => {
                let exceptions = Vec::from_iter(ignored.iter().filter_map(|pattern| pattern.strip_prefix('!')));
                let excludes = Excludes::new(ignored);
                Walk { archive: &mut archive, root: path, folder, excludes, exceptions, pending: Vec::new() }
                    .add_children(Path::new(""))?;
            }
            Part::File { name, content } => {
                let mut header = header(EntryType::Regular, 0o644, content.len() as u64);
                archive.append_data(&mut header, Path::new(folder).join(name), content.as_slice())?;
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
    root: &'a Path,
    folder: &'a str,
    excludes: Excludes,
    /// The patterns that include a path again.
    exceptions: Vec<&'a str>,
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
        let text = relative.to_string_lossy();
        let is_excluded = self.excludes.covers(&text);
        if is_excluded && !self.exceptions.iter().any(|pattern| may_match_below(pattern, &text)) {
            return Ok(());
        }
        let path = self.root.join(relative);
        let failed = |error: io::Error| naming(&path, &error);
        let metadata = fs::symlink_metadata(&path).map_err(failed)?;
        let name = Path::new(self.folder).join(relative);
        let mut header = header(EntryType::Regular, metadata.mode(), 0);
        header.set_mtime(metadata.mtime().try_into().unwrap_or(0));
        if metadata.is_dir() {
            header.set_entry_type(EntryType::Directory);
            self.pending.push((name, header));
            if !is_excluded {
                self.add_pending()?;
            }
            self.add_children(relative)?;
            self.pending.pop();
        } else if !is_excluded && metadata.is_symlink() {
            self.add_pending()?;
            header.set_entry_type(EntryType::Symlink);
            self.archive.append_link(&mut header, name, fs::read_link(&path).map_err(failed)?)?;
        } else if !is_excluded && metadata.is_file() {
            self.add_pending()?;
            header.set_size(metadata.len());
            let mut content = File::open(&path).map_err(failed)?.take(metadata.len());
            self.archive.append_data(&mut header, name, &mut content)?;
            if content.limit() > 0 {
                return Err(failed(io::Error::other("it shrank while it was read")));
            }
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
        let part = Part::folder(root, Some(&format!("{root}/{dockerfile}"))).unwrap();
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
    fn an_excluded_folder_is_entered_only_for_an_exception_below_it() {
        assert!(may_match_below("data/*/keep", "data/a") && may_match_below("**/keep", "logs"));
        assert!(!may_match_below("data/*/keep", "logs") && !may_match_below("README.md", "data"));
    }
}
