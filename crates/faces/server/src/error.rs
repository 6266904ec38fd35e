//! Converts the errors of all crates to HTTP error responses. No other code chooses the HTTP status of these errors.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use skep_api::{ConvertError, ErrorResponse, RefusalKind};
use skep_builder::BuildError;
use skep_engine::EngineError;
use skep_engine::volume::VolumeError;
use skep_image::ImageError;
use skep_model::ErrorKind;
use skep_model::error::{Invalid, sentence};
use skep_net::NetError;
use skep_node::NodeError;

#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub(crate) struct ApiError {
    pub(crate) status: StatusCode,
    pub(crate) message: String,
    pub(crate) kind: Option<RefusalKind>,
}

pub(crate) type Result<T, E = ApiError> = std::result::Result<T, E>;

impl ApiError {
    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, message: in_go_words(message.into()), kind: None }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    pub(crate) fn unauthorized(message: impl Into<String>) -> Self {
        Self::new(StatusCode::UNAUTHORIZED, message)
    }

    pub(crate) fn forbidden(message: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, message)
    }

    pub(crate) fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, message)
    }

    /// 501, with a sentence that names what is missing.
    pub(crate) fn unserved(what: impl std::fmt::Display) -> Self {
        Self::new(StatusCode::NOT_IMPLEMENTED, format!("{what} is not supported"))
    }

    pub(crate) fn internal(message: impl Into<String>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, message)
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        if self.status == StatusCode::NOT_MODIFIED {
            return self.status.into_response();
        }
        let kind = self.kind.map(|kind| [(skep_client::REFUSAL_HEADER, kind.as_str())]);
        (self.status, kind, axum::Json(ErrorResponse { message: self.message })).into_response()
    }
}

/// Rewrites `No such file or directory (os error 2)` as Go has it, `no such file or directory`. The CLI derives its
/// exit code from these words.
fn in_go_words(message: String) -> String {
    let number = message.rsplit_once("(os error ").and_then(|(_, rest)| rest.split_once(')')?.0.parse().ok());
    let Some(text) = number.map(|number| std::io::Error::from_raw_os_error(number).to_string()) else { return message };
    message.replace(&text, &text.split(" (").next().unwrap_or_default().to_lowercase())
}

fn status(kind: ErrorKind) -> StatusCode {
    match kind {
        ErrorKind::NotModified => StatusCode::NOT_MODIFIED,
        ErrorKind::Invalid => StatusCode::BAD_REQUEST,
        ErrorKind::Unauthorized => StatusCode::UNAUTHORIZED,
        ErrorKind::Forbidden => StatusCode::FORBIDDEN,
        ErrorKind::NotFound => StatusCode::NOT_FOUND,
        ErrorKind::Conflict => StatusCode::CONFLICT,
        ErrorKind::Gone => StatusCode::GONE,
        ErrorKind::Internal => StatusCode::INTERNAL_SERVER_ERROR,
        ErrorKind::NotImplemented => StatusCode::NOT_IMPLEMENTED,
        ErrorKind::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
    }
}

impl From<EngineError> for ApiError {
    fn from(error: EngineError) -> Self {
        Self::new(status(error.kind()), sentence(&error))
    }
}

impl From<ImageError> for ApiError {
    fn from(error: ImageError) -> Self {
        Self::new(status(error.kind()), error.sentence())
    }
}

impl From<BuildError> for ApiError {
    fn from(error: BuildError) -> Self {
        Self::new(status(error.kind), error.to_string())
    }
}

impl From<VolumeError> for ApiError {
    fn from(error: VolumeError) -> Self {
        Self::new(status(error.kind()), sentence(&error))
    }
}

impl From<skep_installer::Error> for ApiError {
    fn from(error: skep_installer::Error) -> Self {
        let status = match error {
            skep_installer::Error::Unfit(_) => StatusCode::BAD_REQUEST,
            skep_installer::Error::Busy => StatusCode::CONFLICT,
            skep_installer::Error::Failed(_) => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self::new(status, error.to_string())
    }
}

impl From<NetError> for ApiError {
    fn from(error: NetError) -> Self {
        Self::new(status(error.kind()), sentence(&error))
    }
}

impl From<NodeError> for ApiError {
    fn from(error: NodeError) -> Self {
        let kind = matches!(error, NodeError::WrongRecoveryKey(_)).then_some(RefusalKind::WrongRecoveryKey);
        Self { kind, ..Self::new(status(error.kind()), sentence(&error)) }
    }
}

impl From<ConvertError> for ApiError {
    fn from(error: ConvertError) -> Self {
        Self::new(status(error.kind()), error.to_string())
    }
}

impl From<Invalid> for ApiError {
    fn from(error: Invalid) -> Self {
        Self::invalid(error.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_of_error_has_a_status() {
        let status = |e: ApiError| e.status.as_u16();
        assert_eq!(status(EngineError::NoSuchContainer("x".into()).into()), 404);
        assert_eq!(status(EngineError::NotModified(String::new()).into()), 304);
        assert_eq!(status(EngineError::NotRunning("x".into()).into()), 409);
        assert_eq!(status(NodeError::NotManager.into()), 503);
        assert_eq!(status(NodeError::OutOfSequence.into()), 500);
        assert_eq!(status(ConvertError::Unserved("x".into()).into()), 501);
        assert_eq!(ApiError::from(ConvertError::Unserved("job mode".into())).message, "job mode is not supported");
    }
}
