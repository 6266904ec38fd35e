//! Replaces files atomically: a reader finds either the old or the new contents, never a part. This module also reads
//! the host's text files, such as `/etc/hosts`.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use crate::blocking::locked;

/// What is left of a new file if the host loses power.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// The old contents, the new ones, or an empty file. Costs nothing; enough where only this program may crash.
    Renamed,
    /// The old contents or the new ones.
    Whole,
    /// The new contents, from the moment the call returns.
    Synced,
}

/// Reads a file of the host, such as `/etc/hosts` or the table of mounts, without which the caller can go on. A missing
/// file counts as empty, and any other failure is logged. Bytes that are not UTF-8 are replaced, so that a comment or a
/// path in another encoding does not hide the other lines.
pub fn text_or_empty(path: impl AsRef<Path>) -> String {
    let path = path.as_ref();
    match fs::read(path) {
        Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "cannot read a file of the host; taking it for empty");
            String::new()
        }
    }
}

/// Replaces the file at `path`. Its directory must exist.
pub fn write(path: &Path, contents: &[u8], durability: Durability) -> io::Result<()> {
    write_with_mode(path, contents, durability, 0o666)
}

/// Replaces the file at `path` with one that only its owner can read. Its directory must exist.
pub fn write_private(path: &Path, contents: &[u8], durability: Durability) -> io::Result<()> {
    write_with_mode(path, contents, durability, 0o600)
}

fn write_with_mode(path: &Path, contents: &[u8], durability: Durability, mode: u32) -> io::Result<()> {
    let draft = DraftName::beside(path);
    // Left by a crash; it may have other permissions.
    let _ = fs::remove_file(&draft.0);
    let written = create_new(&draft.0, mode)
        .and_then(|mut file| file.write_all(contents).map(|()| file))
        .and_then(|file| put_in_place(&file, &draft.0, path, durability));
    written.inspect_err(|_| {
        let _ = fs::remove_file(&draft.0);
    })
}

/// On Windows the file has the permissions of its folder instead of `mode`.
pub fn create_new(path: &Path, #[cfg_attr(windows, expect(unused_variables))] mode: u32) -> io::Result<File> {
    let mut options = OpenOptions::new();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, mode);
    options.write(true).create_new(true).open(path)
}

/// Gives a finished file its name. `draft` is where it was written, in the same directory as `path`.
pub fn put_in_place(file: &File, draft: &Path, path: &Path, durability: Durability) -> io::Result<()> {
    if durability != Durability::Renamed {
        file.sync_all()?;
    }
    fs::rename(draft, path)?;
    match path.parent() {
        Some(directory) if durability == Durability::Synced => sync_directory(directory),
        _ => Ok(()),
    }
}

/// Makes the names in a directory durable: without this, a power failure can take a new file away.
pub fn sync_directory(directory: &Path) -> io::Result<()> {
    let directory = if directory.as_os_str().is_empty() { Path::new(".") } else { directory };
    // Windows cannot open a directory as a file.
    if cfg!(windows) { Ok(()) } else { File::open(directory)?.sync_all() }
}

/// Makes `path` an empty directory. The directory itself stays, since a full disk may have no room for another.
pub fn empty_directory(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)?;
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        let removed = match entry.file_type()?.is_dir() {
            true => fs::remove_dir_all(entry.path()),
            false => fs::remove_file(entry.path()),
        };
        match removed {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// Names of drafts that this process is writing.
static DRAFTS: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// Name of an unfinished file, reserved until dropped. Two threads that write one file get different names; after a
/// crash the next write reuses the name, so that no half-written private key stays behind.
struct DraftName(PathBuf);

impl DraftName {
    fn beside(path: &Path) -> Self {
        let mut drafts = locked(&DRAFTS);
        let mut number = 0;
        loop {
            let mut name = path.file_name().unwrap_or_default().to_owned();
            name.push(if number == 0 { ".tmp".to_owned() } else { format!(".{number}.tmp") });
            let draft = path.with_file_name(name);
            if drafts.insert(draft.clone()) {
                return Self(draft);
            }
            number += 1;
        }
    }
}

impl Drop for DraftName {
    fn drop(&mut self) {
        locked(&DRAFTS).remove(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    const ALL: [Durability; 3] = [Durability::Renamed, Durability::Whole, Durability::Synced];

    #[test]
    fn a_line_in_another_encoding_does_not_hide_the_rest_of_a_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("resolv.conf");
        assert_eq!(text_or_empty(&path), "");
        fs::write(&path, b"# B\xfcro\nnameserver 192.0.2.1\n").unwrap();
        assert_eq!(text_or_empty(&path).lines().last(), Some("nameserver 192.0.2.1"));
    }

    fn names(directory: &Path) -> Vec<String> {
        let mut names: Vec<_> =
            fs::read_dir(directory).unwrap().map(|e| e.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[test]
    fn a_file_is_replaced_and_no_draft_stays() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("state.json");
        for (number, durability) in ALL.into_iter().enumerate() {
            write(&path, number.to_string().as_bytes(), durability).unwrap();
            assert_eq!(fs::read_to_string(&path).unwrap(), number.to_string());
            assert_eq!(names(folder.path()), ["state.json"]);
        }
    }

    #[test]
    fn a_private_file_is_for_its_owner_alone() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key");
        write_private(&path, b"secret", Durability::Synced).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    }

    #[test]
    fn a_failed_write_leaves_the_old_file_and_no_draft() {
        let folder = tempfile::tempdir().unwrap();
        // A file cannot take the place of a directory that has something in it.
        let path = folder.path().join("taken");
        fs::create_dir_all(path.join("inside")).unwrap();
        write(&path, b"new", Durability::Whole).unwrap_err();
        assert_eq!(names(folder.path()), ["taken"]);
        write(&folder.path().join("missing/file"), b"", Durability::Renamed).unwrap_err();
    }

    #[test]
    fn threads_that_write_one_file_at_once_leave_one_of_their_texts() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("shared");
        let texts: Vec<String> = (0..8).map(|n| n.to_string().repeat(10_000)).collect();
        std::thread::scope(|scope| {
            for text in &texts {
                scope.spawn(|| (0..20).for_each(|_| write(&path, text.as_bytes(), Durability::Renamed).unwrap()));
            }
        });
        assert!(texts.contains(&fs::read_to_string(&path).unwrap()));
        assert_eq!(names(folder.path()), ["shared"]);
    }

    #[test]
    fn a_draft_left_by_a_crash_is_replaced() {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("key.tmp"), "half a longer private key").unwrap();
        let path = folder.path().join("key");
        write_private(&path, b"whole", Durability::Renamed).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"whole");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(names(folder.path()), ["key"]);
    }
}
