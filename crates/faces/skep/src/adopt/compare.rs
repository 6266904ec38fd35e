//! For `skep adopt`, which copies dockerd's objects into skep: compares one of dockerd's objects with the object of the
//! same name in skep, and describes the first difference.

use std::collections::BTreeSet;
use std::fs::{self, File, Metadata};
use std::io::{self, BufRead, BufReader, Read};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use anyhow::Context;
use nix::fcntl::OFlag;
use serde_json::Value;

const BUFFER_BYTES: u64 = 256 << 10;

/// Compares names, types, owners, modes and contents, and returns a clause. Times prove nothing, and are left out.
pub(super) fn files(dockerd: &Path, skep: &Path) -> anyhow::Result<Option<String>> {
    let mut open = vec![PathBuf::from(".")];
    while let Some(path) = open.pop() {
        let compared = entry([dockerd.join(&path), skep.join(&path)], &mut |name| open.push(path.join(name)));
        if let Some(difference) = compared.with_context(|| format!("cannot compare {path:?} with skep's"))? {
            return Ok(Some(format!("{path:?} {difference}")));
        }
    }
    Ok(None)
}

/// `on_name` gets the names that either side has in a folder.
fn entry([dockerd, skep]: [PathBuf; 2], on_name: &mut dyn FnMut(&Path)) -> io::Result<Option<&'static str>> {
    let Some(theirs) = status(&dockerd)? else { return Ok(Some("is only in skep's")) };
    let Some(ours) = status(&skep)? else { return Ok(Some("is only in dockerd's")) };
    let facts = |status: &Metadata| (status.mode(), status.uid(), status.gid(), status.rdev());
    if facts(&theirs) != facts(&ours) {
        return Ok(Some("has another type, owner or mode"));
    }
    if theirs.is_file() && (theirs.len() != ours.len() || !have_same_content(&dockerd, &skep, ours.len())?) {
        return Ok(Some("has other content"));
    }
    if theirs.is_symlink() && fs::read_link(&dockerd)? != fs::read_link(&skep)? {
        return Ok(Some("links to another path"));
    }
    if theirs.is_dir() {
        let entries = fs::read_dir(&dockerd)?.chain(fs::read_dir(&skep)?);
        let names: BTreeSet<_> = entries.map(|entry| Ok(entry?.file_name())).collect::<io::Result<_>>()?;
        names.iter().rev().for_each(|name| on_name(name.as_ref()));
    }
    Ok(None)
}

fn status(path: &Path) -> io::Result<Option<Metadata>> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        found => found.map(Some),
    }
}

/// Both files have this `size`.
fn have_same_content(dockerd: &Path, skep: &Path, size: u64) -> io::Result<bool> {
    let mut buffer = vec![0; size.min(BUFFER_BYTES) as usize];
    let mut theirs = BufReader::with_capacity(buffer.len(), File::open(dockerd)?);
    // A running container can put a link or a FIFO in the file's place.
    let flags = OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK;
    let mut ours = File::options().read(true).custom_flags(flags.bits()).open(skep)?;
    loop {
        let expected = theirs.fill_buf()?;
        if expected.is_empty() {
            return Ok(true);
        }
        let found = &mut buffer[..expected.len()];
        ours.read_exact(found)?;
        if found != expected {
            return Ok(false);
        }
        theirs.consume(found.len());
    }
}

/// Whether an inspection has everything that a request sets. A daemon adds defaults for the rest.
pub(super) fn has_setting(found: &Value, wanted: &Value) -> bool {
    match wanted {
        Value::Null => true,
        Value::String(text) if text.is_empty() => true,
        Value::Bool(false) if found.is_null() => true,
        Value::Object(members) => members.iter().all(|(key, member)| has_setting(&found[key], member)),
        Value::Array(items) if items.is_empty() => true,
        Value::Array(items) => found.as_array().is_some_and(|found| {
            found.len() == items.len() && found.iter().zip(items).all(|(found, item)| has_setting(found, item))
        }),
        Value::String(_) | Value::Bool(_) | Value::Number(_) => found == wanted,
    }
}
