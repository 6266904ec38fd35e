//! Builds the responses of the Kubernetes API, and converts skep's errors to Kubernetes' `Status` objects.

use axum::response::{IntoResponse, Response};
use http::{HeaderValue, StatusCode, header};
use serde_json::Value;
use skep_kubeapi::Status;
use skep_model::error::RpcCode;

use crate::error::ApiError;

pub(super) const JSON: &str = "application/json";
/// Python's HTTP client refuses a response with more than 100 headers.
const MAX_WARNINGS: usize = 50;

pub(super) type Result<T> = std::result::Result<T, Status>;

pub(super) fn json(code: u16, object: &Value) -> Response {
    let code = StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    (code, [(header::CONTENT_TYPE, JSON)], object.to_string()).into_response()
}

pub(super) fn with_warnings(mut response: Response, warnings: &[String]) -> Response {
    for warning in warnings.iter().take(MAX_WARNINGS) {
        let quoted = Value::from(format!("{warning:.1000}").replace(char::is_control, " "));
        if let Ok(value) = HeaderValue::from_bytes(format!("299 - {quoted}").as_bytes()) {
            response.headers_mut().append(header::WARNING, value);
        }
    }
    response
}

pub(super) fn status_of(error: impl Into<ApiError>) -> Status {
    let ApiError { status, message, .. } = error.into();
    let reason = match status {
        StatusCode::BAD_REQUEST | StatusCode::NOT_IMPLEMENTED => "BadRequest",
        StatusCode::UNAUTHORIZED => "Unauthorized",
        StatusCode::FORBIDDEN => "Forbidden",
        StatusCode::NOT_FOUND => "NotFound",
        StatusCode::CONFLICT => "Conflict",
        StatusCode::PAYLOAD_TOO_LARGE => "RequestEntityTooLarge",
        StatusCode::TOO_MANY_REQUESTS => "TooManyRequests",
        StatusCode::SERVICE_UNAVAILABLE => "ServiceUnavailable",
        _ => "InternalError",
    };
    Status::new(status.as_u16(), reason, RpcCode::removed_from(&message))
}
