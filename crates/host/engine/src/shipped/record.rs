//! Records which project files a deploy has last copied into a volume; this copying is called *seeding*. The record is
//! kept with the volume's data, so it follows moves, backups and restores.
//!
//! A small record is an extended attribute of the volume's folder, which tasks neither see nor change. If the record is
//! large, or the file system has no such attributes, it is a hidden file in the volume.

use std::io::{self, Read};

use rustix::fs::XattrFlags;
use skep_model::containers::shipped::{MAX_PATH_BYTES, MAX_TREE_BYTES, MAX_TREE_ENTRIES};
use skep_model::data::seed::{Fingerprint, RECORD_FILE, Record, Seeded};

use super::folder::{Folder, Found};

fn attribute_name() -> &'static str {
    if skep_os::machine::is_in_user_namespace() { "user.skep.seed" } else { "trusted.skep.seed" }
}

/// ext4 has one block for all attributes of a folder, and a volume may move there from any file system.
const MAX_ATTRIBUTE_BYTES: usize = 2048;
const MAX_FILE_BYTES: usize = MAX_TREE_ENTRIES * (MAX_PATH_BYTES + 32);
/// The bit of a stored mode that stands for [`Seeded::is_of_task`]. No file's mode has it.
const OF_TASK: u32 = 1 << 16;

pub(super) fn fingerprint(found: Found) -> io::Result<Fingerprint> {
    Ok(match found {
        Found::File(file) if file.metadata()?.len() <= MAX_TREE_BYTES as u64 => {
            Fingerprint::of(b'f', &read(file, MAX_TREE_BYTES)?)
        }
        Found::Link(target) => Fingerprint::of(b'l', &target),
        Found::Folder => Fingerprint::of_folder(),
        Found::File(_) | Found::Special => Fingerprint::FOREIGN,
    })
}

fn read(file: impl Read, limit: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.take(limit as u64).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Returns `None` if the volume was never seeded, or a task has damaged the record.
pub(super) fn load(volume: &Folder) -> io::Result<Option<Record>> {
    let mut attribute = [0; MAX_ATTRIBUTE_BYTES];
    if let Ok(length) = rustix::fs::fgetxattr(&volume.0, attribute_name(), &mut attribute[..]) {
        return Ok(parse(&attribute[..length]));
    }
    match volume.find(RECORD_FILE)? {
        Some((Found::File(file), _)) => Ok(parse(&read(file, MAX_FILE_BYTES)?)),
        Some(_) | None => Ok(None),
    }
}

/// Each entry is `FINGERPRINT MODE PATH`, and ends with a zero byte.
fn parse(bytes: &[u8]) -> Option<Record> {
    let entry = |text: &str| {
        let (content, rest) = text.split_once(' ')?;
        let (mode, path) = rest.split_once(' ')?;
        let content = Fingerprint(u64::from_str_radix(content, 16).ok()?);
        let mode = u32::from_str_radix(mode, 8).ok()?;
        let seeded = Seeded { content, mode: mode & !OF_TASK, is_of_task: mode & OF_TASK != 0 };
        // A task can write the file, and its paths decide what is removed.
        path.split('/').all(|name| !matches!(name, "" | "." | "..")).then(|| (path.to_owned(), seeded))
    };
    std::str::from_utf8(bytes).ok()?.split_terminator('\0').map(entry).collect()
}

/// Returns once the record is on disk.
pub(super) fn store(volume: &Folder, record: &Record) -> io::Result<()> {
    let entries = record.iter().map(|(path, Seeded { content, mode, is_of_task })| {
        let mode = if *is_of_task { mode | OF_TASK } else { *mode };
        format!("{:x} {mode:o} {path}\0", content.0)
    });
    let text = String::from_iter(entries);
    let is_attribute = text.len() <= MAX_ATTRIBUTE_BYTES
        && rustix::fs::fsetxattr(&volume.0, attribute_name(), text.as_bytes(), XattrFlags::empty()).is_ok();
    // An empty seed leaves the volume empty, as programs such as `initdb` need it.
    if is_attribute || record.is_empty() {
        volume.remove(RECORD_FILE)?;
    } else {
        volume.put_file(RECORD_FILE, text.as_bytes(), volume.owner()?, 0o600)?;
        // It fails if there is no such attribute.
        let _ = rustix::fs::fremovexattr(&volume.0, attribute_name());
    }
    volume.0.sync_all()
}
