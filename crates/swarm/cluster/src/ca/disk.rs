//! Reads, writes and removes the files that hold keys and certificates. Errors name the file.

use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use skep_os::file::Durability;

use crate::error::{NodeError, Result};

/// Writes a file atomically, readable only by root.
pub fn write_private(path: &Path, contents: &[u8]) -> Result<()> {
    write(path, contents, Durability::Whole)
}

/// Like [`write_private`], but later steps can rely on the file even after a power failure.
pub fn write_durable(path: &Path, contents: &[u8]) -> Result<()> {
    write(path, contents, Durability::Synced)
}

fn write(path: &Path, contents: &[u8], durability: Durability) -> Result<()> {
    let write = || {
        if let Some(parent) = path.parent() {
            fs::DirBuilder::new().recursive(true).mode(0o700).create(parent)?;
        }
        skep_os::file::write_private(path, contents, durability)
    };
    write().map_err(NodeError::file("write", path))
}

pub(super) fn read_if_there(path: &Path) -> Result<Option<Vec<u8>>> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(NodeError::file("read", path)(error)),
    }
}

pub(super) fn remove_if_there(path: &Path) -> Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(NodeError::file("remove", path)(error)),
        Ok(()) | Err(_) => Ok(()),
    }
}
