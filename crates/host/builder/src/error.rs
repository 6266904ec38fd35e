//! Errors of a build. Besides the text, they carry details that clients show: the faulty lines, or an exit code.

use std::fmt::Display;
use std::sync::Arc;

use skep_build::Lines;
use skep_model::ErrorKind;
use skep_model::error::sentence;

#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct BuildError {
    pub kind: ErrorKind,
    pub(crate) message: String,
    /// The Dockerfile and its faulty lines.
    pub(crate) place: Option<(Arc<SourceFile>, Lines)>,
    /// Command and exit code of a `RUN` that failed.
    pub(crate) exit: Option<(String, i32)>,
    /// An image or a download was not to be had. The same build may succeed later.
    pub(crate) is_temporary: bool,
}

#[derive(Debug)]
pub(crate) struct SourceFile {
    pub(crate) name: String,
    pub(crate) text: String,
}

pub(crate) type Result<T, E = BuildError> = std::result::Result<T, E>;

pub(crate) fn invalid(message: impl Display) -> BuildError {
    BuildError::new(ErrorKind::Invalid, message)
}

pub(crate) fn unsupported(what: impl Display) -> BuildError {
    BuildError::new(ErrorKind::NotImplemented, format!("{what} is not supported"))
}

impl BuildError {
    pub(crate) fn new(kind: ErrorKind, message: impl Display) -> Self {
        Self { kind, message: message.to_string(), place: None, exit: None, is_temporary: false }
    }

    pub(crate) fn context(self, what: impl Display) -> Self {
        Self { message: format!("{what}: {self}"), ..self }
    }

    pub(crate) fn hint(self, advice: &str) -> Self {
        Self { message: format!("{self}: {advice}"), ..self }
    }

    pub(crate) fn at(self, file: &Arc<SourceFile>, lines: &Lines) -> Self {
        Self { place: Some((file.clone(), lines.clone())), ..self }
    }

    pub(crate) fn in_file(error: skep_build::Error, file: &Arc<SourceFile>) -> Self {
        Self { place: error.lines.map(|lines| (file.clone(), lines)), ..invalid(error.message) }
    }
}

impl From<std::io::Error> for BuildError {
    fn from(error: std::io::Error) -> Self {
        Self::new(ErrorKind::Internal, sentence(&error))
    }
}

impl From<skep_os::Interrupted> for BuildError {
    fn from(error: skep_os::Interrupted) -> Self {
        Self::new(ErrorKind::Internal, format!("build work was interrupted: {error}"))
    }
}

impl From<skep_image::ImageError> for BuildError {
    fn from(error: skep_image::ImageError) -> Self {
        let is_temporary = error.is_without_verdict() || matches!(error, skep_image::ImageError::NotFound(_));
        Self { is_temporary, ..Self::new(error.kind(), error.sentence()) }
    }
}

impl From<skep_engine::EngineError> for BuildError {
    fn from(error: skep_engine::EngineError) -> Self {
        Self::new(error.kind(), sentence(&error))
    }
}

impl From<tonic::Status> for BuildError {
    fn from(status: tonic::Status) -> Self {
        let is_absent = matches!(status.code(), tonic::Code::NotFound | tonic::Code::Unimplemented);
        Self::new(if is_absent { ErrorKind::NotFound } else { ErrorKind::Internal }, status.message())
    }
}
