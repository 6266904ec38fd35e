//! axum extractors that read a request's path, query parameters and body in the same way as dockerd.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::error::Error;
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use serde::de::DeserializeOwned;
use skep_api::Filters;
use skep_api::body::Body as JsonBody;
use skep_image::RegistryAuth;

use crate::error::{ApiError, Result};
use crate::route::Route;

/// The values of the placeholders in a route's path: a `String` for one, an array for several.
pub(crate) struct Path<T>(pub(crate) T);

impl<S: Send + Sync, const N: usize> FromRequestParts<S> for Path<[String; N]> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self> {
        let arguments = parts.extensions.get::<&Route>().map(|route| route.arguments(parts.uri.path())).transpose()?;
        let arguments = arguments.and_then(|arguments| arguments.try_into().ok());
        arguments.map(Self).ok_or_else(|| ApiError::internal(format!("the route's path must have {N} placeholders")))
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Path<String> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self> {
        let Path([argument]) = Path::<[String; 1]>::from_request_parts(parts, state).await?;
        Ok(Self(argument))
    }
}

/// The query string. Malformed pairs are skipped, as in Go.
#[derive(Debug, Default)]
pub(crate) struct Params(pub(crate) BTreeMap<String, Vec<String>>);

impl<S: Send + Sync> FromRequestParts<S> for Params {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(Self::of(&parts.uri))
    }
}

impl Params {
    pub(crate) fn of(uri: &http::Uri) -> Self {
        let mut params = Self::default();
        for (key, value) in form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()).into_owned() {
            params.0.entry(key).or_default().push(value);
        }
        params
    }

    /// Returns the first value; empty if the key is absent.
    pub(crate) fn text(&self, key: &str) -> &str {
        self.0.get(key).and_then(|v| v.first()).map_or("", String::as_str)
    }

    pub(crate) fn all(&self, key: &str) -> &[String] {
        self.0.get(key).map_or(&[], Vec::as_slice)
    }

    /// moby `httputils.BoolValue`: true for every value except these.
    pub(crate) fn flag(&self, key: &str) -> bool {
        !matches!(self.text(key).trim().to_ascii_lowercase().as_str(), "" | "0" | "no" | "false" | "none")
    }

    pub(crate) fn flag_or(&self, key: &str, default: bool) -> bool {
        if self.0.contains_key(key) { self.flag(key) } else { default }
    }

    pub(crate) fn number<T: std::str::FromStr>(&self, key: &str) -> Result<Option<T>> {
        match self.text(key) {
            "" => Ok(None),
            text => text.parse().map(Some).map_err(|_| ApiError::invalid(format!("invalid value {text:?} for {key}"))),
        }
    }

    pub(crate) fn filters(&self) -> Result<Filters> {
        Ok(Filters::parse(self.text("filters"))?)
    }

    /// Height and width of a resize, `h` and `w`.
    pub(crate) fn size(&self) -> Result<(u16, u16)> {
        Ok(skep_engine::rules::resize(self.text("h"), self.text("w"))?)
    }
}

/// A JSON body, decoded by Go's rules.
pub(crate) struct GoJson<T>(pub(crate) T);

impl<S: Send + Sync, T: JsonBody> FromRequest<S> for GoJson<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> Result<Self> {
        Ok(Self(T::decode(&read_json(request).await?)?))
    }
}

/// A JSON body, not decoded.
pub(crate) struct RawJson(pub(crate) bytes::Bytes);

impl<S: Send + Sync> FromRequest<S> for RawJson {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> Result<Self> {
        Ok(Self(read_json(request).await?))
    }
}

/// A body of any content, such as a secret's value.
pub(crate) struct RawBytes(pub(crate) bytes::Bytes);

impl<S: Send + Sync> FromRequest<S> for RawBytes {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> Result<Self> {
        Ok(Self(read_body(request.into_body()).await?))
    }
}

/// Reads JSON under any `Content-Type`, because `curl -d` announces a form. Another body gets Docker's error.
async fn read_json(request: Request) -> Result<bytes::Bytes> {
    let announced = header(request.headers(), "content-type").to_owned();
    let body = read_body(request.into_body()).await?;
    let looks_like_json = matches!(body.trim_ascii(), [] | [b'{' | b'[', ..] | b"null");
    if looks_like_json || announced.starts_with("application/json") {
        return Ok(body);
    }
    Err(ApiError::invalid(format!("unsupported Content-Type header ({announced}): must be 'application/json'")))
}

/// Applies the route's size limit: at once if the request announces its length, else while the body is read.
pub(crate) fn limit_body(route: &Route, request: Request) -> Result<Request> {
    let Some(max_bytes) = route.max_body_bytes.filter(|_| !request.body().is_end_stream()) else { return Ok(request) };
    // A body that comes through the proxy does not know its length.
    let announced = header(request.headers(), "content-length").parse().unwrap_or(request.body().size_hint().lower());
    if announced > max_bytes as u64 {
        return Err(too_large(&format!("the limit of {max_bytes} bytes")));
    }
    Ok(request.map(|body| Body::new(Limited::new(body, max_bytes))))
}

fn too_large(limit: &str) -> ApiError {
    ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, format!("the request's body exceeds {limit} for this route"))
}

/// Reads a body that has passed [`limit_body`].
pub(crate) async fn read_body(body: Body) -> Result<bytes::Bytes> {
    let error = match body.collect().await {
        Ok(collected) => return Ok(collected.to_bytes()),
        Err(error) => error,
    };
    let mut causes = std::iter::successors(error.source(), |&cause| cause.source());
    let refusal = causes.find_map(|cause| match cause.is::<LengthLimitError>() {
        true => Some(too_large("the size limit")),
        false => cause.downcast_ref().cloned(),
    });
    Err(refusal.unwrap_or_else(|| ApiError::invalid(format!("cannot read the request's body: {error}"))))
}

/// Credentials from `X-Registry-Auth`, if there are any. As in moby, a header that cannot be read means none.
pub(crate) fn registry_auth(headers: &HeaderMap) -> Option<RegistryAuth> {
    let auth = registry_auth_text(headers).ok().and_then(|text| RegistryAuth::from_header(&text).ok()?);
    auth.filter(|auth| !auth.is_empty())
}

/// The header's unchanged text, to send to the nodes that pull.
pub(crate) fn registry_auth_text(headers: &HeaderMap) -> Result<String> {
    match headers.get("x-registry-auth") {
        None => Ok(String::new()),
        Some(value) => match value.to_str() {
            Ok(text) => Ok(text.to_owned()),
            Err(_) => Err(ApiError::invalid("invalid X-Registry-Auth header: not ASCII")),
        },
    }
}

/// The JSON body of one of skep's own routes.
pub(crate) struct OwnJson<T>(pub(crate) T);

impl<S: Send + Sync, T: DeserializeOwned> FromRequest<S> for OwnJson<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> Result<Self> {
        let invalid = |error: &dyn std::fmt::Display| ApiError::invalid(format!("invalid request: {error}"));
        // The limit is tight because signing in needs no credential.
        const TIMEOUT: Duration = Duration::from_secs(5);
        let body =
            tokio::time::timeout(TIMEOUT, read_body(request.into_body())).await.map_err(|late| invalid(&late))??;
        serde_json::from_slice(&body).map(Self).map_err(|error| invalid(&error))
    }
}

/// Empty if the header is absent or not ASCII.
pub(crate) fn header<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Puts `id` in place of the object that the path names.
pub(crate) fn set_object(route: &Route, request: &mut Request, id: &str) -> Result<()> {
    let path = route.with_object(request.uri().path(), id)?;
    set_path(request, &path)
}

/// Replaces the path, and keeps the query.
pub(crate) fn set_path(request: &mut Request, path: &str) -> Result<()> {
    let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
    *request.uri_mut() = format!("{path}{query}").parse().map_err(|_| ApiError::invalid("malformed request path"))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_body_over_its_limit_is_refused_by_its_length_or_as_it_arrives() {
        let route = crate::route::post("/", crate::route::Need::Admin, async || ()).body(4);
        let limited = |body| limit_body(&route, Request::new(body)).map(Request::into_body);
        let chunked = |text| Body::from_stream(futures_util::stream::iter([Ok::<&str, Infallible>(text)]));
        assert_eq!(limited(Body::from("12345")).unwrap_err().status, 413);
        let announced = Request::builder().header("content-length", 5).body(chunked("")).unwrap();
        assert_eq!(limit_body(&route, announced).unwrap_err().status, 413);
        assert_eq!(read_body(limited(chunked("12345")).unwrap()).await.unwrap_err().status, 413);
        assert_eq!(read_body(limited(chunked("1234")).unwrap()).await.unwrap(), "1234");
    }

    #[tokio::test]
    async fn a_body_that_is_not_json_is_refused_for_its_content_type() {
        let plain = |text: &'static str| Request::builder().header("content-type", "text/plain").body(Body::from(text));
        assert_eq!(read_json(plain("{}").unwrap()).await.unwrap(), "{}");
        assert_eq!(read_json(plain("[]").unwrap()).await.unwrap(), "[]");
        let error = read_json(plain("Name=a").unwrap()).await.unwrap_err();
        assert_eq!(error.message, "unsupported Content-Type header (text/plain): must be 'application/json'");
    }

    #[test]
    fn flags_as_moby_reads_them() {
        let with = |v: &str| Params([("all".to_owned(), vec![v.to_owned()])].into());
        for yes in ["1", "true", "True", "yes", "x"] {
            assert!(with(yes).flag("all"), "{yes}");
        }
        for no in ["", "0", "false", "False", "no", "none"] {
            assert!(!with(no).flag("all"), "{no}");
        }
        assert!(!Params::default().flag("all") && Params::default().flag_or("all", true));
    }
}
