//! Errors of an upgrade on one host.

use std::io;
use std::path::Path;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file does not suit this host.
    #[error("{0}")]
    Unfit(String),
    #[error("another upgrade is under way on this host: wait for its end")]
    Busy,
    #[error("{0}")]
    Failed(String),
}

pub(crate) type Result<T> = std::result::Result<T, Error>;

pub(crate) fn cannot(verb: &str, path: &Path) -> impl Fn(io::Error) -> Error + use<> {
    let action = format!("cannot {verb} {}", path.display());
    move |error| Error::Failed(format!("{action}: {error}"))
}
