//! Comparison of a layer's unpacked files with its tar, and of the tar with the layer's digest.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{Mode, OFlags, ResolveFlags};
use rustix::io::Errno;
use skep_tarball::Reader;
use tar::EntryType;

use crate::compress::HashReader;
use crate::id::DiffId;

const BUFFER_BYTES: usize = 128 * 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Condition {
    Whole,
    /// The tar is right, so the files can be unpacked again.
    FilesDamaged,
    /// The layer must come from elsewhere.
    SourceDamaged,
}

/// Reads the whole layer. `tar` is what its source gives, and `diff` its directory. An error of the system says nothing
/// about the layer.
pub(super) fn compare(tar: impl Read, diff_id: &DiffId, diff: &Path) -> io::Result<Condition> {
    let mut tar = HashReader::new(tar);
    let are_equal = unless_broken(has_files_of(&mut tar, diff))?;
    let digest = unless_broken(tar.finish())?;
    Ok(match (digest, are_equal) {
        (Some((digest, _)), Some(true)) if digest == *diff_id => Condition::Whole,
        (Some((digest, _)), _) if digest == *diff_id => Condition::FilesDamaged,
        _ => Condition::SourceDamaged,
    })
}

/// Returns `None` for an error that is due to data which is missing, cut short or invalid.
pub(super) fn unless_broken<T>(outcome: io::Result<T>) -> io::Result<Option<T>> {
    match outcome {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.raw_os_error().is_none() || error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns whether every entry of the tar exists, and every file has its content.
fn has_files_of(tar: impl Read, diff: &Path) -> io::Result<bool> {
    let root = rustix::fs::open(diff, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
    let mut buffers = [vec![0; BUFFER_BYTES], vec![0; BUFFER_BYTES]];
    let mut wrong = BTreeSet::new();
    let mut reader = Reader::new(tar);
    while let Some(member) = reader.next_member()? {
        let name = Path::new(OsStr::from_bytes(&member.name));
        let path: PathBuf = name.components().filter(|part| matches!(part, Component::Normal(_))).collect();
        let is_whiteout = path.iter().any(|name| name.as_encoded_bytes().starts_with(b".wh."));
        if is_whiteout || path.as_os_str().is_empty() {
            continue;
        }
        let has_content = member.kind == EntryType::Regular && member.size > 0;
        let is_right = match find(&root, &path)? {
            Some(found) if has_content => has_content_of(&found, member.size, &mut reader, &mut buffers)?,
            found => found.is_some(),
        };
        // Of several entries with one name, the last counts.
        if is_right {
            wrong.remove(&path);
        } else {
            wrong.insert(path);
        }
    }
    Ok(wrong.is_empty())
}

/// Looks a path up as the unpacker does, without opening the file: it may be a device.
fn find(root: &OwnedFd, path: &Path) -> io::Result<Option<File>> {
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    loop {
        match rustix::fs::openat2(root, path, flags, Mode::empty(), ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS)
        {
            Ok(found) => return Ok(Some(found.into())),
            Err(Errno::AGAIN | Errno::INTR) => {}
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => return Ok(None),
            Err(error) => return Err(error.into()),
        }
    }
}

/// The size alone proves nothing: ext4 can store it before the data, and then returns zeros.
fn has_content_of(found: &File, size: u64, mut content: impl Read, buffers: &mut [Vec<u8>; 2]) -> io::Result<bool> {
    use std::os::fd::AsRawFd as _;
    let metadata = found.metadata()?;
    if !metadata.is_file() || metadata.len() != size {
        return Ok(false);
    }
    let mut file = File::open(format!("/proc/self/fd/{}", found.as_raw_fd()))?;
    let [wanted, actual] = buffers;
    loop {
        let length = content.read(wanted)?;
        file.read_exact(&mut actual[..length])?;
        if length == 0 || wanted[..length] != actual[..length] {
            return Ok(length == 0);
        }
    }
}
