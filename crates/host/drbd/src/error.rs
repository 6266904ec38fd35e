//! Errors of the DRBD operations. Their texts are shown to the user. An error that recurs for the same cause has the
//! same text each time.

use std::io;
use std::path::{Path, PathBuf};

use skep_model::size::format_bytes;

pub type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot {action} {}: {cause}", path.display())]
    File { action: &'static str, path: PathBuf, cause: io::Error },
    #[error("{program} has failed: {output}")]
    Program { program: &'static str, output: String },
    #[error("the program {program} is missing; install the package {package}")]
    NoProgram { program: &'static str, package: &'static str },
    #[error(
        "the copy needs {} of free space in {}; make room there, or lower the label skep.volume.size",
        format_bytes(*needed),
        path.display()
    )]
    NoRoom { path: PathBuf, needed: u64 },
    #[error("{} is damaged; if the volume's other copy is whole, remove this one's folder", .0.display())]
    DamagedNote(PathBuf),
    #[error("{0:?} is not the key of a copy")]
    InvalidKey(String),
    #[error("all numbers for {0} devices are taken; remove replicated volumes from this host")]
    NoNumber(&'static str),
    #[error("the kernel does not have the copy")]
    NoDevice,
    #[error("the path {} is too long for DRBD, which takes 79 bytes; use a shorter data root", .0.display())]
    LongPath(PathBuf),
}

/// Adds the action and the path to the error of a system call.
pub(crate) trait Context<T> {
    fn context(self, action: &'static str, path: impl AsRef<Path>) -> Result<T>;
}

impl<T, E: Into<io::Error>> Context<T> for Result<T, E> {
    fn context(self, action: &'static str, path: impl AsRef<Path>) -> Result<T> {
        self.map_err(|cause| Error::File { action, path: path.as_ref().to_owned(), cause: cause.into() })
    }
}

/// Returns `None` for a file that does not exist.
pub(crate) fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}
