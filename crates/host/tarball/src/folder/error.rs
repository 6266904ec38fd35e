//! Errors of packing and unpacking. Paths are quoted, because containers choose the names.

use std::io;
use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{0:?} changed while it was read")]
    Changed(PathBuf),
    #[error("cannot read {0:?}: {1}")]
    Read(PathBuf, io::Error),
    #[error("cannot write {0:?}: {1}")]
    Write(PathBuf, io::Error),
    #[error("the archive is cut short, or is not a tar")]
    Truncated,
    #[error("cannot read the archive: {0}")]
    Archive(io::Error),
}

impl Error {
    pub(super) fn reading<E: Into<io::Error>>(path: &Path) -> impl FnOnce(E) -> Self {
        move |error| match error.into() {
            error if error.kind() == io::ErrorKind::NotFound => Self::Changed(path.to_owned()),
            error => Self::Read(path.to_owned(), error),
        }
    }

    pub(super) fn of_archive(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::UnexpectedEof { Self::Truncated } else { Self::Archive(error) }
    }
}
