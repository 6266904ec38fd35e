//! Allocates the minor numbers of DRBD devices: the N in `/dev/drbdN`.
//!
//! Each local copy of a replicated volume claims a number by creating a symbolic link. The link's name is the number,
//! and its target is the key that identifies the copy. The link lasts until the host reboots. So a restarted daemon
//! finds its devices without running a program, and without reading the disk that holds the copies.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::ops::Range;
use std::path::Path;

use crate::error::{Context, Error, Result, if_found};

/// These are far from the numbers that people and LINSTOR choose.
pub(crate) const MINORS: Range<u32> = 78_000..79_000;
/// The same numbers, as a pattern of the shell.
pub(crate) const PATTERN: &str = "78???";

/// Returns the claimed numbers by key.
pub(crate) fn claims(folder: &Path) -> Result<BTreeMap<String, u32>> {
    let entries = if_found(fs::read_dir(folder)).context("read", folder)?;
    let claim_of = |entry: fs::DirEntry| {
        let minor = entry.file_name().to_str()?.parse().ok()?;
        Some((fs::read_link(entry.path()).ok()?.to_str()?.to_owned(), minor))
    };
    Ok(entries.into_iter().flatten().flatten().filter_map(claim_of).collect())
}

pub(crate) fn claim(folder: &Path, key: &str) -> Result<u32> {
    for minor in MINORS.filter(|minor| !Path::new(&format!("/sys/block/drbd{minor}")).exists()) {
        match std::os::unix::fs::symlink(key, folder.join(minor.to_string())) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            linked => return linked.context("write to", folder).map(|()| minor),
        }
    }
    Err(Error::NoNumber("DRBD"))
}

pub(crate) fn release(folder: &Path, minor: u32) -> Result<()> {
    if_found(fs::remove_file(folder.join(minor.to_string()))).context("write to", folder).map(drop)
}
